//! Quotas and terms in `weir ctl`, and the puts that a node refuses.

use super::*;
use crate::ctl::{ctl, ctl_json};
use crate::observe::http;
use tonic::transport::Endpoint;
use weir_client::{Error, TenantUpdate};
use weir_node::dev::ClusterOptions;
use weir_proto::v1::spend_service_client::SpendServiceClient;
use weir_proto::v1::targets_service_client::TargetsServiceClient;
use weir_raft::{FeatureLevel, NodeId};

/// Runs a command, and expects its exit code and some texts, with single spaces.
pub(super) async fn expect(cluster: &Cluster, line: &str, code: i32, texts: &[&str]) -> String {
    let (found, stdout, stderr) = ctl(cluster, &Vec::from_iter(line.split(' '))).await;
    let said = Vec::from_iter((stdout + &stderr).split_whitespace()).join(" ");
    let has_all = texts.iter().all(|text| said.contains(text));
    assert!(found == code && has_all, "{line}: {found}\n{said}");
    said
}

#[tokio::test]
async fn a_tenant_is_upgraded_charged_and_reset() {
    let cluster = start(1).await;
    Gate::with(&cluster, "api", PLANS).await;
    let call = "api --tenant acme --cost requests=1,input=1000 --label model=large";
    let grant = expect(&cluster, &format!("admit {call} -q"), 0, &[]).await;
    let release = format!("release api {grant} --actual input=1000,output=200");
    let explain = format!("explain {call}");
    for (line, code, texts) in [
        (&*release, 0, &["released; booked $0.006"][..]),
        (
            "quota api --tenant acme",
            0,
            &["no tier", "calls requests 1 99 100", "$0.006 $4.994 $5.00"],
        ),
        (
            "tenant api acme --tier premium --cap budget=$49.99",
            0,
            &["tier premium cap budget = $49.99"],
        ),
        (
            &explain,
            0,
            &[
                "calls requests 1 0 1 2000",
                "budget micro_usd $0.003 $0.00 $0.006 $49.99",
            ],
        ),
        (
            "target api",
            0,
            &["1 tenant with terms", "$0.006 booked", "month in UTC"],
        ),
        ("history api --by tenant", 0, &["SPENT", "acme"]),
        (
            "tenant api acme --reset budget",
            0,
            &["tier premium", "reset \"budget\""],
        ),
        (
            "quota api --tenant acme",
            0,
            &["calls requests 1 1999", "$0.00 $49.99 $49.99"],
        ),
        (
            "tenant api acme --no-tier --remove-cap budget --reset",
            0,
            &["caps as in the policy"],
        ),
        ("quota api --tenant acme", 0, &["calls requests 0 100 100"]),
        ("ledger api", 0, &["acme large 1 $0.006 $0.00 $0.006"]),
    ] {
        expect(&cluster, line, code, texts).await;
    }
    mistakes_name_their_flags_and_what_exists(&cluster).await;
    cluster.shutdown().await;
}

async fn mistakes_name_their_flags_and_what_exists(cluster: &Cluster) {
    for (line, code, texts) in [
        (
            "tenant api acme --tier gold",
            2,
            &["--tier must be", "(its tiers: \"premium\")"][..],
        ),
        (
            "tenant api acme --cap rpm=5",
            2,
            &["--cap must", "\"calls\", \"budget\""],
        ),
        (
            "tenant api acme --cap budget=9.99",
            2,
            &["'budget=$49.99' in single quotes"],
        ),
        (
            "tenant api acme --label user=u",
            2,
            &["--label must be empty without --reset:"],
        ),
        (
            "quota api --tenant acme --priority low",
            2,
            &["--priority must be", "\"high\""],
        ),
        (
            "admit api --label model=large --cost input=2000000",
            1,
            &["the cost of $6.00 is above the cap of $5.00"],
        ),
        (
            "explain api --label model=large --cost input=2000000",
            0,
            &["the cost of $6.00 is above the cap of $5.00"],
        ),
        ("quota apo --tenant acme", 1, &["\"api\""]),
        ("explain api", 2, &["--label \"model\" must be set"]),
        (
            "explain api --cost tokens=1",
            2,
            &["it has input, output, requests"],
        ),
    ] {
        expect(cluster, line, code, texts).await;
    }
}

