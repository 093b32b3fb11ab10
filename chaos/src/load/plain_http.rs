//! Callers of `/v1/admit` that ask once, leave outages to the node, and release at once.

use serde_json::{Value, json};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use weir_kit::http::Connection;

/// How long a caller waits: well beyond the time after which a silence is an outage.
const PATIENCE: Duration = Duration::from_secs(8);
/// The time that a caller asks for, for the answer's way from a slow node.
const SEND_WITHIN_MS: u64 = 1_000;
/// The most calls in flight, each of which has a connection. Further calls are not made.
const IN_FLIGHT_MAX: usize = 3_000;

/// How a call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// It was sent under a grant.
    Granted,
    /// It was sent without a decision.
    Ungated,
    /// Its grant came too late, and was returned.
    Late,
    /// The cap had no room for it.
    Limited,
    /// A node refused it for overload.
    Shed,
    /// It got another error, or no answer.
    Failed,
}

/// When and how each call of a load has ended.
pub type Ends = Vec<(Instant, End)>;

/// The callers of one target, who take the nodes in turn and keep their connections alive.
pub struct Callers(Vec<Arc<Pool>>);

struct Pool {
    address: String,
    ask: String,
    idle: Mutex<Vec<Connection>>,
}

impl Callers {
    /// Callers that have not connected yet.
    pub fn new(addresses: Vec<String>, target: &str) -> Callers {
        let ask = json!({
            "target": target,
            "cost": {"requests": 1},
            "deadline_ms": 0,
            "send_within_ms": SEND_WITHIN_MS,
        });
        let pool = |address| Pool {
            address,
            ask: ask.to_string(),
            idle: Mutex::default(),
        };
        Callers(addresses.into_iter().map(pool).map(Arc::new).collect())
    }

    /// Keeps so many calls in flight at each node.
    pub async fn closed_loop(&self, in_flight: usize, lasts: Duration) -> Ends {
        let (until, mut callers) = (Instant::now() + lasts, JoinSet::new());
        for pool in self.0.iter().cycle().take(in_flight * self.0.len()) {
            let pool = pool.clone();
            callers.spawn(async move {
                let mut ends = Ends::new();
                while Instant::now() < until {
                    ends.push(pool.call().await);
                }
                ends
            });
        }
        callers.join_all().await.concat()
    }

    /// Begins calls at a fixed rate whatever the answers are, and waits for the last.
    pub async fn open_loop(&self, per_second: u32, seconds: u32) -> Ends {
        let (began, mut calls, mut ends) = (Instant::now(), JoinSet::new(), Ends::new());
        for (number, pool) in (0..per_second * seconds).zip(self.0.iter().cycle()) {
            sleep_until(began + Duration::from_secs(number.into()) / per_second).await;
            ends.extend(std::iter::from_fn(|| calls.try_join_next()).flatten());
            if calls.len() < IN_FLIGHT_MAX {
                let pool = pool.clone();
                calls.spawn(async move { pool.call().await });
            }
        }
        ends.extend(calls.join_all().await);
        ends
    }
}

impl Pool {
    async fn call(&self) -> (Instant, End) {
        let mut ended = None;
        // A release that fails does not change how its call has ended.
        let _ = timeout(PATIENCE, self.ask_and_release(&mut ended)).await;
        ended.unwrap_or_else(|| (Instant::now(), End::Failed))
    }

    async fn ask_and_release(&self, ended: &mut Option<(Instant, End)>) -> anyhow::Result<()> {
        let idle = self.idle().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.address).await?,
        };
        let asked_at = Instant::now();
        let answer = connection.post("/v1/admit", &self.ask).await?;
        let (status, body) = (answer.status, serde_json::from_str::<Value>(answer.body)?);
        let (now, millis) = (Instant::now(), |field: &str| {
            body[field].as_f64().unwrap_or(0.0)
        });
        let late_ms = ((now - asked_at).as_secs_f64() * 1e3 - millis("waited_ms")).max(0.0);
        let end = match status {
            200 if body["ungated"] == true => End::Ungated,
            200 if late_ms > millis("send_within_ms") => End::Late,
            200 => End::Granted,
            429 => End::Limited,
            _ if body["reason"] == "OVERLOADED" => End::Shed,
            _ => End::Failed,
        };
        *ended = Some((now, end));
        if status == 200 {
            let release = if end == End::Late {
                json!({"grant": body["grant"], "outcome": "not_sent"})
            } else {
                json!({"grant": body["grant"], "sent_late_ms": late_ms.ceil()})
            };
            connection.post("/v1/release", &release.to_string()).await?;
        }
        self.idle().push(connection);
        Ok(())
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
