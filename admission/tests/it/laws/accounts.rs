//! What holds for every history with scoped limits, prices and bounded queues.

use super::sweep;
use crate::history::{
    Entry, History, Scope, TARGETS, TENANTS, cases, describe, history, labels, prepaid_history,
    target, tenant,
};
use proptest::prelude::*;
use weir_admission::{
    AdminOperation, Admit, AdmitOutcome, Extend, ExtendOutcome, GrantId, Labels, LimitLeft,
    Operation, Outcome, Principal, Rules, Stamp, State, SystemOperation, TargetName, UpdateTenant,
    WorkerOperation, WorkerOutcome,
};
use weir_model::Auditor;

/// Sweeps that the small queues of a history need at most to come to rest.
const SWEEPS_MAX: usize = 8;

pub(super) fn copy(state: &State) -> State {
    State::decode(&state.encode()).unwrap()
}

/// Sweeps all targets at that time.
pub(super) fn rest(state: &mut State, now: u64) {
    let sweeps = (0..SWEEPS_MAX * TARGETS).map(|place| sweep(&target(place)));
    state.apply(0, Stamp::from_micros(now), &sweeps.collect::<Vec<_>>());
}

/// Runs `judge` after each entry, and adds the history so far to its failure.
pub(super) fn judged(
    history: &History,
    mut judge: impl FnMut(&Entry) -> Result<(), TestCaseError>,
) -> Result<(), TestCaseError> {
    let (entries, _) = history.run();
    for (place, entry) in entries.iter().enumerate() {
        judge(entry).map_err(|failure| {
            let log: String = entries[..=place].iter().map(describe).collect();
            TestCaseError::fail(format!("{log}{failure}"))
        })?;
    }
    Ok(())
}

/// Applies an entry. `judge` gets the first of its operations that `is_judged`, with a copy of the state before it.
pub(super) fn at_first(
    state: &mut State,
    entry: &Entry,
    is_judged: impl Fn(&Operation) -> bool,
    mut judge: impl FnMut(State, &Operation) -> Result<(), TestCaseError>,
) -> Result<(), TestCaseError> {
    let stamp = Stamp::from_micros(entry.now);
    if let Some(place) = entry.batch.iter().position(is_judged) {
        let mut before = copy(state);
        before.apply(entry.index, stamp, &entry.batch[..place]);
        rest(&mut before, entry.now);
        judge(before, &entry.batch[place])?;
    }
    state.apply(entry.index, stamp, &entry.batch);
    Ok(())
}

/// Only the label of a call's user, so that a quota leaves out no limit.
fn user(id: usize) -> Labels {
    let mut list = labels(id).as_slice().to_vec();
    list.retain(|(name, _)| name.as_str() == "user");
    Labels::new(list).unwrap()
}

/// The scoped limits of all accounts that a history can have.
fn quotas(state: &State, name: &TargetName) -> Vec<Vec<LimitLeft>> {
    let accounts = (0..TENANTS).flat_map(|place| [(place, 0), (place, 1)]);
    let plain = state.policy(name).map_or(0, |policy| policy.limits.len());
    let quota = |(place, id)| {
        let mut quota = state.quota(name, &tenant(place), None, &user(id), state.now())?;
        Some(quota.limits.split_off(plain))
    };
    accounts.filter_map(quota).collect()
}

pub(super) fn used(state: &State, name: &TargetName) -> Vec<Vec<u64>> {
    let quotas = quotas(state, name).into_iter();
    quotas
        .map(|limits| limits.iter().map(|it| it.used).collect())
        .collect()
}

fn answer(state: &mut State, admit: &Admit, now: u64) -> Option<AdmitOutcome> {
    match state
        .apply(u64::MAX, Stamp::from_micros(now), &[admit.clone().into()])
        .remove(0)
    {
        Outcome::Worker(WorkerOutcome::Admit(answer)) => Some(answer),
        _ => None,
    }
}

/// The same ask by a new call.
pub(super) fn anew(ask: &Operation) -> Admit {
    let Operation::Worker(WorkerOperation::Admit(admit)) = ask else {
        panic!("{ask:?} is no ask");
    };
    Admit {
        admission_id: b"new".as_slice().into(),
        ask: 1,
        dry_run: false,
        wake: false,
        ..Admit::clone(admit)
    }
}

