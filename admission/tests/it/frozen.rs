//! Freezes the canonical encoding: a history that covers every part of the state must give the stored bytes,
//! and they must decode.
//!
//! Changing them requires a new version of the rules. `UPDATE_GOLDENFILES=1` writes the file of a new one.
//!
//! Formats 4 to 6 have more parts than one state can show. Most of their states come from the scripts in `fixtures/v4` to
//! `fixtures/v6`, whose command `freeze NAME` compares the state with `NAME.bin` beside them.

mod coverage;

use crate::make::{amounts, limit, policy, principal, priority, target, tenant};
use weir_admission::{
    AdjustTenant, AdjustmentId, Admit, AskName, Blocks, CalendarUnit, CallOutcome, DeletePolicy,
    DimensionName, EnforcedBy, Estimate, GrantId, Headroom, InitialUse, Kind, LabelName,
    LabelValue, Limit, LimitName, Operation, Policy, PriceDetails, PriceRow, ProviderCounts,
    ProviderLimit, ProviderName, ProviderWindow, Release, Report, Rules, ScopedKind, ScopedLimit,
    Stamp, State, SystemOperation, Upstream, WorkerOperation,
};

pub(crate) const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");
const SECOND: u64 = 1_000_000;

fn put(name: &str) -> Operation {
    let full = |name| Limit {
        burst: Some(60 * SECOND),
        initial_use: InitialUse::Full,
        ..limit(name, 100, 60 * SECOND)
    };
    let ours = Limit {
        kind: Kind::Bucket,
        enforced_by: EnforcedBy::Us,
        ..full("tokens")
    };
    let policy = Policy {
        tenant_weights: [(tenant("ann"), 200)].into(),
        ..policy(vec![full("requests"), ours], &[("high", 3), ("low", 1)])
    };
    crate::make::put(name, policy)
}

fn ask(id: &str, (attempt, ask): (u64, u32), requests: u64, tokens: (u64, u64)) -> Operation {
    Operation::from(Admit {
        target: target("api/x"),
        tenant: tenant("ann"),
        principal: principal(),
        priority: priority(if requests > 50 { "low" } else { "high" }),
        admission_id: id.as_bytes().into(),
        attempt,
        ask,
        cost: amounts(&[("requests", requests), ("tokens", tokens.0)]),
        cost_max: amounts(&[("tokens", tokens.1)]),
        labels_digest: 5,
        labels: weir_admission::Labels::NONE,
        deadline: None,
        dry_run: false,
        wake: false,
        answer_within: 0,
        calls: 0,
        routing: None,
        asker: Default::default(),
    })
}

fn release(index: u64, tokens: u64, outcome: CallOutcome) -> Operation {
    Operation::from(Release {
        target: target("api/x"),
        principal: principal(),
        grant: GrantId { index, offset: 0 },
        actual: amounts(&[("tokens", tokens)]),
        outcome,
        sent_late: None,
        response: None,
        prepaid: None,
        billing: Default::default(),
    })
}

fn ungated() -> Report {
    Report {
        target: target("api/x"),
        tenant: tenant("bob"),
        principal: principal(),
        priority: priority("low"),
        admission_id: b"ungated".as_slice().into(),
        attempt: 1,
        actual: amounts(&[("requests", 1)]),
        age: SECOND,
        labels: weir_admission::Labels::NONE,
        outcome: Default::default(),
        cost: Default::default(),
        cost_max: Default::default(),
        billing: Default::default(),
    }
}

/// Covers live, ended and expired grants, an undone start, waiting and lapsed tickets, an earlier attempt, a
/// cancel before its ask, ungated use, learned estimates, a hold and a deleted policy.
fn history() -> State {
    let throttled = CallOutcome::Throttled {
        retry_after: 5 * SECOND,
    };
    let cancel = AskName {
        target: target("api/x"),
        tenant: tenant("bob"),
        principal: principal(),
        admission_id: b"early".as_slice().into(),
        attempt: 1,
        ask: 2,
    };
    let delete = DeletePolicy {
        target: target("api/y"),
        expected_version: None,
        drop_credit: false,
    };
    let entries = [
        (
            0,
            vec![
                Operation::System(SystemOperation::Seed([7; 16])),
                put("api/x"),
                put("api/y"),
            ],
        ),
        (68, vec![ask("old", (1, 1), 1, (1, 9))]),
        (602, vec![ask("one", (1, 1), 2, (2, 20))]),
        (603, vec![ask("two", (1, 1), 10, (3, 20))]),
        (604, vec![release(3, 7, CallOutcome::Ok)]),
        (605, vec![ask("two", (2, 1), 10, (3, 20))]),
        (606, vec![ask("two", (2, 2), 10, (3, 20))]),
        (607, vec![ask("gone", (1, 1), 99, (1, 1))]),
        (610, vec![delete.into()]),
        (668, vec![]),
        (668, vec![]),
        (
            669,
            vec![
                ask("live", (1, 1), 1, (1, 1)),
                release(7, 5, CallOutcome::Ok),
            ],
        ),
        (
            669,
            vec![
                Operation::Worker(WorkerOperation::Cancel(Box::new(cancel))),
                Operation::from(ungated()),
            ],
        ),
        (
            669,
            vec![release(4, 1, throttled), ask("last", (1, 1), 98, (1, 1))],
        ),
    ];
    let mut state = State::with_rules(Rules::V1);
    for (index, (seconds, batch)) in (1..).zip(entries) {
        state.apply(index, Stamp::from_micros(seconds * SECOND), &batch);
    }
    state
}

