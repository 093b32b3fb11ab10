//! Nodes with several threads, whatever cores this machine has.

use crate::accounts::parsed;
use crate::process::WEIR;
use crate::support::*;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::rate_limit_descriptor::Entry;
use envoy_types::pb::envoy::service::ratelimit::v3::RateLimitRequest;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::Code;
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_client::RateLimitServiceClient;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use weir_admission::{TargetName, shard_of};
use weir_client::{Answer, Call, Client, Mode, Transport};
use weir_kit::{Cluster, until};

const SHARDS: u32 = 2;
/// Callers of each frontend.
const CALLERS: u64 = 6;
/// Grants that each of them must get between two faults.
const GRANTS: u64 = 10;

const WIDE: &str = "
    priority = [{ name = 'high', weight = 1 }]
    limit = [
      { name = 'rph', dimension = 'requests', cap = 1000000000, per = '1h', burst = '1h', initial_use = 'empty' },
      { name = 'tph', dimension = 'tokens', cap = 1000000000, per = '1h', burst = '1h', initial_use = 'empty' },
    ]";

/// A way to the cluster. Those without a client try the nodes in turn.
enum Frontend {
    Client(Client),
    Http(reqwest::Client, Vec<String>),
    Envoy(Vec<Channel>),
}

impl Frontend {
    /// Asks once, and returns whether the call was granted. A grant for other `tokens` is that of another caller.
    async fn admit(&self, target: &str, tokens: u64, turn: usize) -> bool {
        match self {
            Frontend::Client(client) => {
                let call = Call::new(target, "acme", "high").cost("requests", 1);
                let answer = client.try_admit(&call.cost("tokens", tokens), None).await;
                let Ok(Answer::Admitted(guard)) = answer else {
                    return false;
                };
                assert_eq!(guard.charged()["tokens"], tokens);
                let _kept = guard.detach();
                true
            }
            Frontend::Http(http, nodes) => {
                let call = json!({"target": target, "cost": {"requests": 1, "tokens": tokens}});
                let url = format!("http://{}/v1/admit", nodes[turn % nodes.len()]);
                let response = http.post(url).json(&call).send().await;
                let Ok(response) = response.and_then(|it| it.error_for_status()) else {
                    return false;
                };
                let Ok(admitted) = response.json::<Value>().await else {
                    return false;
                };
                assert_eq!(admitted["charged"]["tokens"], tokens, "{admitted}");
                true
            }
            Frontend::Envoy(nodes) => {
                let entry = |(key, value): (&str, String)| Entry {
                    key: key.into(),
                    value,
                };
                let entries = [
                    ("target", target.to_owned()),
                    ("cost.requests", "1".into()),
                    ("cost.tokens", tokens.to_string()),
                ];
                let request = RateLimitRequest {
                    domain: "weir".into(),
                    descriptors: vec![RateLimitDescriptor {
                        entries: entries.map(entry).into(),
                        ..RateLimitDescriptor::default()
                    }],
                    ..RateLimitRequest::default()
                };
                let mut service = RateLimitServiceClient::new(nodes[turn % nodes.len()].clone());
                let answer = service.should_rate_limit(request).await;
                answer.is_ok_and(|it| it.get_ref().overall_code == Code::Ok as i32)
            }
        }
    }
}

/// Callers of all frontends and all shards, in closed loops.
struct Load {
    callers: JoinSet<()>,
    /// Of each caller: its target, and its grants so far.
    grants: Vec<(String, Arc<AtomicU64>)>,
    done: Arc<AtomicBool>,
}

impl Load {
    fn start(cluster: &Cluster, targets: &[String]) -> Load {
        let options = cluster.options().mode(Mode::Closed);
        let client = |it| Frontend::Client(Client::new(options.clone().transport(it)).unwrap());
        let channels = cluster.addresses().into_iter().map(|it| channel_to(&it));
        let frontends = [
            client(Transport::Session),
            client(Transport::Unary),
            Frontend::Http(reqwest::Client::new(), cluster.addresses()),
            Frontend::Envoy(channels.collect()),
        ];
        let mut load = Load {
            callers: JoinSet::new(),
            grants: Vec::new(),
            done: Arc::default(),
        };
        for frontend in frontends.map(Arc::new) {
            for (_, target) in (0..CALLERS).zip(targets.iter().cycle()) {
                load.add(frontend.clone(), target.clone());
            }
        }
        load
    }

