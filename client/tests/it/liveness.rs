//! Slowness is no outage: a silence becomes one only if no node has evidence of a quorum.

use super::fake::{Act, Evidence, Fake, address, admit};
use super::net::Link;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep};
use weir_client::{Call, Client, Transport};
use weir_proto::error::{Reason, WireError};

const SECOND: Duration = Duration::from_secs(1);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

async fn connected(evidence: Evidence, seed: u64) -> (Fake, Client) {
    let fake = Fake::start();
    fake.world().evidence = evidence;
    fake.world().grants_wishes = true;
    let client = Client::new(fake.options().random_seed(seed)).unwrap();
    client.admit_wait(&call()).await.unwrap().detach();
    (fake, client)
}

/// A waiting call, which says in the end whether it went out ungated.
fn waiting(client: &Client) -> JoinHandle<bool> {
    let client = client.clone();
    tokio::spawn(async move { client.admit_wait(&call()).await.unwrap().is_ungated() })
}

fn silent() -> Act {
    Act::Silent(Box::new(admit()))
}

fn error(reason: Reason) -> Act {
    Act::Error(WireError::new(reason, "no decision"))
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_as_long_as_the_quorum_lives_and_probes_are_sparing() {
    let reasons = [Reason::OutcomeUnknown, Reason::NoQuorum, Reason::DeadlineExceeded];
    for act in reasons.map(error).into_iter().chain([silent()]) {
        let (fake, client) = connected(Evidence::Always, 1).await;
        let (how, connections) = (format!("{act:?}"), fake.net.connection_attempts());
        fake.script(move |_| act.clone());
        let calls = Vec::from_iter((0..20).map(|_| waiting(&client)));
        sleep(SECOND * 14 / 10).await;
        assert_eq!(fake.world().liveness_probes, 0, "{how}");
        sleep(60 * SECOND).await;
        let (probes, stats) = (fake.world().liveness_probes, client.overload_stats());
        assert!((10..=41).contains(&probes), "{how}: {probes}");
        assert_eq!((stats.liveness_probes, stats.found_live), (probes, probes), "{how}");
        let opened = fake.net.connection_attempts() - connections;
        assert!(opened <= 2, "{how}: {opened} connections beyond that to the leader");
        fake.script(|_| admit());
        for call in calls {
            assert!(!call.await.unwrap(), "{how}");
        }
        assert_eq!(client.stats().outages, 0, "{how}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_is_noticed_within_four_seconds_also_after_an_overload() {
    let faults: [fn(&Fake); 5] = [
        |fake| fake.net.set_all(Link::Dead),
        |fake| fake.net.set_all(Link::Hung),
        |fake| fake.net.set_all(Link::Dropped),
        |fake| [2, 3].into_iter().for_each(|node| fake.net.set(address(node), Link::Hung)),
        |fake| [1, 2].into_iter().for_each(|node| fake.net.set(address(node), Link::Dead)),
    ];
    for (row, fault) in faults.into_iter().enumerate() {
        for slow_ms in [0, 700, 2_900, 6_000, 9_500] {
            let (fake, client) = connected(Evidence::Always, slow_ms).await;
            fake.script(|_| silent());
            let calls = Vec::from_iter((0..10).map(|_| waiting(&client)));
            sleep(Duration::from_millis(slow_ms)).await;
            let lost_at = Instant::now();
            fake.world().evidence = Evidence::Until(lost_at);
            fault(&fake);
            for call in calls {
                assert!(call.await.unwrap());
            }
            let took = lost_at.elapsed();
            assert!(took < 4 * SECOND, "fault {row} after {slow_ms} ms: {took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_after_the_first_probe_prevents_the_outage() {
    for seed in 0..5 {
        let (fake, client) = connected(Evidence::Until(Instant::now()), seed).await;
        fake.kill_leader();
        fake.script(|_| silent());
        let call = waiting(&client);
        sleep(SECOND * 29 / 10).await;
        assert!(fake.world().liveness_probes > 0);
        fake.elect(2);
        fake.world().evidence = Evidence::Always;
        sleep(10 * SECOND).await;
        fake.script(|_| admit());
        assert!(!call.await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_without_the_probe_are_judged_by_their_answers_alone() {
    let rows = [
        (silent(), true),
        (error(Reason::OutcomeUnknown), true),
        (error(Reason::NoQuorum), true),
        (error(Reason::DeadlineExceeded), false),
        (error(Reason::Overloaded), false),
    ];
    for (act, is_outage) in rows {
        let (fake, client) = connected(Evidence::Unimplemented, 1).await;
        let how = format!("{act:?}");
        fake.script(move |_| act.clone());
        let call = waiting(&client);
        sleep(SECOND * 299 / 100).await;
        assert!(!call.is_finished(), "{how}");
        sleep(if is_outage { SECOND } else { 60 * SECOND }).await;
        assert_eq!(call.is_finished(), is_outage, "{how}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_shard_serves_a_call_after_a_few_asks() {
    let mut rows = vec![Evidence::Always];
    if super::TRANSPORT == Transport::Session {
        // Its late answers show that the node is only slow.
        rows.push(Evidence::Unimplemented);
    }
    for evidence in rows {
        let (fake, client) = connected(evidence, 1).await;
        fake.script(|_| Act::Late(SECOND * 3 / 2, Box::new(admit())));
        assert!(!waiting(&client).await.unwrap(), "{evidence:?}");
        let asks = fake.world().asks.len();
        assert!(asks <= 8, "{evidence:?}: {asks}");
        for _ in 0..20 {
            assert!(!waiting(&client).await.unwrap(), "{evidence:?}");
        }
        assert_eq!(fake.world().asks.len() - asks, 20, "{evidence:?}");
        assert!(fake.world().cancels.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_stops_while_its_probes_are_answered_begins_no_outage() {
    let (fake, client) = connected(Evidence::Always, 1).await;
    fake.net.set_all(Link::Hung);
    let call = waiting(&client);
    sleep(SECOND * 33 / 10).await;
    fake.net.set_all(Link::Up);
    // No task runs while this time passes. Then the timeouts are noticed before the answers.
    advance(10 * SECOND).await;
    assert!(!call.await.unwrap());
    assert_eq!(client.stats().outages, 0);
}

#[tokio::test(start_paused = true)]
async fn a_process_whose_timers_are_always_late_begins_no_outage() {
    let (fake, client) = connected(Evidence::Unimplemented, 1).await;
    fake.script(|_| silent());
    let call = waiting(&client);
    for _ in 0..100 {
        sleep(Duration::from_millis(1)).await;
        advance(3 * SECOND).await;
    }
    fake.script(|_| admit());
    assert!(!call.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_when_the_quorum_is_back_even_if_it_is_too_slow_for_dry_runs() {
    let (fake, client) = connected(Evidence::LastDecision, 1).await;
    fake.script(|_| silent());
    fake.world().dry_runs_hang = true;
    assert!(waiting(&client).await.unwrap());
    sleep(10 * SECOND).await;
    assert_eq!(client.stats().shards_out, 1);
    fake.world().evidence = Evidence::Always;
    sleep(3 * SECOND).await;
    assert_eq!(client.stats().shards_out, 0);
}

#[tokio::test(start_paused = true)]
async fn followers_forward_for_as_long_as_the_leader_is_out_of_reach() {
    for link in [Link::Dead, Link::Dropped] {
        let (fake, client) = connected(Evidence::Always, 1).await;
        fake.world().forwards = true;
        fake.net.set(address(1), link);
        let call = tokio::time::timeout(30 * SECOND, waiting(&client)).await;
        assert!(!call.unwrap().unwrap());
        sleep(60 * SECOND).await;
        let began = Instant::now();
        assert!(!waiting(&client).await.unwrap());
        assert!(began.elapsed() < SECOND);
        fake.net.set(address(1), Link::Up);
        sleep(60 * SECOND).await;
        let redirected = fake.world().redirected;
        assert!(!waiting(&client).await.unwrap());
        assert!(fake.world().redirected > redirected);
    }
}
