//! Frames, answers and the end of a session, step by step.

use super::*;
use proptest::prelude::*;
use prost::Message;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::session_request::Message::Frame;
use weir_proto::v1::{CancelRequest, CancelResponse, ExtendRequest};

fn operation(bytes: usize) -> Operation {
    Operation::from(&CancelRequest {
        admission_id: "x".repeat(bytes),
        ..CancelRequest::default()
    })
}

fn until() -> Instant {
    Instant::now() + Duration::from_secs(1)
}

fn open(in_flight: u32) -> OperationQueue {
    let mut queue = OperationQueue::new();
    let limits = SessionLimits {
        frame_operations: 256,
        frame_bytes: 256 * 1024,
        operations_in_flight: in_flight,
        idle_timeout_us: 0,
    };
    queue.opened(&limits, Instant::now());
    queue
}

type Answered = oneshot::Receiver<Reply>;

fn push(queue: &mut OperationQueue, count: usize) -> Vec<(u64, Answered)> {
    let pushed = (0..count).map(|_| queue.push(operation(1), until()).unwrap());
    pushed.collect()
}

fn frame(queue: &mut OperationQueue) -> Vec<u64> {
    let Some(request) = queue.next_frame(Moment::now()) else {
        return Vec::new();
    };
    let Some(Frame(frame)) = SessionRequest::decode(request.bytes()).unwrap().message else {
        panic!("no frame")
    };
    frame.operations.iter().map(|it| it.sequence).collect()
}

fn answer(sequence: u64) -> (u64, Answer) {
    let cancelled = session_answer::Answer::Cancel(CancelResponse::default());
    (sequence, Some(cancelled).into())
}

fn failure(answered: &mut Answered) -> Failure {
    match answered.try_recv().unwrap() {
        Err(CallFailure::Failed(failure)) => failure,
        other => panic!("{other:?}"),
    }
}

#[test]
fn nothing_is_sent_before_the_nodes_hello() {
    let mut queue = OperationQueue::new();
    let _waiting = push(&mut queue, 2);
    assert_eq!(frame(&mut queue), [0; 0]);
    queue.opened(&SessionLimits::default(), Instant::now());
    // Limits of zero are ignored.
    assert_eq!(frame(&mut queue), [1]);
}

#[test]
fn frames_are_filled_up_to_their_limits() {
    let mut queue = open(10_000);
    let _waiting = push(&mut queue, 300);
    let first = frame(&mut queue);
    assert_eq!(
        (first.len(), first.first(), first.last()),
        (256, Some(&1), Some(&256))
    );
    assert_eq!(frame(&mut queue).len(), 44);
    assert_eq!(frame(&mut queue), [0; 0]);
    let large: Vec<_> = (0..3)
        .map(|_| queue.push(operation(100 * 1024), until()).unwrap())
        .collect();
    assert_eq!(frame(&mut queue).len(), 2, "a third one does not fit");
    assert_eq!(frame(&mut queue).len(), 1);
    drop(large);
    // An operation too large for any frame is sent alone, so that the node reports what is wrong with it.
    let _huge = queue.push(operation(300 * 1024), until()).unwrap();
    assert_eq!(frame(&mut queue).len(), 1);
}

#[test]
fn abandoned_operations_are_not_sent() {
    let mut queue = open(100);
    let mut waiting = push(&mut queue, 4);
    drop(waiting.remove(0));
    drop(waiting.remove(1));
    assert_eq!(frame(&mut queue), [2, 4]);
}

#[test]
fn the_in_flight_limit_is_respected() {
    let mut queue = open(3);
    let mut waiting = push(&mut queue, 5);
    assert_eq!(frame(&mut queue), [1, 2, 3]);
    // An abandoned operation still counts, because the node has not answered it yet.
    drop(waiting.remove(0));
    assert_eq!(frame(&mut queue), [0; 0]);
    queue.answered(vec![answer(1), answer(3), answer(99)], Instant::now());
    assert_eq!(frame(&mut queue), [4, 5]);
    assert!(waiting.remove(1).1.try_recv().unwrap().is_ok());
}

#[test]
fn a_full_session_waits_for_room_for_half_a_frame() {
    let mut queue = open(8);
    let _waiting = push(&mut queue, 20);
    assert_eq!(frame(&mut queue), [1, 2, 3, 4, 5, 6, 7, 8]);
    for sequence in 1..=3 {
        queue.answered(vec![answer(sequence)], Instant::now());
        assert_eq!(frame(&mut queue), [0; 0], "after answer {sequence}");
    }
    queue.answered(vec![answer(4)], Instant::now());
    assert_eq!(frame(&mut queue), [9, 10, 11, 12]);
}

#[test]
fn operations_are_sent_at_once_if_all_of_them_fit() {
    let mut queue = open(8);
    let _in_flight = push(&mut queue, 7);
    assert_eq!(frame(&mut queue).len(), 7);
    let _last = push(&mut queue, 1);
    assert_eq!(frame(&mut queue), [8]);
}

#[test]
fn an_answer_carries_the_time_its_operation_was_sent() {
    let mut queue = open(100);
    let (_, mut answered) = queue.push(operation(1), until()).unwrap();
    let handed_at = Instant::now() + Duration::from_millis(7);
    queue.next_frame(handed_at.into()).unwrap();
    queue.answered(vec![answer(1)], handed_at + Duration::from_millis(5));
    assert_eq!(
        answered.try_recv().unwrap().unwrap().handed_at.instant(),
        handed_at
    );
}

