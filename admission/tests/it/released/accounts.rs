//! The logs with what rules 4 have added: accounts, prices, bounded queues, followed providers and prepaid grants.
//!
//! Like the rest of the generator, this must never change.

use super::{ENTRIES, Fleet, MS, PRIORITIES, SECOND, assert_frozen, released_part};
use crate::make::{self, amounts, limit, principal, target, tenant};
use std::fmt::Write;
use weir_admission::{
    AdminOperation, Admit, AdmitOutcome, Admitted, Calendar, CalendarUnit, CallOutcome,
    DeletePolicy, DimensionName, EnforcedBy, Extend, GrantId, InitialUse, LabelName, LabelValue,
    Labels, LimitName, Operation, Outcome, Policy, PrepaidUse, Priority, ProviderCounts,
    ProviderName, ProviderWindow, Reading, Release, Report, Response, Rules, ScopedKind,
    ScopedLimit, Stamp, SystemOperation, TakeLedger, TierName, UpdateTenant, Verdict, WhenFull,
    WorkerOperation, WorkerOutcome,
};

const LOGS: u64 = 24;
const DAY: u64 = 86_400 * SECOND;
/// The wall time at which logs begin: shortly before a day and a month end.
const WALL_AT_START: u64 = 600 * 30 * DAY - 20 * SECOND;
const LIMIT_NAMES: [&str; 3] = ["s0", "s1", "s2"];

pub(super) fn label(name: &str) -> LabelName {
    LabelName::new(name).unwrap()
}

pub(super) fn value(name: &str) -> LabelValue {
    LabelValue::new(name).unwrap()
}

pub(super) fn dimension(name: &str) -> DimensionName {
    DimensionName::new(name).unwrap()
}

fn gold() -> TierName {
    TierName::new("gold").unwrap()
}

/// What operators do.
impl Fleet {
    fn scoped_limit(&mut self, name: &str) -> ScopedLimit {
        use ScopedKind::{Bucket, Fixed, Sliding, Slots};
        let kind = self.pick([Sliding, Bucket, Fixed, Slots]);
        let each = self.pick([None, None, Some("tenant"), Some("tenant"), Some("user")]);
        let (counts, call) = self.pick([("requests", 1), ("tokens", 100), ("micro_usd", 200)]);
        let cap = call * self.pick([5, 30, 300]);
        let calendar = self.pick([None, Some(CalendarUnit::Day), Some(CalendarUnit::Month)]);
        let calendar = calendar.filter(|_| kind == Fixed);
        let per = self.pick([10, 20, 60]) * SECOND;
        let mut scoped = ScopedLimit {
            kind,
            each: each.map(label),
            per: (kind != Slots && calendar.is_none()).then_some(per),
            ttl: (kind == Slots).then_some(per),
            calendar,
            queue_max: self.pick([None, None, Some(0), Some(3)]),
            enforce: self.below(8) > 0,
            enforced_by: EnforcedBy::Us,
            initial_use: InitialUse::Empty,
            provider_counts: self.pick([ProviderCounts::Use, ProviderCounts::Reservation]),
            ..ScopedLimit::new(LimitName::new(name).unwrap(), dimension(counts), cap)
        };
        let models = ["m0", "m1"].into_iter().filter(|_| self.below(3) == 0);
        let models: Vec<LabelValue> = models.map(value).collect();
        if !models.is_empty() {
            scoped.only = [(label("model"), models.into_iter().collect())].into();
        }
        if each.is_some() {
            scoped.caps = [(value(self.pick(["ann", "u0"])), 2 * cap)].into();
            scoped.tier_caps = [(gold(), 3 * cap)].into();
        } else if self.below(2) == 0 {
            scoped.enforced_by = EnforcedBy::Provider;
        }
        scoped
    }

    fn put_accounts(&mut self) -> Operation {
        use WhenFull::{DropOldest, Refuse, ShedLowest};
        let limits = vec![
            limit("requests", self.pick([30, 600, 60_000]), 20 * SECOND),
            limit("tokens", self.pick([50_000, 9_000_000]), 20 * SECOND),
        ];
        let (queue_max, when_full) = self.pick([
            (None, Refuse),
            (Some(5), Refuse),
            (Some(3), DropOldest),
            (Some(3), ShedLowest),
        ]);
        let price = |name, price: u64| (value(name), [(dimension("tokens"), price)].into());
        let prices = [price("m0", 2_500_000), price(LabelValue::OTHERS, 75_000)];
        let mut policy = Policy {
            tiers: [(gold(), [tenant("bob")].into())].into(),
            queue_max,
            when_full,
            prices: [(label("model"), prices.into())].into(),
            ..make::policy(limits, &PRIORITIES)
        };
        for name in &LIMIT_NAMES[..self.pick([0, 1, 2, 3, 3])] {
            policy.scoped_limits.push(self.scoped_limit(name));
        }
        if self.below(3) == 0 {
            policy.priorities[0] = Priority {
                strict: true,
                starvation_limit: self.pick([None, Some(2)]),
                ..Priority::new(make::priority("high"), 1)
            };
        }
        if self.below(3) == 0 {
            policy.provider = ProviderName::new("generic").ok();
            policy.share = self.pick([100, 60]);
            policy.slow_after = self.pick([None, Some(2 * SECOND)]);
        }
        make::put("api/x", policy)
    }

