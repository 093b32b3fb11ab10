//! Scoped limits, quotas and money.

use super::*;
use weir_client::{History, Ledger, Quota, TargetList};
use weir_node::admin::json::TenantTerms;

fn a_target() -> wire::Target {
    let text = r#"
        [[target]]
        name = "api"
        queue_max = 500
        prices.model."*" = { input = "1.25" }
        priority = [{ name = "chat", strict = true, starvation_limit = 9 }, { name = "batch", weight = 1 }]
        limit = [
          { name = "budget", each = "tenant", dimension = "micro_usd", kind = "fixed", cap = 49_990_000, per = "month", zone = "Europe/Berlin" },
          { name = "gpus", only = { model = ["a", "b", "c", "d"] }, dimension = "requests", kind = "slots", cap = 8, ttl = "30s" },
          { name = "trial", each = "user", dimension = "requests", cap = 60, per = "1m", enforce = false }]
    "#;
    let [target] = weir_policy::parse(text).unwrap().try_into().unwrap();
    let policy = weir_proto::convert::policy::read(&target.policy).unwrap();
    let limit = |name: &str, cap| wire::ScopedUse {
        name: name.into(),
        cap,
        ..wire::ScopedUse::default()
    };
    let limits = vec![
        wire::ScopedUse {
            resets_in_us: Some(90_000_000_001),
            held: 31,
            ..limit("budget", 49_990_000)
        },
        wire::ScopedUse {
            used: Some(6),
            held_for_us: 1_500_000,
            ..limit("gpus", 8)
        },
        wire::ScopedUse {
            would_hold: 12,
            would_hold_tenants: vec![wire::TenantCalls {
                tenant: "acme".into(),
                calls: 9,
            }],
            ..limit("trial", 60)
        },
    ];
    wire::Target {
        name: "api".into(),
        version: 2,
        policy: Some(weir_proto::convert::policy::write(&policy)),
        priorities: vec![wire::PriorityUse::default(); 2],
        accounts: Some(wire::Accounts {
            limits,
            accounts: 412,
            blocked: 17,
            tenants_with_terms: 1,
            shed: 3,
            ledger_rows: 100_000,
            ledger_overflow_calls: 2,
            booked_pico_usd: "1236567800000001".into(),
            reversed_pico_usd: "2000000000000".into(),
            open_bookings: 5,
            adjustments: 2,
            unnamed: 0,
        }),
        ..wire::Target::default()
    }
}

#[test]
fn a_target_shows_its_scoped_limits_and_its_ledger() {
    check_both("target-scoped", |form| target(&a_target(), form));
    let list = TargetList {
        targets: vec![a_target()],
        missing_shards: Vec::new(),
    };
    check("targets-scoped.txt", &targets(&list, Form::Table));
}

#[test]
fn a_quota_shows_money_in_dollars() {
    let limit = |name: &str, dimension: &str, each: &str, used, cap| wire::LimitLeft {
        name: name.into(),
        dimension: dimension.into(),
        kind: wire::ScopedKind::Fixed.into(),
        extent: Some(wire::Extent {
            each: each.into(),
            ..wire::Extent::default()
        }),
        value: String::new(),
        enforce: each != "user",
        cap,
        used,
        remaining: cap - used,
        resets_in_us: Some(90_000_000_001),
        ..wire::LimitLeft::default()
    };
    let left = Quota::from(wire::GetQuotaResponse {
        tier: "premium".into(),
        terms: Some(wire::Terms {
            tier: "premium".into(),
            caps: [("budget".into(), 49_990_000), ("gone".into(), 5)].into(),
            billing_day: None,
        }),
        limits: vec![
            limit("daily", "tokens", "", 1_200, 400_000),
            limit("budget", "micro_usd", "tenant", 6_100, 49_990_000),
            limit("trial", "requests", "user", 0, 60),
        ],
        policy_version: 2,
    });
    check_both("quota", |form| quota("api", "acme", &left, form));
    let shown = TenantTerms {
        target: "api",
        tenant: "acme",
        terms: &left.terms,
        is_tier_gone: false,
        limits: &left.limits,
        reset: &["budget".into()],
        all_values: false,
        value_caps: &[],
        members: None,
    };
    check_both("tenant", |form| terms(&shown, form));
    let shown = TenantTerms {
        is_tier_gone: true,
        ..shown
    };
    check("tenant-tier-gone.txt", &terms(&shown, Form::Table));
}