#[test]
fn errors_mean_the_same_as_in_unary_calls() {
    let mut queue = open(100);
    let (_, mut answered) = queue.push(operation(1), until()).unwrap();
    frame(&mut queue);
    let error = WireError::new(Reason::Overloaded, "x").retry_after(Duration::from_millis(9));
    let refusal = session_answer::Answer::Error(error.clone().to_session());
    queue.answered(vec![(1, Some(refusal).into())], Instant::now());
    assert_eq!(failure(&mut answered), Failure::of(&error.to_status()));
}

#[test]
fn a_broken_session_tells_sent_operations_from_queued_ones() {
    let mut queue = open(1);
    let mut waiting = push(&mut queue, 2);
    assert_eq!(frame(&mut queue), [1]);
    let unsent = Failure::unsendable("gone".into());
    queue.end(CallFailure::Failed(unsent.clone()), "broken");
    let sent = failure(&mut waiting[0].1);
    assert!(
        sent.may_have_happened && sent.cause == Cause::Silent(Silence::Node),
        "{sent:?}"
    );
    // The failure counts against the node only once.
    let repeated = CallFailure::Failed(unsent).counted_once();
    assert_eq!(waiting[1].1.try_recv().unwrap().unwrap_err(), repeated);
    assert_eq!(queue.push(operation(1), until()).unwrap_err(), repeated);
}

#[test]
fn overload_that_ends_a_session_leaves_sent_operations_unknown() {
    let mut queue = open(1);
    let mut waiting = push(&mut queue, 1);
    frame(&mut queue);
    let overloaded = Failure::overloaded(None);
    queue.end(CallFailure::Failed(overloaded), "cut off");
    assert!(failure(&mut waiting[0].1).may_have_happened);
}

#[test]
fn a_refused_credential_is_not_an_outage() {
    let mut queue = open(1);
    let mut waiting = push(&mut queue, 2);
    frame(&mut queue);
    let denied = Failure::of(&tonic::Status::unauthenticated("who?"));
    queue.end(CallFailure::Failed(denied.clone()), "denied");
    for (_, answered) in &mut waiting {
        assert_eq!(failure(answered), denied);
    }
}

#[test]
fn a_goodbye_fails_the_operations_after_its_last_sequence() {
    let mut queue = open(100);
    let mut waiting = push(&mut queue, 3);
    frame(&mut queue);
    let mut queued = push(&mut queue, 1);
    let stopping = Failure::not_leader(None);
    queue.answered(vec![answer(1)], Instant::now());
    queue.goodbye(2, &stopping);
    assert!(waiting[0].1.try_recv().unwrap().is_ok());
    assert!(failure(&mut waiting[1].1).may_have_happened);
    assert_eq!(failure(&mut waiting[2].1), stopping);
    assert_eq!(failure(&mut queued[0].1), stopping);
}

#[test]
fn an_abandoned_operation_knows_whether_it_was_sent() {
    let mut queue = OperationQueue::new();
    let since = Instant::now();
    let _waiting = push(&mut queue, 2);
    assert_eq!(queue.stage(1, since), Stage::Unsent);
    let limits = SessionLimits {
        operations_in_flight: 1,
        frame_operations: 256,
        frame_bytes: 1 << 20,
        idle_timeout_us: 0,
    };
    queue.opened(&limits, since);
    let sent = Instant::now();
    queue.next_frame(sent.into()).unwrap();
    let later = since + Duration::from_millis(1);
    assert_eq!(
        (queue.stage(1, later), queue.stage(2, later)),
        (Stage::Sent(sent), Stage::Unsent)
    );
    queue.answered(Vec::new(), later);
    assert_eq!(queue.stage(2, later), Stage::Backlogged);
}

#[test]
fn a_retired_session_ends_with_its_last_call() {
    let mut queue = open(100);
    let _waiting = push(&mut queue, 2);
    assert!(!queue.retire());
    assert!(!queue.call_ended());
    assert!(queue.call_ended());
    assert!(open(1).retire());
}

#[test]
fn the_queue_is_bounded() {
    let mut queue = OperationQueue::new();
    let waiting = push(&mut queue, SESSION_QUEUE_MAX);
    let full = queue.push(operation(1), until()).unwrap_err();
    assert_eq!(full, CallFailure::Failed(Failure::not_accepted()));
    drop(waiting);
}

proptest! {
    /// In any order of events, every operation gets one reply, and sequence numbers rise.
    #[test]
    fn every_operation_gets_one_reply(steps in prop::collection::vec(0..5_u8, 0..80), limit in 1..9_u32) {
        let mut queue = open(limit);
        let mut waiting = Vec::new();
        let (mut sent, mut answered) = (Vec::new(), 0);
        for step in steps {
            match step {
                0 | 1 => waiting.push(queue.push(Operation::from(&ExtendRequest::default()), until()).unwrap()),
                2 => sent.extend(frame(&mut queue)),
                3 if answered < sent.len() => {
                    queue.answered(vec![answer(sent[answered])], Instant::now());
                    answered += 1;
                }
                _ => {}
            }
            prop_assert!(sent.len() - answered <= limit as usize);
        }
        prop_assert!(sent.is_sorted());
        queue.end(CallFailure::Failed(Failure::invalid_answer()), "over");
        let replies: Vec<_> = waiting.iter_mut().map(|(_, it)| it.try_recv()).collect();
        prop_assert!(replies.iter().all(Result::is_ok));
        prop_assert_eq!(replies.iter().filter(|it| matches!(it, Ok(Ok(_)))).count(), answered);
    }
}
