//! A cluster under load, with the checks that apply to every run.

mod access;
mod billing;

pub(crate) use billing::Billing;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::Rules;
use weir_chaos::judge::{Cap, Promises, audit, judge};
use weir_chaos::load::duplicating_client::DuplicatingClient;
use weir_chaos::load::fleet::{Fleet, Plan};
use weir_chaos::trap::Trap;
use weir_client::wire::{
    EnforcedBy, GroupStatus, InitialUse, Limit, LimitKind, Policy, Priority, PutTargetResponse,
    Target,
};
use weir_client::{Client, Error};
use weir_kit::history::{Costs, End, History};
use weir_kit::{Addresses, Cluster, Recorder};

pub(crate) const TARGET: &str = "payments/charge";
/// Shards of a test cluster: more than nodes, so that each node both leads and follows.
pub(crate) const SHARDS: u32 = 4;
/// How long calls may keep asking after the load has ended.
const FINISH_MAX: Duration = Duration::from_secs(20);
/// A node hands over its shards and exits within this.
const STOP_MAX: Duration = Duration::from_secs(5);
/// Longest time without an answer while a majority is up.
const SILENCE_MAX_US: u64 = 2_000_000;
/// Timeout of a probe, on a busy machine.
const PROBE_MAX: Duration = Duration::from_secs(3);
/// Timeout of [`until`]. The longest wait is for some thousand entries, on a busy machine.
const UNTIL_MAX: Duration = Duration::from_secs(60);
/// The server that is built with these tests.
const UNDER_TEST: &str = env!("CARGO_BIN_EXE_weir-under-test");
/// Number of clients that send everything twice.
const DUPLICATORS: u64 = 4;

/// The server under test: the one built with these tests, or `$WEIR_BIN`.
pub(crate) fn program() -> PathBuf {
    std::env::var_os("WEIR_BIN").map_or_else(|| PathBuf::from(UNDER_TEST), PathBuf::from)
}

/// The program of an earlier release, which `.ci/upgrade` names in `$WEIR_OLD_BIN`.
pub(crate) fn old_program() -> Option<PathBuf> {
    std::env::var_os("WEIR_OLD_BIN").map(PathBuf::from)
}

/// True if tests may take minutes, as in `.ci/nightly`.
pub(crate) fn is_long() -> bool {
    std::env::var_os("WEIR_LONG_TESTS").is_some()
}

/// Polls until there is a value.
pub(crate) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(begun.elapsed() < UNTIL_MAX, "not in {UNTIL_MAX:?}: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Runs one cluster at a time, because several would disturb each other's timing.
pub(crate) async fn exclusive() -> MutexGuard<'static, ()> {
    static EXCLUSIVE: Mutex<()> = Mutex::const_new(());
    EXCLUSIVE.lock().await
}

pub(crate) struct Rig {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) recorder: Recorder,
    pub(crate) caps: Vec<Cap>,
    exclusive: Arc<MutexGuard<'static, ()>>,
}

pub(crate) struct Load {
    fleet: Fleet,
    duplicators: JoinSet<anyhow::Result<()>>,
    stop: tokio::sync::watch::Sender<bool>,
}

impl Rig {
    /// A running cluster with a policy of two limits: `pace` allows `cap` requests per `per`; `ledger` counts all
    /// requests for ten minutes and never binds.
    pub(crate) async fn start(cap: u64, per: Duration) -> Rig {
        let cluster = Cluster::new(program(), SHARDS).unwrap();
        Rig::start_on(cluster, cap, per).await
    }

    /// Like [`Rig::start`], with few file descriptors per node.
    pub(crate) async fn start_limited(cap: u64, per: Duration, files: u32) -> Rig {
        let mut cluster = Cluster::new(program(), SHARDS).unwrap();
        cluster.limit_files(files);
        Rig::start_on(cluster, cap, per).await
    }

    /// A cluster for [`Rig::start_on`] that heeds a trap, which `$WEIR_BIN` would not.
    pub(crate) fn trapped_cluster() -> (Cluster, Trap) {
        let mut cluster = Cluster::new(UNDER_TEST, 1).unwrap();
        let trap = Trap::install(&mut cluster);
        (cluster, trap)
    }

    /// Like [`Rig::start`], with a cluster that is not started yet.
    pub(crate) async fn start_on(cluster: Cluster, cap: u64, per: Duration) -> Rig {
        Rig::start_holding(Arc::new(exclusive().await), cluster, cap, per).await
    }

    /// Like [`Rig::start`], for a control that runs at the same time as this cluster.
    pub(crate) async fn start_beside(&self, cap: u64, per: Duration) -> Rig {
        let cluster = Cluster::new(program(), SHARDS).unwrap();
        Rig::start_holding(Arc::clone(&self.exclusive), cluster, cap, per).await
    }