    fn add(&mut self, frontend: Arc<Frontend>, target: String) {
        let (grants, done) = (Arc::<AtomicU64>::default(), self.done.clone());
        self.grants.push((target.clone(), grants.clone()));
        let tokens = self.grants.len() as u64;
        self.callers.spawn(async move {
            for turn in (0..).take_while(|_| !done.load(Ordering::SeqCst)) {
                if frontend.admit(&target, tokens, turn).await {
                    grants.fetch_add(1, Ordering::SeqCst);
                } else {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        });
    }

    fn counts(&self) -> Vec<u64> {
        let counts = self.grants.iter().map(|it| it.1.load(Ordering::SeqCst));
        counts.collect()
    }

    /// Waits until every caller has got further grants.
    async fn goes_on(&mut self, when: &str) {
        let before = self.counts();
        let have =
            async || (self.counts().iter().zip(&before)).all(|(now, was)| *now >= was + GRANTS);
        let goes_on = until(PATIENCE, have).await;
        if let Some(ended) = self.callers.try_join_next() {
            ended.unwrap();
        }
        assert!(goes_on, "{when}: from {before:?} to {:?}", self.counts());
    }

    /// Ends the callers, and returns the target and the grants of each.
    async fn end(self) -> Vec<(String, u64)> {
        self.done.store(true, Ordering::SeqCst);
        self.callers.join_all().await;
        let grants = self.grants.into_iter();
        Vec::from_iter(grants.map(|(target, count)| (target, count.load(Ordering::SeqCst))))
    }
}

/// The names of those threads of a process that have used the processor.
fn busy_threads(pid: u32) -> BTreeSet<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
    let stats = threads.filter_map(|it| std::fs::read_to_string(it.ok()?.path().join("stat")).ok());
    let name_if_busy = |stat: String| {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let mut ticks = fields.split_whitespace().skip(11).take(2);
        ticks.any(|it| it != "0").then(|| name.to_owned())
    };
    stats.filter_map(name_if_busy).collect()
}

fn target_in(shard: u32) -> String {
    let mut names = (0..).map(|pool| format!("pool{pool}/call"));
    let is_there = |name: &String| shard_of(&TargetName::new(name).unwrap(), SHARDS).0 == shard;
    names.find(is_there).unwrap()
}

#[tokio::test]
async fn all_frontends_are_served_through_a_crash_and_a_stop_and_no_grant_is_lost() {
    let mut cluster = Cluster::new(WEIR, SHARDS).unwrap();
    cluster.set_variable("WEIR__THREADS__COUNT", "4");
    cluster.set_variable("WEIR__THREADS__SHARDS", "2");
    cluster.set_variable("WEIR__HTTP__UNGATED_AFTER_MS", "3600000");
    cluster.start().await.unwrap();
    let (operator, targets) = (cluster.client().unwrap(), [0, 1].map(target_in));
    for target in &targets {
        let put = async || Ok(operator.put_target(target, parsed(WIDE), None).await?);
        cluster.retry(PATIENCE, put).await.unwrap();
    }
    let mut load = Load::start(&cluster, &targets);
    load.goes_on("at first").await;
    if cfg!(target_os = "linux") {
        let pid = cluster.node(1).unwrap().pid();
        let names = ["weir-shards-2", "weir-clients-1", "weir-clients-2"].map(String::from);
        let all_work = async || busy_threads(pid).is_superset(&names.clone().into());
        assert!(until(PATIENCE, all_work).await, "{:?}", busy_threads(pid));
    }

    // The second shard is not on the main thread.
    let leader = leader_of(&cluster, &targets[1]).await;
    cluster.take(leader).unwrap().kill().await.unwrap();
    load.goes_on("after a crash").await;
    cluster.start().await.unwrap();

    let leader = leader_of(&cluster, &targets[1]).await;
    let mut process = cluster.take(leader).unwrap();
    let status = process.terminate(PATIENCE).await.unwrap();
    assert!(status.success(), "{status}: {}", process.output());
    load.goes_on("after a stop").await;

    let grants = load.end().await;
    for target in &targets {
        let of_target = grants.iter().filter(|it| it.0 == *target);
        let granted: u64 = of_target.map(|it| it.1).sum();
        let get = async || Ok(operator.get_target(target).await?);
        let used = cluster.retry(PATIENCE, get).await.unwrap().limits[0].used;
        // A call whose answer was lost with its node is charged too.
        assert!(used >= granted, "{target}: {used} of {granted} are charged");
    }
    cluster.start().await.unwrap();
    cluster.wait_until_equal().await.unwrap();
    for id in cluster.ids() {
        let log = cluster.node(id).unwrap().output();
        assert!(!log.contains("panicked"), "{log}");
    }
}

async fn leader_of(cluster: &Cluster, target: &str) -> u64 {
    let mut leader = None;
    let is_known = async || {
        leader = cluster.leader(target).await.ok();
        leader.is_some()
    };
    assert!(until(PATIENCE, is_known).await, "{target} has no leader");
    leader.unwrap()
}
