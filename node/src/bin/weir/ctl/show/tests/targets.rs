//! Targets, their policies and their use.

use super::*;
use weir_client::TargetList;
use weir_node::admin::planner::Planned;
use weir_node::admin::targets::summary::Activity;

fn a_policy() -> wire::Policy {
    let text = r#"
        [[target]]
        name = "openai/gpt-5"
        reply_window = "100ms"
        tenant_weights = { acme = 300, zeta = 50 }
        [[target.limit]]
        name = "rpm"
        dimension = "requests"
        cap = 600
        per = "60s"
        [[target.limit]]
        name = "daily"
        dimension = "tokens"
        cap = 400_000_000
        per = "1d"
        kind = "bucket"
        enforced_by = "us"
        burst = "2h"
        [[target.priority]]
        name = "interactive"
        weight = 600
        [[target.priority]]
        name = "batch"
        weight = 100
    "#;
    let [target] = weir_policy::parse(text).unwrap().try_into().unwrap();
    // With all defaults filled in, as the cluster returns it.
    weir_proto::convert::policy::write(&weir_proto::convert::policy::read(&target.policy).unwrap())
}

fn a_target() -> wire::Target {
    let limit = |name: &str, used, cap, guard_us| wire::LimitUse {
        name: name.into(),
        used,
        cap,
        guard_us,
        lent: if name == "rpm" { 142 } else { 0 },
    };
    let priority = |name: &str, waiting| wire::PriorityUse {
        name: name.into(),
        waiting,
        admitted: 1_234,
        deferred: 99,
        rejected: 2,
        throttled: 1,
        served_ns: 61_500_000_000,
        here: waiting / 4,
        late: 20,
        late_unnamed: 18,
    };
    let loan = |node_id, region: &str, counts, silent_for_us| wire::Loan {
        node_id,
        start: 1 << 56,
        region: region.into(),
        size: [("requests".into(), 3)].into(),
        counts: vec![counts, 0],
        silent_for_us,
        alone: counts > 3,
        ends_in_us: 189_000_000 - silent_for_us,
    };
    wire::Target {
        name: "openai/gpt-5".into(),
        version: 4,
        policy: Some(a_policy()),
        shard: 2,
        limits: vec![
            limit("rpm", 412, 600, 262_000),
            limit("daily", 1_200_000, 400_000_000, 0),
        ],
        priorities: vec![priority("interactive", 0), priority("batch", 17)],
        tenants: 6,
        grants: 12,
        waiting: 17,
        held_for_us: 1_500_000,
        returns_percent: Some(31),
        reply_window_us: 100_000,
        reply_window_max_us: 10_000_000,
        loans: vec![loan(4, "eu", 3, 400_000), loan(7, "ap", 139, 21_000_000)],
        accounts: None,
        provider_accounts: Vec::new(),
        waits: vec![wire::ReportedWait {
            principal: "crawler".into(),
            model: String::new(),
            wait_us: 2_000_000,
            age_us: 500_000,
        }],
        upstreams: Vec::new(),
        weights: Vec::new(),
    }
}

#[test]
fn targets_show_their_use() {
    check_both("target", |form| target(&a_target(), form));
    let other = wire::Target {
        name: "payments/charge".into(),
        policy: None,
        limits: Vec::new(),
        priorities: Vec::new(),
        ..a_target()
    };
    let list = TargetList {
        targets: vec![a_target(), other],
        missing_shards: vec![0, 1],
    };
    check_both("targets", |form| targets(&list, form));
    assert_eq!(list_exit(&list), weir_node::exit::Exit::Unavailable);
}