/// Compares a state with the file of its rules, and returns what that holds.
fn frozen(state: &State) -> String {
    let name = format!("state_v{}", state.rules());
    format!("{:?}", thawed(state, &name))
}

/// Compares a state with the file of this name, and decodes that.
pub(crate) fn thawed(state: &State, name: &str) -> State {
    state.check().unwrap();
    let path = format!("{FIXTURES}/{name}.bin");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() && !std::fs::exists(&path).unwrap() {
        std::fs::write(&path, state.encode()).unwrap();
    }
    let frozen = std::fs::read(path).unwrap();
    assert!(
        state.encode() == frozen,
        "the same history makes other bytes than {name}"
    );
    let again = State::decode(&frozen).unwrap();
    assert!(
        again.encode() == frozen,
        "the frozen bytes read back as others"
    );
    again
}

/// A policy with the keys of format 5 that scripts cannot set.
fn priced_and_routed() -> Policy {
    let value = |name| LabelValue::new(name).unwrap();
    let dimension = |name| DimensionName::new(name).unwrap();
    let prices = |price: u64| {
        let entry = (value("large"), [(dimension("input_tokens"), price)].into());
        [(LabelName::new("model").unwrap(), [entry].into())].into()
    };
    let details = |price: u64| PriceDetails {
        estimated: true,
        extra: [(dimension("web_searches"), 1_000 * price)].into(),
        when: vec![PriceRow {
            service_tier: Some(value("flex")),
            above_input_tokens: Some(200_000),
            from_day: Some(20_819),
            prices: [(dimension("input_tokens"), price)].into(),
        }],
    };
    let east = Upstream {
        profile: ProviderName::new("azure").ok(),
        prices: prices(900_000),
        price_details: [(value("large"), details(30_000))].into(),
        price_aliases: [(value("deployed"), value("large"))].into(),
        ..Upstream::new(value("east"))
    };
    let reserving = Limit {
        estimate: Some(Estimate::Reserve),
        reserve_max: Some(8_000),
        ..limit("input_tokens", 900_000, 60 * SECOND)
    };
    let budget = ScopedLimit {
        kind: ScopedKind::Fixed,
        each: LabelName::new("tenant").ok(),
        calendar: Some(CalendarUnit::Month),
        enforced_by: EnforcedBy::Us,
        initial_use: InitialUse::Empty,
        refuse_with: Some(402),
        ..ScopedLimit::new(
            LimitName::new("budget").unwrap(),
            dimension("micro_usd"),
            5_000,
        )
    };
    Policy {
        provider: ProviderName::new("any").ok(),
        upstreams: vec![east],
        scoped_limits: vec![budget],
        prices: prices(1_250_000),
        price_details: [(value("large"), details(40_000))].into(),
        price_aliases: [(value("bot"), value("large"))].into(),
        use_stated_cost: true,
        ..policy(vec![reserving], &[("high", 3)])
    }
}

#[test]
fn format_6_is_unchanged() {
    let mut state = upgraded_to_5();
    let upgrade = Operation::System(SystemOperation::Upgrade(Rules::V6));
    state.apply(21, Stamp::from_micros(671 * SECOND), &[upgrade]);
    assert!(frozen(&state).contains("rules: V6"));
}

fn upgraded_to_5() -> State {
    let mut state = history();
    let policy = priced_and_routed();
    let batch = [
        Operation::System(SystemOperation::Upgrade(Rules::V5)),
        crate::make::put("api/a", policy),
        Operation::from(AdjustTenant {
            target: target("api/a"),
            tenant: tenant("ann"),
            id: AdjustmentId::new("pay").unwrap(),
            principal: principal(),
            at: 1_800_000_000 * SECOND,
            add: [(LimitName::new("budget").unwrap(), 700)].into(),
            transfer: None,
            labels: weir_admission::Labels::NONE,
        }),
    ];
    let outcomes = state.apply(20, Stamp::from_micros(670 * SECOND), &batch);
    assert!(state.policy(&target("api/a")).is_some(), "{outcomes:?}");
    state
}

#[test]
fn format_5_is_unchanged() {
    let parts = frozen(&upgraded_to_5());
    for part in ["refuse_with: Some(402)", "use_stated_cost: true"] {
        assert!(parts.contains(part), "nothing in the state says {part}");
    }
}

