//! The calls of a session share one timer and reuse their slots, and yet each ends at its own time with its own answer.

use super::fake::{Act, Fake, admit, numbers};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout};
use weir_client::{Answer, Call, Client, Grant};

const MS: Duration = Duration::from_millis(1);
const TRY: Duration = Duration::from_secs(2);

fn call() -> Call {
    Call::new("openai/gpt-5", "acme", "p1").cost("requests", 1)
}

/// A client whose session is open, and whose decisions have one try.
async fn connected() -> (Fake, Client) {
    let fake = Fake::start();
    let client = Client::new(fake.options().try_timeout(TRY).answer_within(TRY)).unwrap();
    client.admit_wait(&call()).await.unwrap().detach();
    fake.world().asks.clear();
    (fake, client)
}

/// Milliseconds until the client defers a call for lack of an answer.
async fn gives_up_after_ms(client: &Client, call: Call) -> u128 {
    let begun = Instant::now();
    let answer = timeout(2 * TRY, client.try_admit(&call, None)).await;
    assert!(matches!(&answer, Ok(Ok(Answer::Deferred(it))) if it.is_local()), "{answer:?}");
    begun.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn each_call_times_out_at_its_own_time() {
    let (fake, client) = connected().await;
    fake.script(|_| Act::Silent(Box::new(admit())));
    let within = |ms| gives_up_after_ms(&client, call().deadline(MS * ms));
    let later = async {
        sleep(MS * 25).await;
        within(10).await
    };
    let took = tokio::join!(within(40), within(20), within(30), later);
    assert_eq!(took, (40, 20, 30, 10));
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_an_earlier_call_does_not_end_a_later_one() {
    let (fake, client) = connected().await;
    fake.script(|_| Act::Late(MS * 30, Box::new(admit())));
    sleep(TRY - MS * 10).await;
    let begun = Instant::now();
    let answer = client.try_admit(&call(), None).await.unwrap();
    assert!(matches!(answer, Answer::Admitted(_)), "{answer:?}");
    assert_eq!(begun.elapsed(), MS * 30);
    assert_eq!(numbers(&fake.world().asks), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_call_times_out_while_others_are_answered() {
    let (fake, client) = connected().await;
    fake.script(|ask| match ask.admission_id.as_str() {
        "lost" => Act::Silent(Box::new(admit())),
        _ => Act::Late(MS * 7, Box::new(admit())),
    });
    let others = async {
        loop {
            client.admit_wait(&call()).await.unwrap().detach();
        }
    };
    tokio::select! {
        took_ms = gives_up_after_ms(&client, call().id("lost")) => assert_eq!(took_ms, TRY.as_millis()),
        () = others => {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_grant_of_a_dropped_call_goes_back_and_not_to_the_next_call() {
    let (fake, client) = connected().await;
    fake.acts([20, 40].map(|ms| Act::Late(MS * ms, Box::new(admit()))));
    assert!(timeout(MS * 10, client.try_admit(&call(), None)).await.is_err());
    let grant = client.admit_wait(&call()).await.unwrap().detach();
    let world = fake.world();
    let [dropped, next] = [0, 1].map(|at| world.asks[at].attempt);
    assert_eq!(grant, Some(Grant::from(world.held[&next].1)));
    assert_eq!(Vec::from_iter(world.cancels.iter().map(|it| it.attempt)), [dropped]);
    assert!(!world.held.contains_key(&dropped));
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

#[test]
fn a_caller_in_another_runtime_times_out_when_that_of_the_client_stands_still_or_has_ended() {
    for has_ended in [false, true] {
        let home = runtime();
        let (_fake, client) = home.block_on(connected());
        let _idle = (!has_ended).then_some(home);
        let took_ms = runtime().block_on(gives_up_after_ms(&client, call()));
        assert!(took_ms.abs_diff(TRY.as_millis()) <= 1, "{took_ms}");
    }
}
