//! `docs/reference/metrics.md`, from the scrapes of real nodes and a gateway.
//!
//! A scrape shows a metric's labels only once the metric has a sample, so the test makes everything happen that a node
//! counts. `WEIR_GOLDEN=write cargo test --package weir-node --test it reference` rewrites the page.

mod gateway;
mod page;

use self::page::{code, sentence, table};
use crate::accounts::{HIGH, parsed};
use crate::command::{run, weir};
use crate::ctl::ctl_json;
use crate::observe::http;
use crate::support::*;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_client::{Call, Client, Options, Outcome};
use weir_kit::{Port, Process};
use weir_net::metrics::ClosedConnection;
use weir_node::dev::{Cluster, ClusterOptions, Network};
use weir_node::metrics::Metrics;
use weir_proto::v1::CallOutcome;

/// The parts of the page, each with the beginnings of its metrics' names after `weir_`.
const PARTS: [(&str, &[&str]); 13] = [
    (
        "calls",
        &[
            "admit_",
            "defer_",
            "envoy_",
            "prepaid_",
            "estimate_",
            "estimated_",
            "unpriced_",
            "http_prepaid_",
            "long_polls",
            "proxy_",
            "ungated_",
            "refused_",
            "rejections",
            "upstream_",
        ],
    ),
    (
        "targets",
        &["bucket_", "late_", "queue_", "served_", "share_"],
    ),
    (
        "accounts",
        &[
            "accounts",
            "blocked_",
            "booked_",
            "ledger_",
            "limit_",
            "notice",
            "open_",
            "reversed_",
            "shed_",
            "tenants_",
        ],
    ),
    ("providers", &["provider_"]),
    ("overload", &["asks_in_flight", "event_loop_", "overload_"]),
    ("regions", &["branch_", "lent_", "silent_", "starts_"]),
    (
        "members",
        &["feature_", "links_", "members", "replicas", "shards_"],
    ),
    ("replication", &["batch_", "log_", "raft_"]),
    ("connections", &["closed_", "connections", "session"]),
    ("tls", &["tls_"]),
    ("history", &["history_"]),
    (
        "process",
        &["build_", "data_", "disk_", "otlp_", "starting", "threads"],
    ),
    ("gateway", &["gateway_"]),
];

#[derive(Default)]
struct Metric {
    kind: String,
    help: String,
    /// `None` until a sample was seen.
    labels: Option<Vec<String>>,
}

/// What scrapes have shown, by name.
#[derive(Default)]
struct Seen(BTreeMap<String, Metric>);

impl Seen {
    /// Adds a scrape in the classic format, where each metric has its help, its type, and then its samples.
    fn add(&mut self, scrape: &str) {
        for block in scrape.split("# HELP ").skip(1) {
            let mut lines = block.lines();
            let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
            let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
            let metric = self.0.entry(name.to_owned()).or_default();
            (metric.kind, metric.help) = (kind.to_owned(), help.to_owned());
            // The first sample of a histogram is its sum, which lacks the label of the buckets.
            if let Some(sample) = lines.next() {
                metric.labels = Some(label_names(sample));
            }
        }
    }

