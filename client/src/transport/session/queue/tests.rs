//! Frames, answers and the end of a session, step by step.

use super::*;
use proptest::prelude::*;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;
use std::time::Duration;
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::{AskAnswer, SessionMessage};
use weir_proto::v1::session_request::Message::Frame;
use weir_proto::v1::{CancelRequest, CancelResponse};

fn operation(bytes: usize) -> impl FnOnce(&mut Operation) {
    let cancel = CancelRequest {
        admission_id: "x".repeat(bytes),
        ..CancelRequest::default()
    };
    move |operation| cancel.write_to(operation)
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

fn push(queue: &mut OperationQueue, count: usize) -> Vec<CallId> {
    let pushed = (0..count).map(|_| queue.push(until(), operation(1)).unwrap());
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

fn reply(queue: &mut OperationQueue, call: CallId) -> Option<Reply> {
    queue.calls.take_if(call, |_| true)
}

fn failure(queue: &mut OperationQueue, call: CallId) -> Failure {
    match reply(queue, call) {
        Some(Err(CallFailure::Failed(failure))) => failure,
        other => panic!("{other:?}"),
    }
}

/// Counts how often a caller is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Lets calls wait, and returns a way to read how often each was woken.
fn wait(queue: &mut OperationQueue, calls: &[CallId]) -> impl Fn() -> Vec<usize> + use<> {
    let all = Vec::from_iter(calls.iter().map(|_| Arc::new(Wakes::default())));
    for (call, wakes) in calls.iter().zip(&all) {
        assert!(queue.calls.waits(*call, &wakes.clone().into()));
    }
    move || Vec::from_iter(all.iter().map(|it| it.0.load(Ordering::Relaxed)))
}

#[test]
fn nothing_is_sent_before_the_nodes_hello() {
    let mut queue = OperationQueue::new();
    push(&mut queue, 2);
    assert_eq!(frame(&mut queue), [0; 0]);
    queue.opened(&SessionLimits::default(), Instant::now());
    // Limits of zero are ignored.
    assert_eq!(frame(&mut queue), [1]);
}

#[test]
fn frames_are_filled_up_to_their_limits() {
    let mut queue = open(10_000);
    push(&mut queue, 300);
    let first = frame(&mut queue);
    assert_eq!(
        (first.len(), first.first(), first.last()),
        (256, Some(&1), Some(&256))
    );
    assert_eq!(frame(&mut queue).len(), 44);
    assert_eq!(frame(&mut queue), [0; 0]);
    for _ in 0..3 {
        queue.push(until(), operation(100 * 1024)).unwrap();
    }
    assert_eq!(frame(&mut queue).len(), 2, "a third one does not fit");
    assert_eq!(frame(&mut queue).len(), 1);
    // An operation too large for any frame is sent alone, so that the node reports what is wrong with it.
    queue.push(until(), operation(300 * 1024)).unwrap();
    assert_eq!(frame(&mut queue).len(), 1);
}

#[test]
fn abandoned_operations_are_not_sent() {
    let mut queue = open(100);
    let mut waiting = push(&mut queue, 4);
    queue.call_ended(waiting.remove(0));
    queue.call_ended(waiting.remove(1));
    assert_eq!(frame(&mut queue), [2, 4]);
}

#[test]
fn the_in_flight_limit_is_respected() {
    let mut queue = open(3);
    let mut waiting = push(&mut queue, 5);
    assert_eq!(frame(&mut queue), [1, 2, 3]);
    // An abandoned operation still counts, because the node has not answered it yet.
    queue.call_ended(waiting.remove(0));
    assert_eq!(frame(&mut queue), [0; 0]);
    queue.answered(vec![answer(1), answer(3), answer(99)], Instant::now());
    assert_eq!(frame(&mut queue), [4, 5]);
    assert!(reply(&mut queue, waiting[1]).unwrap().is_ok());
}

#[test]
fn a_full_session_waits_for_room_for_half_a_frame() {
    let mut queue = open(8);
    push(&mut queue, 20);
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
    push(&mut queue, 7);
    assert_eq!(frame(&mut queue).len(), 7);
    push(&mut queue, 1);
    assert_eq!(frame(&mut queue), [8]);
}

#[test]
fn an_answer_carries_the_time_its_operation_was_sent() {
    let mut queue = open(100);
    let call = queue.push(until(), operation(1)).unwrap();
    let handed_at = Instant::now() + Duration::from_millis(7);
    queue.next_frame(handed_at.into()).unwrap();
    queue.answered(vec![answer(1)], handed_at + Duration::from_millis(5));
    assert_eq!(
        reply(&mut queue, call)
            .unwrap()
            .unwrap()
            .handed_at
            .instant(),
        handed_at
    );
}

#[test]
fn errors_mean_the_same_as_in_unary_calls() {
    let mut queue = open(100);
    let call = queue.push(until(), operation(1)).unwrap();
    frame(&mut queue);
    let error = WireError::new(Reason::Overloaded, "x").retry_after(Duration::from_millis(9));
    let refusal = session_answer::Answer::Error(error.clone().to_session());
    queue.answered(vec![(1, Some(refusal).into())], Instant::now());
    assert_eq!(failure(&mut queue, call), Failure::of(&error.to_status()));
}

#[test]
fn a_broken_session_tells_sent_operations_from_queued_ones() {
    let mut queue = open(1);
    let waiting = push(&mut queue, 2);
    assert_eq!(frame(&mut queue), [1]);
    let unsent = Failure::unsendable("gone".into());
    queue.end(CallFailure::Failed(unsent.clone()), "broken");
    let sent = failure(&mut queue, waiting[0]);
    assert!(
        sent.may_have_happened && sent.cause == Cause::Silent(Silence::Node),
        "{sent:?}"
    );
    // The failure counts against the node only once.
    let repeated = CallFailure::Failed(unsent).counted_once();
    assert_eq!(
        reply(&mut queue, waiting[1]).unwrap().unwrap_err(),
        repeated
    );
    assert_eq!(queue.push(until(), operation(1)).unwrap_err(), repeated);
}

#[test]
fn overload_that_ends_a_session_leaves_sent_operations_unknown() {
    let mut queue = open(1);
    let waiting = push(&mut queue, 1);
    frame(&mut queue);
    let overloaded = Failure::overloaded(None);
    queue.end(CallFailure::Failed(overloaded), "cut off");
    assert!(failure(&mut queue, waiting[0]).may_have_happened);
}

#[test]
fn a_refused_credential_is_not_an_outage() {
    let mut queue = open(1);
    let waiting = push(&mut queue, 2);
    frame(&mut queue);
    let denied = Failure::of(&tonic::Status::unauthenticated("who?"));
    queue.end(CallFailure::Failed(denied.clone()), "denied");
    for call in waiting {
        assert_eq!(failure(&mut queue, call), denied);
    }
}

#[test]
fn a_goodbye_fails_the_operations_after_its_last_sequence() {
    let mut queue = open(100);
    let waiting = push(&mut queue, 3);
    frame(&mut queue);
    let queued = push(&mut queue, 1);
    let stopping = Failure::not_leader(None);
    queue.answered(vec![answer(1)], Instant::now());
    queue.goodbye(2, &stopping);
    assert!(reply(&mut queue, waiting[0]).unwrap().is_ok());
    assert!(failure(&mut queue, waiting[1]).may_have_happened);
    assert_eq!(failure(&mut queue, waiting[2]), stopping);
    assert_eq!(failure(&mut queue, queued[0]), stopping);
}

#[test]
fn an_abandoned_operation_knows_whether_it_was_sent() {
    let mut queue = OperationQueue::new();
    let since = Instant::now();
    push(&mut queue, 2);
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
    let waiting = push(&mut queue, 2);
    assert!(!queue.retire());
    assert!(!queue.call_ended(waiting[0]));
    assert!(queue.call_ended(waiting[1]));
    assert!(open(1).retire());
}

#[test]
fn the_queue_is_bounded() {
    let mut queue = OperationQueue::new();
    push(&mut queue, SESSION_QUEUE_MAX);
    let full = queue.push(until(), operation(1)).unwrap_err();
    assert_eq!(full, CallFailure::Failed(Failure::not_accepted()));
}

#[test]
fn a_late_answer_does_not_reach_the_next_call_in_its_slot() {
    let mut queue = open(100);
    let first = push(&mut queue, 1)[0];
    frame(&mut queue);
    queue.call_ended(first);
    let second = push(&mut queue, 1)[0];
    frame(&mut queue);
    let woken = wait(&mut queue, &[second]);
    queue.answered(vec![answer(1)], Instant::now());
    assert!(reply(&mut queue, second).is_none() && woken() == [0]);
    queue.answered(vec![answer(2)], Instant::now());
    assert!(reply(&mut queue, second).is_some() && woken() == [1]);
}

#[test]
fn the_alarm_is_at_the_earliest_timeout() {
    let (mut queue, at) = (open(1), until());
    let ms = Duration::from_millis(1);
    let moved = [at, at + ms, at, at - ms].map(|at| queue.set_alarm(at));
    assert_eq!(moved, [true, false, false, true]);
    assert_eq!(queue.alarm_at(), Some(at - ms));
    queue.ring();
    assert!(queue.set_alarm(at + ms));
}

#[test]
fn an_alarm_wakes_each_waiting_call_once_whether_sent_or_not() {
    let mut queue = open(1);
    let early = push(&mut queue, 2);
    assert_eq!(frame(&mut queue), [1]);
    let woken = wait(&mut queue, &early);
    queue.ring();
    assert_eq!(woken(), [1, 1]);
    let all = [early, push(&mut queue, 1)].concat();
    let watched = Vec::from_iter(all.iter().map(|it| queue.is_watched(*it)));
    assert_eq!(watched, [false, false, true]);
    let woken = wait(&mut queue, &all);
    queue.ring();
    assert_eq!(woken(), [0, 0, 1]);
}

#[test]
fn a_session_whose_task_has_stopped_watches_no_call() {
    let mut queue = open(1);
    let waiting = push(&mut queue, 1);
    let woken = wait(&mut queue, &waiting);
    queue.stop_watching(u64::MAX);
    let later = push(&mut queue, 1)[0];
    assert!(woken() == [1] && !queue.is_watched(waiting[0]) && !queue.is_watched(later));
}

proptest! {
    /// In any order of events, every call that has not ended gets its own reply, and sequence numbers rise.
    #[test]
    fn every_call_gets_its_own_reply(
        steps in prop::collection::vec((0..7_u8, any::<prop::sample::Index>()), 0..80),
        limit in 1..9_u32,
    ) {
        let mut queue = open(limit);
        let mut waiting: Vec<CallId> = Vec::new();
        let (mut sent, mut in_flight, mut answered) = (Vec::new(), Vec::new(), Vec::new());
        for (step, any) in steps {
            match step {
                0 | 1 => waiting.extend(push(&mut queue, 1)),
                2 => {
                    let frame = frame(&mut queue);
                    prop_assert!(frame.iter().all(|sent| waiting.iter().any(|it| it.sequence == *sent)));
                    sent.extend(frame.clone());
                    in_flight.extend(frame);
                }
                3 | 4 if !in_flight.is_empty() => {
                    let sequence = in_flight.remove(any.index(in_flight.len()));
                    let decided = AskAnswer { policy_version: sequence, ..AskAnswer::default() };
                    queue.answered(vec![(sequence, Answer::Ask(decided))], Instant::now());
                    answered.push(sequence);
                }
                5 if !waiting.is_empty() => _ = queue.call_ended(waiting.remove(any.index(waiting.len()))),
                _ => queue.ring(),
            }
            prop_assert!(in_flight.len() <= limit as usize);
        }
        prop_assert!(sent.is_sorted_by(|earlier, later| earlier < later));
        queue.end(CallFailure::Failed(Failure::invalid_answer()), "over");
        for call in waiting {
            match reply(&mut queue, call).unwrap() {
                Ok(Timed { answer: Answer::Ask(it), .. }) => prop_assert_eq!(it.policy_version, call.sequence),
                other => prop_assert!(other.is_err() && !answered.contains(&call.sequence)),
            }
            queue.call_ended(call);
        }
        prop_assert!(queue.retire());
    }
}
