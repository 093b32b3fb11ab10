//! How long a request may wait, so that the provider has time to answer it.

use crate::cluster::fake::Act;
use crate::rig::Rig;
use axum::body::Body;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::StreamExt;
use weir_proto::v1::RejectReason;
use weir_reqwest::CallOptions;

#[tokio::test]
async fn the_wait_is_half_of_the_timeout_unless_an_option_or_a_signature_bounds_it() {
    let signed = "AWS4-HMAC-SHA256 Credential=none";
    // The timeout, `wait_max` and the header; and the deadline that follows, in seconds, or 0 for none.
    let cases = [
        (Some(600), None, "Bearer none", 300),
        (Some(600), Some(20), "Bearer none", 20),
        (Some(600), Some(500), "Bearer none", 500),
        (Some(600), Some(900), "Bearer none", 600),
        (None, Some(900), "Bearer none", 900),
        (None, None, "Bearer none", 0),
        (Some(600), None, signed, 240),
        (Some(60), None, signed, 30),
        (None, None, signed, 240),
    ];
    let rig = Rig::start().await;
    for case @ (timeout, wait_max, authorization, expected) in cases {
        let mut request = rig.chat().header("authorization", authorization);
        if let Some(seconds) = timeout {
            request = request.timeout(Duration::from_secs(seconds));
        }
        if let Some(seconds) = wait_max {
            let options = CallOptions::new().wait_max(Duration::from_secs(seconds));
            request = request.with_extension(options);
        }
        rig.answer(200, &[], "{}");
        request.send().await.unwrap();
        let deadline_us = rig.fake.world().asks.pop().unwrap().deadline_us;
        // To tens of seconds, because a little time has passed before the ask.
        assert_eq!(deadline_us.div_ceil(10_000_000) * 10, expected, "{case:?}");
    }
}

#[tokio::test]
async fn at_twice_the_cap_the_answers_reach_their_callers() {
    const TURN: Duration = Duration::from_millis(80);
    const CALLS: u32 = 125;
    let (timeout, answer_takes) = (Duration::from_secs(3), Duration::from_millis(900));
    let rig = Rig::start().await;
    // A queue that gives each attempt the next turn. It begins as long as the wait that the timeout alone would allow.
    let (mut next, mut turns) = (Instant::now() + timeout, BTreeMap::new());
    rig.fake.script(move |ask| {
        let now = Instant::now();
        let turn = turns.get(&ask.attempt).copied().unwrap_or(next.max(now));
        let wait_us = u64::try_from(turn.duration_since(now).as_micros()).unwrap();
        if wait_us > ask.deadline_us {
            return Act::Reject(RejectReason::Deadline);
        }
        if turns.insert(ask.attempt, turn).is_none() {
            next = turn + TURN;
        }
        Act::Admit {
            start_in_us: wait_us,
        }
    });
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    for number in 0..CALLS {
        sleep_until(began + TURN * number / 2).await;
        let slowly = tokio_stream::once(()).then(move |()| async move {
            sleep(answer_takes).await;
            Ok::<_, Infallible>("{}")
        });
        rig.answer(200, &[], Body::from_stream(slowly));
        let request = rig.chat().timeout(timeout);
        calls.spawn(async move { request.send().await.ok()?.text().await.ok() });
    }
    let received = calls.join_all().await.into_iter().flatten().count();
    let sent = rig.requests();
    assert!(
        sent >= 30 && received * 100 >= sent * 95,
        "{received} of {sent}"
    );
}