pub(super) fn is_ask(operation: &Operation) -> bool {
    matches!(operation, Operation::Worker(WorkerOperation::Admit(_)))
}

fn only_a_grant_charges(mut state: State, ask: &Operation) -> Result<(), TestCaseError> {
    let (admit, now) = (anew(ask), state.now().as_micros());
    let dry = Admit {
        dry_run: true,
        ..admit.clone()
    };
    let mut untouched = copy(&state);
    untouched.apply(0, state.now(), &[]);
    let foreseen = answer(&mut state, &dry, now);
    prop_assert!(
        state.encode() == untouched.encode(),
        "a dry run has changed the state"
    );
    let before = used(&state, &admit.target);
    match (foreseen, answer(&mut state, &admit, now)) {
        (Some(AdmitOutcome::Admitted(dry)), Some(AdmitOutcome::Admitted(real))) => {
            prop_assert_eq!((dry.start_in, dry.charged), (real.start_in, real.charged));
            return Ok(());
        }
        (Some(AdmitOutcome::Deferred(dry)), Some(AdmitOutcome::Deferred(mut real))) => {
            real.ticket = None;
            prop_assert_eq!(dry, real);
        }
        (dry, real) => prop_assert_eq!(dry, real),
    }
    prop_assert_eq!(used(&state, &admit.target), before);
    Ok(())
}

/// A tenant that asks for more and more, until it is blocked by its own account.
fn blocked_calls_delay_nobody(mut state: State, ask: &Operation) -> Result<(), TestCaseError> {
    let (ask, now) = (anew(ask), state.now().as_micros());
    let other = Admit {
        dry_run: true,
        ..ask.clone()
    };
    for number in 0..8u8 {
        let hog = Admit {
            tenant: crate::make::tenant("hog"),
            admission_id: [number].into(),
            wake: true,
            ..ask.clone()
        };
        let before = answer(&mut state, &other, now);
        let told = answer(&mut state, &hog, now);
        rest(&mut state, now);
        if let Some(AdmitOutcome::Deferred(deferred)) = told
            && deferred
                .own_limit
                .is_some_and(|extent| extent.each.is_some())
        {
            prop_assert_eq!(answer(&mut state, &other, now), before);
        }
    }
    Ok(())
}

fn has_ended(state: &State, grant: GrantId) -> bool {
    let extend = Extend {
        target: target(0),
        // It may act on the grants of strangers too.
        principal: Principal::new(Principal::ANONYMOUS).unwrap(),
        grant,
        sent_late: None,
    };
    let outcome = copy(state)
        .apply(0, state.now(), &[extend.into()])
        .remove(0);
    !matches!(
        outcome,
        Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended { .. }))
    )
}

/// Has the answers about the first target audited, and after each entry its quotas and its ledger.
fn audit(history: &History) -> Result<(), TestCaseError> {
    let (name, mut state) = (target(0), State::default());
    let (mut auditor, mut can_judge) = (Auditor::new(name.clone()), true);
    judged(history, |entry| {
        rest(&mut state, entry.now);
        let known = state.tenant_calls(&name, None);
        let is_known = |tenant: &_, priority: &_| known.contains_key(&(tenant, priority));
        auditor.advance(entry.now, |grant| has_ended(&state, grant), is_known);
        can_judge &= auditor.knows_estimates();
        if !can_judge {
            return Ok(());
        }
        let outcomes = state.apply(entry.index, state.now(), &entry.batch);
        for (offset, (operation, outcome)) in entry.batch.iter().zip(&outcomes).enumerate() {
            let verdict = auditor.judge(operation, outcome);
            prop_assert_eq!(verdict, Ok(()), "at offset {}: {:?}", offset, outcome);
        }
        for (tenant, labels) in
            (0..TENANTS).flat_map(|place| [0, 1].map(|id| (tenant(place), user(id))))
        {
            let quota = state
                .quota(&name, &tenant, None, &labels, state.now())
                .unwrap();
            prop_assert_eq!(auditor.judge_quota(&tenant, &labels, &quota), Ok(()));
        }
        let mut rows = state.ledger(&name, 0, usize::MAX).unwrap().rows;
        rows.sort_by_key(|row| (row.tenant.clone(), row.value.clone()));
        prop_assert_eq!(rows, auditor.ledger());
        Ok(())
    })
}

