//! Asks that must pass, because their target always has room: single ones, and floods.

use super::nodes::{LISTEN, Nodes};
use super::record::{Expect, Reply, Request};
use super::scene::{ExchangeId, until};
use super::targets::LARGE;
use futures::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use weir_node::limits::SESSION_ASKS_MAX;
use weir_proto::convert::session::PROTOCOL_VERSION;
use weir_proto::error::Reason;
use weir_proto::limits::FRAME_OPERATIONS_MAX;
use weir_proto::v1::session_service_client::SessionServiceClient;
use weir_proto::v1::{
    self, session_answer::Answer, session_operation, session_request, session_response,
};

/// Time between two probes of a shard that answers.
const PROBE_EVERY: Duration = Duration::from_millis(1_500);
/// Frames of a flood: one more than a session may have unanswered.
const FLOOD_FRAMES: usize = SESSION_ASKS_MAX / FRAME_OPERATIONS_MAX + 1;
/// Floods for one overload. One is refused nothing if faults cut or slow down its session.
const FLOODS_MAX: u32 = 15;
/// The last of them wait until nothing does.
const FLOODS_AFTER_FAULTS: u32 = 3;
/// One in so many asks of a flood is real. The others are dry runs, which take the same way through queue and log, but
/// leave no record for the naive model to search at every later operation.
const FLOOD_REAL_EVERY: u64 = 128;

/// Probes now and then, and at the moment when the faults end.
pub(super) async fn keep_probing(nodes: Rc<Nodes>, target: String) {
    loop {
        let healed_at = nodes.scene.setting.faults.end;
        let is_healed = nodes.scene.is_healed();
        probe(&nodes, &target).await;
        sleep(if is_healed {
            PROBE_EVERY
        } else {
            PROBE_EVERY.min(until(healed_at))
        })
        .await;
    }
}

/// Asks for new admissions until one is decided.
async fn probe(nodes: &Nodes, target: &str) {
    let ask = || Request::Admit(nodes.scene.new_ask(target, LARGE));
    while nodes.send(ask(), Expect::Pass).await.is_none() {}
}

/// For each overload, floods the leader of the raw callers' shard until it has refused asks.
pub(super) async fn overload(nodes: Rc<Nodes>) {
    let scene = &nodes.scene;
    let target = scene.targets.beside_raw();
    let mut starts: Vec<_> = scene.setting.overloads.iter().map(|it| it.start).collect();
    starts.sort();
    for start in starts {
        sleep(until(start)).await;
        let mut refused = 0;
        for floods_left in (1..=FLOODS_MAX).rev() {
            if floods_left == FLOODS_AFTER_FAULTS {
                sleep(until(scene.setting.faults.end)).await;
            }
            probe(&nodes, target).await;
            // What a broken or silent session leaves unanswered is recorded as unknown.
            let _ = timeout(LISTEN, flood(&nodes, target, &mut refused)).await;
            if refused > 0 {
                scene.count("overload");
                break;
            }
            scene.pause_ms(500..1_000).await;
        }
    }
}

/// Sends one flood in a session of its own, and counts the asks that are `refused` as too many.
async fn flood(nodes: &Nodes, target: &str, refused: &mut u64) -> Option<()> {
    let node = nodes.leader(target);
    let (messages, mut open) = flood_messages(nodes, node, target);
    let requests = stream::iter(messages).map(|it| v1::SessionRequest { message: Some(it) });
    let mut sessions = SessionServiceClient::new(nodes.channel(node)?);
    let mut responses = sessions.session(requests).await.ok()?.into_inner();
    loop {
        let session_response::Message::Frame(frame) = responses.message().await.ok()??.message?
        else {
            continue;
        };
        for v1::SessionAnswer { sequence, answer } in frame.answers {
            let reply = match answer? {
                Answer::Admit(it) => Reply::Admit(it),
                Answer::Release(it) => Reply::Release(it),
                Answer::Cancel(it) => Reply::Cancel(it),
                Answer::Extend(it) => Reply::Extend(it),
                Answer::Report(it) => Reply::Report(it.statuses().collect()),
                Answer::Error(error) => Reply::Error(Reason::from_name(&error.reason)?),
            };
            *refused += u64::from(reply == Reply::Error(Reason::Overloaded));
            nodes.scene.replied(open.remove(&sequence)?, reply);
        }
    }
}

/// The messages of a flood, and its asks by sequence, which are recorded as sent.
fn flood_messages(
    nodes: &Nodes,
    node: usize,
    target: &str,
) -> (Vec<session_request::Message>, BTreeMap<u64, ExchangeId>) {
    let scene = &nodes.scene;
    let mut open = BTreeMap::new();
    let mut asks = (1..).map(|sequence| {
        let ask = v1::AdmitRequest {
            dry_run: sequence % FLOOD_REAL_EVERY != 0,
            ..scene.new_ask(target, LARGE)
        };
        open.insert(
            sequence,
            scene.requested(node, Request::Admit(ask.clone()), Expect::Pass),
        );
        v1::SessionOperation {
            sequence,
            timeout_us: 0,
            operation: Some(session_operation::Operation::Admit(ask)),
        }
    });
    let hello = v1::ClientHello {
        protocol_version: PROTOCOL_VERSION,
        instance: scene.draw(1..u64::MAX),
        ..v1::ClientHello::default()
    };
    let mut messages = vec![session_request::Message::Hello(hello)];
    for _ in 0..FLOOD_FRAMES {
        let operations = asks.by_ref().take(FRAME_OPERATIONS_MAX).collect();
        messages.push(session_request::Message::Frame(v1::ClientFrame {
            operations,
        }));
    }
    (messages, open)
}
