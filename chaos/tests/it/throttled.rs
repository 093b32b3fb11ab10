//! Nodes under a CPU quota get more calls than they can decide. No node dies and no link is cut, so there is no outage.

use crate::rig::{exclusive, program};
use futures::future::join_all;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_chaos::load::client_fleet::ClientFleet;
use weir_chaos::load::overload::policy;
use weir_chaos::load::plain_http::{Callers, End, Ends};
use weir_chaos::throttle::Throttle;
use weir_client::wire::EnforcedBy;
use weir_kit::Cluster;
use weir_kit::stats::worst_window;

/// Each node's share of a core: so small that one thread of callers overloads all three.
const SHARE: f64 = 0.15;
/// The calls in flight at each node while the capacity is measured: as many as a node never sheds.
const IN_FLIGHT: usize = weir_node::limits::ASKS_IN_FLIGHT_MIN;
const MEASURED_FOR: Duration = Duration::from_secs(4);
/// The period of the cap, which allows half of the capacity.
const PERIOD_S: u64 = 2;
/// The least decisions in a burst, in percent of the capacity. It is low, because other work on the machine may begin after the
/// capacity was measured. A cluster that has collapsed decides next to nothing.
const GOODPUT_MIN: u64 = 15;
/// A second of light load in which all calls are decided must begin within this time of the burst's end.
const RECOVERS_WITHIN: Duration = Duration::from_secs(8);
const SECOND_US: u64 = 1_000_000;

#[tokio::test]
async fn twice_the_capacity_causes_no_outage() {
    burst(2, 7).await;
}

#[tokio::test]
#[ignore = "takes a minute; .ci/nightly runs it"]
async fn five_times_the_capacity_is_shed_and_causes_no_outage() {
    let ends = burst(5, 40).await;
    assert!(count(&ends, &[End::Shed]) > 0, "the nodes were overloaded");
}

/// Each client has a session of its own, and has only ever seen fast answers.
#[tokio::test]
#[ignore = "takes half a minute; .ci/nightly runs it"]
async fn a_crowd_of_clients_is_served_without_multiplying_its_asks() {
    const CLIENTS: usize = 500;
    const CALLS_EACH: usize = 4;
    let _exclusive = exclusive().await;
    let cluster = start().await;
    let target = "load/roomy";
    callers_under(&cluster, target, 1 << 40).await;
    let fleet = ClientFleet::new(&cluster.addresses(), CLIENTS).unwrap();
    let (spread, within) = (Duration::from_secs(2), Duration::from_secs(60));
    assert_eq!(
        fleet
            .call(target, "first", spread * 2, within)
            .await
            .unserved,
        0
    );
    let (term_before, [asks_before, ..]) = (term(&cluster).await, fleet.counted());

    let throttle = Throttle::start(&cluster, SHARE / 2.0).unwrap();
    let (names, began) = (
        Vec::from_iter((0..CALLS_EACH).map(|it| format!("burst{it}"))),
        Instant::now(),
    );
    let rounds = join_all(
        names
            .iter()
            .map(|name| fleet.call(target, name, spread, within)),
    )
    .await;
    drop(throttle);

    let asks = fleet.counted()[0] - asks_before;
    println!(
        "{asks} asks and {} connections in {:?}",
        fleet.connect_attempts_since(began).len(),
        began.elapsed()
    );
    assert_eq!(rounds.iter().map(|it| it.unserved).sum::<usize>(), 0);
    assert_eq!(term(&cluster).await, term_before, "elections");
    assert!(asks <= 3 * (CLIENTS * CALLS_EACH) as u64, "{asks} asks");
}

async fn start() -> Cluster {
    allow_all_files();
    let mut cluster = Cluster::new(program(), 1).unwrap();
    cluster.set_variable("WEIR__THREADS__COUNT", "1");
    cluster.start().await.unwrap();
    cluster
}

