//! Credit, members and lists of tenants, as a billing system and support staff use them.

use super::*;
use crate::backup::{expect, start_written, within};
use crate::ctl::ctl_json;
use crate::frontend::{add, secure};
use futures::future::join_all;
use weir_admission::limits::ACCOUNTS_PER_STEP_MAX;
use weir_proto::v1::set_principal::Tenancy;
use weir_proto::v1::{NameList, Role};
use weir_raft::FeatureLevel;

const CREDIT: &str = "
    priority = [{ name = 'high', weight = 1 }]
    prices.model.m.input = '1'
    ledger_label = 'user'
    limit = [
      { name = 'credit', each = 'tenant', kind = 'fixed', per = 'never', cap = '$0', queue_max = 0 },
      { name = 'member', each = 'user', kind = 'fixed', per = 'month', starts = 'billing_day', cap = '$20' },
      { name = 'daily', each = 'tenant', dimension = 'requests', kind = 'fixed', per = 'day', cap = 100 },
    ]";

impl Caller {
    async fn change(&self, path: &str, tenant: &str, fields: Value) -> Reply {
        let body = with(json!({"target": TARGET, "tenant": tenant}), fields);
        self.operate(&format!("POST {path}"), body).await
    }

    async fn adjust(&self, tenant: &str, id: &str, fields: Value) -> Reply {
        let fields = with(json!({"id": id}), fields);
        self.change("tenant/adjust", tenant, fields).await
    }

    /// The items in this `field` of all pages of a list.
    async fn pages(&self, path: &str, query: &str, field: &str) -> Vec<Value> {
        let (mut items, mut token) = (Vec::new(), String::new());
        loop {
            let line = format!("{path}?target={TARGET}&{query}&page_token={token}");
            let page = self.read(&line).await;
            items.extend(page[field].as_array().unwrap().iter().cloned());
            token = page["next_page_token"].as_str().unwrap().to_owned();
            if token.is_empty() {
                return items;
            }
        }
    }

    async fn tenants(&self, query: &str) -> Vec<Value> {
        column(&self.pages("tenants", query, "tenants").await, "name")
    }

    async fn members(&self, tenant: &str) -> Vec<Value> {
        let query = format!("tenant={tenant}&page_size=500");
        self.pages("tenant/members", &query, "accounts").await
    }
}

fn column(rows: &[Value], field: &str) -> Vec<Value> {
    rows.iter().map(|row| row[field].clone()).collect()
}

fn pay(amount: impl Into<Value>) -> Value {
    let amount: Value = amount.into();
    json!({"add": {"credit": amount}})
}

/// The credit in micro-USD that an adjustment leaves.
fn balance(answer: &Value) -> i64 {
    let credit = &answer["quota"]["limits"][0];
    credit["cap"].as_i64().unwrap() - credit["used"].as_i64().unwrap()
}

