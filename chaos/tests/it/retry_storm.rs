//! A retry storm: clients time out long before a slow cluster answers, and retry.

use crate::rig::{Rig, TARGET, one_request, probe};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use weir_chaos::load::fleet::{Fleet, Plan};
use weir_client::limits::{RETRY_RESERVE, TRIES_PER_RETRY};
use weir_client::{Client, Mode, Options};
use weir_kit::{Cluster, Metrics};

/// Timeout of a try.
const TRY_TIMEOUT: Duration = Duration::from_millis(50);
/// Both followers are repeatedly paused for this long, so that entries wait for a quorum. It is shorter than the
/// leader's lease, and the followers hear the leader in between, so there is no election.
const PAUSED_FOR: Duration = Duration::from_millis(230);
const _: () = assert!(
    PAUSED_FOR.as_millis() > 2 * TRY_TIMEOUT.as_millis(),
    "what is asked during a pause times out, whatever else the machine does"
);
/// Number of times that an unanswered release is sent again during a pause, whatever the budget: each time it waits
/// twice as long as before.
const RELEASED_AGAIN_MAX: u64 = 2;
const _: () = assert!(PAUSED_FOR.as_millis() < (1 + 2 + 4) * TRY_TIMEOUT.as_millis());
/// How long they run in between if the cluster *stalls*: most tries time out, but most calls are served eventually.
/// Clients get enough usable answers not to back off, so only their retry budgets limit retries.
const RUNS_FOR_IF_STALLING: Duration = Duration::from_millis(100);
/// The same if the cluster is *slow*: answers come late, and few calls are served.
const RUNS_FOR_IF_SLOW: Duration = Duration::from_millis(40);
/// How long the cluster stalls, and then how long it is slow.
const PHASE: Duration = Duration::from_secs(3);
/// Number of clients, and of callers per client.
const CLIENTS: usize = 4;
const CALLERS: u32 = 16;
/// Minimum number of calls that are dropped because their caller has timed out: one per client.
const EXPIRED_MIN: f64 = CLIENTS as f64;
/// All calls are served and everything is back to normal within this: the longest pause of a client plus a few
/// tries.
const NORMAL_WITHIN: Duration = Duration::from_secs(10);

/// Several clients. They never treat missing answers as an outage, so their load continues.
struct Clients {
    name: &'static str,
    clients: Vec<Client>,
}

impl Clients {
    fn new(name: &'static str, cluster: &Cluster) -> Clients {
        let client = |_| {
            let options = Options::new(cluster.addresses())
                .mode(Mode::Closed)
                .ungated_after(Duration::from_secs(120))
                .try_timeout(TRY_TIMEOUT);
            Client::new(options).unwrap()
        };
        Clients {
            name,
            clients: (0..CLIENTS).map(client).collect(),
        }
    }

    /// Starts all callers, with a tenant per client.
    fn start(&self, rig: &Rig, when: &str) -> Vec<Fleet> {
        let clients = self.clients.iter().enumerate();
        let fleets = clients.map(|(number, client)| {
            let tenant = format!("{}.{when}.{number}", self.name);
            let plan = Plan {
                target: TARGET.into(),
                queues: vec![(tenant, "bulk".into())],
                workers: CALLERS,
                costs: one_request(),
                patience: None,
                call_time: Duration::from_millis(150),
            };
            Fleet::start(client, &rig.recorder, &plan)
        });
        fleets.collect()
    }

    /// Asks sent and calls admitted so far.
    fn sent(&self) -> (u64, u64) {
        let stats = self.clients.iter().map(Client::stats);
        stats.fold((0, 0), |(asks, admitted), stats| {
            (asks + stats.asks, admitted + stats.admitted)
        })
    }

    /// Grants so far that were too late to be used, for example because this process stalled.
    fn late_answers(&self) -> u64 {
        self.clients.iter().map(|it| it.stats().late_answers).sum()
    }

    /// Runs the callers for a second and until their last calls are served.
    async fn run_for_a_second(&self, rig: &Rig, when: &str) -> Second {
        let (asks, admitted) = self.sent();
        let fleets = self.start(rig, when);
        sleep(Duration::from_secs(1)).await;
        let tries = finish(fleets).await;
        let (asks_now, admitted_now) = self.sent();
        Second {
            repeated: (asks_now - asks).saturating_sub(tries),
            admitted: admitted_now - admitted,
        }
    }
}

#[derive(Debug)]
struct Second {
    repeated: u64,
    admitted: u64,
}

impl Second {
    /// True if no fewer calls are served, with no more retries, than a busy machine explains.
    fn is_like(&self, control: &Second) -> bool {
        self.admitted * 2 >= control.admitted
            && self.repeated <= control.repeated + control.admitted / 20
    }
}

