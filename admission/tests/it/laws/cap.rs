//! By arrival time at the provider, no window holds more than the cap, and no bucket runs short.

use crate::history::{
    Act, CallRef, Cost, Entry, History, Scope, Step, Wait, Which, cases, describe, history,
    prepaid_history,
};
use crate::make;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;
use std::collections::BTreeMap;
use weir_admission::{
    AdminOperation, AdminOutcome, Admit, AdmitOutcome, Amounts, CallOutcome, CancelOutcome,
    EnforcedBy, ExtendOutcome, GrantId, InitialUse, Kind, Limit, Operation, Outcome, Policy,
    ProviderCounts, Rejected, Release, ReleaseOutcome, TargetName, WorkerOperation, WorkerOutcome,
};

/// A call that may have been sent.
struct Sent {
    target: TargetName,
    call: (weir_admission::TenantName, Box<[u8]>),
    attempt: u64,
    ask: u32,
    /// The start according to the first answer. A late duplicate is answered with "now", but the client
    /// measures from its own ask, which came before the first answer. So whichever answer it gets, it sends
    /// within the reply window of this start.
    start: u64,
    /// How late it is sent at most.
    reply_window: u64,
    /// That of the policy that granted it.
    send_spread: Option<u64>,
    reserved: Amounts,
    units: Amounts,
    /// The part of the units that falls to throttled calls which the provider counts.
    refused: Amounts,
    /// Its charge and its number of calls, if it is prepaid. They may arrive anywhere in its window.
    prepaid: Option<(Amounts, u32)>,
    /// The provider certainly did not count the call.
    void: bool,
}

/// Calls that the fleet sent, following the client rule.
#[derive(Default)]
struct Fleet(BTreeMap<GrantId, Sent>);

impl Fleet {
    fn of(entries: &[Entry]) -> Fleet {
        let mut fleet = Fleet::default();
        let mut policies = BTreeMap::<&TargetName, &Policy>::new();
        for entry in entries {
            for (operation, outcome) in entry.batch.iter().zip(&entry.outcomes) {
                match operation {
                    Operation::Worker(WorkerOperation::Admit(admit)) if !admit.dry_run => {
                        let spread = policies.get(&admit.target).and_then(|it| it.send_spread);
                        fleet.asked(entry.now, admit, outcome, spread);
                    }
                    Operation::Worker(WorkerOperation::Release(release)) => {
                        let counts = policies.get(&release.target).map(|it| it.rejected_counts);
                        fleet.released(release, outcome, counts.unwrap_or(true));
                    }
                    Operation::Worker(WorkerOperation::Cancel(cancel))
                        if *outcome
                            == Outcome::Worker(WorkerOutcome::Cancel(
                                CancelOutcome::GrantRefunded,
                            )) =>
                    {
                        let call = (cancel.tenant.clone(), cancel.admission_id.clone());
                        fleet.undone(&cancel.target, &call, cancel.attempt);
                    }
                    Operation::Admin(AdminOperation::PutPolicy(put)) => {
                        if let Outcome::Admin(AdminOutcome::Policy(
                            weir_admission::PolicyOutcome::Put { .. },
                        )) = outcome
                        {
                            policies.insert(&put.target, &put.policy);
                        }
                    }
                    Operation::Admin(AdminOperation::DeletePolicy(delete)) => {
                        if *outcome
                            == Outcome::Admin(AdminOutcome::Policy(
                                weir_admission::PolicyOutcome::Deleted,
                            ))
                        {
                            policies.remove(&delete.target);
                        }
                    }
                    Operation::Worker(WorkerOperation::Extend(extend))
                        if matches!(
                            outcome,
                            Outcome::Worker(WorkerOutcome::Extend(ExtendOutcome::Extended { .. }))
                        ) =>
                    {
                        fleet.sent(extend.grant, extend.sent_late);
                    }
                    Operation::Worker(WorkerOperation::Admit(_) | WorkerOperation::Cancel(_))
                    | Operation::Worker(
                        WorkerOperation::Extend(_)
                        | WorkerOperation::Unwake(_)
                        | WorkerOperation::Report(_),
                    )
                    | Operation::Admin(
                        AdminOperation::Resume(_)
                        | AdminOperation::UpdateTenant(_)
                        | AdminOperation::TakeLedger(_)
                        | AdminOperation::AdjustTenant(_)
                        | AdminOperation::WalkTenant(_)
                        | AdminOperation::ResetLimit(_),
                    )
                    | Operation::System(_) => {}
                }
            }
        }
        fleet
    }