#[tokio::test]
async fn a_tier_that_the_policy_has_lost_is_flagged() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, "api", PLANS).await;
    let gone = "the policy has no such tier now";
    for line in ["tenant api acme --tier premium", "tenant api acme"] {
        assert!(!expect(&cluster, line, 0, &[]).await.contains(gone));
    }
    gate.put(&PLANS.replace("premium", "gold")).await;
    expect(&cluster, "tenant api acme", 0, &["tier premium", gone]).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn both_spellings_of_a_name_reach_one_account() {
    let (composed, decomposed) = ("\u{e9}", "e\u{301}");
    let keys = format!(
        "{HIGH}\ntiers = {{ '{decomposed}' = [] }}\nprices.model.'{decomposed}' = {{ '{decomposed}' = '1', requests = '0' }}\n\
         limit = [{{ each = 'user', dimension = '{decomposed}', kind = 'fixed', cap = 9, per = '31d' }}]"
    );
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, &keys).await;
    for name in [composed, decomposed] {
        let call = weir_client::Call::new(TARGET, name, "high").cost(name, 1);
        let call = call.label("user", name).label("model", name);
        let guard = gate.client.admit_wait(&call).await.unwrap();
        guard
            .settle(weir_client::Outcome::Ok, [(name, 1)])
            .await
            .unwrap();
    }
    // In a session, an ask whose other names are ASCII takes a shorter way.
    let call = weir_client::Call::new(TARGET, "acme", "high").cost("requests", 1);
    let call = call.label("model", composed);
    gate.client
        .admit_wait(&call)
        .await
        .unwrap()
        .not_sent()
        .await
        .unwrap();
    let update = TenantUpdate::new(TARGET, composed)
        .tier(composed)
        .cap(composed, 5);
    gate.client.update_tenant(update).await.unwrap();
    let query = QuotaQuery::new(TARGET, decomposed).label("user", decomposed);
    let quota = gate.client.quota(query).await.unwrap();
    assert_eq!(quota.tier.as_deref(), Some(decomposed));
    assert_eq!((quota.limits[0].used, quota.limits[0].cap), (2, 5));
    assert_eq!(gate.ledger().await, [(composed.into(), (2 * MICRO).into())]);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_limit_that_is_not_enforced_shows_in_metrics_and_in_the_history() {
    let keys = format!(
        "{HIGH}\nprices.model.'*' = {{ input = '250' }}\nlimit = [\
         {{ name = 'trial', each = 'tenant', dimension = 'requests', cap = 1, per = '1h', enforce = false }},\
         {{ name = 'all', dimension = 'requests', kind = 'fixed', cap = 3, per = '31d', queue_max = 0, enforced_by = 'us' }}]"
    );
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, "api", &keys).await;
    for _ in 0..3 {
        gate.spend("acme", "any", [1_000, 0]).await;
    }
    expect(&cluster, "admit api", 1, &["rejected", "earliest in"]).await;
    expect(
        &cluster,
        "target api",
        0,
        &["trial would lately have held \"acme\": 2"],
    )
    .await;
    let history = ctl_json(&cluster, &["history", "api", "--tenant", "acme"]).await;
    let points = history["points"].as_array().unwrap().iter();
    let would_hold = points.map(|point| point["would_hold"].as_u64());
    assert_eq!(would_hold.sum::<Option<u64>>(), Some(2), "{history}");
    let (.., metrics) = http(&cluster, leader(&cluster), "/metrics").await;
    for line in [
        r#"weir_limit_would_hold_total{target="api",limit="trial"} 2"#,
        r#"weir_limit_held_total{target="api",limit="all"} 1"#,
        r#"weir_limit_used_units{target="api",limit="all"} 3"#,
        r#"weir_bucket_available{target="api",dimension="requests"} 0"#,
        r#"weir_rejections_total{target="api",cause="queue_max"} 1"#,
        r#"weir_booked_usd_total{target="api"} 0.75"#,
        r#"weir_ledger_rows{target="api"} 1"#,
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line} in {metrics}");
    }
    assert!(!metrics.contains("acme"), "{metrics}");
    cluster.shutdown().await;
}

#[track_caller]
fn assert_invalid(result: Result<impl std::fmt::Debug, Error>, texts: &[&str]) {
    let has_all = |message: &str| texts.iter().all(|text| message.contains(text));
    let is_it = matches!(&result, Err(Error::Invalid { message }) if has_all(message));
    assert!(is_it, "{result:?}, not {texts:?}");
}

