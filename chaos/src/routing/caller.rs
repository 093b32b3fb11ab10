//! One caller over HTTP. It tries another upstream after a failed connection, and never repeats a call that was sent.

use super::operator::PRIORITIES;
use super::upstreams::{Reply, TOKENS_MIN, UpstreamCall, Upstreams};
use super::{CALL, LAST_CALL, MODEL, Router, TARGET, UPSTREAMS};
use crate::sim::RETRY_MS;
use crate::workload::http::{ADMIT, RELEASE};
use crate::workload::record::{micros, now_us};
use serde_json::{Value, json};
use std::ops::Range;

/// The upper bound of a call.
const TOKENS_MAX: Range<u64> = 400..1_200;
/// The most upstreams that a call tries.
const ATTEMPTS_MAX: u64 = 3;
/// For how long a call keeps asking.
pub(super) const ASKS_FOR_MS: u64 = 4_000;
/// The length of a long poll: less than the service waits for a node.
const WAIT_MS: u64 = 600;
/// The time that a caller wants from a node's answer to the call: several round trips.
const SEND_WITHIN_MS: u64 = 100;

/// Makes calls until it is time to read the ledger.
pub(super) async fn run(router: &Router, upstreams: &Upstreams, number: usize) {
    let mut serial = 0_u64;
    while now_us() < micros(LAST_CALL) {
        serial += 1;
        let call = new_call(router, format!("{number}-{serial}"));
        if !make(router, upstreams, number, &call).await {
            router.record().given_up += 1;
            router.record().unheard_tokens_max += call.tokens_max;
        }
        router.pause_ms(100..1_000).await;
    }
}

/// A call that is about to ask for the first time.
pub(super) fn new_call(router: &Router, id: String) -> UpstreamCall {
    let revision = router.record().acknowledged.saturating_sub(1);
    UpstreamCall {
        id,
        tokens_max: router.draw(TOKENS_MAX),
        revision,
    }
}

/// The upstreams that a call can reach. Each list has the one that is in every policy.
fn draw_list(router: &Router) -> Vec<&'static str> {
    let [east, west, spare] = UPSTREAMS;
    match router.draw(0..8) {
        0 => vec![east],
        1 => vec![east, west],
        2 => vec!["unknown", spare, west, east],
        _ => vec![east, west, spare],
    }
}

fn first_ask(router: &Router, caller: usize, call: &UpstreamCall, listed: &[&str]) -> Value {
    let (priority, _) = PRIORITIES[caller % PRIORITIES.len()];
    let mut ask = json!({
        "target": TARGET,
        "tenant": format!("tenant-{}", caller / PRIORITIES.len()),
        "priority": priority,
        "id": call.id,
        "cost": {"requests": 1, "tokens": TOKENS_MIN},
        "cost_max": {"tokens": call.tokens_max},
        "labels": {"model": MODEL, CALL: call.id},
        "upstreams": listed,
        "wait_ms": WAIT_MS,
        "send_within_ms": SEND_WITHIN_MS,
        "failover": true,
    });
    if router.draw(0..2) == 0 {
        ask["affinity"] = json!(format!("conversation-{}", router.draw(0..8)));
    }
    if router.draw(0..2) == 0 {
        ask["deadline_ms"] = json!(ASKS_FOR_MS);
    }
    ask
}

/// Makes a call, and repeats each release until a node acknowledges it. True if the call has reached an upstream.
async fn make(router: &Router, upstreams: &Upstreams, caller: usize, call: &UpstreamCall) -> bool {
    let (listed, until_us) = (draw_list(router), now_us() + ASKS_FOR_MS * 1_000);
    let (mut ask, mut avoid) = (first_ask(router, caller, call, &listed), Vec::new());
    for attempt in 1..=ATTEMPTS_MAX {
        ask["attempt"] = json!(attempt.to_string());
        let Some(answer) = admit(router, &mut ask, until_us).await else {
            return false;
        };
        let Some(upstream) = listed.iter().copied().find(|it| answer["upstream"] == *it) else {
            note_wrong(router, &ask, &answer);
            return false;
        };
        let reply = upstreams.receive(router, upstream, call, false).await;
        let mut release = match reply {
            Reply::Unreachable => json!({"outcome": "not_sent", "connection_failed": true}),
            Reply::Silence => {
                json!({"outcome": "failed", "actual": {"requests": 1}, "response": {"status": 0}})
            }
            Reply::Served(tokens) => {
                json!({"actual": {"requests": 1, "tokens": tokens}})
            }
        };
        release["grant"] = answer["grant"].clone();
        router.deliver(RELEASE, Some(&release)).await;
        if router.draw(0..4) == 0 {
            // As a proxy would that has missed the answer.
            router.send(RELEASE, Some(&release)).await;
        }
        if reply != Reply::Unreachable {
            return true;
        }
        avoid.push(upstream);
        ask["avoid"] = json!(avoid);
    }
    false
}

/// Asks until a grant comes in time to be used, and returns that answer. `None` if the call is rejected, or it is too late.
async fn admit(router: &Router, ask: &mut Value, until_us: u64) -> Option<Value> {
    let mut sequence = 0_u64;
    while now_us() < until_us {
        sequence += 1;
        ask["sequence"] = json!(sequence);
        let asked_us = now_us();
        match router.send(ADMIT, Some(&*ask)).await {
            Some((200, answer)) if is_in_time(&answer, asked_us) => return Some(answer),
            Some((429, answer)) if answer["reason"] == "DEFERRED" => {}
            Some((429, _)) => return None,
            Some((400 | 422, answer)) => {
                note_wrong(router, ask, &answer);
                return None;
            }
            Some(_) | None => router.pause_ms(RETRY_MS).await,
        }
    }
    None
}

fn is_in_time(answer: &Value, asked_us: u64) -> bool {
    let [waited_ms, within_ms] =
        ["waited_ms", "send_within_ms"].map(|field| answer[field].as_f64().unwrap_or(0.0));
    (now_us() - asked_us) as f64 / 1e3 - waited_ms <= within_ms
}

fn note_wrong(router: &Router, ask: &Value, answer: &Value) {
    let text = format!("{ask} was answered with {answer}");
    router.record().wrong_answers.push(text);
}
