//! Many library clients, each with its own connections and sessions, that call at the same moment.

use crate::load::idle_connections::allow_files;
use crate::load::overload::PRIORITY;
use hyper_util::rt::TokioIo;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::{Endpoint, Uri};
use weir_client::{Call, Client, Connector, Mode, Options, Outcome};

/// Connections per client: to the node that sent the routes, to the leader, and to the next leader.
const CONNECTIONS_EACH: usize = 3;

/// Many clients. Dropping them closes their connections.
pub struct ClientFleet {
    clients: Vec<Client>,
    attempts: ConnectAttempts,
}

/// When connections were attempted.
#[derive(Clone, Default)]
struct ConnectAttempts(Arc<Mutex<Vec<Instant>>>);

/// Results of one call per client.
#[derive(Clone, Debug, Default)]
pub struct Served {
    /// Time until each admitted call was admitted, sorted.
    pub after: Vec<Duration>,
    /// Clients that were not served in time.
    pub unserved: usize,
}

impl ConnectAttempts {
    fn times(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A plain TCP connector that records attempts.
    fn connector(&self) -> Connector {
        let attempts = self.clone();
        Arc::new(move |endpoint: Endpoint| {
            let attempts = attempts.clone();
            endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
                attempts.times().push(Instant::now());
                async move {
                    let address = uri.authority().map(ToString::to_string).unwrap_or_default();
                    let stream = TcpStream::connect(address).await?;
                    stream.set_nodelay(true)?;
                    std::io::Result::Ok(TokioIo::new(stream))
                }
            }))
        })
    }
}

impl ClientFleet {
    /// Creates `count` clients of the cluster at `addresses`, not connected yet. They never send a call ungated.
    pub fn new(addresses: &[String], count: usize) -> anyhow::Result<ClientFleet> {
        allow_files(u64::try_from(count * CONNECTIONS_EACH)?)?;
        let attempts = ConnectAttempts::default();
        let clients = (0..count).map(|_| {
            let options = Options::new(addresses)
                .mode(Mode::Closed)
                .ungated_after(Duration::from_secs(3_600))
                .connector(attempts.connector());
            Client::new(options)
        });
        Ok(ClientFleet {
            clients: clients.collect::<Result<_, _>>()?,
            attempts,
        })
    }

    /// Every client makes one call, starting within `spread`, and waits up to `within` for its turn. Then it
    /// settles.
    pub async fn call(
        &self,
        target: &str,
        name: &str,
        spread: Duration,
        within: Duration,
    ) -> Served {
        let begun = Instant::now();
        let until = begun + within;
        let count = u32::try_from(self.clients.len()).unwrap_or(u32::MAX).max(1);
        let mut calls = JoinSet::new();
        for (number, client) in (0_u32..).zip(&self.clients) {
            let call = Call::new(target, "fleet", PRIORITY)
                .id(format!("{name}.{number}"))
                .cost("requests", 1);
            let client = client.clone();
            let begin = spread * number / count;
            calls.spawn(async move {
                sleep(begin).await;
                let guard = timeout_at(until, client.admit_wait(&call))
                    .await
                    .ok()?
                    .ok()?;
                let after = begun.elapsed();
                let _ = guard.settle(Outcome::Ok, [("requests", 1)]).await;
                Some(after)
            });
        }
        let all = calls.join_all().await;
        let mut after: Vec<Duration> = all.into_iter().flatten().collect();
        after.sort_unstable();
        Served {
            unserved: self.clients.len() - after.len(),
            after,
        }
    }

    /// Connection attempts since then, sorted.
    pub fn connect_attempts_since(&self, since: Instant) -> Vec<Duration> {
        let times = self.attempts.times();
        let later = times.iter().filter(|at| **at >= since);
        let mut after: Vec<Duration> = later.map(|at| *at - since).collect();
        after.sort_unstable();
        after
    }

    /// Sums of the clients' counters: asks, retries, suppressed retries, late answers, local deferrals.
    pub fn counted(&self) -> [u64; 5] {
        let mut sum = [0; 5];
        for stats in self.clients.iter().map(Client::stats) {
            let counts = [
                stats.asks,
                stats.retries,
                stats.retries_withheld,
                stats.late_answers,
                stats.deferred_locally,
            ];
            for (sum, count) in sum.iter_mut().zip(counts) {
                *sum += count;
            }
        }
        sum
    }
}
