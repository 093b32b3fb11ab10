//! Sleepers that never return do not keep a live caller from an account either.

use crate::branch::{Leader, SECOND, ask};
use crate::make;
use weir_admission::{
    Admit, AdmitOutcome, DimensionName, EnforcedBy, InitialUse, LabelName, LimitName, Outcome,
    Policy, ScopedKind, ScopedLimit, WorkerOutcome,
};

/// How long a caller that returns when it is told waits behind the dead, under ten calls in ten seconds.
fn wait(kind: ScopedKind, dead: u64, wake: bool) -> u64 {
    let (name, dimension) = (LimitName::new("calls"), DimensionName::new("requests"));
    let limit = ScopedLimit {
        kind,
        each: LabelName::new(LabelName::TENANT).ok(),
        per: Some(10 * SECOND),
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(name.unwrap(), dimension.unwrap(), 10)
    };
    let mut leader = Leader::new(Policy {
        scoped_limits: vec![limit],
        ..make::policy(Vec::new(), &[("high", 1)])
    });
    for id in 1..=10 + dead {
        leader.apply(ask(id, 1).into());
    }
    let mut live = Admit { wake, ..ask(0, 1) };
    loop {
        match leader.apply(live.clone().into()) {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(_))) => return leader.now,
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) => {
                (leader.now, live.ask) = (leader.now + deferred.retry_in, live.ask + 1);
            }
            other => panic!("the live caller was answered {other:?}"),
        }
    }
}

#[test]
fn a_caller_behind_the_dead_in_an_account_starts_within_two_periods() {
    for kind in [ScopedKind::Sliding, ScopedKind::Bucket] {
        for (dead, wake) in [(60, false), (60, true), (2_000, false)] {
            let waited = wait(kind, dead, wake);
            assert!(
                waited < 20 * SECOND,
                "{kind:?}, {dead} dead, wake {wake}: {waited}"
            );
        }
    }
}
