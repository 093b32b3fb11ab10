//! The logs with what rules 5 have added: estimates and their corrections, credit, confined callers and upstreams.
//!
//! They are the logs of [`accounts`](super::accounts), with further fields and operations. Like the rest of the generator, this
//! must never change.

use super::accounts::{dimension, label, value};
use super::{ENTRIES, Fleet, MS, SECOND, assert_frozen};
use crate::make::{amounts, principal, target, tenant};
use std::fmt::Write;
use weir_admission::{
    AdjustTenant, AdjustmentId, AdminOperation, AdmitOutcome, Billing, CalendarUnit, Clearing,
    Delivered, EnforcedBy, Estimate, EstimateCause, InitialUse, LimitName, Operation, Outcome,
    Policy, ProviderLimit, ProviderName, ResetLimit, Routing, Rules, ScopedKind, ScopedLimit,
    Transfer, UpdateTenant, Upstream, Verdict, WalkTenant, WorkerOperation, WorkerOutcome,
};

/// One for each rate of calls, with and without upstreams.
const LOGS: u64 = 6;
/// All callers stall for this long in the middle of a log, so that their grants expire and their releases are corrections.
const STALL: u64 = 700 * SECOND;

fn name(name: &str) -> LimitName {
    LimitName::new(name).unwrap()
}

fn budget(called: &str, each: &str, unit: CalendarUnit, cap: u64) -> ScopedLimit {
    ScopedLimit {
        kind: ScopedKind::Fixed,
        each: Some(label(each)),
        calendar: Some(unit),
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        ..ScopedLimit::new(name(called), dimension("micro_usd"), cap)
    }
}

/// What operators do.
impl Fleet {
    fn upstream(&mut self, called: &str) -> Upstream {
        let requests = name(&format!("{called}:requests"));
        let known = ProviderLimit {
            cap: Some(self.pick([20, 600])),
            ..ProviderLimit::new(requests, dimension("requests"), 60 * SECOND)
        };
        Upstream {
            spill_after: self.pick([0, 0, MS, 2 * SECOND]),
            provider_limits: vec![known],
            ..Upstream::new(value(called))
        }
    }

    fn extend_policy(&mut self, policy: &mut Policy, is_routed: bool) {
        let credit = ScopedLimit {
            notify_below: Some(2_000),
            estimate: Some(Estimate::Reserve),
            reserve_max: self.pick([None, Some(400)]),
            ..budget("credit", "tenant", CalendarUnit::Never, 20_000)
        };
        let plan = ScopedLimit {
            follows_billing_day: true,
            notify_at: [10, 80].into(),
            ..budget("plan", "tenant", CalendarUnit::Month, 30_000)
        };
        let member = budget("member", "user", CalendarUnit::Week, 15_000);
        policy.scoped_limits.extend([credit, plan, member]);
        policy.ledger_label = self.pick([None, Some("user")]).map(label);
        policy.price_aliases = [(value("m1"), value("m0"))].into();
        if is_routed {
            policy.provider = ProviderName::new("any").ok();
            policy.upstreams = vec![self.upstream("azure"), self.upstream("openai")];
            policy.affinity_wait = self.pick([0, 5 * SECOND]);
        }
    }

    fn manage(&mut self, index: u64) -> Operation {
        let (target, tenant) = (target("api/x"), tenant(self.pick(["ann", "bob", "cy"])));
        let limit = name(self.pick(["plan", "member"]));
        match self.below(10) {
            0 => ResetLimit { target, limit }.into(),
            1 => {
                let (limits, all) = ([limit].into(), false);
                let clearing = match self.below(3) {
                    0 => Clearing::Delete { drop_credit: true },
                    _ => Clearing::Reset { limits, all },
                };
                Operation::from(WalkTenant {
                    target,
                    tenant,
                    clearing: Some(clearing),
                    from: 0,
                })
            }
            2 => Operation::from(UpdateTenant {
                billing_day: Some(self.pick([None, Some(17)])),
                value_caps: [((name("member"), value("u0")), self.pick([None, Some(900)]))].into(),
                ..UpdateTenant::new(target, tenant)
            }),
            3..6 => {
                let due = self.state.notices(&target, (0, 2), self.state.now());
                let notices = due
                    .iter()
                    .flat_map(|it| &it.items)
                    .map(|it| it.key)
                    .collect();
                Delivered { target, notices }.into()
            }
            _ => Operation::from(AdjustTenant {
                target,
                tenant,
                id: AdjustmentId::new(&format!("pay{}", index / 20)).unwrap(),
                principal: principal(),
                at: self.now,
                add: [(name("credit"), self.pick([-500, 9_000]))].into(),
                transfer: self.pick([
                    None,
                    Some(Transfer::Charge(700)),
                    Some(Transfer::Refund(300)),
                ]),
                labels: self.labels(),
            }),
        }
    }
}