#[track_caller]
fn assert_refused(reply: Reply, remedy: &str) {
    let problem = reply.problem(400, "MALFORMED").to_string();
    assert!(problem.contains(remedy), "{remedy}: {problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_tops_up_lists_resets_and_deletes_tenants() {
    let cluster = start_with_policy(3, CREDIT).await;
    let node = Caller::of(&cluster, follower(&cluster));
    a_payment_counts_once(&node).await;
    amounts_mean_what_they_say(&node).await;
    all_members_are_reset(&node).await;
    credit_is_lost_only_on_request(&node).await;
    cluster.shutdown().await;
}

async fn a_payment_counts_once(node: &Caller) {
    let ask = call(json!({"cost": {"input": 1000}, "labels": {"model": "m"}}));
    assert_eq!(node.post("admit", &ask).await.status, 429);
    assert_eq!(node.tenants("refused=true").await, ["acme"]);
    for status in ["applied", "already"] {
        let answer = node.adjust("acme", "pay-1", pay("$20")).await.ok();
        assert_eq!(answer["status"], status);
        assert_eq!(balance(&answer), 20_000_000);
    }
    let other = node.adjust("acme", "pay-1", pay("$21")).await;
    other.problem(409, "ID_CONFLICT");
    node.post("admit", &ask).await.ok();
    let fee = json!({"charge": "$0.40", "labels": {"user": "ann"}});
    node.adjust("acme", "fee-1", fee).await.ok();
    let query = "tenant=acme&page_size=1";
    let listed = node.pages("tenant/adjustments", query, "adjustments").await;
    assert_eq!(column(&listed, "id"), ["fee-1", "pay-1"]);
    assert_eq!(column(&listed, "charge"), [400_000, 0]);
    assert_eq!(listed[0]["principal"], "anonymous");
    assert!(listed[0]["at_unix_ms"].as_u64().unwrap() > 1_700_000_000_000);
}

async fn amounts_mean_what_they_say(node: &Caller) {
    let mut sum = 0;
    for (id, fields, change, warnings) in [
        ("a", pay("1,000.50 USD"), 1_000_500_000, 0),
        ("b", pay("-$20"), -20_000_000, 0),
        ("c", pay(-5_000_000), -5_000_000, 0),
        ("d", pay(20), 20, 1),
        ("e", pay("$1.000"), 1_000_000, 1),
        ("f", json!({"charge": 20}), -20, 1),
        ("g", json!({"refund": "$0.00001"}), 10, 0),
    ] {
        let answer = node.adjust("a&b", id, fields).await.ok();
        sum += change;
        assert_eq!(balance(&answer), sum, "{id}");
        assert_eq!(answer["warnings"].as_array().unwrap().len(), warnings);
    }
    for (fields, remedy) in [
        (pay("20"), "for dollars"),
        (pay(19.99), "such as $49.99"),
        (pay("$19,99"), "a point before"),
        (pay("€20"), "in US dollars"),
        (pay("($20)"), "as in -$20"),
        (pay("$0.0000001"), "round it"),
        (pay("$10,000,001"), "at most"),
        (pay(Value::Null), "must be an amount"),
        (json!({"charge": "-$1"}), "a refund gives it back"),
        (json!({"charge": "$2", "refund": "$1"}), "the difference"),
        (json!({"add": {"daily": "$5"}}), "not dollars"),
        (json!({"add": {"credti": "$5"}}), "such limits"),
        (json!({"add": {"member": "$5"}}), "user"),
        (json!({}), "is required"),
    ] {
        assert_refused(node.adjust("a&b", "unused", fields).await, remedy);
    }
}

async fn all_members_are_reset(node: &Caller) {
    let members = Vec::from_iter(0..=ACCOUNTS_PER_STEP_MAX);
    for some in members.chunks(64) {
        let charge = |number: usize| async move {
            let id = format!("user-{number}");
            let fields = json!({"charge": "$1", "labels": {"user": id}});
            node.adjust("big", &id, fields).await.ok();
        };
        join_all(some.iter().copied().map(charge)).await;
    }
    let used = column(&node.members("big").await, "used");
    assert_eq!(used, vec![1_000_000; members.len()]);
    let trail = node.read("audit").await;
    assert!(trail["records"].as_array().unwrap().len() < 100);
    let rows = node.pages("ledger", "tenant=big", "rows").await;
    assert_eq!(column(&rows, "tenant"), vec!["big"; members.len()]);
    assert!(rows.iter().any(|row| row["label"] == "user-7"));

    let cap = json!([{"limit": "member", "value": "user-7", "cap": "$50"}]);
    let terms = json!({"billing_day": 17, "value_caps": cap, "all_values": true});
    let reset = |limit: &str| with(terms.clone(), json!({"reset": [limit]}));
    let refused = node.change("tenant", "big", reset("credit")).await;
    assert_refused(refused, "only by adjustments");
    let quota = node.read("quota?target=demo/chat&tenant=big").await;
    assert_eq!(quota["terms"].get("billing_day"), None);
    let answer = node.change("tenant", "big", reset("member")).await.ok();
    assert_eq!(answer["terms"]["billing_day"], 17);
    assert!(node.members("big").await.iter().all(|it| it["used"] == 0));
    let query = "tenant=big&page_size=500";
    let caps = node.pages("tenant/members", query, "value_caps").await;
    assert_eq!(column(&caps, "cap"), [50_000_000]);

    let reset = |limit: &str| json!({"target": TARGET, "limit": limit});
    let refused = node.operate("POST target/reset", reset("credit")).await;
    assert_refused(refused, "limits that can be reset");
    assert_eq!(
        node.members("acme")
            .await
            .iter()
            .filter(|it| it["used"] == 400_000)
            .count(),
        1
    );
    node.operate("POST target/reset", reset("member"))
        .await
        .ok();
    assert!(node.members("acme").await.iter().all(|it| it["used"] == 0));
}

async fn credit_is_lost_only_on_request(node: &Caller) {
    assert_eq!(node.tenants("page_size=1").await, ["a&b", "acme", "big"]);
    assert_eq!(node.tenants("prefix=ac").await, ["acme"]);
    let delete = "DELETE tenant?target=demo/chat&tenant=big";
    assert_refused(node.operate(delete, "").await, "drop_credit");
    for existed in [true, false] {
        let line = format!("{delete}&drop_credit=true");
        assert_eq!(node.operate(&line, "").await.ok()["existed"], existed);
    }
    assert_eq!(node.tenants("page_size=0").await, ["a&b", "acme"]);
    assert!(node.members("big").await.is_empty());

    let file = format!("[[target]]\nname = '{TARGET}'\n{ONE_SLOT}");
    assert_refused(node.operate("POST policy", &file).await, "drop_credit");
    let delete = "DELETE target?target=demo/chat";
    assert_refused(node.operate(delete, "").await, "drop_credit");
    node.operate("POST policy?drop_credit=true", &file)
        .await
        .ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn payments_are_exact_after_a_restore_and_a_confined_caller_sees_only_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, file) = (dir.path(), within(dir.path(), "weir.backup"));
    let old = start_written(dir, "old").await;
    let node = Caller::of(&old, NodeId(1));
    let policy = format!("[[target]]\nname = '{TARGET}'\n{CREDIT}");
    node.operate("POST policy", policy).await.ok();
    node.adjust("acme", "saved", pay("$20")).await.ok();
    for tenant in ["acme", "globex"] {
        let terms = json!({"billing_day": 17});
        node.change("tenant", tenant, terms).await.ok();
    }
    ctl_json(&old, &["backup", &file]).await;
    node.adjust("acme", "lost", pay("$5")).await.ok();
    old.shutdown().await;

    let restore = ["restore", &file];
    expect(dir, "new", &restore, (0, "repeat the recent payments")).await;
    let new = start_written(dir, "new").await;
    let node = Caller::of(&new, NodeId(1));
    let saved = node.adjust("acme", "saved", pay("$20")).await.ok();
    assert_eq!(saved["status"], "already");
    let lost = node.adjust("acme", "lost", pay("$5")).await.ok();
    assert_eq!(lost["quota"]["limits"][0]["remaining"], 25_000_000);
    assert_eq!(lost["quota"]["terms"]["billing_day"], 17);

    let ops = secure(&new).await;
    let names = vec!["acme".to_owned()];
    let acme = Some(Tenancy::Tenants(NameList { names }));
    add(&ops, "support", Role::TenantAdmin, "*", acme).await;
    let support = Caller {
        token: Some("support"),
        ..node
    };
    assert_eq!(support.tenants("page_size=1").await, ["acme"]);
    support.adjust("acme", "own", pay("$1")).await.ok();
    let reset = json!({"target": TARGET, "limit": "daily"});
    let delete = "DELETE tenant?target=demo/chat&tenant=globex";
    for refused in [
        support.adjust("globex", "other", pay("$1")).await,
        support.operate("POST target/reset", reset).await,
        support.operate(delete, "").await,
    ] {
        refused.problem(403, "FORBIDDEN");
    }
    no_shared_budget_is_changed(&ops, &support).await;
    new.shutdown().await;
}