    async fn start_holding(
        exclusive: Arc<MutexGuard<'static, ()>>,
        mut cluster: Cluster,
        cap: u64,
        per: Duration,
    ) -> Rig {
        cluster.start().await.unwrap();
        let client = cluster.client().unwrap();
        let limit = |limit: &str, cap, per: Duration| Cap {
            limit: limit.into(),
            dimension: "requests".into(),
            cap,
            per_us: u64::try_from(per.as_micros()).unwrap(),
        };
        let caps = vec![
            limit("pace", cap, per),
            limit("ledger", 100_000, Duration::from_secs(600)),
        ];
        let rig = Rig {
            cluster,
            client,
            recorder: Recorder::new(),
            caps,
            exclusive,
        };
        let put = rig.put().await;
        assert_eq!((put.version, put.changed), (1, true));
        rig
    }

    /// Waits until the load has begun a new call and was served.
    pub(crate) async fn wait_until_serving(&self) {
        let since_us = self.recorder.now_us();
        until("a new call is served", async || {
            let mut calls = self.recorder.snapshot().calls.into_iter();
            calls.rfind(|call| call.asked_us >= since_us && call.end == End::Served)
        })
        .await;
    }

    /// Sends SIGTERM, and expects the node to exit with 0 in time.
    pub(crate) async fn stop(&mut self, id: u64) {
        let status = self
            .cluster
            .take(id)
            .unwrap()
            .terminate(STOP_MAX)
            .await
            .unwrap();
        assert_eq!(status.code(), Some(0), "node {id}: {status}");
    }

    /// Waits for a node to exit by itself.
    pub(crate) async fn exit_code(&mut self, id: u64) -> u8 {
        let status = self
            .cluster
            .take(id)
            .unwrap()
            .exit(UNTIL_MAX)
            .await
            .unwrap();
        status.code().unwrap().try_into().unwrap()
    }

    /// Expects that the load has been answered without a long pause since then.
    pub(crate) fn assert_answered_since(&self, since_us: u64) {
        let history = self.recorder.snapshot();
        let (at_us, silence_us) = history.longest_silence_us(since_us, self.recorder.now_us());
        println!("silent for {} ms at most", silence_us / 1_000);
        assert!(
            silence_us < SILENCE_MAX_US,
            "no answer for {silence_us} us from {at_us}"
        );
    }

    /// The two nodes besides this one.
    pub(crate) fn others(&self, id: u64) -> [u64; 2] {
        let mut ids = self.cluster.ids();
        ids.retain(|other| *other != id);
        ids.try_into().unwrap()
    }

    /// The groups of all nodes that answer.
    pub(crate) async fn groups(&self) -> Vec<GroupStatus> {
        let nodes = self.client.status().await.unwrap().nodes;
        nodes.into_iter().flat_map(|node| node.groups).collect()
    }

    /// The version of the rules that all groups have, which is the cluster's feature level.
    pub(crate) async fn rules(&self) -> Rules {
        let number = until("all groups have the same rules", async || {
            let numbers = BTreeSet::from_iter(self.groups().await.iter().map(|it| it.rules));
            numbers.first().copied().filter(|_| numbers.len() == 1)
        });
        // The status of the first release has no such field, which reads as 0.
        Rules::from_number(number.await.max(1)).unwrap()
    }

    /// Puts the policy; putting the same one again changes nothing.
    pub(crate) async fn put(&self) -> PutTargetResponse {
        let put = self.client.put_target(TARGET, policy(&self.caps), None);
        put.await.unwrap()
    }

    /// Two tenants in two priorities with more calls than the cap allows, and clients that send everything twice.
    pub(crate) fn load(&self) -> Load {
        self.load_at(&self.cluster.addresses())
    }

    /// Like [`Rig::load`]. The clients that send everything twice follow no routes, and try these addresses.
    pub(crate) fn load_at(&self, addresses: &[String]) -> Load {
        let plan = Plan {
            target: TARGET.into(),
            queues: vec![
                ("acme".into(), "interactive".into()),
                ("acme".into(), "bulk".into()),
                ("umbra".into(), "bulk".into()),
            ],
            workers: 5,
            costs: one_request(),
            patience: Some(Duration::from_secs(3)),
            call_time: Duration::from_millis(20),
        };
        let fleet = Fleet::start(&self.client, &self.recorder, &plan);
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let mut duplicators = JoinSet::new();
        for number in 0..DUPLICATORS {
            let queue = ("twice", "interactive");
            let duplicator =
                DuplicatingClient::new(addresses, &self.recorder, TARGET, queue, &one_request());
            let mut duplicator = duplicator.unwrap();
            if let Some(token) = self.cluster.token() {
                duplicator.set_token(token).unwrap();
            }
            duplicators.spawn(repeat(duplicator, number, stopped.clone()));
        }
        Load {
            fleet,
            duplicators,
            stop,
        }
    }

