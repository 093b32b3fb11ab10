//! A process that lacks the resources to connect: that is no outage, so no call goes out ungated.

use super::fake::{Fake, NODES};
use super::net::Link;
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;
use weir_client::limits::SHORTAGE_WAIT;
use weir_client::{Answer, Call, Client, Error, Mode};

const LONGER_THAN_AN_OUTAGE: Duration = Duration::from_secs(10);

fn call() -> Call {
    Call::new("demo/chat", "acme", "p1").cost("requests", 1)
}

fn lacking(errno: Errno) -> Link {
    Link::Lacking(errno.raw_os_error())
}

/// Checks that calls wait until `relieve` is called, and are then decided by the cluster.
async fn calls_wait(client: &Client, relieve: impl FnOnce()) {
    let mut calls = JoinSet::new();
    for _ in 0..20 {
        let client = client.clone();
        calls.spawn(async move { client.admit_wait(&call()).await.unwrap().is_ungated() });
    }
    sleep(LONGER_THAN_AN_OUTAGE).await;
    assert!(calls.try_join_next().is_none(), "{:?}", client.stats());
    relieve();
    assert_eq!(calls.join_all().await, [false; 20]);
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_the_first_connection_in_every_mode() {
    for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS] {
        for mode in [Mode::Open, Mode::Local, Mode::Closed] {
            let fake = Fake::start();
            fake.net.set_all(lacking(errno));
            let options = fake.options().mode(mode).ungated_after(Duration::ZERO);
            let client = Client::new(options).unwrap();
            calls_wait(&client, || fake.net.set_all(Link::Up)).await;
            assert_eq!(client.stats().outages, 0, "{errno} in the mode {mode:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn calls_wait_for_the_connection_to_a_new_leader() {
    let fake = Fake::start();
    let client = fake.client();
    drop(client.admit_wait(&call()).await.unwrap());
    sleep(Duration::from_secs(1)).await;
    let attempts = fake.net.connection_attempts();
    let leader = NODES[1];
    fake.net.set(leader, Link::Dead);
    sleep(Duration::from_millis(1)).await;
    fake.net.set(leader, lacking(Errno::MFILE));
    fake.elect(2);
    calls_wait(&client, || fake.net.set_all(Link::Up)).await;
    assert_eq!(client.stats().outages, 0);
    assert!(fake.net.connection_attempts() > attempts);
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_last_because_no_probe_can_connect() {
    let fake = Fake::start();
    let client = fake.client();
    drop(client.admit_wait(&call()).await.unwrap());
    fake.net.set_all(Link::Dead);
    sleep(Duration::from_millis(1)).await;
    assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
    fake.net.set_all(lacking(Errno::MFILE));
    sleep(Duration::from_secs(2)).await;
    calls_wait(&client, || fake.net.set_all(Link::Up)).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_still_found_after_a_shortage() {
    let fake = Fake::start();
    let client = fake.client();
    fake.net.set_all(lacking(Errno::MFILE));
    let answer = client.try_admit(&call(), None).await.unwrap();
    assert!(matches!(answer, Answer::Deferred(it) if it.is_local()));
    fake.net.set_all(Link::Dead);
    let begun = Instant::now();
    assert!(client.admit_wait(&call()).await.unwrap().is_ungated());
    assert!(begun.elapsed() < Duration::from_secs(6));
}

#[tokio::test(start_paused = true)]
async fn a_shortage_that_lasts_fails_the_call_and_is_named() {
    let fake = Fake::start();
    fake.net.set_all(lacking(Errno::MFILE));
    let begun = Instant::now();
    let error = fake.client().admit_wait(&call()).await.unwrap_err();
    assert_eq!(begun.elapsed().as_secs(), SHORTAGE_WAIT.as_secs());
    assert!(matches!(error, Error::Unavailable { .. }));
    assert!(error.to_string().contains("Too many open files"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_channel_that_ended_for_lack_of_a_thread_is_replaced() {
    let fake = Fake::start();
    let has_threads = Arc::new(AtomicBool::new(false));
    let (works, connect) = (has_threads.clone(), fake.net.connector());
    let connector = Arc::new(move |endpoint: Endpoint| {
        if works.load(Ordering::Relaxed) {
            return connect(endpoint);
        }
        // As tokio does under a resolver, but without a message for each.
        async fn resolve() -> std::io::Result<hyper_util::rt::TokioIo<tokio::io::DuplexStream>> {
            std::panic::resume_unwind(Box::new("OS can't spawn worker thread"))
        }
        endpoint.connect_with_connector_lazy(tower::service_fn(|_| resolve()))
    });
    let client = Client::new(fake.options().connector(connector)).unwrap();
    calls_wait(&client, || has_threads.store(true, Ordering::Relaxed)).await;
}