/// Lets all callers finish their call; returns the total number of tries.
async fn finish(fleets: Vec<Fleet>) -> u64 {
    let begun_at = Instant::now();
    let mut ending = JoinSet::new();
    for fleet in fleets {
        ending.spawn(fleet.finish(NORMAL_WITHIN));
    }
    let tries = ending.join_all().await.into_iter().map(Result::unwrap);
    let tries = tries.sum();
    let took = begun_at.elapsed();
    assert!(
        took < NORMAL_WITHIN,
        "calls are still waiting after {took:?}"
    );
    tries
}

/// Counters of a leader, from its metrics.
struct Work {
    /// Operations received in sessions.
    operations: f64,
    /// Calls dropped because their caller had timed out.
    expired: f64,
    /// Sum of the commit times of all entries, in seconds.
    committing: f64,
}

impl Work {
    async fn of(rig: &Rig, node: u64) -> Work {
        let metrics = Metrics(probe(rig.cluster.host(node), "/metrics").await.1);
        // Metrics that are still zero are missing.
        let number = |sample| metrics.value(sample).unwrap_or(0.0);
        Work {
            operations: number("weir_session_operations_sum"),
            expired: number(r#"weir_refused_calls_total{reason="DEADLINE_EXCEEDED"}"#),
            committing: number("weir_batch_commit_seconds_sum"),
        }
    }
}

/// Pauses and resumes nodes repeatedly; returns how often.
async fn pause_repeatedly(rig: &Rig, nodes: &[u64], runs: Duration) -> u32 {
    let until = Instant::now() + PHASE;
    let mut pauses = 0;
    while Instant::now() < until {
        pauses += 1;
        for id in nodes {
            rig.cluster.node(*id).unwrap().pause().unwrap();
        }
        sleep(PAUSED_FOR).await;
        for id in nodes {
            rig.cluster.node(*id).unwrap().resume().unwrap();
        }
        sleep(runs).await;
    }
    pauses
}

#[tokio::test]
async fn a_retry_storm_is_bounded_and_ends_with_its_cause() {
    let (cap, per) = (400, Duration::from_secs(1));
    let mut rig = Rig::start(cap, per).await;
    // A cluster without a storm shows what is normal in the same second, since the machine's other work comes and goes.
    let control = rig.start_beside(cap, per).await;
    let leader = rig.cluster.leader(TARGET).await.unwrap();
    let mut followers = rig.cluster.ids();
    followers.retain(|id| *id != leader);
    let calm = Clients::new("calm", &control.cluster);
    // Its clients connect now, so that this does not slow them in the comparison.
    calm.run_for_a_second(&control, "before").await;

    // New clients, without a saved retry budget.
    let clients = Clients::new("storm", &rig.cluster);
    let before_storm = Work::of(&rig, leader).await;
    let fleets = clients.start(&rig, "during");
    let mut pauses = pause_repeatedly(&rig, &followers, RUNS_FOR_IF_STALLING).await;
    pauses += pause_repeatedly(&rig, &followers, RUNS_FOR_IF_SLOW).await;
    let ended_at = Instant::now();
    let tries = finish(fleets).await;
    println!("all are served {:?} after", ended_at.elapsed());
    let after_storm = Work::of(&rig, leader).await;

    let (asks, releases) = clients.sent();
    // A call whose grant came too late asks again. That is no retry, and needs no budget.
    let late = clients.late_answers();
    println!("{late} grants came too late");
    let repeated = asks.saturating_sub(tries + late);
    let budget =
        (tries + releases) / u64::from(TRIES_PER_RETRY) + u64::from(RETRY_RESERVE) * CLIENTS as u64;
    let operations = after_storm.operations - before_storm.operations;
    let operations_max = (asks + releases * (1 + RELEASED_AGAIN_MAX) + budget) as f64;
    let expired = after_storm.expired - before_storm.expired;
    let committing = Duration::from_secs_f64(after_storm.committing - before_storm.committing);
    println!(
        "{tries} tries and {releases} releases: {repeated} of {budget} retries of asks, {operations} of \
         {operations_max} operations, {expired} expired; entries waited for {committing:?} in {pauses} pauses"
    );
    // In each pause at least one entry waited for most of it.
    assert!(committing >= PAUSED_FOR * pauses / 2, "{committing:?}");
    // Each caller may once move to another session for free.
    let callers = u64::from(CALLERS) * CLIENTS as u64;
    assert!(repeated <= budget + callers, "{repeated} retries");
    assert!(operations <= operations_max, "{operations} operations");
    assert!(expired >= EXPIRED_MIN, "{expired} calls were dropped");

    for turn in 0.. {
        let when = format!("after.{turn}");
        let (after, normal) = tokio::join!(
            clients.run_for_a_second(&rig, &when),
            calm.run_for_a_second(&control, &when)
        );
        println!(
            "{normal:?} in the control, {after:?} {:?} after",
            ended_at.elapsed()
        );
        if after.is_like(&normal) {
            break;
        }
        assert!(ended_at.elapsed() < NORMAL_WITHIN, "not back to normal");
    }
    assert_eq!(rig.cluster.leader(TARGET).await.unwrap(), leader);
    rig.judge().await;
}
