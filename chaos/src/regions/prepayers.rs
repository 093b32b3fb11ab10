//! The callers of a second target, which are so busy that their calls are prepaid while its policy lends no blocks.
//!
//! Each region has workers with the library, who together ask for more than the cap. A node prepays only what is free, so the
//! callers of the HTTP API stay below the cap, begin earlier, and are in one region at a time. Each grant costs the simulation
//! two log entries, so all call in bursts, which are long enough to fill a window.

use super::plan::{FIRST, Plan, REQUESTS, Region, SPREAD, WORK_BEGINS};
use crate::sim::connect;
use crate::workload::record::micros;
use futures::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use turmoil::net::TcpStream;
use weir_client::{Call, Client, Error, Mode, Options, Outcome, wire};
use weir_kit::http::Connection;
use weir_kit::stats::worst_window;

/// In the pool of the first target, and so in its shard.
const TARGET: &str = "provider/search";
const CAP: u64 = 2_000;
const PERIOD: Duration = Duration::from_secs(2);
/// Time from the start of one burst to the next.
const BURST_EVERY: Duration = Duration::from_secs(17);
/// The length of a burst. The library's workers join after its first part, in which the nodes find free capacity.
const BURST: Duration = Duration::from_secs(4);
const HTTP_ALONE: Duration = Duration::from_millis(1_500);
/// The library's workers in a region, and the mean pause of each.
const WORKERS: usize = 16;
const PAUSE: Duration = Duration::from_millis(20);
/// The HTTP callers, and the least time between two calls of each: enough calls for a prepaid grant under so short a period.
const HTTP_CALLERS: usize = 80;
const HTTP_EVERY: Duration = Duration::from_millis(160);
/// The time that an HTTP caller needs from its node's answer until it sends.
const SEND_WITHIN: Duration = Duration::from_millis(20);
/// In one of so many bursts, the policy lends blocks for a while.
const LENDS_EVERY: u32 = 3;

/// The calls that have arrived at the provider. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Arrivals(Rc<RefCell<Vec<Arrival>>>);

#[derive(Clone, Copy, Debug)]
struct Arrival {
    region: Region,
    is_over_http: bool,
    is_prepaid: bool,
    at: Duration,
}

/// What the provider of the prepayers saw.
#[derive(Clone, Copy, Debug)]
pub struct PrepaidFigures {
    /// Most arrivals within one period, as a part of the cap.
    pub worst_window: f64,
    /// The calls that the library prepaid in each of [`Region::ALL`].
    pub by_library: [usize; 3],
    /// The calls that the node prepaid there.
    pub by_node: [usize; 3],
    /// The calls that were not prepaid.
    pub single: usize,
}

impl Arrivals {
    /// The figures of the calls from this time on, and the worst window of all.
    pub fn figures(&self, from: Duration) -> PrepaidFigures {
        let all = self.0.borrow();
        let calls = || all.iter().filter(|it| it.at >= from);
        let prepaid = |is_over_http| {
            let of_kind = || calls().filter(|it| it.is_prepaid && it.is_over_http == is_over_http);
            Region::ALL.map(|region| of_kind().filter(|it| it.region == region).count())
        };
        let worst = worst_window(all.iter().map(|it| (micros(it.at), 1)), micros(PERIOD));
        PrepaidFigures {
            worst_window: worst.units as f64 / CAP as f64,
            by_library: prepaid(false),
            by_node: prepaid(true),
            single: calls().filter(|it| !it.is_prepaid).count(),
        }
    }
}

