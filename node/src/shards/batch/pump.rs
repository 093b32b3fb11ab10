//! The task that turns queued submissions into log entries, and outcomes into answers.

use super::delivery::Delivery;
use super::queue::{Awaited, Queued, Waiter};
use super::{Propose, Shared, SubmitError};
use crate::limits::{
    ANSWERS_PER_TURN, COMMIT_WAIT_MAX, ENTRIES_IN_FLIGHT_MAX, PIPELINE_WAIT_MAX, QUEUE_WAIT_MAX,
    SLOW_PIPELINE_WAIT_PART, SWEEP_INTERVAL,
};
use crate::telemetry::metrics::BatchMetrics;
use crate::telemetry::spans;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{Instrument, Span};
use weir_admission::Operation;
use weir_raft::{Committed, ProposeError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::batch::pump";

/// An entry in flight, and the submissions waiting for it.
struct InFlightEntry {
    since: Instant,
    waiters: Vec<Waiter>,
    /// The current step: proposing or applying the entry.
    span: Span,
}

impl InFlightEntry {
    fn is_awaited(&self) -> bool {
        self.waiters.iter().any(Waiter::is_waiting)
    }

    /// Answers submissions that have waited too long with "outcome unknown".
    fn sweep(&mut self, now: Instant, wait_max: Duration) {
        let stuck = now - self.since >= wait_max;
        for waiter in self.waiters.iter_mut().filter(|w| stuck || w.is_past(now)) {
            waiter.answer(Err(SubmitError::Unknown));
        }
    }

    fn refuse(self, error: &SubmitError) {
        let mut delivery = Delivery::default();
        for waiter in self.waiters {
            waiter.answer_by(&mut delivery, Err(error.clone()));
        }
        delivery.send();
    }
}

/// An entry being handed to the log. Only one at a time, which keeps the order.
struct Proposal<T> {
    entry: InFlightEntry,
    accepted: BoxFuture<'static, Result<T, ProposeError>>,
}

/// The result of an entry, with its number.
type Finished = (u64, Result<Committed, ProposeError>);

pub(super) struct Pump<P: Propose> {
    proposer: Arc<P>,
    shared: Arc<Shared>,
    metrics: BatchMetrics,
    proposing: Option<Proposal<P::Pending>>,
    in_flight: BTreeMap<u64, InFlightEntry>,
    commits: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// Number of the next entry in flight.
    next: u64,
    /// When deadlines are checked next.
    next_sweep: Instant,
    /// When an entry last committed.
    progress: Instant,
}

impl<P: Propose> Pump<P> {
    pub(super) fn new(proposer: P, shared: Arc<Shared>, metrics: BatchMetrics) -> Pump<P> {
        Pump {
            proposer: Arc::new(proposer),
            shared,
            metrics,
            proposing: None,
            in_flight: BTreeMap::new(),
            commits: FuturesUnordered::new(),
            next: 0,
            next_sweep: Instant::now(),
            progress: Instant::now(),
        }
    }

    /// Runs until the queue is closed and empty and all submissions are answered.
    pub(super) async fn run(mut self) {
        // One timer for all turns of the loop: setting one takes a lock of the runtime.
        let mut sweep_due = pin!(tokio::time::sleep_until(self.next_sweep));
        loop {
            let now = Instant::now();
            if now >= self.next_sweep {
                self.sweep(now);
                sweep_due.as_mut().reset(self.next_sweep);
            }
            while self.can_propose(now) {
                self.propose_next(now);
            }
            // A submission from now on wakes the pump, or waits for an entry in flight, which keeps it `busy`.
            let (queued, closed) = {
                let queue = self.shared.queue();
                (!queue.is_empty(), queue.is_closed())
            };
            if closed && !queued && !self.all_entries().any(|entry| entry.is_awaited()) {
                return;
            }
            let busy = queued || self.proposing.is_some() || !self.in_flight.is_empty();
            tokio::select! {
                biased;
                accepted = accepted(&mut self.proposing) => self.accepted(accepted),
                Some(finished) = self.commits.next(), if !self.commits.is_empty() => {
                    self.finish(finished).await;
                }
                () = self.shared.changed.notified() => {}
                () = &mut sweep_due, if busy => {}
            }
        }
    }

    fn all_entries(&mut self) -> impl Iterator<Item = &mut InFlightEntry> {
        self.proposing
            .iter_mut()
            .map(|proposing| &mut proposing.entry)
            .chain(self.in_flight.values_mut())
    }

    /// True if the next entry should be proposed now.
    fn can_propose(&self, now: Instant) -> bool {
        let mut queue = self.shared.queue();
        // On slow disks, entries in quick succession would take all places, and the next ask would wait for two commits.
        let pause = PIPELINE_WAIT_MAX.max(queue.commit_times.allowed() / SLOW_PIPELINE_WAIT_PART);
        let newest = self.in_flight.values().next_back();
        let awaited = match newest.map(|entry| entry.since + pause) {
            _ if self.proposing.is_some() || self.in_flight.len() >= ENTRIES_IN_FLIGHT_MAX => {
                Awaited::Other
            }
            Some(until) => Awaited::Enough { until },
            None => Awaited::Any,
        };
        queue.offers(awaited, now)
    }

    /// Proposes the next entry.
    fn propose_next(&mut self, now: Instant) {
        let mut batch: Vec<Operation> = Vec::new();
        let mut waiters = Vec::new();
        let mut carried = Vec::new();
        let (submissions, commit_time) = {
            let mut queue = self.shared.queue();
            (queue.take_entry(), queue.commit_times.needed(now))
        };
        self.shared.room.notify_waiters();
        for submission in submissions {
            if submission.is_past(now) || submission.is_hopeless(now, commit_time) {
                submission.refuse(SubmitError::Expired);
            } else if !submission.is_abandoned() {
                let (operations, waiter, receive) = submission.split();
                batch.extend(operations);
                waiters.push(waiter);
                if !receive.is_none() {
                    carried.push(receive);
                }
            }
        }
        if batch.is_empty() {
            return;
        }
        self.shared.queue().commit_times.proposed(now);
        self.metrics.entry(batch.len());
        let proposer = self.proposer.clone();
        let span = spans::propose(&carried, proposer.shard(), batch.len());
        self.proposing = Some(Proposal {
            entry: InFlightEntry {
                since: now,
                waiters,
                span: span.clone(),
            },
            accepted: Box::pin(async move { proposer.propose(batch).await }.instrument(span)),
        });
    }

    /// Handles the log's answer to a proposal: accepted or refused.
    fn accepted(&mut self, result: Result<P::Pending, ProposeError>) {
        let Some(Proposal { mut entry, .. }) = self.proposing.take() else {
            return;
        };
        match result {
            Ok(pending) => {
                let number = self.next;
                self.next += 1;
                entry.span = spans::apply(&entry.span);
                let commit = async move { (number, pending.await) };
                let commit = commit.instrument(entry.span.clone());
                self.in_flight.insert(number, entry);
                self.commits.push(Box::pin(commit));
            }
            Err(error) => entry.refuse(&error.into()),
        }
    }

    /// Passes an entry's outcomes to the waiting submissions.
    async fn finish(&mut self, (number, result): Finished) {
        let now = Instant::now();
        let Some(entry) = self.in_flight.remove(&number) else {
            return;
        };
        let committed = match result {
            Ok(committed) => committed,
            Err(error) => return entry.refuse(&error.into()),
        };
        entry.span.record("index", committed.index);
        self.progress = now;
        self.shared.queue().observe(now - entry.since);
        self.metrics.committed(now - entry.since);
        let expected: usize = entry.waiters.iter().map(|waiter| waiter.operations).sum();
        if committed.outcomes.len() != expected {
            tracing::error!(
                target: LOG,
                index = committed.index,
                expected,
                outcomes = committed.outcomes.len(),
                "a committed entry has the wrong number of outcomes"
            );
            return entry.refuse(&SubmitError::Unknown);
        }
        let mut decided = committed.operations.into_iter().zip(committed.outcomes);
        let (mut delivery, mut in_turn) = (Delivery::default(), 0);
        for waiter in entry.waiters {
            if in_turn == ANSWERS_PER_TURN {
                tokio::task::yield_now().await;
                in_turn = 0;
            }
            let own = decided.by_ref().take(waiter.operations).collect();
            in_turn += usize::from(waiter.answer_by(&mut delivery, Ok(own)));
        }
        delivery.send();
    }

    /// Drops queued submissions that are past their deadline, abandoned by their caller, or stuck for too long.
    fn sweep(&mut self, now: Instant) {
        self.next_sweep = now + SWEEP_INTERVAL;
        let allowed = self.shared.queue().commit_times.allowed();
        self.all_entries()
            .for_each(|entry| entry.sweep(now, COMMIT_WAIT_MAX.max(allowed)));
        let (progress, wait_max) = (self.progress, QUEUE_WAIT_MAX.max(allowed / 2));
        let should_drop =
            |s: &Queued| s.is_past(now) || s.is_abandoned() || s.is_stuck(now, progress, wait_max);
        let dropped = self.shared.queue().take(should_drop);
        if !dropped.is_empty() {
            self.shared.room.notify_waiters();
        }
        for submission in dropped {
            let error = if submission.is_past(now) {
                SubmitError::Expired
            } else if now - progress >= wait_max {
                // No entry committed in all that time.
                SubmitError::NoQuorum
            } else {
                SubmitError::Overloaded {
                    retry_in: QUEUE_WAIT_MAX,
                }
            };
            submission.refuse(error);
        }
    }
}

/// Resolves when the log accepts or refuses the current proposal.
async fn accepted<T>(proposing: &mut Option<Proposal<T>>) -> Result<T, ProposeError> {
    match proposing {
        Some(proposing) => (&mut proposing.accepted).await,
        None => std::future::pending().await,
    }
}