#[test]
fn notes_tell_what_the_columns_of_a_quota_do_not() {
    let limit = |name: &str, each: &str, (used, cap, added): (u64, u64, i64)| wire::LimitLeft {
        name: name.into(),
        dimension: "micro_usd".into(),
        extent: Some(wire::Extent {
            each: each.into(),
            ..wire::Extent::default()
        }),
        used: used * 1_000_000,
        cap: cap * 1_000_000,
        added: added * 1_000_000,
        credit: name == "credit",
        restored: name == "my plan",
        ..wire::LimitLeft::default()
    };
    let holding = |partial| wire::LimitLeft {
        held: Some(wire::HeldUse {
            units: 540_000,
            returns_in_us: 7_200_000_000,
            partial,
        }),
        ..limit("credit", "tenant", (1, 1, 1))
    };
    #[rustfmt::skip]
    let cases = [
        (holding(false), "limit credit has $0.54 of its use only held for calls whose end is unknown; that returns within 2h"),
        (holding(true), "has at least $0.54 of its use only held for calls whose end is unknown; that returns within 2h"),
        (limit("credit", "tenant", (5, 20, 20)), "limit credit has a balance of $15.00"),
        (limit("credit", "tenant", (23, 20, 20)), "limit credit has a debt of $3.00, which the next top-up pays first"),
        (limit("plan", "tenant", (0, 25, 5)), "limit plan has $5.00 added to its cap until it resets"),
        (limit("plan", "tenant", (0, 15, -5)), "limit plan has $5.00 taken off its cap until it resets"),
        (limit("off", "tenant", (9, 0, 5)), "limit off suspends the tenant by its own cap of 0, whatever was added"),
        (limit("my plan", "tenant", (0, 9, 0)), "to open it (below feature level 5, run `weir ctl upgrade` first): weir ctl tenant api acme --reset 'my plan'"),
        (limit("my plan", "user", (0, 9, 0)), "--reset 'my plan' --all-values"),
        (limit("my plan", "", (0, 9, 0)), "weir ctl reset api 'my plan'"),
    ];
    for (limit, note) in cases {
        let left = Quota::from(wire::GetQuotaResponse {
            terms: Some(wire::Terms {
                caps: [("off".into(), 0)].into(),
                ..wire::Terms::default()
            }),
            limits: vec![limit],
            ..wire::GetQuotaResponse::default()
        });
        let text = quota("api", "acme", &left, Form::Table);
        assert!(text.trim_end().ends_with(note), "{text}");
    }
}

#[test]
fn a_ledger_has_a_column_for_labels_only_if_it_is_split() {
    let csv = |label: Option<&str>, is_split| {
        let row = wire::LedgerRow {
            tenant: "acme".into(),
            settled_pico_usd: "0".into(),
            estimated_pico_usd: "0".into(),
            label: label.map(String::from),
            ..wire::LedgerRow::default()
        };
        ledger_csv(&Ledger::from_wire("api", vec![row], 0).unwrap(), is_split).unwrap()
    };
    assert!(csv(None, false).contains("\"refund_usd\"\n"));
    assert!(csv(None, true).contains("\"refund_usd\",\"label\"\n"));
    assert!(csv(Some("=ann"), false).ends_with(",\"'=ann\"\n"));
}

#[test]
fn a_ledger_is_sorted_and_exact() {
    let row = |tenant: &str, value: &str, settled: u128| wire::LedgerRow {
        tenant: tenant.into(),
        value: value.into(),
        calls: 3,
        settled_pico_usd: settled.to_string(),
        estimated_pico_usd: "75000".into(),
        refund_pico_usd: None,
        label: None,
    };
    let rows = vec![
        row("", "", 0),
        row("zoë", "", 1),
        row("a \"b\", c", "@large", u128::from(u64::MAX) + 1),
        row("=1+1", "-small", 2_500_000_000),
        wire::LedgerRow {
            estimated_pico_usd: "0".into(),
            refund_pico_usd: Some("1500000000000".into()),
            ..row("owed", "large", 0)
        },
    ];
    let read = Ledger::from_wire("api", rows, 4).unwrap();
    check_both("ledger", |form| ledger(&read, form));
    check("ledger.csv", &ledger_csv(&read, false).unwrap());
    check("ledger-not-taken.txt", &taken(&read));
}

#[test]
fn history_shows_money_and_what_would_have_been_held() {
    let point = |tenant: &str, charged, would_hold| wire::HistoryPoint {
        start_unix_s: 1_796_046_300,
        tenant: tenant.into(),
        admitted: 12,
        would_hold,
        charged: [("requests".into(), 12), ("micro_usd".into(), charged)].into(),
        corrected: [("micro_usd".into(), -500)].into(),
        ..wire::HistoryPoint::default()
    };
    let range = Range {
        target: "api".into(),
        tenant: String::new(),
        priority: String::new(),
        from_s: 1_796_046_300,
        to_s: 1_796_046_360,
        step_s: 60,
        by: Some(By::Tenant),
    };
    let points = vec![point("acme", 1_250_500, 4), point("globex", 0, 0)];
    let counted = History {
        points,
        ..History::default()
    };
    check_both("history-spent", |form| history(&range, &counted, form));
}