/// A policy that lends blocks, or the same with a bound on its queue, which ends the lending.
fn policy(plan: &Plan, lends: bool) -> wire::Policy {
    let mut policy = plan.policy();
    for limit in &mut policy.limits {
        (limit.cap, limit.per_us) = (CAP, micros(PERIOD));
    }
    policy.priorities.truncate(1);
    // Going on alone needs a longer period, and blocks at all times.
    policy.alone_for_us = None;
    policy.queue_max = (!lends).then_some(10_000);
    policy
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

async fn sleep_until(at: Duration) {
    sleep(at.saturating_sub(now())).await;
}

/// The bursts that have yet to begin, by number and time.
fn bursts() -> impl Iterator<Item = (u32, Duration)> {
    let all = (0..).map(|burst| (burst, WORK_BEGINS + BURST_EVERY * burst));
    all.skip_while(|(_, begins)| *begins < now())
}

/// Creates the target, and for ever makes it begin and cease to lend while calls run.
pub(super) async fn change_policies(plan: Plan, options: Options) -> turmoil::Result {
    let client = Client::new(options)?;
    let put = async |lends| {
        while let Err(error) = client.put_target(TARGET, policy(&plan, lends), None).await {
            if matches!(error, Error::Invalid { .. }) {
                return Err(error);
            }
            sleep(PERIOD).await;
        }
        Ok(())
    };
    put(false).await?;
    for (_, begins) in bursts().filter(|(burst, _)| burst % LENDS_EVERY == 1) {
        for (after, lends) in [(BURST / 2, true), (BURST * 7 / 8, false)] {
            sleep_until(begins + after).await;
            put(lends).await?;
        }
    }
    Ok(())
}

/// The callers of one region.
pub(super) struct Prepayers {
    region: Region,
    /// The client address of a node in the region.
    node: String,
    arrivals: Arrivals,
    rng: RefCell<StdRng>,
}

impl Prepayers {
    pub(super) fn new(plan: &Plan, region: Region, node: String, arrivals: Arrivals) -> Prepayers {
        let rng = StdRng::seed_from_u64(!plan.seed.rotate_left(2) ^ region as u64);
        Prepayers {
            region,
            node,
            arrivals,
            rng: RefCell::new(rng),
        }
    }

    /// Calls until it is dropped. The calls that wait at the end of a burst are abandoned.
    pub(super) async fn run(self, options: Options) -> anyhow::Result<()> {
        let options = options.mode(Mode::Closed).prepaid(true);
        let client = Client::new(options.region(self.region.name()))?;
        for (burst, begins) in bursts() {
            sleep_until(begins).await;
            let callers = HTTP_CALLERS * usize::from(burst % 3 == self.region as u32);
            let over_http = join_all((0..callers).map(|_| self.call_over_http()));
            let by_library = join_all((0..WORKERS).map(|_| self.call_by_library(&client)));
            let _is_over = timeout(BURST, join(over_http, by_library)).await;
        }
        Ok(())
    }

    async fn call_by_library(&self, client: &Client) {
        sleep(HTTP_ALONE).await;
        let call = Call::new(TARGET, self.region.name(), FIRST.0).cost(REQUESTS, 1);
        loop {
            if let Ok(guard) = client.admit_wait(&call).await {
                self.send(false, guard.is_prepaid());
                tokio::task::spawn_local(guard.settle(Outcome::Ok, [(REQUESTS, 1)]));
            }
            sleep(self.draw(2 * PAUSE)).await;
        }
    }

    /// Calls until the node fails. It never releases, which leaves each call charged at its cost.
    async fn call_over_http(&self) -> Option<()> {
        let mut connection: Connection<TcpStream> =
            Connection::over(connect(&self.node).await.ok()?, &self.node);
        let call = json!({
            "target": TARGET,
            "tenant": self.region.name(),
            "cost": {REQUESTS: 1},
            "send_within_ms": micros(SEND_WITHIN) / 1_000,
            "wait_ms": 1_000,
        });
        let call = call.to_string();
        sleep(self.draw(HTTP_EVERY)).await;
        loop {
            let asked_at = Instant::now();
            let answer = connection.post("/v1/admit", &call).await.ok()?;
            let body: Value = serde_json::from_str(answer.body).ok()?;
            let waited = Duration::from_secs_f64(body["waited_ms"].as_f64().unwrap_or(0.0) / 1e3);
            let is_in_time = asked_at.elapsed() <= waited + SEND_WITHIN;
            if body["grant"].is_string() && body["ungated"] != true && is_in_time {
                self.send(true, body["prepaid"] == true);
            }
            sleep(HTTP_EVERY.saturating_sub(asked_at.elapsed())).await;
        }
    }

    fn send(&self, is_over_http: bool, is_prepaid: bool) {
        let arrival = Arrival {
            region: self.region,
            is_over_http,
            is_prepaid,
            at: now() + self.draw(SPREAD),
        };
        self.arrivals.0.borrow_mut().push(arrival);
    }

    fn draw(&self, below: Duration) -> Duration {
        self.rng.borrow_mut().random_range(Duration::ZERO..below)
    }
}