#[test]
fn history_shows_steps_and_missing_nodes() {
    let point = |minute: u64, tenant: &str, corrected| wire::HistoryPoint {
        start_unix_s: 1_796_046_300 + 60 * minute,
        tenant: tenant.into(),
        admitted: 12,
        deferred: 3,
        rejected: 1,
        throttled: 2,
        ungated: 4,
        charged: [("requests".to_owned(), 12), ("tokens".to_owned(), 9_000)].into(),
        corrected: [("tokens".to_owned(), corrected)].into(),
        ..wire::HistoryPoint::default()
    };
    let range = Range {
        target: "openai/gpt-5".into(),
        tenant: String::new(),
        priority: String::new(),
        from_s: 1_796_046_300,
        to_s: 1_796_046_420,
        step_s: 60,
        by: Some(By::Tenant),
    };
    let answer_history = weir_client::History {
        points: vec![point(0, "acme", -500), point(1, "(other)", -10_000)],
        oldest_unix_s: 1_796_046_360,
        missing_nodes: vec![2],
        troubled_nodes: vec![(3, "the disk is full".into())],
    };
    check_both("history", |form| history(&range, &answer_history, form));
}

#[test]
fn policy_keys_are_listed_as_text_and_json() {
    check_both("policy-keys", keys);
}

fn plan(target: &str, in_force: u64, old: Option<&wire::Policy>) -> Planned {
    Planned::new(target.into(), in_force, old, a_policy())
}

/// The policy with another cap, one tenant fewer and another setting.
fn an_older_policy() -> wire::Policy {
    let mut policy = a_policy();
    policy.limits[0].cap = 500;
    policy.tenant_weights.remove("zeta");
    policy.send_spread_us = Some(20_000);
    policy
}

#[test]
fn plans_show_every_changed_field() {
    let list = [
        plan("openai/gpt-5", 4, Some(&an_older_policy())),
        plan("payments/charge", 1, Some(&a_policy())),
        plan("other", 0, None),
    ];
    check_both("planned", |form| planned(&list, false, form));
    check("planned-defaults.txt", &planned(&list, true, Form::Table));
}

#[test]
fn applying_shows_the_result_for_each_target() {
    let put = |version, changed| Ok(wire::PutTargetResponse { version, changed });
    let list = [
        plan("openai/gpt-5", 4, Some(&an_older_policy())).with_result(put(5, true)),
        plan("payments/charge", 1, Some(&a_policy())).with_result(put(1, false)),
        plan("other", 2, Some(&a_policy())).with_result(Err("the cluster is overloaded".into())),
    ];
    check_both("applied", |form| applied(&list, form));
    check_both("done", |form| done(form, "node 2 leads shard 1"));
}

#[test]
fn versions_show_who_changed_what() {
    let version = |version, policy, put_by: &str, age_us| wire::PolicyVersion {
        version,
        policy: Some(policy),
        put_by: put_by.into(),
        age_us,
    };
    let mut oldest = an_older_policy();
    oldest.limits[0].cap = 400;
    oldest.estimate = wire::Estimate::Reserve.into();
    oldest.priorities[0].weight = 1;
    oldest.horizon_us = 40_000;
    let list = [
        version(9, a_policy(), "ops", 90_000_000),
        version(8, an_older_policy(), "anonymous", 7_384_000_001),
        version(6, an_older_policy(), "anonymous", 86_400_000_000),
        version(5, oldest, "ops", 90_000_000_001),
    ];
    check_both("versions", |form| versions("openai/gpt-5", &list, form));
}

#[test]
fn watch_shows_rates_queues_and_use() {
    let mut closed = a_target();
    closed.name = "payments/charge".into();
    closed.held_for_us = 0;
    closed.limits[0].cap = 0;
    let row = |target, leader| {
        let mut row = Activity::between(None, &target, leader);
        (row.admitted, row.deferred, row.rejected) = (25, 5, 1);
        row
    };
    let seen = Seen {
        elapsed: Duration::from_millis(2_000),
        rows: vec![row(a_target(), Some(3)), row(closed, None)],
        missing_shards: vec![1],
    };
    check_both("watch", |form| watched(&seen, form));
}