#[tokio::test]
async fn a_put_cannot_name_an_unknown_zone_or_erase_what_its_client_cannot_see() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, PLANS).await;
    let mut nowhere = parsed(PLANS);
    nowhere.scoped_limits[1].zone = Some("Europe/Atlantis".into());
    let refused = gate.client.put_target(TARGET, nowhere, None).await;
    assert_invalid(refused, &["zone", "Europe/Atlantis"]);

    let put = wire::PutTargetRequest {
        target: TARGET.into(),
        policy: Some(policy()),
        expected_version: None,
        drop_credit: false,
    };
    // It names itself as the first release does.
    let refused = targets(&cluster, leader(&cluster)).put_target(put).await;
    let message = error(&refused.unwrap_err()).message;
    assert!(message.contains("tiers and prices of target"), "{message}");
    gate.client
        .put_target(TARGET, policy(), None)
        .await
        .unwrap();
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_client_of_version_1_0_can_erase_only_the_keys_that_it_knows() {
    let cluster = start(1).await;
    let routed = "provider = 'any'\n[[target.upstream]]\nname = 'east'";
    let gate = Gate::with(&cluster, TARGET, routed).await;
    let address = format!("http://{}", cluster.client_addresses().remove(0));
    let endpoint = Endpoint::from_shared(address).unwrap();
    let channel = endpoint.user_agent("weir-client/4").unwrap().connect_lazy();
    let mut older = TargetsServiceClient::new(channel);
    let put = wire::PutTargetRequest {
        target: TARGET.into(),
        policy: Some(policy()),
        expected_version: None,
        drop_credit: false,
    };
    let message = error(&older.put_target(put.clone()).await.unwrap_err()).message;
    assert!(message.contains("would erase the upstreams"), "{message}");
    // Today's client may remove them.
    gate.put(PLANS).await;
    older.put_target(put).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test]
async fn an_older_cluster_names_the_keys_and_the_upgrade() {
    let options = ClusterOptions {
        nodes: 1,
        ..options()
    };
    let cluster = Cluster::start_with(options, |config| {
        config.membership.feature_level_max = Some(FeatureLevel::CATALOG);
    });
    let cluster = cluster.await.unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    let client = Gate::at(&cluster, TARGET).client;
    let refused = client.put_target(TARGET, parsed(PLANS), None).await;
    assert_invalid(refused, &["tiers and prices need version 4", "upgrade"]);
    client.put_target(TARGET, policy(), None).await.unwrap();
    let refused = client.update_tenant(TenantUpdate::new(TARGET, "acme").reset_all());
    assert_invalid(
        refused.await,
        &["terms of tenants need version 4", "`weir ctl upgrade`"],
    );
    let quota = client.quota(QuotaQuery::new(TARGET, "acme")).await.unwrap();
    assert_eq!(quota.limit("requests").unwrap().remaining, 100);
    cluster.shutdown().await;
}

#[tokio::test]
async fn spend_is_not_handed_to_a_node_that_keeps_none() {
    let mut cluster = start(1).await;
    let gate = Gate::with(&cluster, "api", PLANS).await;
    gate.spend("acme", "large", [1_000, 0]).await;
    let none = cluster.add(|config| config.history.spend_days = 0).await;
    none.unwrap();
    let added = cluster.add(|_| {}).await.unwrap();
    cluster.settled(PATIENCE).await.unwrap();
    cluster.remove(NodeId(1), PATIENCE).await.unwrap();

    // Two days, since one may have ended meanwhile.
    let yesterday = time::UtcDateTime::now().date().previous_day().unwrap();
    let query = wire::ReadSpendRequest {
        from_day: yesterday.to_string(),
        ..Default::default()
    };
    let mut service = SpendServiceClient::new(channel(&cluster, added));
    let spend = service.read_spend(query).await.unwrap().into_inner();
    assert_eq!((spend.micro_usd, spend.calls), (3000, 1));
    cluster.shutdown().await;
}

#[tokio::test]
async fn an_upgrade_without_a_lost_node_warns_and_leaves_the_spend_incomplete() {
    let cluster = Cluster::start_with(options(), |config| {
        config.membership.feature_level_max = Some(FeatureLevel::ACCOUNTS);
    });
    let mut cluster = cluster.await.unwrap();
    cluster.ready(PATIENCE).await.unwrap();
    for node in [1, 2].map(NodeId) {
        cluster.stop(node).await.unwrap();
        let restarted = cluster.restart_with(node, |it| it.membership.feature_level_max = None);
        restarted.await.unwrap();
        cluster.ready(PATIENCE).await.unwrap();
    }
    cluster.stop(NodeId(3)).await.unwrap();
    let warnings = ["removes node 3", "the spend and the history of use"];
    expect(&cluster, "upgrade --yes --lost 3", 0, &warnings).await;

    // Two days, since one may have ended meanwhile.
    let yesterday = time::UtcDateTime::now().date().previous_day().unwrap();
    let (_, config) = cluster.nodes().find(|(id, _)| *id == NodeId(1)).unwrap();
    let url = format!(
        "http://{}/v1/spend?from_day={yesterday}",
        config.listen.client
    );
    let is_told = async {
        loop {
            let text = reqwest::get(&url).await.unwrap().text().await.unwrap();
            let spend: serde_json::Value = serde_json::from_str(&text).unwrap();
            let is_removed = spend["missing_nodes"].as_array().is_some_and(Vec::is_empty);
            if is_removed && spend["incomplete"] == true {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, is_told).await.unwrap();
    cluster.shutdown().await;
}