/// The principal of `support` may change only the tenant `acme`.
async fn no_shared_budget_is_changed(ops: &Client, support: &Caller) {
    let shared = "limit = [{ name = 'all', kind = 'fixed', per = 'month', cap = '$9', only = { model = ['m'] } },";
    let policy = parsed(&CREDIT.replace("limit = [", shared));
    ops.put_target(TARGET, policy, None).await.unwrap();
    for verb in ["charge", "refund"] {
        let fields = json!({verb: "$9", "labels": {"model": "m"}});
        let refused = support.adjust("acme", verb, fields).await;
        refused.problem(403, "FORBIDDEN");
        support.adjust("acme", verb, json!({verb: "$9"})).await.ok();
    }
    let bound = Some(Tenancy::BoundTenant("acme".into()));
    add(ops, "bound", Role::TenantAdmin, "*", bound).await;
    let bound = Caller {
        token: Some("bound"),
        ..support.clone()
    };
    let terms = json!({"billing_day": 3});
    let refused = bound.change("tenant", "globex", terms).await;
    refused.problem(403, "FORBIDDEN");
}

#[tokio::test]
async fn below_feature_level_5_each_request_names_the_remedy() {
    let cluster = start_configured(1, crate::accounts::PLANS, |config| {
        config.membership.feature_level_max = Some(FeatureLevel::ACCOUNTS);
    })
    .await;
    let node = Caller::of(&cluster, NodeId(1));
    let reset_all = json!({"tier": "premium", "reset_all": true, "all_values": true});
    let reset = json!({"target": TARGET, "limit": "calls"});
    let delete = "DELETE tenant?target=demo/chat&tenant=acme";
    for refused in [
        node.adjust("acme", "1", json!({"charge": "$1"})).await,
        node.change("tenant", "acme", reset_all).await,
        node.operate("POST target/reset", reset).await,
        node.operate(delete, "").await,
        node.operate("GET tenants?target=demo/chat", "").await,
    ] {
        let problem = refused.problem(501, "RULES_TOO_OLD").to_string();
        assert!(problem.contains("weir ctl upgrade"), "{problem}");
    }
    let quota = node.read("quota?target=demo/chat&tenant=acme").await;
    assert_eq!(quota["tier"], "");
    cluster.shutdown().await;
}
