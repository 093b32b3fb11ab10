//! What the calls that a node has let through are billed.

use super::outage::lose_quorum;
use super::*;
use crate::frontend::{metric, secure};
use weir_client::TenantUpdate;
use weir_node::access::TokenHash;
use weir_node::config::Config;
use weir_proto::v1::{self, change_access_request::Change};
use weir_raft::FeatureLevel;

/// A token of input costs one micro-USD, and one of output ten.
pub(super) const PRICED: &str = "
    priority = [{ name = 'high', weight = 1 }]
    prices.model.'*' = { input_tokens = '1', output_tokens = '10' }
    limit = [{ name = 'budget', each = 'tenant', kind = 'fixed', cap = '$100', per = '31d' }]";

/// A call whose estimate is 11,000 micro-USD, whatever was learned.
pub(super) fn chat(tenant: &str) -> Value {
    let cost = json!({"input_tokens": 1000, "output_tokens": 1000});
    call(json!({"tenant": tenant, "cost": cost}))
}

/// The end of a call that has cost 2,000 micro-USD.
pub(super) fn served() -> Value {
    json!({"response": {"status": 200, "usage": {"prompt_tokens": 1000, "completion_tokens": 100}}})
}

pub(super) fn hasty(config: &mut Config) {
    config.http.ungated_after_ms = 500;
}

impl Caller {
    pub(super) async fn ungated(&self, tenant: &str) -> Value {
        let admitted = self.post("admit", &chat(tenant)).await.ok();
        assert_eq!(admitted["ungated"], true);
        admitted
    }
}

/// A tenant's calls in the ledger, and their settled and estimated micro-USD.
pub(super) async fn booked(operator: &Client, tenant: &str) -> [u128; 3] {
    let ledger = eventually("the ledger", async || {
        operator.read_ledger(TARGET).await.ok()
    })
    .await;
    let rows = ledger
        .rows()
        .iter()
        .filter(|it| it.tenant.as_deref() == Some(tenant));
    let [calls, settled, estimated] = rows.fold([0; 3], |sums, it| {
        let row = [it.calls.into(), it.settled_pico_usd, it.estimated_pico_usd];
        [0, 1, 2].map(|at| sums[at] + row[at])
    });
    [calls, settled / 1_000_000, estimated / 1_000_000]
}

pub(super) fn operator(cluster: &Cluster) -> Client {
    Client::new(Options::new(cluster.client_addresses())).unwrap()
}

/// Waits until the first node has read its file, and has sent all that was in it.
pub(super) async fn await_reports(cluster: &Cluster) {
    let (_, config) = cluster.nodes().next().unwrap();
    let are_sent = async || {
        let has_file = config.data_dir.join("unreported").exists();
        let waiting = metric(cluster, NodeId(1), "weir_ungated_calls_unreported").await;
        (!has_file && waiting == 0).then_some(())
    };
    eventually("the reports", are_sent).await;
}