/// What workers do.
impl Fleet {
    fn billing(&mut self) -> Billing {
        let is_partial = self.below(6) == 0;
        Billing {
            price: self.pick([None, None, Some(150_500_000)]),
            estimated: is_partial.then_some(EstimateCause::Partial),
            is_whole: !is_partial && self.below(2) == 0,
            output: is_partial.then_some(20),
            is_refused: false,
            is_confined: self.below(4) == 0,
        }
    }

    fn extend_call(&mut self, operation: &mut WorkerOperation, is_routed: bool) {
        match operation {
            WorkerOperation::Admit(ask) if is_routed && ask.ask == 1 => {
                let avoid = self.pick([None, None, None, Some("azure")]).map(value);
                ask.routing = Some(Box::new(Routing {
                    upstreams: [value("azure"), value("openai")].into(),
                    avoid: avoid.into_iter().collect(),
                    affinity: self.below(4),
                }));
                ask.calls = 0;
            }
            WorkerOperation::Release(release) if release.prepaid.is_none() => {
                release.billing = self.billing();
                if self.below(8) == 0 {
                    release.actual = amounts(&[]);
                }
                if let Some(response) = &mut release.response {
                    response.is_fault = response.verdict == Verdict::Failed;
                }
            }
            WorkerOperation::Report(report) => report.billing = self.billing(),
            _ => {}
        }
    }
}

impl Fleet {
    pub(super) fn next_with_credit(&mut self, index: u64, is_routed: bool) -> Operation {
        if index == ENTRIES / 2 {
            self.now += STALL;
            let planned = std::mem::take(&mut self.planned).into_iter();
            let late = planned.map(|((at, cause), it)| ((at + STALL, cause), it));
            self.planned = late.collect();
        }
        if self.state.policy(&target("api/x")).is_some() && self.below(20) == 0 {
            return self.manage(index);
        }
        let mut operation = self.next_with_accounts(index);
        match &mut operation {
            Operation::Admin(AdminOperation::PutPolicy(put)) => {
                self.extend_policy(&mut put.policy, is_routed);
            }
            Operation::Worker(call) => self.extend_call(call, is_routed),
            _ => {}
        }
        operation
    }

    pub(super) fn step_with_credit(&mut self, index: u64, operation: Operation) -> Outcome {
        let outcome = self.step_with_accounts(index, operation);
        let added = match &outcome {
            Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(it))) => {
                it.upstream.as_ref().map(|name| name.as_str())
            }
            Outcome::Worker(WorkerOutcome::Release(it)) => it.estimated.map(|it| it.as_str()),
            _ => None,
        };
        self.absorb(added.unwrap_or_default().as_bytes());
        outcome
    }
}

#[test]
fn bills_credit_and_routing_of_rules_5_replay_unchanged() {
    let (mut digests, mut answers) = (String::new(), String::new());
    for log in 0..LOGS {
        let mut fleet = Fleet::new(Rules::V5, log);
        for index in 1..=ENTRIES {
            let operation = fleet.next_with_credit(index, log % 2 == 1);
            writeln!(answers, "{:?}", fleet.step_with_credit(index, operation)).unwrap();
        }
        writeln!(digests, "{:016x}", fleet.digest).unwrap();
    }
    let invalid = answers.lines().find(|answer| answer.contains("Invalid"));
    assert_eq!(invalid, None);
    for part in [
        "upstream: Some",
        "estimated: Some",
        "is_new: true",
        "Walked",
        "Tenant(Reset)",
    ] {
        assert!(answers.contains(part), "no answer says {part}");
    }
    assert_frozen("replay_v5_credit.txt", &digests);
}
