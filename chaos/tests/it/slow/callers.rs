//! Callers of the library and of HTTP, which ask for a target that never makes them wait.

use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use turmoil::Sim;
use turmoil::net::TcpStream;
use weir_chaos::load::overload::policy;
use weir_chaos::sim::{Cluster, NodeId};
use weir_client::{Call, Client, Outcome};
use weir_kit::http::Connection;

pub(super) const TARGET: &str = "api/wide";
/// The host of the library's callers.
pub(super) const LIBRARY: &str = "library";
/// How long the provider takes for a call.
const CALL: Duration = Duration::from_millis(200);
const CALLERS_PER_HOST: usize = 2;
/// The callers of a crowd, who share one client as those of a gateway do, and how long each of their calls takes.
const CROWD: usize = 300;
const CALL_IN_CROWD: Duration = Duration::from_secs(6);

/// What the callers of one host have got.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) served_at: Duration,
    /// The calls that the cluster has admitted, for each caller on average.
    pub(super) calls: f64,
    pub(super) is_ungated: bool,
}

/// The callers, by the node that they use; under `None` those of the library, which use all.
#[derive(Clone, Default)]
pub(super) struct Callers(Rc<RefCell<BTreeMap<Option<NodeId>, Tally>>>);

impl Callers {
    /// Creates the target, and starts callers of the library and at each node.
    pub(super) fn start(sim: &mut Sim<'_>, cluster: &Cluster) -> Callers {
        let options = cluster.client_options();
        sim.client("operator", async move {
            put(&Client::new(options)?, TARGET).await
        });
        sim.run().unwrap();
        let (callers, options) = (Callers::default(), cluster.client_options());
        let own = callers.clone();
        sim.client(LIBRARY, async move {
            let client = Client::new(options)?;
            for _ in 0..CALLERS_PER_HOST {
                spawn_local(own.clone().call_by_library(client.clone()));
            }
            std::future::pending().await
        });
        for (node, address) in cluster.nodes().zip(cluster.endpoints()) {
            let own = callers.clone();
            sim.client(format!("http-{node}"), async move {
                for _ in 0..CALLERS_PER_HOST {
                    spawn_local(own.clone().call_over_http(node, address.clone()));
                }
                std::future::pending().await
            });
        }
        callers
    }

    pub(super) fn of(&self, node: Option<NodeId>) -> Tally {
        self.0.borrow().get(&node).copied().unwrap_or_default()
    }

    fn note(&self, node: Option<NodeId>, is_ungated: bool) {
        let mut all = self.0.borrow_mut();
        let tally = all.entry(node).or_default();
        tally.served_at = turmoil::sim_elapsed().unwrap();
        tally.calls += 1.0 / CALLERS_PER_HOST as f64;
        tally.is_ungated |= is_ungated;
    }

    async fn call_by_library(self, client: Client) {
        let call = Call::new(TARGET, "acme", &policy().priorities[0].name).cost("requests", 1);
        loop {
            let guard = client.admit_wait(&call).await.unwrap();
            self.note(None, guard.is_ungated());
            sleep(CALL).await;
            spawn_local(guard.settle(Outcome::Ok, [("requests", 1)]));
        }
    }

    /// Ends when its node does.
    async fn call_over_http(self, node: NodeId, address: String) {
        let stream = TcpStream::connect(address.as_str()).await.unwrap();
        let mut connection = Connection::over(stream, &address);
        let ask = json!({"target": TARGET, "cost": {"requests": 1}, "wait_ms": 12_000}).to_string();
        while let Ok(answer) = connection.post("/v1/admit", &ask).await {
            let body: Value = serde_json::from_str(answer.body).unwrap();
            if answer.status == 200 {
                self.note(Some(node), body["ungated"] == true);
            }
            sleep(CALL).await;
        }
    }
}

/// Since when each caller of a crowd has been waiting, if it is.
#[derive(Clone, Default)]
pub(super) struct Crowd(Rc<RefCell<BTreeMap<usize, Duration>>>);

impl Crowd {
    pub(super) fn start(&self, sim: &mut Sim<'_>, cluster: &Cluster) {
        let (crowd, options) = (self.clone(), cluster.client_options());
        sim.client("crowd", async move {
            let client = Client::new(options)?;
            for number in 0..CROWD {
                spawn_local(crowd.clone().call(number, client.clone()));
                sleep(CALL_IN_CROWD / CROWD as u32).await;
            }
            std::future::pending().await
        });
    }

    /// When the longest wait began.
    pub(super) fn waits_since(&self) -> Option<Duration> {
        self.0.borrow().values().copied().min()
    }

    async fn call(self, number: usize, client: Client) {
        let call = Call::new(TARGET, "acme", &policy().priorities[0].name).cost("requests", 1);
        loop {
            let now = turmoil::sim_elapsed().unwrap();
            self.0.borrow_mut().insert(number, now);
            let guard = client.admit_wait(&call).await.unwrap();
            assert!(!guard.is_ungated());
            self.0.borrow_mut().remove(&number);
            sleep(CALL_IN_CROWD).await;
            spawn_local(guard.settle(Outcome::Ok, [("requests", 1)]));
        }
    }
}

async fn put(client: &Client, target: &str) -> turmoil::Result {
    let mut policy = policy();
    // No reply window is longer than a period.
    (policy.limits[0].per_us, policy.limits[0].burst_us) = (10_000_000, None);
    client.put_target(target, policy, None).await?;
    Ok(())
}

/// Starts callers of a target of their own, which give each call up early, and stop after `time`. So many are `patient` for a few
/// seconds. Returns the target's open grants from then on.
pub(super) fn start_hasty(
    sim: &mut Sim<'_>,
    cluster: &Cluster,
    patient: usize,
    time: Duration,
) -> Rc<Cell<Option<u64>>> {
    const OWN: &str = "api/hasty";
    let (options, open_grants) = (cluster.client_options(), Rc::new(Cell::new(None)));
    let seen = open_grants.clone();
    sim.client("hasty", async move {
        let (client, end) = (Client::new(options)?, Instant::now() + time);
        put(&client, OWN).await?;
        let waits = async |call: Call| {
            let call = call.deadline(Duration::from_secs(3));
            client.admit_wait(&call).await.ok()
        };
        let tries = async |call: Call| {
            let answer = client.try_admit(&call, None);
            match tokio::time::timeout(Duration::from_millis(200), answer).await {
                Ok(Ok(weir_client::Answer::Admitted(guard))) => Some(guard),
                _ => None,
            }
        };
        let caller = async |is_patient: bool| {
            while Instant::now() < end {
                // Each needs its own id, or it would count as a retry of the others.
                let call = Call::new(OWN, "acme", &policy().priorities[0].name).cost("requests", 1);
                let admitted = match is_patient {
                    true => waits(call).await,
                    false => tries(call).await,
                };
                if let Some(guard) = admitted {
                    spawn_local(guard.settle(Outcome::Ok, [("requests", 1)]));
                }
                sleep(CALL).await;
            }
        };
        futures::future::join_all((0..=patient).map(|it| caller(it < patient))).await;
        loop {
            seen.set(client.get_target(OWN).await.ok().map(|it| it.grants));
            sleep(CALL).await;
        }
    });
    open_grants
}