#[tokio::test]
async fn each_call_is_booked_once_for_its_use_wherever_and_whenever_it_is_released() {
    let mut cluster = start_configured(3, PRICED, hasty).await;
    let [node, other] = [1, 2].map(|it| Caller::of(&cluster, NodeId(it)));
    let operator = operator(&cluster);
    let suspension = TenantUpdate::new(TARGET, "suspended").cap("budget", 0);
    operator.update_tenant(suspension).await.unwrap();
    let refused = node.post("admit", &chat("suspended")).await;
    refused.problem(422, "NEVER_FITS");
    lose_quorum(&mut cluster).await;

    let refusal = json!({"response": {"status": 400, "error": "no such model"}});
    let ends = [
        ("served", served(), [2000, 0]),
        ("unsent", json!({"outcome": "not_sent"}), [0, 0]),
        ("refused", refusal, [0, 0]),
        ("throttled", json!({"response": {"status": 429}}), [0, 0]),
        ("silent", json!({"outcome": "failed"}), [0, 11_000]),
    ];
    let mut calls = Vec::new();
    for (name, end, _) in &ends {
        let early = node.ungated(&format!("{name} early")).await;
        assert!(early["grant"].as_str().unwrap().len() < 250, "{early}");
        for status in ["applied", "already"] {
            assert_eq!(node.release(&early, end.clone()).await["status"], status);
        }
        calls.push((early, node.ungated(&format!("{name} late")).await));
    }
    let batch = node.ungated("batch").await;
    for end in [
        json!({"response": {"status": 200, "background": true}}),
        served(),
    ] {
        assert_eq!(node.release(&batch, end).await["status"], "applied");
    }
    let check = node.http.get(format!("{}/v1/check", node.url));
    let check = check.header("weir-target", TARGET);
    let check = check.header("weir-cost", "input_tokens=7").send().await;
    assert_eq!(check.unwrap().headers()["weir-ungated"], "true");
    let refused = node.once("admit", &chat("suspended")).await;
    refused.problem(422, "NEVER_FITS");

    cluster.restart(NodeId(2)).await.unwrap();
    await_reports(&cluster).await;
    assert_eq!(booked(&operator, "default").await, [1, 0, 7]);
    assert_eq!(booked(&operator, "batch").await, [1, 2000, 0]);
    for ((name, end, amounts), (early, late)) in ends.iter().zip(&calls) {
        let tenants = ["early", "late"].map(|it| format!("{name} {it}"));
        assert_eq!(booked(&operator, &tenants[1]).await, [1, 0, 11_000]);
        assert_eq!(other.release(late, end.clone()).await["status"], "applied");
        for (admitted, tenant) in [early, late].into_iter().zip(&tenants) {
            let is_booked =
                async || (booked(&operator, tenant).await[1..] == *amounts).then_some(());
            eventually(tenant, is_booked).await;
            let more = json!({"actual": {"output_tokens": 5000}});
            node.release(admitted, more).await;
            await_reports(&cluster).await;
            assert_eq!(booked(&operator, tenant).await[1..], *amounts, "{tenant}");
        }
    }
}

#[tokio::test]
async fn an_id_from_an_earlier_outage_is_charged_again_but_a_repeated_request_is_not() {
    let mut cluster = start_configured(3, PRICED, hasty).await;
    let job = with(chat("acme"), json!({"id": "job"}));
    for outages in 1..=2 {
        let node = Caller::of(&cluster, NodeId(1));
        lose_quorum(&mut cluster).await;
        // So that no ask with the id is left in the log.
        node.ungated("other").await;
        node.post("admit", &job).await.ok();
        let admitted = node.post("admit", &job).await.ok();
        node.release(&admitted, served()).await;
        for id in [2, 3] {
            cluster.restart(NodeId(id)).await.unwrap();
        }
        await_reports(&cluster).await;
        let expected = [outages, outages * 2000, 0];
        assert_eq!(booked(&operator(&cluster), "acme").await, expected);
    }
}

#[tokio::test]
async fn a_request_that_is_repeated_in_the_next_outage_is_charged_once() {
    let mut cluster = start_configured(3, PRICED, hasty).await;
    let job = with(chat("acme"), json!({"id": "job"}));
    for (is_heard, settled) in [(false, 0), (true, 2000)] {
        let node = Caller::of(&cluster, NodeId(1));
        lose_quorum(&mut cluster).await;
        // So that no ask with the id is left in the log.
        node.ungated("other").await;
        let admitted = node.post("admit", &job).await.ok();
        if is_heard {
            node.release(&admitted, served()).await;
        }
        for id in [2, 3] {
            cluster.restart(NodeId(id)).await.unwrap();
        }
        await_reports(&cluster).await;
        let booked = booked(&operator(&cluster), "acme").await;
        assert_eq!(booked[..2], [1, settled]);
        assert_eq!(booked[2] == 0, is_heard, "{booked:?}");
    }
}

