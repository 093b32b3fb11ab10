//! Many requests of one caller at a time, for doors that stream.
//!
//! Requests that arrive together become at most two orders per shard, and each order is answered as soon as it is decided:
//! no shard waits for another. Operations that free capacity go first and separately, since they have a reserved part of
//! the queue and must not be dropped together with asks that time out.

use super::check::{Checker, Metadata, Submission};
use super::choices::list_targets;
use super::conclude::Answered;
use super::regions::checked;
use super::{Handler, Pending};
use crate::access::Caller;
use crate::limits::{RETRY_HINT_MIN, SESSION_ASKS_MAX, SESSION_OPERATIONS_MAX};
use crate::region::branch::Branches;
use crate::request::batch::{Accepted, frees_capacity};
use crate::request::wakes::{Waiters, Waker};
use crate::telemetry::spans;
use futures::StreamExt;
use futures::future::{BoxFuture, Join, Ready, join, ready};
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tracing::Span;
use weir_admission::{AdmitOutcome, Outcome, RegionName, WorkerOutcome};
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::{self, Answers, Encoded, Numbered};
use weir_proto::limits::FRAME_OPERATIONS_MAX;
use weir_proto::v1::session_answer::Answer;
use weir_proto::v1::{SessionAnswer, SessionRequest};

/// The unanswered requests and the waiting calls of one caller. If it is dropped, the rules learn that nobody wakes them.
pub(crate) struct Pipeline {
    handler: Arc<Handler>,
    caller: Caller,
    /// The region that the caller names.
    region: Option<RegionName>,
    waiters: Waiters,
    /// The branch refers to it weakly, once for each of the caller's calls that it holds.
    waker: Arc<dyn Waker>,
    /// The requests that the branch answers.
    at_branch: FuturesUnordered<Join<Ready<u64>, BoxFuture<'static, Answered>>>,
    /// By the sequence number of their first request.
    in_flight: BTreeMap<u64, InFlight>,
    /// Each resolves to a key of `in_flight` and the batcher's answer.
    decisions: FuturesUnordered<Join<Ready<u64>, Accepted>>,
    /// Operations in flight, and how many of them are asks.
    operations: usize,
    asks: usize,
}

/// Requests that were answered at once, with an error.
#[derive(Default)]
pub(crate) struct Refusals {
    pub(crate) answers: Answers,
    /// True if asks were refused because of overload.
    pub(crate) overloaded: bool,
}

/// An order that is being filled, either with asks or with operations that free capacity.
struct Part {
    submission: Submission,
    of_asks: bool,
    sequences: Vec<u64>,
    /// The longest timeout of its requests; `None` if one has none. A caller that left earlier undoes what it missed
    /// with its next ask.
    timeout_us: Option<u64>,
}

/// An order that was submitted.
struct InFlight {
    pending: Pending,
    sequences: Vec<u64>,
    asks: usize,
    receive: Span,
}

impl Pipeline {
    /// `waker` is told when the turn of a deferred call is near.
    pub(crate) fn new(
        handler: Arc<Handler>,
        caller: Caller,
        region: Option<RegionName>,
        waker: Arc<dyn Waker>,
    ) -> Pipeline {
        Pipeline {
            waiters: handler.wakes.session(waker.clone()),
            waker,
            region,
            at_branch: FuturesUnordered::new(),
            handler,
            caller,
            in_flight: BTreeMap::new(),
            decisions: FuturesUnordered::new(),
            operations: 0,
            asks: 0,
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Checks all later requests against this pass.
    pub(crate) fn set_caller(&mut self, caller: Caller) {
        self.caller = caller;
    }

    pub(crate) fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    /// True if every request is answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.at_branch.is_empty()
    }

    /// True if calls wait for a wake, here or at the branch.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty() || Arc::weak_count(&self.waker) > 0
    }

    /// True if more may be submitted. Otherwise the door stops reading, which holds its caller back.
    pub(crate) fn has_room(&self) -> bool {
        self.operations + self.at_branch.len() + FRAME_OPERATIONS_MAX <= SESSION_OPERATIONS_MAX
    }

    /// Decodes a message of the caller; `None` for a kind that this node does not know. Asks in it may be checked against
    /// the present pass, so they must be submitted before that changes.
    pub(crate) fn read(
        &self,
        message: &Encoded<SessionRequest>,
    ) -> Result<Option<frame::Request>, Status> {
        self.checker().read(message)
    }