    /// A client that asks again has not sent, so an earlier grant of the attempt is void, unless the answer
    /// is the same grant.
    fn asked(&mut self, now: u64, admit: &Admit, outcome: &Outcome, send_spread: Option<u64>) {
        let call = (admit.tenant.clone(), admit.admission_id.clone());
        let granted = match outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) => {
                let grant = admitted.grant.unwrap();
                let known = self.0.entry(grant).or_insert_with(|| Sent {
                    target: admit.target.clone(),
                    call: call.clone(),
                    attempt: admit.attempt,
                    ask: admit.ask,
                    start: now + admitted.start_in,
                    reply_window: admitted.reply_window,
                    reserved: admitted.charged.clone(),
                    units: admitted.charged.clone(),
                    refused: Amounts::default(),
                    prepaid: (admitted.calls > 0)
                        .then(|| (admitted.charged.clone(), admitted.calls)),
                    send_spread,
                    void: false,
                });
                known.ask = known.ask.max(admit.ask);
                Some(grant)
            }
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(_))) => None,
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Rejected(
                Rejected::NeverFits { .. } | Rejected::QueueFull { .. } | Rejected::Deadline { .. },
            ))) => None,
            // The answer concerns another ask or another call.
            _ => return,
        };
        for (id, sent) in &mut self.0 {
            let earlier = sent.target == admit.target
                && sent.call == call
                && sent.attempt == admit.attempt
                && sent.ask < admit.ask;
            sent.void |= earlier && granted != Some(*id);
        }
    }

    fn undone(
        &mut self,
        target: &TargetName,
        call: &(weir_admission::TenantName, Box<[u8]>),
        attempt: u64,
    ) {
        // The refunded grant is the attempt's newest.
        let mine = |sent: &&mut Sent| {
            sent.target == *target && sent.call == *call && sent.attempt == attempt
        };
        if let Some(sent) = self.0.values_mut().rev().find(mine) {
            sent.void = true;
        }
    }

    /// Callers tell the truth about how late they were.
    fn sent(&mut self, grant: GrantId, late: Option<u64>) -> &mut Sent {
        let sent = self.0.get_mut(&grant).unwrap();
        sent.reply_window = sent.reply_window.min(late.unwrap_or(u64::MAX));
        sent
    }

    fn released(&mut self, release: &Release, outcome: &Outcome, rejected_counts: bool) {
        if *outcome != Outcome::from(ReleaseOutcome::Applied) {
            return;
        }
        let sent = self.sent(release.grant, release.sent_late);
        if let Some((step, (charged, calls))) = release.prepaid.as_ref().zip(sent.prepaid.as_ref())
        {
            let refunded = u64::from(if rejected_counts { 0 } else { step.throttled });
            let told =
                |name: &_| release.actual.get(name).unwrap() + step.running.get(name).unwrap();
            let each = |name: &_| charged.get(name).unwrap() / u64::from(*calls);
            let used = sent
                .units
                .iter()
                .map(|(name, units)| (name.clone(), units.min(told(name) - refunded * each(name))));
            let reserved = sent.reserved.iter().map(|(name, units)| {
                (
                    name.clone(),
                    units.min(each(name) * (u64::from(step.started) - refunded)),
                )
            });
            (sent.units, sent.reserved) = (
                Amounts::new(used.collect()).unwrap(),
                Amounts::new(reserved.collect()).unwrap(),
            );
            let refused = sent.units.iter().map(|(name, units)| {
                let served = told(name) - u64::from(step.throttled) * each(name);
                (name.clone(), units.saturating_sub(served))
            });
            sent.refused = Amounts::new(refused.collect()).unwrap();
            return;
        }
        match release.outcome {
            // Use above the estimate could not be foreseen.
            CallOutcome::Ok | CallOutcome::Failed => {
                let least = sent.units.iter().map(|(name, units)| {
                    let used = release.actual.get(name).unwrap_or(units);
                    (name.clone(), units.min(used))
                });
                sent.units = Amounts::new(least.collect()).unwrap();
            }
            CallOutcome::Throttled { .. } if rejected_counts => sent.refused = sent.units.clone(),
            CallOutcome::Throttled { .. } | CallOutcome::NotSent => sent.void = true,
        }
    }

    /// The calls that count under a limit, by start.
    fn counted(&self, target: &TargetName, limit: &Limit) -> Vec<Arrival> {
        let usual = (limit.per / 600).clamp(10_000, 100_000);
        // A throttled call is billed no tokens, so only a provider's limit may count any for it.
        let follows_bill =
            limit.enforced_by == EnforcedBy::Us && limit.dimension.as_str() == "tokens";
        let mut counted = Vec::new();
        for sent in self
            .0
            .values()
            .filter(|sent| sent.target == *target && !sent.void)
        {
            let late = sent.reply_window + sent.send_spread.unwrap_or(usual);
            let late = if limit.enforced_by == EnforcedBy::Us {
                0
            } else {
                late
            };
            let units = match limit.provider_counts {
                ProviderCounts::Use if follows_bill => {
                    (sent.units.get(&limit.dimension)).map(|units| {
                        units.saturating_sub(sent.refused.get(&limit.dimension).unwrap_or(0))
                    })
                }
                ProviderCounts::Use => sent.units.get(&limit.dimension),
                ProviderCounts::Reservation => sent.reserved.get(&limit.dimension),
            };
            counted.extend(units.map(|units| (sent.start, sent.start + late, units)));
        }
        counted.sort();
        counted
    }
}