/// Offers so many times the capacity, checks what must hold at any load, and returns the calls of the burst.
async fn burst(times: u32, seconds: u32) -> Ends {
    let _exclusive = exclusive().await;
    let cluster = start().await;
    let capacity = capacity(&cluster).await;
    let cap = u64::from(capacity) * PERIOD_S / 2;
    let callers = callers_under(&cluster, "load/capped", cap).await;
    let term_before = term(&cluster).await;

    let throttle = Throttle::start(&cluster, SHARE).unwrap();
    let began = Instant::now();
    let ended = began + Duration::from_secs(seconds.into());
    let burst = callers.open_loop(capacity * times, seconds).await;
    println!("capacity {capacity}/s; burst: {:?}", tally(&burst));
    let (after, recovery) = recover(&callers, capacity.div_ceil(5), ended).await;
    drop(throttle);

    let all = [burst.as_slice(), &after].concat();
    assert_eq!(count(&all, &[End::Ungated]), 0, "ungated calls");
    assert_eq!(term(&cluster).await, term_before, "elections");
    let fullest = fullest_window(&all, &[End::Granted], began, PERIOD_S * SECOND_US);
    println!("fullest window {fullest} of {cap}; recovery {recovery:?}");
    assert!((1..=cap).contains(&fullest), "{fullest} calls of {cap}");
    let decided = count(&burst, &[End::Granted, End::Limited]);
    assert!(decided * 100 >= u64::from(capacity * seconds) * GOODPUT_MIN);
    assert!(recovery.is_some(), "no recovery in {RECOVERS_WITHIN:?}");
    burst
}

/// The calls that throttled nodes grant in a second.
async fn capacity(cluster: &Cluster) -> u32 {
    let callers = callers_under(cluster, "load/roomy", 1 << 40).await;
    let _throttle = Throttle::start(cluster, SHARE).unwrap();
    let began = Instant::now();
    let ends = callers.closed_loop(IN_FLIGHT, MEASURED_FOR).await;
    assert_eq!(count(&ends, &[End::Ungated]), 0, "ungated calls");
    // The best two seconds, since other work on the machine only ever lowers the figure.
    // A late grant has cost the nodes as much as any.
    let capacity = fullest_window(&ends, &[End::Granted, End::Late], began, 2 * SECOND_US) / 2;
    assert!(capacity > 0, "{:?}", tally(&ends));
    capacity.try_into().unwrap()
}

/// Offers a light load until all calls of a second are decided. Returns the calls, and how long after `ended` that second began.
async fn recover(callers: &Callers, per_second: u32, ended: Instant) -> (Ends, Option<Duration>) {
    let mut all = Ends::new();
    while ended.elapsed() < RECOVERS_WITHIN {
        let after = ended.elapsed();
        let ends = callers.open_loop(per_second, 1).await;
        println!("after {after:?}: {:?}", tally(&ends));
        all.extend(&ends);
        if count(&ends, &[End::Granted, End::Limited]) == u64::from(per_second) {
            return (all, Some(after));
        }
    }
    (all, None)
}

/// Creates a target whose provider allows `cap` calls in a period.
async fn callers_under(cluster: &Cluster, target: &str, cap: u64) -> Callers {
    let mut policy = policy();
    let limit = &mut policy.limits[0];
    (limit.cap, limit.per_us, limit.burst_us) = (cap, PERIOD_S * SECOND_US, None);
    limit.enforced_by = EnforcedBy::Provider.into();
    let client = cluster.client().unwrap();
    client.put_target(target, policy, None).await.unwrap();
    Callers::new(cluster.addresses(), target)
}

async fn term(cluster: &Cluster) -> u64 {
    let status = cluster.client().unwrap().status().await.unwrap();
    let groups = status.nodes.iter().flat_map(|node| &node.groups);
    groups.map(|group| group.term).max().unwrap()
}

/// Each call in flight has a connection, and there are more than the usual soft limit of 1,024.
fn allow_all_files() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).unwrap();
}

fn fullest_window(ends: &Ends, kinds: &[End], began: Instant, period_us: u64) -> u64 {
    let sent = ends.iter().filter(|(_, end)| kinds.contains(end));
    let sent_us = sent.map(|(at, _)| (u64::try_from((*at - began).as_micros()).unwrap(), 1));
    worst_window(sent_us, period_us).units
}

fn count(ends: &Ends, kinds: &[End]) -> u64 {
    ends.iter().filter(|(_, end)| kinds.contains(end)).count() as u64
}

fn tally(ends: &Ends) -> BTreeMap<End, u64> {
    let mut tally = BTreeMap::new();
    for (_, end) in ends {
        *tally.entry(*end).or_default() += 1;
    }
    tally
}
