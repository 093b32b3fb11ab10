//! A settlement agrees with the answers: on the tenant and priority of the grant, its charge, and the change.

use crate::history::{Scope, cases, describe, history};
use proptest::prelude::*;
use std::collections::BTreeMap;
use weir_admission::{
    Admit, AdmitOutcome, Amounts, CallOutcome, CancelOutcome, DimensionName, GrantId, Operation,
    Outcome, PriorityName, Rejected, ReleaseOutcome, Released, ReportOutcome, Settlement, Stamp,
    State, TargetName, TenantName, WorkerOperation, WorkerOutcome,
};

/// Live grants, as known from the answers.
#[derive(Default)]
struct Book(BTreeMap<(TargetName, GrantId), Known>);

struct Known {
    owner: (TenantName, PriorityName),
    /// The admission id and the attempt.
    of: (Box<[u8]>, u64),
    charged: Amounts,
}

/// Nonzero changes from the charge to the actual use.
fn change(
    charged: &Amounts,
    used: impl Fn(&DimensionName, u64) -> u64,
) -> Vec<(DimensionName, i64)> {
    let changes = charged.iter().map(|(dimension, units)| {
        let used = used(dimension, units);
        (dimension.clone(), used as i64 - units as i64)
    });
    changes.filter(|(_, change)| *change != 0).collect()
}

fn sorted<T: Ord + Clone>(list: &[(DimensionName, T)]) -> Vec<(DimensionName, T)> {
    let mut list = list.to_vec();
    list.sort();
    list
}

/// Tenant and priority of a grant, its charge, and the change.
type Expected = (
    (TenantName, PriorityName),
    Amounts,
    Vec<(DimensionName, i64)>,
);

/// The change to the reported use; dimensions that are not reported keep their charge.
fn used(charged: &Amounts, actual: &Amounts) -> Vec<(DimensionName, i64)> {
    change(charged, |dimension, units| {
        actual.get(dimension).unwrap_or(units)
    })
}

impl Book {
    fn judge(
        &mut self,
        settlement: Option<Settlement>,
        own: GrantId,
        (operation, outcome): (&Operation, &Outcome),
    ) -> Result<(), TestCaseError> {
        let expected = match (operation, outcome) {
            (
                Operation::Worker(WorkerOperation::Admit(ask)),
                Outcome::Worker(WorkerOutcome::Admit(decided)),
            ) => self.decided(settlement.is_some(), ask, decided, own),
            _ => self.ended(settlement.as_ref(), operation, outcome),
        };
        let Some((owner, charged, change)) = expected else {
            prop_assert_eq!(settlement, None, "no grant ended");
            return Ok(());
        };
        let settlement = settlement.expect("what ends a grant settles it");
        prop_assert_eq!(
            (&settlement.tenant, &settlement.priority),
            (&owner.0, &owner.1)
        );
        let charged = charged.iter().filter(|(_, units)| *units > 0);
        let charged: Vec<_> = charged.map(|(name, units)| (name.clone(), units)).collect();
        prop_assert_eq!(sorted(&settlement.charged), sorted(&charged));
        prop_assert_eq!(sorted(&settlement.change), change);
        Ok(())
    }

    /// If an ask is decided anew, its attempt's earlier grant is taken back.
    fn decided(
        &mut self,
        settled: bool,
        ask: &Admit,
        decided: &AdmitOutcome,
        own: GrantId,
    ) -> Option<Expected> {
        let anew = match decided {
            AdmitOutcome::Admitted(admitted) => admitted.grant == Some(own),
            AdmitOutcome::Deferred(_) => true,
            AdmitOutcome::Rejected(why) => !matches!(why, Rejected::Stale | Rejected::IdConflict),
        };
        let of = (ask.admission_id.clone(), ask.attempt);
        let undone = (anew && settled).then(|| {
            let known = self.of_attempt(&ask.target, &ask.tenant, &of);
            let change = change(&known.charged, |_, _| 0);
            (known.owner, known.charged, change)
        });
        if let AdmitOutcome::Admitted(admitted) = decided
            && anew
        {
            let known = Known {
                owner: (ask.tenant.clone(), ask.priority.clone()),
                of,
                charged: admitted.charged.clone(),
            };
            self.0.insert((ask.target.clone(), own), known);
        }
        undone
    }

