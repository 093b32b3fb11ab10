//! Accounts, slots and ledgers at their largest.

use crate::make::{amounts, policy, principal, priority, put, target, tenant};
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::limits::{
    ACCOUNTS_MAX, LEDGER_ROWS_MAX, LEDGER_TENANT_ROWS_MAX, SCOPED_LIMITS_MAX,
    SLOT_LAPSES_PER_OPERATION_MAX,
};
use weir_admission::{
    AccountsView, Admit, AdmitOutcome, DimensionName, EnforcedBy, LabelName, LabelValue, Labels,
    LimitName, Operation, Outcome, Policy, Rejected, Report, Rules, ScopedKind, ScopedLimit, Stamp,
    State, SystemOperation, TakeLedger, WorkerOutcome,
};

const SECOND: u64 = 1_000_000;

pub(super) struct Shard {
    pub(super) state: State,
    index: u64,
}

impl Shard {
    pub(super) fn new(scoped_limits: Vec<ScopedLimit>, other_keys: Policy) -> Shard {
        let policy = Policy {
            scoped_limits,
            priorities: policy(Vec::new(), &[("p", 1)]).priorities,
            ..other_keys
        };
        let mut shard = Shard {
            state: State::default(),
            index: 0,
        };
        shard.apply(0, &[put("t", policy)]);
        shard
    }

    pub(super) fn apply(&mut self, now: u64, batch: &[Operation]) -> Vec<Outcome> {
        self.index += 1;
        self.state.apply(self.index, Stamp::from_micros(now), batch)
    }

    /// The next call of this tenant.
    pub(super) fn call(&self, of: &str) -> Admit {
        Admit {
            target: target("t"),
            tenant: tenant(of),
            principal: principal(),
            priority: priority("p"),
            admission_id: self.index.to_le_bytes().into(),
            attempt: 1,
            ask: 1,
            cost: amounts(&[("calls", 1)]),
            cost_max: amounts(&[]),
            labels_digest: 0,
            labels: model(),
            deadline: None,
            dry_run: false,
            wake: false,
            answer_within: 0,
            calls: 0,
            routing: None,
            asker: Default::default(),
        }
    }

