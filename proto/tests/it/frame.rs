//! What is written by hand, prost reads as the messages that it stands for.

use crate::generate::{amounts, grant, target};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use prost::Message;
use weir_admission::{AdmitOutcome, Admitted, Outcome, ShardId, WorkerOutcome};
use weir_proto::convert::admit::answer;
use weir_proto::frame::{Answers, ClientFrame, Operation, SessionMessage, server_frame};
use weir_proto::v1::session_operation::Operation as Wire;
use weir_proto::v1::{self, session_request, session_response};

/// Numbers of every length, and zero.
pub(crate) fn number() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..70_u32).prop_map(|(number, shift)| number.checked_shr(shift).unwrap_or(0))
}

const TEXT: &str = "[a-zé]{0,6}|x{120,130}";

prop_compose! {
    fn ask()(
        [target, tenant, priority, admission_id] in [TEXT; 4],
        [attempt, deadline_us, answer_within_us] in [number(), number(), number()],
        (ask, dry_run, wake, with_remaining, sends_heartbeats) in any::<(u32, bool, bool, bool, bool)>(),
        cost in btree_map(TEXT, number(), 0..3),
        cost_max in btree_map(TEXT, number(), 0..3),
        calls in prop_oneof![Just(0), any::<u32>()],
        labels in btree_map(TEXT, TEXT, 0..3),
        (upstreams, avoid, affinity) in (vec(TEXT, 0..3), vec(TEXT, 0..3), prop_oneof![Just(0), number()]),
    ) -> v1::AdmitRequest {
        v1::AdmitRequest {
            target, tenant, priority, admission_id, attempt, ask, cost, cost_max, labels, deadline_us, dry_run, wake,
            answer_within_us, calls, with_remaining, upstreams, avoid, affinity, sends_heartbeats,
        }
    }
}

prop_compose! {
    pub(crate) fn admitted()(
        [start_in, reply_window, confirm_after, policy_version] in [number(), number(), number(), number()],
        grant in proptest::option::of(grant()),
        charged in amounts(),
        (calls, validity, expires_in) in (prop_oneof![Just(0), any::<u32>()], number(), number()),
        (extend_every, would_hold) in (number(), proptest::option::of(crate::generate::limit_name())),
        upstream in proptest::option::of(crate::generate_routing::value()),
    ) -> Admitted {
        Admitted {
            grant, start_in, reply_window, confirm_after, charged, policy_version, extend_every, would_hold, calls, validity,
            expires_in, upstream,
        }
    }
}

/// In memory that has held another operation.
fn written(message: &impl SessionMessage) -> Operation {
    let mut operation = Operation::default();
    v1::AdmitRequest::default().write_to(&mut operation);
    message.write_to(&mut operation);
    operation
}

/// Each has its sequence number and timeout.
fn check_operations(all: impl IntoIterator<Item = (u64, u64, Operation, Wire)>) {
    let (mut frame, mut operations) = (ClientFrame::with_capacity(0), Vec::new());
    for (sequence, timeout_us, written, operation) in all {
        frame.push(sequence, timeout_us, &written);
        operations.push(v1::SessionOperation {
            sequence,
            timeout_us,
            operation: Some(operation),
        });
    }
    let read = v1::SessionRequest::decode(frame.finish().bytes()).unwrap();
    assert_eq!(
        read.message,
        Some(session_request::Message::Frame(v1::ClientFrame {
            operations
        }))
    );
}

#[test]
fn lengths_may_need_another_byte_at_any_depth() {
    for bytes in (0..200).chain(16_300..16_400) {
        let ask = v1::AdmitRequest {
            cost: [("x".repeat(bytes), 1)].into(),
            ..Default::default()
        };
        check_operations([(1, 2, written(&ask), Wire::Admit(ask))]);
    }
}

#[test]
fn other_operations_keep_their_kind() {
    let release = v1::ReleaseRequest {
        sent_late_us: 1,
        response: Some(v1::ProviderResponse {
            headers: [("retry-after".into(), "1".into())].into(),
            error: "x".repeat(4096),
            ..Default::default()
        }),
        ..Default::default()
    };
    let cancel = v1::CancelRequest {
        ask: 2,
        ..Default::default()
    };
    let extend = v1::ExtendRequest {
        sent_late_us: 3,
        ..Default::default()
    };
    check_operations([
        (1, 0, written(&release), Wire::Release(release)),
        (2, 0, written(&cancel), Wire::Cancel(cancel)),
        (3, 0, written(&extend), Wire::Extend(extend)),
    ]);
}

proptest! {
    #[test]
    fn asks_are_read_as_they_were(asks in vec((number(), number(), ask()), 0..4)) {
        check_operations(asks.into_iter().map(|(sequence, us, ask)| (sequence, us, written(&ask), Wire::Admit(ask))));
    }

    #[test]
    fn admissions_are_read_as_unary_calls_answer_them(
        all in vec((number(), admitted(), 0..256_u32), 0..4),
        wakes in vec((number(), number()).prop_map(|(attempt, spread_us)| v1::Wake { attempt, spread_us }), 0..3),
        target in target(),
    ) {
        let (mut by_hand, mut by_prost, mut answers) = (Answers::default(), Answers::default(), Vec::new());
        for (sequence, admitted, shard) in all {
            by_hand.push_admitted(sequence, &admitted, ShardId(shard));
            let outcome = Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted)));
            let answer = answer(outcome, &target, ShardId(shard)).ok().map(v1::session_answer::Answer::Admit);
            by_prost.push(answers.push_mut(v1::SessionAnswer { sequence, answer }));
        }
        by_hand.append(&by_prost);
        answers.extend_from_within(..);
        prop_assert_eq!(by_hand.count(), answers.len());
        let read = v1::SessionResponse::decode(server_frame(&by_hand, &wakes).bytes()).unwrap();
        prop_assert_eq!(read.message, Some(session_response::Message::Frame(v1::ServerFrame { answers, wakes })));
    }
}
