//! Compares the rules with the model: all answers, all operator views, and the invariants.

use crate::history::{Driver, Entry, History, Scope, cases, describe, history, prepaid_history};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use weir_admission::{
    Operation, Principal, Rules, Stamp, State, SystemOperation, TargetName, WorkerOperation,
};
use weir_model::Model;

/// Log entries between two round trips through the encoding.
const READ_BACK_EVERY: u64 = 7;

/// The model, and the history so far for failure reports.
struct Compared {
    model: Model,
    log: String,
}

impl Compared {
    fn entry(&mut self, driver: &mut Driver<'_>, entry: &Entry) -> Result<(), TestCaseError> {
        self.log += &describe(entry);
        let stamp = Stamp::from_micros(entry.now);
        let expected = self.model.apply(entry.index, stamp, &entry.batch);
        for (offset, (product, model)) in entry.outcomes.iter().zip(&expected).enumerate() {
            if product != model {
                let index = entry.index;
                return self.fails(&format!("{index}.{offset}: the model answers {model:?}"));
            }
        }
        for name in ["api/x", "api/y"] {
            let name = TargetName::new(name).unwrap();
            let (mut product, model) = (
                driver.state.view(&name, driver.state.now()),
                self.model.view(&name),
            );
            // The model does not remember who has reported a wait, since no decision depends on it.
            product.iter_mut().for_each(|it| it.waits.clear());
            if product != model {
                return self.fails(&format!("view: {product:#?}\nthe model sees: {model:#?}"));
            }
        }
        if let Err(invariant) = driver.state.check() {
            return self.fails(&format!("broken: {invariant}"));
        }
        if entry.index.is_multiple_of(READ_BACK_EVERY) {
            self.read_back(driver)?;
        }
        Ok(())
    }

    /// Encodes and decodes the state, and continues with the result.
    fn read_back(&self, driver: &mut Driver<'_>) -> Result<(), TestCaseError> {
        let bytes = driver.state.encode();
        match State::decode(&bytes) {
            Err(error) => self.fails(&format!("does not read back: {error:?}")),
            Ok(again) if again.encode() != bytes || again.digest() != driver.state.digest() => {
                self.fails("reads back differently")
            }
            Ok(again) => {
                driver.state = again;
                Ok(())
            }
        }
    }

    fn fails(&self, what: &str) -> Result<(), TestCaseError> {
        Err(TestCaseError::fail(format!("{}{what}", self.log)))
    }
}

fn compare(history: &History) -> Result<(), TestCaseError> {
    compare_from(Rules::NEWEST, history, usize::MAX)
}

/// Begins under these `rules`, and goes on under the newest from the step `upgrade_at`.
fn compare_from(rules: Rules, history: &History, upgrade_at: usize) -> Result<(), TestCaseError> {
    let (mut driver, first) = Driver::start_under(rules, history);
    let mut compared = Compared {
        model: Model::with_rules(rules),
        log: String::new(),
    };
    compared.entry(&mut driver, &first)?;
    for (position, step) in history.steps.iter().enumerate() {
        if position == upgrade_at {
            let upgrade = SystemOperation::Upgrade(Rules::NEWEST);
            let entry = driver.apply(vec![Operation::System(upgrade)]);
            compared.entry(&mut driver, &entry)?;
        }
        if let Some(entry) = driver.step(step) {
            compared.entry(&mut driver, &entry)?;
        }
    }
    Ok(())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others own nothing")]
fn owner(operation: &mut Operation) -> Option<&mut Principal> {
    match operation {
        Operation::Worker(WorkerOperation::Admit(it)) => Some(&mut it.principal),
        Operation::Worker(WorkerOperation::Release(it)) => Some(&mut it.principal),
        Operation::Worker(WorkerOperation::Cancel(it) | WorkerOperation::Unwake(it)) => {
            Some(&mut it.principal)
        }
        Operation::Worker(WorkerOperation::Extend(it)) => Some(&mut it.principal),
        Operation::Worker(WorkerOperation::Report(it)) => Some(&mut it.principal),
        _ => None,
    }
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn answers_match_the_model(history in history(Scope::Everything, 120)) {
        compare(&history)?;
    }

    /// The simulation has the model judge upgrades.
    #[test]
    fn they_match_through_an_upgrade(history in history(Scope::Everything, 120), upgrade_at in 0..120_usize) {
        compare_from(Rules::V5, &history, upgrade_at)?;
    }

    #[test]
    fn they_match_with_prepaid_grants(history in prepaid_history(Scope::Everything, 80)) {
        compare(&history)?;
    }

    #[test]
    fn they_match_while_some_callers_are_anonymous(history in history(Scope::Everything, 60), nth in 2..5_usize) {
        let (mut driver, first) = Driver::start(&history);
        let mut entries = vec![first];
        entries.extend(history.steps.iter().filter_map(|step| driver.step(step)));
        for owner in entries.iter_mut().flat_map(|it| &mut it.batch).filter_map(owner).step_by(nth) {
            *owner = Principal::new(Principal::ANONYMOUS).unwrap();
        }
        let (mut state, mut model) = (State::default(), Model::default());
        for Entry { index, now, batch, .. } in entries {
            let stamp = Stamp::from_micros(now);
            prop_assert_eq!(state.apply(index, stamp, &batch), model.apply(index, stamp, &batch));
            prop_assert_eq!(state.check(), Ok(()));
        }
    }
}