    pub(super) fn ask(&mut self, now: u64, of: &str) -> AdmitOutcome {
        let ask = self.call(of);
        match self.apply(now, &[ask.into()]).remove(0) {
            Outcome::Worker(WorkerOutcome::Admit(answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    /// One call of each of these tenants.
    fn report(&mut self, tenants: Range<usize>) {
        for number in tenants {
            let report = Report {
                target: target("t"),
                tenant: tenant(&number.to_string()),
                principal: principal(),
                priority: priority("p"),
                admission_id: self.index.to_le_bytes().into(),
                attempt: 1,
                actual: amounts(&[("calls", 1)]),
                age: 0,
                labels: model(),
                outcome: Default::default(),
                cost: Default::default(),
                cost_max: Default::default(),
                billing: Default::default(),
            };
            self.apply(0, &[report.into()]);
        }
    }

    pub(super) fn tick(&mut self, now: u64) {
        self.apply(now, &[Operation::System(SystemOperation::Tick)]);
    }

    pub(super) fn view(&self) -> AccountsView {
        self.state
            .view(&target("t"), self.state.now())
            .unwrap()
            .accounts
    }
}

pub(super) fn model() -> Labels {
    Labels::new(vec![(
        LabelName::new("model").unwrap(),
        LabelValue::new("m").unwrap(),
    )])
    .unwrap()
}

pub(super) fn limit(name: &str, cap: u64) -> ScopedLimit {
    ScopedLimit {
        enforced_by: EnforcedBy::Us,
        per: Some(60 * SECOND),
        ..ScopedLimit::new(
            LimitName::new(name).unwrap(),
            DimensionName::new("calls").unwrap(),
            cap,
        )
    }
}

#[test]
fn the_slots_of_a_dead_fleet_are_free_after_their_ttl_and_not_before() {
    const FLEET: u64 = 10_000;
    const TTL: u64 = 30 * SECOND;
    let slots = ScopedLimit {
        kind: ScopedKind::Slots,
        per: None,
        ttl: Some(TTL),
        queue_max: Some(0),
        ..limit("slots", FLEET)
    };
    let mut shard = Shard::new(vec![slots], Policy::default());
    for _ in 0..FLEET {
        assert!(matches!(shard.ask(0, "a"), AdmitOutcome::Admitted(_)));
    }
    (1..=30).for_each(|second| shard.tick(second * SECOND - 1));
    assert!(matches!(shard.ask(TTL - 1, "a"), AdmitOutcome::Rejected(_)));
    assert_eq!(shard.view().limits[0].used, Some(FLEET));
    // Each ask frees more slots than it takes.
    for _ in 0..FLEET {
        assert!(matches!(shard.ask(TTL, "b"), AdmitOutcome::Admitted(_)));
    }
    assert!(matches!(shard.ask(TTL, "b"), AdmitOutcome::Rejected(_)));
    // Without asks, ticks do it.
    (31..60).for_each(|second| shard.tick(second * SECOND));
    (0..FLEET.div_ceil(SLOT_LAPSES_PER_OPERATION_MAX as u64)).for_each(|_| shard.tick(2 * TTL));
    assert!(!shard.state.holds_slots());
    assert_eq!(shard.state.check(), Ok(()));
}

#[test]
fn nobody_polls_for_slots_that_are_kept_for_a_call_in_the_queue() {
    let slots = ScopedLimit {
        kind: ScopedKind::Slots,
        per: None,
        ttl: Some(30 * SECOND),
        ..limit("slots", 2)
    };
    let slow = policy(vec![crate::make::limit("calls", 1, 20 * SECOND)], &[]);
    let mut shard = Shard::new(vec![slots], slow);
    assert!(matches!(shard.ask(0, "running"), AdmitOutcome::Admitted(_)));
    assert!(matches!(
        shard.ask(0, "eligible"),
        AdmitOutcome::Deferred(_)
    ));
    let AdmitOutcome::Deferred(blocked) = shard.ask(0, "blocked") else {
        panic!("the third call does not wait");
    };
    assert_eq!(shard.view().blocked, 1);
    assert!(blocked.retry_in >= 10 * SECOND, "{blocked:?}");
}

#[test]
fn nobody_polls_a_bucket_that_is_kept_for_a_call_in_the_queue() {
    const CAP: u64 = 1_000;
    const PERIOD: u64 = 60 * SECOND;
    // The number of asks of a small call, while a large one of its tenant sleeps a whole period for the target.
    let asks_under = |rules, wake, later_cap| {
        let bucket = ScopedLimit {
            kind: ScopedKind::Bucket,
            per: Some(SECOND),
            each: Some(LabelName::new("tenant").unwrap()),
            ..limit("rate", CAP)
        };
        let with_cap = |cap| Policy {
            scoped_limits: vec![bucket.clone()],
            ..policy(vec![crate::make::limit("calls", cap, PERIOD)], &[("p", 1)])
        };
        let mut shard = Shard {
            state: State::with_rules(rules),
            index: 0,
        };
        shard.apply(0, &[put("t", with_cap(CAP))]);
        for of in ["running", "waiting"] {
            let mut large = shard.call(of);
            large.cost = amounts(&[("calls", CAP)]);
            shard.apply(0, &[large.into()]);
        }
        shard.apply(SECOND, &[put("t", with_cap(later_cap))]);
        let (mut now, mut small) = (SECOND, shard.call("waiting"));
        small.wake = wake;
        while now < PERIOD {
            let outcome = shard.apply(now, &[small.clone().into()]).remove(0);
            let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Deferred(deferred))) = outcome
            else {
                panic!("{outcome:?}");
            };
            now += deferred.retry_in;
            small.ask += 1;
        }
        small.ask
    };
    // Under a raised cap, only the large call's sleep is in the way.
    for (later_cap, asks_max) in [(CAP, 500), (100_000 * CAP, 1_000)] {
        for wake in [false, true] {
            let [old, new] = [Rules::V4, Rules::NEWEST].map(|it| asks_under(it, wake, later_cap));
            assert!(old > 50_000 && new < asks_max, "{later_cap}: {old} {new}");
        }
    }
}

#[test]
fn a_bucket_keeps_room_only_for_calls_that_fit_after_a_slow_call_is_confirmed() {
    let balance_under = |rules| {
        let bucket = ScopedLimit {
            kind: ScopedKind::Bucket,
            per: Some(SECOND),
            enforced_by: EnforcedBy::Provider,
            initial_use: weir_admission::InitialUse::Empty,
            ..limit("rate", 4)
        };
        let policy = Policy {
            scoped_limits: vec![bucket],
            ..policy(
                vec![crate::make::limit("calls", 1, 60 * SECOND)],
                &[("p", 1)],
            )
        };
        let mut shard = Shard {
            state: State::with_rules(rules),
            index: 0,
        };
        shard.apply(0, &[put("t", policy)]);
        let slow = Admit {
            answer_within: SECOND / 2,
            ..shard.call("a")
        };
        let answer = shard.apply(60 * SECOND, &[slow.into()]).remove(0);
        let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) = answer else {
            panic!("{answer:?}");
        };
        for _ in 0..20 {
            shard.ask(60 * SECOND, "a");
        }
        let confirmation = weir_admission::Extend {
            target: target("t"),
            principal: principal(),
            grant: admitted.grant.unwrap(),
            sent_late: Some(1),
        };
        shard.apply(60 * SECOND + 1_000, &[confirmation.into()]);
        shard.apply(
            60 * SECOND + 1_000,
            &vec![crate::make::sweep(&target("t")); 20],
        );
        shard.state.check_balance()
    };
    assert_eq!(balance_under(Rules::V5), Err("the last eligible calls fit"));
    assert_eq!(balance_under(Rules::NEWEST), Ok(()));
}

#[test]
fn a_full_table_rejects_only_calls_that_need_a_new_account() {
    let of_label = |number: usize| ScopedLimit {
        each: Some(LabelName::new(&format!("l{number}")).unwrap()),
        ..limit(&format!("l{number}"), 5)
    };
    let mut shard = Shard::new(
        (0..SCOPED_LIMITS_MAX).map(of_label).collect(),
        Policy::default(),
    );
    shard.report(0..ACCOUNTS_MAX / SCOPED_LIMITS_MAX + 1);
    assert_eq!(
        shard.view().accounts,
        (ACCOUNTS_MAX + SCOPED_LIMITS_MAX) as u64
    );
    shard.report(
        ACCOUNTS_MAX / SCOPED_LIMITS_MAX + 1
            ..(ACCOUNTS_MAX + ACCOUNTS_MAX / 4) / SCOPED_LIMITS_MAX + 1,
    );
    assert_eq!(
        shard.view().accounts,
        (ACCOUNTS_MAX + ACCOUNTS_MAX / 4) as u64
    );
    let room_in = 60 * SECOND;
    assert_eq!(
        shard.ask(0, "new"),
        AdmitOutcome::Rejected(Rejected::AccountsFull { room_in })
    );
    assert!(matches!(shard.ask(0, "7"), AdmitOutcome::Admitted(_)));
    // Each operation forgets some of the accounts whose use has expired.
    (0..4).for_each(|_| shard.tick(61 * SECOND));
    assert!(matches!(
        shard.ask(61 * SECOND, "new"),
        AdmitOutcome::Admitted(_)
    ));
}

#[test]
fn a_full_ledger_books_new_tenants_to_one_row_and_loses_nothing() {
    const PRICE: u64 = 75_000;
    let each = BTreeMap::from([(DimensionName::new("calls").unwrap(), PRICE)]);
    let (label, value) = model().as_slice()[0].clone();
    let priced = Policy {
        prices: BTreeMap::from([(label, BTreeMap::from([(value, each)]))]),
        ..Policy::default()
    };
    let mut shard = Shard::new(vec![limit("calls", 1_000_000)], priced);
    const ROWS: usize = LEDGER_ROWS_MAX + LEDGER_ROWS_MAX / 4 + LEDGER_TENANT_ROWS_MAX;
    shard.report(0..ROWS + 3);
    shard.report(0..1);
    let view = shard.view();
    assert_eq!(
        (view.ledger_rows, view.ledger_overflow_calls),
        (ROWS as u64 + 1, 3)
    );
    let (mut from, mut exported) = (Some(0), 0);
    while let Some(page) = from.and_then(|from| shard.state.ledger(&target("t"), from, usize::MAX))
    {
        exported += page.rows.iter().map(|row| row.settled).sum::<u128>();
        from = page.next;
        let take = TakeLedger {
            target: target("t"),
            number: page.takes + 1,
            rows: page.rows,
        };
        shard.apply(0, &[take.into()]);
    }
    assert_eq!(exported, u128::from(PRICE) * (ROWS as u128 + 4));
    assert_eq!(
        (shard.view().ledger_rows, shard.view().booked),
        (0, exported)
    );
}