#[tokio::test]
async fn a_request_that_is_repeated_after_the_outage_is_charged_once() {
    let mut cluster = start_configured(3, PRICED, hasty).await;
    let node = Caller::of(&cluster, NodeId(1));
    let job = with(chat("acme"), json!({"id": "job"}));
    lose_quorum(&mut cluster).await;
    // So that no ask with the id is left in the log.
    node.ungated("other").await;
    assert_eq!(node.post("admit", &job).await.ok()["ungated"], true);
    for id in [2, 3] {
        cluster.restart(NodeId(id)).await.unwrap();
    }
    await_reports(&cluster).await;
    assert_eq!(booked(&operator(&cluster), "acme").await, [1, 0, 11_000]);

    let job = with(job, json!({"wait_ms": 5000}));
    let mut answer = node.post("admit", &job).await;
    // Each deferral takes a second, and the attempt is stale for 15.
    for _ in 0..30 {
        if answer.status != 429 {
            break;
        }
        answer = node.post("admit", &job).await;
    }
    let admitted = answer.ok();
    assert_ne!(admitted["ungated"], true);
    node.release(&admitted, served()).await;
    assert_eq!(booked(&operator(&cluster), "acme").await[1..], [2000, 0]);
}

#[tokio::test]
async fn reports_outlast_their_node_and_their_token() {
    let mut cluster = start_configured(3, PRICED, hasty).await;
    let ops = secure(&cluster).await;
    let [node, later] = ["fleet", "renewed"].map(|token| Caller {
        token: Some(token),
        ..Caller::of(&cluster, NodeId(1))
    });
    lose_quorum(&mut cluster).await;
    let [ended, running] = [node.ungated("acme").await, node.ungated("acme").await];
    node.release(&ended, served()).await;
    let failed = json!({"response": {"status": 401, "error": "wrong key sk-secret"}});
    node.release(&node.ungated("acme").await, failed).await;
    cluster.stop(NodeId(1)).await.unwrap();

    let (_, config) = cluster.nodes().next().unwrap();
    let file = std::fs::read(config.data_dir.join("unreported")).unwrap();
    let has = |part: &[u8]| file.windows(part.len()).any(|it| it == part);
    assert!(has(b"fleet") && !has(b"sk-secret") && !has(TokenHash::of("fleet").as_bytes()));

    for id in [2, 3] {
        cluster.restart(NodeId(id)).await.unwrap();
    }
    let renewal = Change::AddToken(v1::AddToken {
        principal: "fleet".into(),
        sha256: TokenHash::of("renewed").as_bytes().to_vec().into(),
        ..v1::AddToken::default()
    });
    let revocation = Change::RevokeToken(TokenHash::of("fleet").id());
    for change in [renewal, revocation] {
        eventually("a change", async || {
            ops.change_access(change.clone()).await.ok()
        })
        .await;
    }
    cluster.restart(NodeId(1)).await.unwrap();
    await_reports(&cluster).await;
    assert_eq!(booked(&ops, "acme").await[1..], [2000, 11_000]);
    let later = Caller {
        http: reqwest::Client::new(),
        ..later
    };
    assert_eq!(later.release(&running, served()).await["status"], "applied");
    await_reports(&cluster).await;
    assert_eq!(booked(&ops, "acme").await[1..], [4000, 0]);
}

#[tokio::test]
async fn before_level_5_a_late_release_only_adds_to_the_upper_bound() {
    let older = |config: &mut Config| {
        hasty(config);
        config.membership.feature_level_max = Some(FeatureLevel(4));
    };
    let mut cluster = start_configured(3, PRICED, older).await;
    let (node, operator) = (Caller::of(&cluster, NodeId(1)), operator(&cluster));
    lose_quorum(&mut cluster).await;
    node.release(&node.ungated("early").await, served()).await;
    let unsent = json!({"outcome": "not_sent"});
    node.release(&node.ungated("unsent").await, unsent).await;
    let late = node.ungated("late").await;
    cluster.restart(NodeId(2)).await.unwrap();
    await_reports(&cluster).await;
    let more = json!({"actual": {"input_tokens": 1, "output_tokens": 1001}});
    assert_eq!(node.release(&late, more).await["status"], "expired");
    await_reports(&cluster).await;
    for (tenant, price) in [("early", 2000), ("unsent", 0), ("late", 11_010)] {
        let [_, settled, estimated] = booked(&operator, tenant).await;
        assert_eq!(settled + estimated, price, "{tenant}");
    }
}
