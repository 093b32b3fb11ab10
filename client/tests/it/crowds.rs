//! A client of a crowded node waits for its time before it moves to the next leader.

use super::fake::{Act, Evidence, Fake, address, admit};
use super::net::Link;
use std::time::Duration;
use tokio::time::Instant;
use weir_client::limits::{CROWD_SILENCE_MAX, MOVE_AFTER_MAX, RETRY_MAX};
use weir_client::{Call, Client, Guard, Mode, Outcome};

/// Longer than it takes to detect an outage.
const MOVE_AFTER: Duration = Duration::from_secs(5);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

/// A client in a crowd at node 1, with a running call.
async fn in_a_crowd() -> (Fake, Client, Guard) {
    let fake = Fake::start();
    fake.world().move_after = MOVE_AFTER;
    let client = Client::new(fake.options().mode(Mode::Open)).unwrap();
    let guard = client.admit_wait(&call()).await.unwrap();
    (fake, client, guard)
}

fn sessions_elsewhere(fake: &Fake) -> usize {
    let world = fake.world();
    world.sessions.iter().filter(|it| it.node != 1).count()
}

#[tokio::test(start_paused = true)]
async fn it_connects_to_no_other_node_before_its_time_and_takes_the_wait_for_no_outage() {
    let failures: [fn(&Fake); 3] = [
        |fake| fake.net.set(address(1), Link::Dead),
        |fake| fake.net.set(address(1), Link::Dropped),
        |_| (),
    ];
    // The wait begins when the client notices the failure, and it bears mere silence for a second.
    let noticed_after = [0, 1, 0].map(Duration::from_secs);
    for (fail, noticed_after) in failures.into_iter().zip(noticed_after) {
        let (fake, client, running) = in_a_crowd().await;
        fail(&fake);
        fake.elect(3);
        let begun = Instant::now() + noticed_after;
        let early = async {
            tokio::time::sleep_until(begun + MOVE_AFTER - Duration::from_millis(1)).await;
            sessions_elsewhere(&fake)
        };
        let (call, settled) = (call(), running.settle(Outcome::Ok, [("requests", 1)]));
        let (guard, settled, early) = tokio::join!(client.admit_wait(&call), settled, early);
        assert_eq!(early, 0);
        assert!(!guard.unwrap().is_ungated());
        settled.unwrap();
        let took = begun.elapsed();
        assert!(took < MOVE_AFTER + Duration::from_secs(2), "{took:?}");
        // The background task has the first call's release, and pauses by its own dice.
        client.shutdown().await;
        let world = fake.world();
        assert!(world.releases.iter().any(|it| !it.actual.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_a_slow_next_node_on_one_connection_and_takes_that_for_no_outage() {
    let (fake, client, _running) = in_a_crowd().await;
    fake.net.set_all(Link::Hung);
    fake.net.set(address(1), Link::Dead);
    fake.elect(3);
    let slow = async {
        tokio::time::sleep(MOVE_AFTER - Duration::from_millis(1)).await;
        let before = fake.net.connection_attempts();
        tokio::time::sleep(CROWD_SILENCE_MAX).await;
        for node in [2, 3] {
            fake.net.set(address(node), Link::Up);
        }
        fake.net.connection_attempts() - before
    };
    let call = call();
    let (guard, attempts) = tokio::join!(client.admit_wait(&call), slow);
    assert!(!guard.unwrap().is_ungated());
    // Each of the other nodes needs one, unless the client has asked it for the routes before.
    assert!(attempts <= 2, "{attempts}");
}

#[tokio::test(start_paused = true)]
async fn it_is_served_by_a_next_leader_that_needs_longer_than_a_usual_decision() {
    let (fake, client, _running) = in_a_crowd().await;
    fake.net.set(address(1), Link::Dead);
    fake.elect(3);
    fake.world().grants_wishes = true;
    fake.script(|_| Act::Late(Duration::from_millis(1_500), Box::new(admit())));
    let before = fake.world().asks.len();
    assert!(!client.admit_wait(&call()).await.unwrap().is_ungated());
    // Their timeouts double from 250 ms.
    let asks = fake.world().asks.len() - before;
    assert!(asks <= 4, "{asks}");
}

#[tokio::test(start_paused = true)]
async fn next_nodes_that_stay_silent_are_an_outage() {
    let (fake, client, _running) = in_a_crowd().await;
    fake.net.set_all(Link::Hung);
    fake.net.set(address(1), Link::Dead);
    let begun = Instant::now();
    assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
    // The clients ahead of it were given four seconds, and it bears a silence of ten times as long.
    let (took, least) = (begun.elapsed(), MOVE_AFTER + Duration::from_secs(40));
    assert!((least..least + Duration::from_secs(11)).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broken_session_at_a_living_leader_costs_no_wait() {
    let (fake, client, _running) = in_a_crowd().await;
    let broken = Act::Broken(Box::new(admit()));
    fake.acts([broken]);
    let begun = Instant::now();
    assert!(!client.admit_wait(&call()).await.unwrap().is_ungated());
    assert!(begun.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn an_extension_does_not_wait_because_its_grant_would_expire() {
    let (fake, _client, running) = in_a_crowd().await;
    fake.elect(2);
    let begun = Instant::now();
    running.extend().await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_real_outage_is_found_after_the_wait() {
    let (fake, client, _running) = in_a_crowd().await;
    fake.net.set_all(Link::Dead);
    let begun = Instant::now();
    assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
    let took = begun.elapsed();
    assert!((MOVE_AFTER..2 * MOVE_AFTER).contains(&took), "{took:?}");
}

/// Drops more guards than are released at a time, in the longest wait, and lets the next leader come after `election`.
/// Returns the releases that have arrived and that are lost, when none is pending.
async fn releases_after(election: Duration) -> (usize, u64) {
    let fake = Fake::start();
    fake.world().move_after = MOVE_AFTER_MAX;
    let (client, mut running) = (fake.client(), Vec::new());
    for _ in 0..100 {
        running.push(client.admit_wait(&call()).await.unwrap());
    }
    fake.net.set(address(1), Link::Dead);
    fake.world().leader = None;
    drop(running);
    tokio::time::sleep(election).await;
    fake.elect(3);
    while client.stats().releases_pending > 0 {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let arrived = fake.world().releases.len();
    (arrived, client.stats().releases_lost)
}

#[tokio::test(start_paused = true)]
async fn the_wait_takes_nothing_from_the_time_of_a_release() {
    let (end, second) = (MOVE_AFTER_MAX + RETRY_MAX, Duration::from_secs(1));
    assert_eq!(releases_after(end - 2 * second).await, (100, 0));
    assert_eq!(releases_after(end + second).await, (0, 100));
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_is_kept_without_a_connection_or_a_probe_to_another_node() {
    let fake = Fake::start();
    let wait = Duration::from_secs(40);
    fake.world().move_after = wait;
    let client = fake.client();
    client.admit_wait(&call()).await.unwrap().detach();
    fake.net.set(address(1), Link::Hung);
    fake.elect(3);
    let (call, begun) = (call(), Instant::now());
    let early = async {
        tokio::time::sleep(wait).await;
        (sessions_elsewhere(&fake), client.overload_stats().liveness_probes)
    };
    let (guard, early) = tokio::join!(client.admit_wait(&call), early);
    assert_eq!(early, (0, 0));
    assert!(!guard.unwrap().is_ungated());
    let took = begun.elapsed();
    assert!(took < wait + Duration::from_secs(3), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_is_shorter_than_an_election_does_not_delay_an_outage() {
    for link in [Link::Dead, Link::Hung, Link::Dropped] {
        let fake = Fake::start();
        fake.world().move_after = Duration::from_millis(900);
        let client = fake.client();
        client.admit_wait(&call()).await.unwrap().detach();
        fake.net.set_all(link);
        let begun = Instant::now();
        assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
        assert_eq!(begun.elapsed().as_secs(), 3, "{link:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn next_nodes_that_are_behind_with_their_connections_are_no_outage() {
    let timed_out = Link::Lacking(rustix::io::Errno::TIMEDOUT.raw_os_error());
    for link in [Link::Hung, Link::Full, timed_out] {
        let fake = Fake::start();
        fake.world().move_after = MOVE_AFTER;
        fake.world().evidence = Evidence::Always;
        let options = weir_client::Options::new([address(1)]).connector(fake.net.connector());
        let client = Client::new(options).unwrap();
        client.admit_wait(&call()).await.unwrap().detach();
        fake.net.set_all(link);
        fake.net.set(address(1), Link::Dead);
        fake.elect(3);
        let accept = async {
            tokio::time::sleep(MOVE_AFTER + Duration::from_secs(9)).await;
            [2, 3].map(|node| fake.net.set(address(node), Link::Up))
        };
        let call = call();
        let (guard, _) = tokio::join!(client.admit_wait(&call), accept);
        assert!(!guard.unwrap().is_ungated(), "{link:?}");
    }
}