    fn ended(
        &mut self,
        settlement: Option<&Settlement>,
        operation: &Operation,
        outcome: &Outcome,
    ) -> Option<Expected> {
        match (operation, outcome) {
            (
                Operation::Worker(WorkerOperation::Release(release)),
                Outcome::Worker(WorkerOutcome::Release(Released {
                    outcome: ReleaseOutcome::Applied,
                    ..
                })),
            ) => {
                let known = self.0.remove(&(release.target.clone(), release.grant));
                let known = known.expect("only what was granted is released");
                let expected = match release.outcome {
                    CallOutcome::Ok | CallOutcome::Failed => used(&known.charged, &release.actual),
                    CallOutcome::NotSent => change(&known.charged, |_, _| 0),
                    // Whether a 429 counts depends on the policy, so take the change from the settlement.
                    CallOutcome::Throttled { .. } => {
                        sorted(&settlement.expect("a live grant").change)
                    }
                };
                Some((known.owner, known.charged, expected))
            }
            (
                Operation::Worker(WorkerOperation::Cancel(cancel)),
                Outcome::Worker(WorkerOutcome::Cancel(CancelOutcome::GrantRefunded)),
            ) => {
                let of = (cancel.admission_id.clone(), cancel.attempt);
                let known = self.of_attempt(&cancel.target, &cancel.tenant, &of);
                let change = change(&known.charged, |_, _| 0);
                Some((known.owner, known.charged, change))
            }
            // Grants of earlier attempts are not tracked, and have no settlement.
            (
                Operation::Worker(WorkerOperation::Report(report)),
                Outcome::Worker(WorkerOutcome::Report(ReportOutcome::Settled)),
            ) if settlement.is_some() => {
                let of = (report.admission_id.clone(), report.attempt);
                let known = self.of_attempt(&report.target, &report.tenant, &of);
                let change = used(&known.charged, &report.actual);
                Some((known.owner, known.charged, change))
            }
            _ => None,
        }
    }

    fn of_attempt(
        &mut self,
        target: &TargetName,
        tenant: &TenantName,
        attempt: &(Box<[u8]>, u64),
    ) -> Known {
        let newest = self.0.iter().rev();
        let found = newest.filter(|((on, _), known)| {
            on == target && known.owner.0 == *tenant && known.of == *attempt
        });
        let key = found.map(|(key, _)| key.clone()).next();
        self.0
            .remove(&key.expect("only what was granted is settled"))
            .expect("found")
    }
}

proptest! {
    #![proptest_config(cases(192))]

    #[test]
    fn a_settlement_matches_the_grant_and_its_change(
        history in history(Scope::Exact, 120)
    ) {
        let (entries, plain) = history.run();
        let (mut state, mut book) = (State::default(), Book::default());
        for entry in &entries {
            let (index, stamp) = (entry.index, Stamp::from_micros(entry.now));
            let (outcomes, settlements) = state.apply_settling(index, stamp, &entry.batch);
            prop_assert_eq!(&outcomes, &entry.outcomes);
            prop_assert_eq!(settlements.len(), outcomes.len());
            let decided = entry.batch.iter().zip(&outcomes);
            for ((offset, settlement), decided) in (0..).zip(settlements).zip(decided) {
                book.judge(settlement, GrantId { index, offset }, decided).map_err(|error| {
                    TestCaseError::fail(format!("{error}\n{}", describe(entry)))
                })?;
            }
        }
        prop_assert_eq!(state.digest(), plain.digest());
    }

    #[test]
    fn a_replica_that_answers_nobody_has_the_same_state(
        history in prop_oneof![history(Scope::Everything, 120), history(Scope::Accounts, 120)]
    ) {
        let (entries, plain) = history.run();
        let mut state = State::default();
        for entry in &entries {
            state.follow(entry.index, Stamp::from_micros(entry.now), &entry.batch);
        }
        prop_assert_eq!(state.digest(), plain.digest());
    }
}