/// An upgraded state, with the keys of a policy that scripts cannot set.
#[test]
fn format_4_is_unchanged() {
    let mut state = history();
    let mut batch = vec![Operation::System(SystemOperation::Upgrade(Rules::V4))];
    for (name, window, headroom) in [
        ("api/a", ProviderWindow::Sliding, Headroom::Auto),
        ("api/b", ProviderWindow::Bucket, Headroom::On),
        ("api/c", ProviderWindow::Fixed, Headroom::Off),
    ] {
        let tokens = limit("tokens", 1, SECOND);
        let known = ProviderLimit {
            cap: Some(9_000),
            start_cap: Some(800),
            min_cap: Some(70),
            window: Some(window),
            provider_counts: Some(ProviderCounts::Reservation),
            ..ProviderLimit::new(tokens.name, tokens.dimension, 60 * SECOND)
        };
        let followed = Policy {
            default_tenant_weight: 7,
            reply_window: Some(SECOND / 10),
            send_spread: Some(SECOND / 20),
            headroom,
            estimate: Estimate::Reserve,
            rejected_counts: false,
            estimate_sigmas_milli: 1_500,
            hold_max: Some(90 * SECOND),
            blocks: Blocks::Off,
            home: weir_admission::RegionName::new("us").ok(),
            provider: ProviderName::new("generic").ok(),
            share: 75,
            slow_after: Some(20 * SECOND),
            provider_limits: vec![known],
            prepaid: headroom == Headroom::Auto,
            ..policy(Vec::new(), &[("high", 3)])
        };
        batch.push(crate::make::put(name, followed));
    }
    state.apply(20, Stamp::from_micros(670 * SECOND), &batch);
    let parts = frozen(&state);
    for part in [
        "window: Some(Sliding)",
        "window: Some(Bucket)",
        "window: Some(Fixed)",
        "prepaid: false",
    ] {
        assert!(parts.contains(part), "nothing in the state says {part}");
    }
}

#[test]
fn format_3_is_unchanged() {
    let regional = Policy {
        alone_for: 120 * SECOND,
        home: weir_admission::RegionName::new("us").ok(),
        ..policy(
            vec![
                limit("requests", 100, 60 * SECOND),
                limit("tokens", 100, 60 * SECOND),
            ],
            &[("high", 3)],
        )
    };
    let mut state = history();
    let batch = [
        Operation::System(SystemOperation::Upgrade(Rules::V3)),
        crate::make::put("api/x", regional),
        ask("granted", (1, 1), 9, (1, 1)),
    ];
    state.apply(20, Stamp::from_micros(900 * SECOND), &batch);
    let view = state
        .view(&crate::make::target("api/x"), state.now())
        .unwrap();
    let renew = |node, number| {
        Operation::from(weir_admission::Renew {
            policy_version: view.version,
            holds: crate::make::amounts(&[("requests", 2)]),
            used: vec![7, 1],
            alone: node == 2,
            ..crate::make::renew(node, number)
        })
    };
    let batch = [
        renew(1, 1),
        renew(2, 5),
        renew(1, 2),
        ask("large", (1, 1), 1, (100, 100)),
    ];
    state.apply(21, Stamp::from_micros(901 * SECOND), &batch);
    let parts = frozen(&state);
    for part in [
        "alone: true",
        "60000000): 7",
        "lent: 17",
        "home: Some",
        "recalled_until: Time(9",
    ] {
        assert!(parts.contains(part), "nothing in the state says {part}");
    }
}

#[test]
fn format_2_is_unchanged() {
    let slow = |id, number| {
        let Operation::Worker(WorkerOperation::Admit(admit)) = ask(id, (1, number), 1, (1, 9))
        else {
            unreachable!()
        };
        Operation::from(Admit {
            answer_within: SECOND,
            ..*admit
        })
    };
    let reserving = Limit {
        provider_counts: ProviderCounts::Reservation,
        initial_use: InitialUse::Full,
        ..limit("requests", 100, 600 * SECOND)
    };
    let longer = Policy {
        hold_max: Some(SECOND),
        ..policy(
            vec![reserving, limit("tokens", 100, SECOND)],
            &[("high", 3)],
        )
    };
    let entries = [
        (
            680,
            vec![Operation::System(SystemOperation::Upgrade(Rules::V2))],
        ),
        (690, vec![slow("used", 1), slow("late", 1)]),
        (692, vec![slow("late", 2), release(21, 4, CallOutcome::Ok)]),
        (
            692,
            vec![crate::make::put("api/x", longer), slow("asleep", 1)],
        ),
    ];
    let mut state = history();
    for (index, (seconds, batch)) in (20..).zip(entries) {
        state.apply(index, Stamp::from_micros(seconds * SECOND), &batch);
    }
    let parts = frozen(&state);
    for part in [
        "presence: Sleeping",
        "within: Some",
        "late_named: 1",
        "unknown_until: Some",
        "overhang: 900000",
        "former_dimensions: [\"",
        "Reservation",
    ] {
        assert!(parts.contains(part), "nothing in the state says {part}");
    }
}

#[test]
fn format_1_is_unchanged() {
    let parts = frozen(&history());
    for part in [
        "Live(",
        "expired: true",
        "expired: false",
        "presence: Lapsed",
        "presence: Active",
        "Reported",
        "state: Inactive",
        "closed: [(1",
        "Retired {",
        "Former {",
        "Learned {",
        "Mark {",
        "policy: None",
    ] {
        assert!(parts.contains(part), "nothing in the state says {part}");
    }
}