    /// Checks what every run promises: caps hold in every window, each attempt is sent and charged once, all calls
    /// are served, none is ungated. Returns the history for further checks.
    pub(crate) async fn judge(&mut self) -> History {
        let target = self.settled().await;
        let history = self.recorder.snapshot();
        let promises = Promises {
            caps: self.caps.clone(),
            no_ungated: true,
            all_served: true,
        };
        let found = judge(&history, &promises);
        assert!(found.is_empty(), "{}", list(&found));
        let ledger = self.caps.get(1..2).unwrap();
        let found = audit(&history, ledger, &counted(&target));
        assert!(found.is_empty(), "{}", list(&found));
        self.cluster.wait_until_equal().await.unwrap();
        history
    }

    /// The target, once no call is waiting and no grant is open.
    async fn settled(&self) -> Target {
        let until = Instant::now() + FINISH_MAX;
        loop {
            let target = self.target().await;
            if target.waiting == 0 && target.grants == 0 {
                return target;
            }
            assert!(
                Instant::now() < until,
                "not settled in {FINISH_MAX:?}: {} waiting, {} grants; {:?}",
                target.waiting,
                target.grants,
                self.client.stats()
            );
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Reads the target, retrying while the cluster is unavailable.
    pub(crate) async fn target(&self) -> Target {
        let until = Instant::now() + FINISH_MAX;
        loop {
            match self.client.get_target(TARGET).await {
                Ok(target) => return target,
                Err(error @ Error::Unavailable { .. }) => {
                    assert!(
                        Instant::now() < until,
                        "no answer in {FINISH_MAX:?}: {error}"
                    );
                    sleep(Duration::from_millis(50)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

impl Load {
    /// Starts no new calls, and waits until those in progress are served.
    pub(crate) async fn finish(mut self) {
        self.stop.send_replace(true);
        self.fleet.finish(FINISH_MAX).await.unwrap();
        let all = async {
            while let Some(ended) = self.duplicators.join_next().await {
                ended.unwrap().unwrap();
            }
        };
        tokio::time::timeout(FINISH_MAX, all).await.unwrap();
    }
}

async fn repeat(
    duplicator: DuplicatingClient,
    number: u64,
    stopped: tokio::sync::watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let mut turn = 0;
    while !*stopped.borrow() {
        turn += 1;
        duplicator
            .call(&format!("twice.{number}.{turn}"), number << 32 | turn)
            .await?;
    }
    Ok(())
}

pub(crate) fn one_request() -> Costs {
    BTreeMap::from([("requests".into(), 1)])
}

/// Units counted by the cluster, by limit.
pub(crate) fn counted(target: &Target) -> BTreeMap<String, u64> {
    target
        .limits
        .iter()
        .map(|limit| (limit.name.clone(), limit.used))
        .collect()
}

pub(crate) fn served(history: &History, from_us: u64, to_us: u64) -> usize {
    history
        .arrivals()
        .filter(|(_, arrival)| (from_us..to_us).contains(&arrival.at_us))
        .count()
}

fn policy(caps: &[Cap]) -> Policy {
    let limit = |cap: &Cap, enforced_by: EnforcedBy, burst_us: Option<u64>| Limit {
        name: cap.limit.clone(),
        dimension: cap.dimension.clone(),
        cap: cap.cap,
        per_us: cap.per_us,
        kind: LimitKind::Sliding.into(),
        enforced_by: enforced_by.into(),
        burst_us,
        initial_use: InitialUse::Empty.into(),
        ..Limit::default()
    };
    let [pace, ledger] = caps else {
        panic!("two caps")
    };
    Policy {
        limits: vec![
            limit(pace, EnforcedBy::Provider, Some(pace.per_us)),
            limit(ledger, EnforcedBy::Us, Some(ledger.per_us)),
        ],
        priorities: vec![
            Priority {
                name: "interactive".into(),
                weight: 3,
            },
            Priority {
                name: "bulk".into(),
                weight: 1,
            },
        ],
        // Longer than the defaults, because a busy test machine stalls for longer than a data centre.
        reply_window_us: Some(200_000),
        send_spread_us: Some(200_000),
        ..Policy::default()
    }
}

fn list(found: &[weir_chaos::judge::Violation]) -> String {
    found
        .iter()
        .map(|violation| format!("\n{violation}"))
        .collect()
}

/// Status and text of a path at a node's admin port. Retries like a real probe, since a crowded node may drop a connection.
pub(crate) async fn probe(node: Addresses, path: &str) -> (u16, String) {
    let asking = until("an answer", async || node.get(path).await.ok());
    timeout(PROBE_MAX, asking).await.expect("an answer in time")
}
