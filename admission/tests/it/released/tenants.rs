//! The logs with what rules 6 have added: askers, overdrafts, huge prompts, renamings, rollbacks and steps of the wall clock.
//!
//! They are the logs of [`credit`](super::credit), with further fields and operations. Like the rest of the generator, this
//! must never change.

use super::{ENTRIES, Fleet, SECOND, assert_frozen};
use crate::make::{self, amounts, limit, target};
use std::fmt::Write;
use weir_admission::{
    AdminOperation, Asker, CallOutcome, EnforcedBy, EstimateCause, LimitName, Operation, Policy,
    ProviderName, Report, Rules, ScopedKind, SystemOperation, WorkerOperation,
};

/// One for each rate of calls, with and without upstreams, and with and without a beginning under rules 5.
const LOGS: u64 = 12;

impl Fleet {
    fn tighten(&mut self, policy: &mut Policy) {
        for it in &mut policy.scoped_limits {
            let is_ours = it.kind == ScopedKind::Fixed && it.enforced_by == EnforcedBy::Us;
            it.overdraft = is_ours && it.reserve_max.is_none() && self.below(2) == 0;
        }
        if self.below(2) == 0 {
            policy.provider = ProviderName::new("any").ok();
            let input = limit("input_tokens", 20_000, 20 * SECOND);
            policy.limits.push(input);
        }
    }

    /// The policy with a renamed limit, or the one before it.
    fn put_again(&mut self) -> Option<Operation> {
        let back = self.pick([0, 1]);
        let versions = self.state.versions(&target("api/x"), self.state.now())?;
        let mut policy = Policy::clone(&versions.get(back)?.policy);
        if back == 0 {
            policy.limits[0].name = LimitName::new(self.pick(["calls", "rpm"])).unwrap();
        }
        Some(make::put("api/x", policy))
    }

    fn vary_call(&mut self, index: u64, operation: &mut WorkerOperation) {
        match operation {
            WorkerOperation::Admit(ask) if ask.ask == 1 => {
                let is_known = self.state.rules() == Rules::V6;
                ask.asker = Asker {
                    sends_heartbeats: is_known && self.below(2) == 0,
                    is_confined: is_known && self.below(4) == 0,
                };
                let prompt = self.pick([20, 20, 60, 60, 200, 3_000, 12_000]);
                let tokens = self.pick([1, 30, prompt]);
                ask.cost = amounts(&[
                    ("requests", 1),
                    ("tokens", tokens),
                    ("input_tokens", prompt),
                ]);
                let most = tokens + self.pick([0, 10, 200, 9_000]);
                ask.cost_max = amounts(&[("tokens", most), ("input_tokens", 3 * prompt)]);
            }
            // Half of the calls that are reported as running turn out not to have been sent.
            WorkerOperation::Report(report) if report.outcome == CallOutcome::Ok => {
                let unsent = Report {
                    outcome: CallOutcome::NotSent,
                    billing: Default::default(),
                    ..Report::clone(report)
                };
                report.billing = Default::default();
                report.billing.estimated = Some(EstimateCause::Running);
                if self.below(2) == 0 {
                    self.planned
                        .insert((self.now + SECOND, index), unsent.into());
                }
            }
            _ => {}
        }
    }

    fn next_with_tenants(&mut self, index: u64, is_routed: bool) -> Operation {
        match index {
            1 => return Operation::System(SystemOperation::Seed([7; 16])),
            300 => return Operation::System(SystemOperation::Upgrade(Rules::V6)),
            _ => {}
        }
        if self.below(60) == 0
            && let Some(put) = self.put_again()
        {
            return put;
        }
        let mut operation = self.next_with_credit(index, is_routed);
        match &mut operation {
            Operation::Admin(AdminOperation::PutPolicy(put)) if self.state.rules() == Rules::V6 => {
                self.tighten(&mut put.policy);
            }
            Operation::System(SystemOperation::Calendar(it)) => it.wall += index / 100 * 3 * SECOND,
            Operation::Worker(call) => {
                self.vary_call(index, call);
                operation.restrict_to(self.state.rules()).unwrap();
            }
            _ => {}
        }
        operation
    }
}

#[test]
fn askers_overdrafts_and_pauses_of_rules_6_replay_unchanged() {
    let (mut digests, mut answers) = (String::new(), String::new());
    for log in 0..LOGS {
        let mut fleet = Fleet::new([Rules::V6, Rules::V5][log as usize / 6], log);
        for index in 1..=ENTRIES {
            let operation = fleet.next_with_tenants(index, log % 2 == 1);
            writeln!(answers, "{:?}", fleet.step_with_credit(index, operation)).unwrap();
        }
        writeln!(digests, "{:016x}", fleet.digest).unwrap();
    }
    let invalid = answers.lines().find(|answer| answer.contains("Invalid"));
    assert_eq!(invalid, None);
    assert_frozen("replay_v6_tenants.txt", &digests);
}