    fn update(&mut self) -> Operation {
        let name = LimitName::new(self.pick(LIMIT_NAMES)).unwrap();
        let cap = self.pick([None, Some(50), Some(5_000)]);
        let has_cap = self.below(2) == 0;
        Operation::from(UpdateTenant {
            target: target("api/x"),
            tenant: tenant(self.pick(["ann", "bob", "cy"])),
            tier: self
                .pick([None, Some(false), Some(true)])
                .map(|it| it.then(gold)),
            caps: has_cap.then_some((name, cap)).into_iter().collect(),
            reset: Default::default(),
            reset_all: true,
            labels: self.labels(),
            billing_day: None,
            value_caps: Default::default(),
        })
    }

    fn take(&self) -> Operation {
        let page = self.state.ledger(&target("api/x"), 0, 2);
        let (takes, rows) = page.map(|it| (it.takes, it.rows)).unwrap_or_default();
        Operation::from(TakeLedger {
            target: target("api/x"),
            number: takes + 1,
            rows,
        })
    }

    /// All months have 30 days, and the wall clock is ahead by up to a second.
    fn calendar(&mut self) -> Operation {
        let wall = WALL_AT_START + self.now + self.below(SECOND);
        let periods = self.state.calendar_periods().into_iter().flatten();
        let ends = periods.map(|period| {
            let is_day = period.unit == CalendarUnit::Day;
            let length = if is_day { DAY } else { 30 * DAY };
            (period, [1, 2, 3].map(|nth| (wall / length + nth) * length))
        });
        let ends = ends.collect();
        Operation::from(Calendar {
            wall,
            ends,
            ends_downtime: false,
        })
    }
}

/// What workers do.
impl Fleet {
    pub(super) fn labels(&mut self) -> Labels {
        let model = (label("model"), value(self.pick(["m0", "m0", "m1", "m2"])));
        let user = (label("user"), value(self.pick(["u0", "u1"])));
        Labels::new(vec![model, user]).unwrap()
    }

    fn labelled_call(&mut self, id: u64) -> Admit {
        let call = self.call(id);
        Admit {
            labels: self.labels(),
            calls: self.pick([0, 0, 0, 8]) * u32::from(!call.dry_run),
            ..call
        }
    }

    fn labelled_report(&mut self, id: u64) -> Operation {
        let Operation::Worker(WorkerOperation::Report(report)) = self.report(id) else {
            unreachable!()
        };
        Operation::from(Report {
            labels: self.labels(),
            ..*report
        })
    }

    fn response(&mut self, tokens: u64) -> Response {
        use ProviderWindow::{Bucket, Fixed, Sliding};
        let (name, most) = self.pick([("requests", 100), ("requests", 3_000), ("tokens", 80_000)]);
        let reading = Reading {
            window: self.pick([Sliding, Sliding, Bucket, Fixed]),
            reset: self.pick([None, Some(5 * SECOND)]),
            ..make::reading(name, most, self.below(most))
        };
        Response {
            reporter: 1 + self.below(3),
            verdict: match self.below(300) {
                0 => Verdict::Exhausted,
                1 => Verdict::Unpaid,
                2..10 => Verdict::TooLarge,
                10..20 => Verdict::Overloaded,
                20..30 => Verdict::Failed,
                30..50 => Verdict::Throttled,
                _ => Verdict::Ok,
            },
            wait: self.pick([0, 2 * SECOND]),
            dimension: self.pick([None, Some(name)]).map(dimension),
            headers_after: self.pick([100 * MS, 100 * MS, 3 * SECOND]),
            is_partial: self.below(20) == 0,
            counted: amounts(&[("tokens", tokens)]),
            readings: (self.below(4) > 0).then_some(reading).into_iter().collect(),
            is_fault: false,
        }
    }

    /// A release with the provider's response, or a `step` of a prepaid grant.
    fn end(&mut self, grant: GrantId, step: Option<PrepaidUse>) -> Operation {
        let tokens = match &step {
            Some(step) => step.used.get(&dimension("tokens")).unwrap(),
            None => self.below(200),
        };
        let response = step.is_none().then(|| Box::new(self.response(tokens)));
        Operation::from(Release {
            target: target("api/x"),
            principal: principal(),
            grant,
            actual: amounts(&[("tokens", tokens)]),
            outcome: response.as_ref().map_or(CallOutcome::Ok, |it| it.outcome()),
            sent_late: Some(self.below(50 * MS)),
            response,
            prepaid: step.map(Box::new),
            billing: Default::default(),
        })
    }