pub(super) fn either(scope: Scope, steps: usize) -> impl Strategy<Value = History> {
    prop_oneof![history(scope, steps), prepaid_history(scope, steps)]
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn answers_pass_the_audit(history in either(Scope::SteadyAccounts, 60)) {
        audit(&history)?;
    }

    #[test]
    fn they_pass_it_where_no_call_may_wait(mut history in either(Scope::SteadyAccounts, 60)) {
        for policy in history.policies.iter_mut().filter(|it| !it.scoped_limits.is_empty()) {
            policy.limits.clear();
            policy.scoped_limits.iter_mut().for_each(|limit| limit.queue_max = Some(0));
        }
        audit(&history)?;
    }
}

proptest! {
    #![proptest_config(cases(96))]

    #[test]
    fn a_replica_that_restarts_after_each_entry_stays_equal(history in either(Scope::Accounts, 60)) {
        let (mut running, mut restarting) = (State::default(), State::default());
        judged(&history, |entry| {
            let stamp = Stamp::from_micros(entry.now);
            running.apply(entry.index, stamp, &entry.batch);
            prop_assert_eq!(running.check(), Ok(()));
            prop_assert_eq!(&restarting.apply(entry.index, stamp, &entry.batch), &entry.outcomes);
            prop_assert_eq!(restarting.bookings(), running.bookings());
            prop_assert_eq!(restarting.next_booking_at(), running.next_booking_at());
            let bytes = restarting.encode();
            prop_assert!(bytes == running.encode());
            restarting = State::decode(&bytes).unwrap();
            for name in (0..TARGETS).map(target) {
                prop_assert_eq!(restarting.view(&name, stamp), running.view(&name, stamp));
                prop_assert_eq!(restarting.near(&name, stamp, 99), running.near(&name, stamp, 99));
            }
            Ok(())
        })?;
    }

    #[test]
    fn account_queues_come_to_rest_and_eligible_calls_then_fit(history in either(Scope::Accounts, 60)) {
        let mut state = State::default();
        judged(&history, |entry| {
            state.apply(entry.index, Stamp::from_micros(entry.now), &entry.batch);
            // An update has only the accounts of its labels checked. Callers of the others find out when they return.
            for operation in &entry.batch {
                if let Operation::Admin(AdminOperation::UpdateTenant(update)) = operation {
                    let again = [user(0), user(1), Labels::NONE]
                        .map(|labels| UpdateTenant { labels, reset: Default::default(), ..*update.clone() }.into());
                    state.apply(0, state.now(), &again);
                }
            }
            rest(&mut state, entry.now);
            prop_assert_eq!(state.check_balance(), Ok(()));
            Ok(())
        })?;
    }

    #[test]
    fn a_dry_run_foresees_the_answer_and_only_a_grant_charges(history in history(Scope::Accounts, 30)) {
        let mut state = State::default();
        judged(&history, |entry| at_first(&mut state, entry, is_ask, only_a_grant_charges))?;
    }

    #[test]
    fn calls_that_wait_for_their_own_accounts_change_no_answer_to_others(history in history(Scope::Accounts, 20)) {
        let mut state = State::default();
        judged(&history, |entry| at_first(&mut state, entry, is_ask, blocked_calls_delay_nobody))?;
    }

    /// Rules 3 refuse most of the policies, so the first is made plain.
    #[test]
    fn accounts_can_begin_under_the_load_of_rules_3(
        mut history in history(Scope::Accounts, 60),
        plain in crate::history::policy(Scope::Everything),
        when in any::<prop::sample::Index>(),
    ) {
        history.policies.insert(0, plain);
        history.fit_rules_3();
        let upgrade_at = 1 + when.index(history.steps.len().div_ceil(3)) as u64;
        let [mut running, mut restarting] = [Rules::V3; 2].map(State::with_rules);
        judged(&history, |entry| {
            let (stamp, mut batch) = (Stamp::from_micros(entry.now), entry.batch.clone());
            if entry.index == upgrade_at {
                batch.push(Operation::System(SystemOperation::Upgrade(Rules::V4)));
            }
            let outcomes = running.apply(entry.index, stamp, &batch);
            prop_assert_eq!(restarting.apply(entry.index, stamp, &batch), outcomes);
            prop_assert_eq!(running.check(), Ok(()));
            prop_assert!(running.encode() == restarting.encode());
            restarting = copy(&restarting);
            Ok(())
        })?;
    }
}