    /// Scrapes a process until it shows a sample of this metric.
    async fn add_when(&mut self, admin: &str, name: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.0.get(name).is_none_or(|it| it.labels.is_none()) {
            assert!(Instant::now() < deadline, "{name} never appears");
            if let Ok(answer) = reqwest::get(format!("http://{admin}/metrics")).await {
                self.add(&answer.text().await.unwrap());
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Takes out the metrics whose names begin so.
    fn take_table(&mut self, beginnings: &[&str]) -> String {
        let fits = |name: &str| {
            beginnings
                .iter()
                .any(|it| name.starts_with(&format!("weir_{it}")))
        };
        let metrics = self.0.extract_if(.., |name, _| fits(name));
        let rows = metrics.map(|(name, Metric { kind, help, labels })| {
            let labels = labels.unwrap_or_else(|| panic!("make {name} count something here"));
            [code([name]), kind, code(labels), sentence(&help)]
        });
        table(["metric", "type", "labels", "meaning"], rows)
    }
}

fn label_names(sample: &str) -> Vec<String> {
    let labels = sample.split(['{', ',']).skip(1);
    let names = labels.filter_map(|label| Some(label.split_once("=\"")?.0.to_owned()));
    names.collect()
}

/// A call through the branch in `eu`, and at the leader an error, a call that succeeds, one that gets a 429, a prepaid
/// grant, a call that a scoped limit rejects, and one that is billed at its estimate.
async fn make_calls(cluster: &Cluster) {
    let patient = Options::new(cluster.client_addresses())
        .try_timeout(Duration::from_secs(10))
        .answer_within(Duration::from_secs(10))
        .ungated_after(PATIENCE);
    let near = Client::new(patient.clone()).unwrap();
    near.put_target(TARGET, policy(), None).await.unwrap();
    let far = Client::new(patient.region("eu")).unwrap();
    let call = Call::new(TARGET, "acme", "high").cost("tokens", 10);
    let far_guard = far.admit_wait(&call).await.unwrap();
    far_guard
        .settle(Outcome::Ok, [("tokens", 7)])
        .await
        .unwrap();

    let mut raw = admission(cluster, leader(cluster));
    raw.admit(ask("")).await.unwrap_err();
    for (id, outcome) in [("ok", CallOutcome::Ok), ("429", CallOutcome::Throttled)] {
        let answer = raw.admit(ask(id)).await.unwrap().into_inner();
        let mut settled = release(admitted(&answer).grant.unwrap());
        settled.actual = units(&[("tokens", 7)]);
        settled.outcome = outcome.into();
        settled.response = Some(crate::responses::served());
        raw.release(settled).await.unwrap();
    }

    let many = weir_proto::v1::AdmitRequest {
        calls: 2,
        ..ask("many")
    };
    let answer = raw.admit(many).await.unwrap().into_inner();
    raw.release(release(admitted(&answer).grant.unwrap()))
        .await
        .unwrap();

    let (_, node) = cluster.nodes().next().unwrap();
    let check = format!("http://{}/v1/check", node.listen.client);
    assert_eq!(reqwest::get(check).await.unwrap().status(), 400);

    let closed = "limit = [{ dimension = 'requests', kind = 'slots', cap = 0, ttl = '30s' }]";
    let closed = parsed(&format!("{HIGH}\n{closed}"));
    near.put_target("closed", closed, None).await.unwrap();
    let call = Call::new("closed", "acme", "high").cost("requests", 1);
    near.admit_wait(&call).await.unwrap_err();

    let priced = "prices.model.'*' = { tokens = '1' }
        prices.model.other = { tokens = '2' }
        limit = [{ dimension = 'requests', kind = 'slots', cap = 1, ttl = '30s' }]";
    let priced = parsed(&format!("{HIGH}\n{priced}"));
    near.put_target("priced", priced, None).await.unwrap();
    let call = Call::new("priced", "acme", "high").cost("tokens", 10);
    let guard = near.admit_wait(&call).await.unwrap();
    guard
        .settle(Outcome::Failed, [("requests", 1)])
        .await
        .unwrap();
}

/// A call whose response reports a limit, to a target that follows its provider.
async fn follow_a_provider(cluster: &Cluster) {
    let client = Client::new(Options::new(cluster.client_addresses())).unwrap();
    let put = client.put_target("llm", parsed("provider = 'openai'"), None);
    put.await.unwrap();
    let admitted = ctl_json(cluster, &["admit", "llm", "--label=model=m"]).await;
    let grant = admitted["grant"].as_str().unwrap();
    let limit = "--header=x-ratelimit-limit-requests:600";
    ctl_json(cluster, &["release", "llm", grant, "--status=200", limit]).await;
}

/// Scrapes a process with certificates, first while it waits to be invited, and then as a member.
async fn add_a_process(cluster: &Cluster, seen: &mut Seen) {
    let (dir, host) = (
        tempfile::tempdir().unwrap(),
        weir_kit::Network::unused().host(9),
    );
    let (exit, _, errors) = run(&[
        "certs",
        "--node",
        "9",
        "--dir",
        dir.path().to_str().unwrap(),
    ])
    .await;
    assert_eq!(exit, 0, "{errors}");
    ctl_json(cluster, &["placement", "set", "--invitation-only", "true"]).await;
    let (_, founder) = cluster.nodes().next().unwrap();
    let mut server = weir(&["server", "--node-id", "9", "--edge", "--region", "us"]);
    server.args(["--join", &founder.listen.peer]);
    server.args(["--client-address", &host.of(Port::Client)]);
    server.args(["--peer-address", &host.of(Port::Peer)]);
    server.args(["--admin-address", &host.of(Port::Admin)]);
    server.current_dir(&dir).envs([
        ("WEIR__TLS__MODE", "allow"),
        ("WEIR__TLS__CA", "ca.crt"),
        ("WEIR__TLS__CERT", "node-9.crt"),
        ("WEIR__TLS__KEY", "node-9.key"),
    ]);
    let mut process = Process::start(&mut server, &dir.path().join("log")).unwrap();
    let admin = host.of(Port::Admin);
    seen.add_when(&admin, "weir_starting").await;
    ctl_json(cluster, &["member", "add", "9", "--no-wait"]).await;
    seen.add_when(&admin, "weir_tls_connections_total").await;
    process.kill().await.unwrap();
}

/// The help of each metric in a node's registry. A scrape leaves out those without samples, and only `Debug` lists all.
fn registered(metrics: &Metrics) -> Vec<String> {
    let all = format!("{metrics:?}");
    let helps = all.split(", help: \"").skip(1);
    Vec::from_iter(helps.map(|rest| rest.split_once("\", unit").unwrap().0.to_owned()))
}

#[tokio::test]
async fn the_page_has_every_metric() {
    let options = ClusterOptions {
        nodes: 1,
        shards: 1,
        ..options()
    };
    let network = Network::new([("eu", Duration::from_millis(1))]);
    let cluster = Cluster::start_in_regions(options, network, "us", ["eu"]);
    let cluster = cluster.await.unwrap();
    cluster.settled(PATIENCE).await.unwrap();
    make_calls(&cluster).await;
    follow_a_provider(&cluster).await;
    let mut seen = Seen::default();
    for (node, _) in cluster.nodes() {
        seen.add(&http(&cluster, node, "/metrics").await.2);
    }
    gateway::add(&cluster, &mut seen).await;
    add_a_process(&cluster, &mut seen).await;
    cluster.shutdown().await;
    // A real node would take seconds, or thousands of connections, to close one.
    let metrics = Metrics::default();
    metrics
        .port_metrics("client")
        .closed(ClosedConnection::Full);
    seen.add(&metrics.render_classic().unwrap());

    let registered = registered(&metrics);
    assert!(
        registered.contains(&"Open sessions.".to_owned()),
        "{registered:?}"
    );
    for help in registered {
        let is_seen = seen.0.values().any(|metric| metric.help == help);
        assert!(is_seen, "make this metric count something here: {help}");
    }
    let parts = PARTS.map(|(name, beginnings)| (name, seen.take_table(beginnings)));
    let left = Vec::from_iter(seen.0.keys());
    assert!(left.is_empty(), "add these to a part of the page: {left:?}");
    page::check("metrics.md", &parts);
}