    /// What a caller does with its grant, and when. `None` leaves that to [`Fleet::follow`].
    fn run(&mut self, admitted: &Admitted) -> Option<Vec<(u64, Operation)>> {
        let grant = admitted.grant?;
        let soon = 1 + self.below(SECOND);
        if admitted.calls > 0 {
            let started = admitted.calls - u32::from(self.below(3) == 0);
            let each = 1 + self.below(150);
            let step = |step, ended: u32| PrepaidUse {
                step,
                started,
                ended,
                failed: ended / 4,
                reported: ended / 2,
                cost: amounts(&[("tokens", u64::from(ended / 2))]),
                cost_max: amounts(&[("tokens", u64::from(ended / 2) * 200)]),
                used: amounts(&[("tokens", u64::from(ended) * each)]),
                ..PrepaidUse::default()
            };
            let first = self.end(grant, Some(step(1, started / 2)));
            let last = self.end(grant, Some(step(2, started)));
            return Some(vec![(soon, first), (3 * soon, last)]);
        }
        let heartbeat = Operation::from(Extend {
            target: target("api/x"),
            principal: principal(),
            grant,
            sent_late: None,
        });
        match self.below(10) {
            0 => Some(vec![
                (10 * soon, heartbeat),
                (30 * soon, self.end(grant, None)),
            ]),
            1..6 => Some(vec![(soon, self.end(grant, None))]),
            _ => None,
        }
    }
}

impl Fleet {
    pub(super) fn next_with_accounts(&mut self, index: u64) -> Operation {
        let fresh = self.now + self.below(2 * self.gap);
        if let Some(first) = self.planned.first_entry().filter(|it| it.key().0 <= fresh) {
            self.now = first.key().0;
            return first.remove();
        }
        self.now = fresh;
        match self.below(400) {
            _ if self.state.policy(&target("api/x")).is_none() => self.put_accounts(),
            0 => Operation::from(DeletePolicy {
                target: target("api/x"),
                expected_version: None,
                drop_credit: false,
            }),
            1..8 => self.put_accounts(),
            8..12 => Operation::Admin(AdminOperation::Resume(target("api/x"))),
            12..20 => self.update(),
            20..28 => self.take(),
            28..48 => self.calendar(),
            48..56 => Operation::System(SystemOperation::Tick),
            56..64 => self.labelled_report(index),
            _ => self.labelled_call(index).into(),
        }
    }

    pub(super) fn step_with_accounts(&mut self, index: u64, operation: Operation) -> Outcome {
        let batch = [operation];
        let stamp = Stamp::from_micros(self.now);
        let outcome = self.state.apply(index, stamp, &batch).remove(0);
        if let Outcome::Worker(WorkerOutcome::Release(released)) = &outcome {
            self.absorb(format!("{:?}", released.price).as_bytes());
        }
        if let Some(WorkerOperation::Admit(admit)) = batch[0].as_worker()
            && let Outcome::Worker(WorkerOutcome::Admit(answer)) = &outcome
        {
            self.absorb(released_part(answer).as_bytes());
            let mut plans = None;
            if let AdmitOutcome::Admitted(it) = answer {
                let numbers = [it.calls.into(), it.validity, it.extend_every];
                let would_hold = it.would_hold.as_ref().map(LimitName::as_str);
                self.absorb(format!("{numbers:?} {would_hold:?}").as_bytes());
                plans = self.run(it);
            }
            let plans = plans.unwrap_or_else(|| Vec::from_iter(self.follow(admit, answer)));
            for (after, operation) in plans {
                self.planned.insert((self.now + after, index), operation);
            }
        }
        if index.is_multiple_of(200) {
            self.absorb(&self.state.encode());
        }
        outcome
    }
}

#[test]
fn accounts_providers_and_prepaid_grants_of_rules_4_replay_unchanged() {
    let (mut digests, mut answers) = (String::new(), String::new());
    for log in 0..LOGS {
        let mut fleet = Fleet::new(Rules::V4, log);
        for index in 1..=ENTRIES {
            let operation = fleet.next_with_accounts(index);
            writeln!(answers, "{:?}", fleet.step_with_accounts(index, operation)).unwrap();
        }
        writeln!(digests, "{:016x}", fleet.digest).unwrap();
    }
    let invalid = answers.lines().find(|answer| answer.contains("Invalid"));
    assert_eq!(invalid, None);
    for part in [
        "calls: 8",
        "price: Some",
        "would_hold: Some",
        "own_limit: Some",
        "QueueMax",
        "Shed",
        "Extended",
        "Updated",
        "Taken",
    ] {
        assert!(answers.contains(part), "no answer says {part}");
    }
    assert_frozen("replay_v4_accounts.txt", &digests);
}