    fn checker(&self) -> Checker<'_> {
        Checker::new(&self.handler, &self.caller).with_wakes()
    }

    /// Submits at most [`FRAME_OPERATIONS_MAX`] requests, received in the span `receive`, without waiting. Their sequence
    /// numbers must be new. Each is answered once: here, or by [`Pipeline::answers`].
    pub(crate) fn submit(
        &mut self,
        requests: Vec<Numbered>,
        arrived: Instant,
        receive: &Span,
    ) -> Refusals {
        let _receive = receive.enter();
        let mut refusals = Refusals::default();
        for part in self.split(requests, &mut refusals) {
            let timeout = part.timeout_us.map(Duration::from_micros);
            let deadline = timeout.and_then(|timeout| arrived.checked_add(timeout));
            let sequences = part.sequences;
            match self.handler.submit(part.submission, arrived, deadline) {
                Ok((pending, accepted)) => {
                    let asks = if part.of_asks { sequences.len() } else { 0 };
                    self.operations += sequences.len();
                    self.asks += asks;
                    let first = sequences.first().copied().unwrap_or_default();
                    let submission = InFlight {
                        pending,
                        sequences,
                        asks,
                        receive: receive.clone(),
                    };
                    self.in_flight.insert(first, submission);
                    self.decisions.push(join(ready(first), accepted));
                }
                Err(error) => {
                    for sequence in sequences {
                        self.refuse(sequence, error.clone(), &mut refusals);
                    }
                }
            }
        }
        refusals
    }

    /// The answers to the next order that is decided; `None` if the pipeline is empty. Safe to cancel.
    pub(crate) async fn answers(&mut self) -> Option<Answers> {
        let (first, decided) = tokio::select! {
            biased;
            Some(decided) = self.decisions.next() => decided,
            Some((sequence, answer)) = self.at_branch.next() => {
                let mut answers = Answers::with_capacity(1);
                answers.push(&self.numbered(sequence, answer));
                return Some(answers);
            }
            else => return None,
        };
        let submission = self.in_flight.remove(&first)?;
        self.operations -= submission.sequences.len();
        self.asks -= submission.asks;
        let _answer = spans::answer(&submission.receive).entered();
        let mut answers = Answers::with_capacity(submission.sequences.len());
        match decided {
            Ok(decided) => {
                let shard = submission.pending.shard;
                self.handler
                    .record(submission.pending, &decided, None, Some(&self.waiters));
                for (sequence, (operation, outcome)) in
                    submission.sequences.into_iter().zip(decided)
                {
                    if let Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted))) =
                        &outcome
                    {
                        answers.push_admitted(sequence, admitted, shard);
                    } else {
                        let answer = self.handler.answer(&operation, outcome, shard);
                        answers.push(&self.numbered(sequence, answer));
                    }
                }
            }
            Err(error) => {
                let error = self.handler.failure(error);
                for sequence in submission.sequences {
                    answers.push(&self.numbered(sequence, Err(error.clone())));
                }
            }
        }
        Some(answers)
    }

    /// Checks requests and sorts the valid ones into parts, in the order in which those are to be submitted. Those for
    /// the branch are handed over at once.
    fn split(&self, requests: Vec<Numbered>, refusals: &mut Refusals) -> Vec<Part> {
        let checker = self.checker();
        let is_branch = self.handler.branches.serves(self.region.as_ref());
        let mut asks = self.asks;
        let mut parts: Vec<Part> = Vec::new();
        let count = requests.len();
        for request in requests {
            let is_ask = request.operation.is_ask();
            asks += usize::from(is_ask);
            // Before the checks, so that refusing under overload is cheap.
            if is_ask && asks > SESSION_ASKS_MAX {
                self.refuse(request.sequence, too_many_asks(), refusals);
                continue;
            }
            let (shard, operation, note) = match checker.requested(request.operation) {
                Ok(checked) => checked,
                Err(error) => {
                    self.refuse(request.sequence, error, refusals);
                    continue;
                }
            };
            if is_branch || Branches::must_serve(&operation) {
                let timeout =
                    (request.timeout_us > 0).then(|| Duration::from_micros(request.timeout_us));
                let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
                let waker = Some(Arc::downgrade(&self.waker));
                let answer = self
                    .handler
                    .branches
                    .serve(checked(operation, note), deadline, waker);
                self.at_branch.push(join(ready(request.sequence), answer));
                continue;
            }
            let of_asks = !frees_capacity(&operation);
            // A linear search suffices: clients send a node only operations for the few shards that it leads.
            let fits = |part: &&mut Part| part.submission.shard == shard && part.of_asks == of_asks;
            let part = match parts.iter_mut().find(fits) {
                Some(part) => part,
                None => {
                    // Most frames have only one part.
                    let room = if parts.is_empty() { count } else { 0 };
                    parts.push_mut(Part {
                        submission: Submission::with_capacity(shard, room),
                        of_asks,
                        sequences: Vec::with_capacity(room),
                        timeout_us: Some(0),
                    })
                }
            };
            part.submission.push(operation, note);
            part.sequences.push(request.sequence);
            let longest = part.timeout_us.filter(|_| request.timeout_us > 0);
            part.timeout_us = longest.map(|longest| longest.max(request.timeout_us));
        }
        // The sort is stable, so the order of shards is kept.
        parts.sort_by_key(|part| part.of_asks);
        parts
    }

    fn refuse(&self, sequence: u64, error: WireError, refusals: &mut Refusals) {
        refusals.overloaded |= error.reason == Reason::Overloaded;
        refusals.answers.push(&self.numbered(sequence, Err(error)));
    }

    /// Gives an answer the number of its request, and counts it if it is an error.
    fn numbered(&self, sequence: u64, answer: Answered) -> SessionAnswer {
        let answer = Some(answer.unwrap_or_else(|error| {
            self.handler.count_refusal(&error);
            Answer::Error(list_targets(&self.handler.shards, &self.caller, error).to_session())
        }));
        SessionAnswer { sequence, answer }
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        for InFlight { pending, .. } in std::mem::take(&mut self.in_flight).into_values() {
            for note in pending.notes {
                if let Metadata::Wake(ask) = note {
                    self.handler.wakes.unreachable(pending.shard, ask);
                }
            }
        }
    }
}

fn too_many_asks() -> WireError {
    let message = "the session has too many unanswered asks";
    WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MIN)
}
