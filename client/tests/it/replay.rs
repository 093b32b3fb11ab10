//! In simulated time, a seed decides everything that a client sends, and when.

use super::fake::{Act, Fake, admit};
use std::sync::mpsc;
use std::time::Duration;
use tokio::runtime::{Builder, RngSeed};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use weir_client::wire::AdmitRequest;
use weir_client::{Call, Client};

/// The asks of twenty callers, with their times, through lost answers, late grants and a change of leader.
async fn asks(seed: u64) -> Vec<(Duration, AdmitRequest)> {
    let (fake, started_at) = (Fake::start(), Instant::now());
    let acts = [
        Act::Defer {
            retry_in_us: 300_000,
        },
        Act::Silent(admit().into()),
        Act::Admit { start_in_us: 9_000 },
        Act::Late(Duration::from_millis(120), admit().into()),
    ];
    let mut acts = acts.into_iter().cycle().take(40);
    let (seen, asks) = mpsc::channel();
    fake.script(move |ask| {
        seen.send((started_at.elapsed(), ask.clone())).unwrap();
        acts.next().unwrap_or_else(admit)
    });
    let client = Client::new(fake.options().random_seed(seed)).unwrap();
    let mut callers = JoinSet::new();
    for _ in 0..20 {
        let client = client.clone();
        let call = Call::new("openai/gpt-5", "acme", "p1").cost("tokens", 1);
        callers.spawn(async move { drop(client.admit_wait(&call).await.unwrap()) });
    }
    sleep(Duration::from_millis(200)).await;
    fake.kill_leader();
    sleep(Duration::from_millis(300)).await;
    fake.elect(2);
    callers.join_all().await;
    asks.try_iter().collect()
}

#[test]
fn the_same_seed_gives_the_same_asks_at_the_same_times() {
    let run = |seed| {
        let mut runtime = Builder::new_current_thread();
        // The fake and its network choose by tokio's generator.
        runtime.rng_seed(RngSeed::from_bytes(b"fake"));
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(asks(seed))
    };
    for seed in 0..4 {
        let first = run(seed);
        assert_eq!(run(seed), first);
        assert_ne!(run(seed + 1), first);
    }
}