/// The earliest and the latest time at which a call can arrive, and its units.
type Arrival = (u64, u64, u64);

/// For each time at which a run of arrivals can begin and each at which it can end, the most units that it can have.
fn runs(counted: &[Arrival]) -> impl Iterator<Item = (u64, u64, u64)> {
    counted.iter().flat_map(move |&(_, from, _)| {
        let possible = counted.iter().filter(move |(_, latest, _)| *latest >= from);
        possible.scan(0, move |sum, (earliest, _, units)| {
            *sum += units;
            Some((from, from.max(*earliest), *sum))
        })
    })
}

/// The most units that can arrive within one period, and from when on.
fn worst_window(counted: &[Arrival], per: u64) -> (u64, u64) {
    let windows = runs(counted).filter(|(from, to, _)| to - from < per);
    windows
        .map(|(from, _, units)| (units, from))
        .max()
        .unwrap_or((0, 0))
}

/// A bucket must hold the cost of every run: in its depth, plus what flows in meanwhile.
fn bucket_is_short(counted: &[Arrival], limit: &Limit) -> Option<(u64, u64)> {
    let burst = limit.burst.unwrap_or(limit.per);
    let short = runs(counted).find(|(from, to, units)| {
        u128::from(*units) * u128::from(limit.per)
            > u128::from(limit.cap) * u128::from(to - from + burst)
    });
    short.map(|(from, to, _)| (from, to))
}

fn judge(history: &History) -> Result<(), TestCaseError> {
    let (entries, _) = history.run();
    let fleet = Fleet::of(&entries);
    let policy = &history.policies[0];
    for place in 0..crate::history::TARGETS {
        let target = crate::history::target(place);
        for limit in &policy.limits {
            let counted = fleet.counted(&target, limit);
            let what = match limit.kind {
                Kind::Sliding => {
                    let (worst, from) = worst_window(&counted, limit.per);
                    (worst > limit.cap).then(|| format!("{worst} of {} from {from}", limit.cap))
                }
                Kind::Bucket => bucket_is_short(&counted, limit)
                    .map(|(first, last)| format!("short between {first} and {last}")),
            };
            if let Some(what) = what {
                let log: String = entries.iter().map(describe).collect();
                let name = &limit.name;
                return Err(TestCaseError::fail(format!("{log}{target} {name}: {what}")));
            }
        }
    }
    Ok(())
}

/// The answer to a late duplicate looks like a later start, which would overfill the window. But the client
/// sends according to the first answer.
#[test]
fn the_answer_to_a_duplicate_is_not_a_later_start() {
    let limit = Limit {
        initial_use: InitialUse::Full,
        ..make::limit("requests", 1, 1_000_000)
    };
    let policy = make::policy(vec![limit.clone()], &[("high", 1)]);
    let ask = |id, which| {
        Step::Batch(vec![Act::Ask {
            call: CallRef {
                target: 0,
                tenant: 0,
                id,
            },
            which,
            cost: Cost {
                sixteenths: [16, 0],
                span: 0,
                priority: 0,
                differs: false,
            },
            deadline: None,
            within: 0,
            dry: false,
            stranger: false,
        }])
    };
    // The reply window is 12 ms, the period with margin 1.0222 s, a log bucket 4 ms.
    let (late, other) = (12_000, 1_026_300);
    let history = History {
        policies: vec![policy.clone()],
        steps: vec![
            ask(0, Which::Next),
            Step::Wait(Wait::For(late)),
            ask(0, Which::Same),
            Step::Wait(Wait::For(other - late)),
            ask(1, Which::Next),
        ],
    };
    let (entries, _) = history.run();
    let fleet = Fleet::of(&entries);
    let target = crate::history::target(0);
    let counted = fleet.counted(&target, &limit);
    let starts = |starts: [u64; 2]| starts.map(|start| (start, start + 12_000 + 10_000, 1));
    assert_eq!(counted, starts([0, other]));
    assert_eq!(worst_window(&counted, limit.per).0, 1);
    assert_eq!(worst_window(&starts([late, other]), limit.per).0, 2);
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn no_window_holds_more_than_the_cap(history in history(Scope::Exact, 160)) {
        judge(&history)?;
    }

    #[test]
    fn nor_does_it_with_prepaid_grants(history in prepaid_history(Scope::Exact, 120)) {
        judge(&history)?;
    }
}
