//! One decision: asks until there is a usable answer, the mode decides, or its time is used up.
//!
//! A decision goes from [`Step`] to step. Nearly all consist of one ask in a healthy session, whose answer comes promptly.
//! [`AttemptDriver::decide`] does that much by itself, and leaves any other step to a loop whose large future is on the heap.

use super::ask::Step;
use super::line::Slot;
use super::{AttemptDriver, NextTry, PacedBy};
use crate::call::answer::Origin;
use crate::limits::BACKOFF_MIN;
use crate::lock::lock;
use crate::routing::shard_table::{Outlook, ShardKey, ShardRecord};
use crate::transport::failure::{Cause, Failure};
use crate::transport::retry::{Purpose, RetryState};
use crate::{Answer, Error};
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::Instant;

/// The state of one decision.
pub(super) struct DecisionState {
    pub(super) started_at: Instant,
    /// No asks after this.
    pub(super) until: Instant,
    /// The shard of the current try, and when that began.
    pub(super) shard: ShardKey,
    pub(super) asked_at: Instant,
    /// True if the next ask need not wait in line: the call has just left it, or the ask follows another without a pause, after a
    /// hint for example.
    pub(super) has_turn: bool,
    /// The call's slot in the shard's window, while it has one.
    pub(super) slot: Option<Box<Slot>>,
    retries: RetryState,
    /// Since when no answer has come, if the last try got none.
    pub(super) silent_since: Option<Instant>,
    /// The last failure. A try that was cut short does not replace another.
    pub(super) failure: Option<Failure>,
    /// True if a node that has proved who it is has sent the call on.
    pub(super) was_redirected: bool,
    /// The shard whose retry budget has counted this decision as a try.
    pub(super) counted_for: Option<ShardKey>,
}

impl DecisionState {
    /// Lets the next call in line ask. This one joins the line again before its next ask.
    pub(super) fn end_turn(&mut self) {
        (self.has_turn, self.slot) = (false, None);
    }
}

impl AttemptDriver {
    /// Asks until there is an answer, the mode decides, or the time for one decision is used up.
    pub(crate) async fn decide(&mut self) -> Result<Answer, Error> {
        if let Some(pause) = self.first_pause.take() {
            tokio::time::sleep_until(self.or_deadline(Instant::now() + pause)).await;
        }
        let started = Instant::now();
        if self.deadline_at.is_some_and(|deadline| deadline <= started) {
            return Err(Error::DeadlinePassed);
        }
        let shard = self.shard();
        let outlook = self.owner.shared.shard_table.outlook(shard, started);
        let mut decision = DecisionState {
            started_at: started,
            until: self.decide_by(started, &outlook),
            shard,
            asked_at: started,
            has_turn: false,
            slot: None,
            retries: RetryState::new(Purpose::Decision),
            silent_since: None,
            failure: None,
            was_redirected: false,
            counted_for: None,
        };
        self.local_pause = None;
        *lock(&self.woken_until) = None;
        if self.state.is_admitted() {
            self.start_new_attempt();
        }
        let step = if shard.is_some() && outlook.out_since.is_none() && !outlook.limits_asks {
            let sent = self.send_ask(&mut decision, &outlook)?;
            match poll_fn(|context| sent.sending.poll_decision(context)).await {
                Some(timed) => self.handle_answer(&decision, &sent.node, sent.window, timed),
                None => Step::Sent(sent),
            }
        } else {
            Step::Ask
        };
        let result = match step {
            Step::Done(result) => result,
            Step::Ask | Step::Sent(_) | Step::Early(_) | Step::Failed(_) => {
                Box::pin(self.go_on(&mut decision, step)).await
            }
        };
        if let Ok(answer) = &result {
            self.count(answer);
        }
        result
    }

    fn count(&mut self, answer: &Answer) {
        // A rejection with a local pause is the client's own.
        if answer.is_usable() && self.local_pause.is_none() {
            self.shortage_since = None;
            let shared = &self.owner.shared;
            shared.shard_table.usable_answer(self.shard());
        }
        let mut counts = lock(&self.owner.shared.counts);
        match answer {
            Answer::Admitted(guard) if guard.is_ungated() || guard.is_refill() => {}
            Answer::Admitted(_) => counts.admitted += 1,
            Answer::Deferred(deferral) => {
                counts.deferred += 1;
                counts.deferred_locally += u64::from(deferral.is_local());
                self.next_try = match deferral.origin {
                    Origin::Cluster | Origin::Overloaded => NextTry::New,
                    Origin::LateAnswer | Origin::NoAnswer | Origin::LocalShare => NextTry::Repeated,
                };
            }
            // The calls of a rejected prepaid ask go on to ask singly, so none of them is rejected yet.
            Answer::Rejected(_) if self.call.is_for_many() => {}
            Answer::Rejected(_) => counts.rejected += 1,
        }
    }

    async fn go_on(
        &mut self,
        decision: &mut DecisionState,
        mut step: Step,
    ) -> Result<Answer, Error> {
        self.waits_since.get_or_insert(decision.started_at);
        loop {
            step = match step {
                Step::Ask => self.ask_in_turn(decision).await,
                Step::Sent(sent) => self.await_answer(decision, sent).await,
                Step::Early(grant) => {
                    decision.end_turn();
                    self.await_start(*grant).await
                }
                Step::Failed(failure) => self.retry(decision, failure).await,
                Step::Done(result) => return result,
            };
        }
    }

    async fn ask_in_turn(&mut self, decision: &mut DecisionState) -> Step {
        let (shard, now) = (self.shard(), Instant::now());
        (decision.shard, decision.asked_at) = (shard, now);
        let outlook = self.owner.shared.shard_table.outlook(shard, now);
        if let Some(since) = outlook.out_since {
            return Step::Done(self.decide_by_mode(shard, since));
        }
        let may_ask = decision.has_turn && outlook.pauses.end_for(self.standing(), now).is_none();
        if outlook.limits_asks && !may_ask && self.owner.has_background() {
            decision.end_turn();
            return Box::pin(self.wait_in_line(decision, &outlook)).await;
        }
        self.ask(decision, &outlook).await
    }

    /// Records what a failed try means for the shard's silence. True if the mode decides from now on.
    fn note_silence(&self, decision: &mut DecisionState, failure: &Failure, now: Instant) -> bool {
        let (shared, shard, asked_at) = (&self.owner.shared, decision.shard, decision.asked_at);
        decision.silent_since = match failure.cause {
            // A refusal by a node that does not lead counts as a missing answer only if no leader is found.
            Cause::NotLeader(_) => Some(decision.silent_since.unwrap_or(asked_at)),
            Cause::Silent(_) => {
                let since = decision.silent_since.unwrap_or(asked_at);
                if self.missed(shard, since, now) {
                    return true;
                }
                Some(since)
            }
            // A full node says nothing about the shard: this neither begins nor ends a silence.
            Cause::Full
                if (shared.shard_table).with(shard, |it| it.breaker.silent_since().is_some())
                    && self.missed(shard, asked_at, now) =>
            {
                return true;
            }
            Cause::CutShort | Cause::Full => decision.silent_since,
            // Only a liveness check can tell whether the shard is merely slow, and with zero there is none.
            Cause::Expired if !shared.options.ungated_after.is_zero() => {
                shared.shard_table.expired(shard, now);
                if self.missed(shard, asked_at, now) {
                    return true;
                }
                None
            }
            Cause::WindowTooShort
            | Cause::Late
            | Cause::Stale
            | Cause::Overloaded
            | Cause::Expired
            | Cause::Crowd(_)
            | Cause::Shortage
            | Cause::Untrusted
            | Cause::Unconfirmed(_)
            | Cause::Fault(_) => None,
        };
        false
    }

    /// Records a try that has failed, and pauses until the next one or gives up.
    async fn retry(&mut self, decision: &mut DecisionState, failure: Failure) -> Step {
        let (shared, shard, now) = (&self.owner.shared, decision.shard, Instant::now());
        if self.note_silence(decision, &failure, now) {
            return Step::Ask;
        }
        decision.was_redirected |= matches!(failure.cause, Cause::NotLeader(_));
        if failure.cause != Cause::CutShort || decision.failure.is_none() {
            decision.failure = Some(failure.clone());
        }
        // An ask whose answer cannot come in time would only be held against the node.
        let answered_at = now + shared.shard_table.latency(shard, |it| it.shortest());
        let remaining = decision.until.saturating_duration_since(answered_at);
        let jitter = shared.rng.jitter();
        let next = decision.retries.after(&failure, remaining, jitter);
        let is_unserved = decision.silent_since.is_some()
            || matches!(failure.cause, Cause::Crowd(_) | Cause::Full);
        if next == Some(Duration::ZERO) {
            decision.has_turn = true;
        } else if is_unserved {
            let next_at = now + next.unwrap_or(BACKOFF_MIN);
            shared.shard_table.search(shard, next_at, now);
        }
        let Some(pause) = next else {
            return Step::Done(self.give_up(shard, decision));
        };
        if !pause.is_zero() {
            decision.end_turn();
        }
        let may_retry = |it: &mut ShardRecord| !it.backoff.is_backing_off(now) && it.budget.spend();
        if decision.retries.costs(&failure) && !shared.shard_table.with(shard, may_retry) {
            lock(&shared.counts).retries_withheld += 1;
            return Step::Done(self.give_up(shard, decision));
        }
        lock(&shared.counts).retries += 1;
        tokio::time::sleep(pause).await;
        Step::Ask
    }

    /// `at`, or the deadline if that comes first.
    fn or_deadline(&self, at: Instant) -> Instant {
        self.deadline_at.map_or(at, |deadline| deadline.min(at))
    }

    /// When the time of a decision is used up. A caller that waits in this process anyway has no slot to free, and can be patient.
    pub(super) fn decide_by(&self, started_at: Instant, outlook: &Outlook) -> Instant {
        let needed = match self.paced_by {
            PacedBy::Driver => outlook.forecast.per_decision.max(outlook.patience),
            PacedBy::Caller => outlook.forecast.per_decision,
        };
        self.or_deadline(started_at + self.owner.shared.options.answer_within.given(needed))
    }

    pub(super) fn shard(&self) -> ShardKey {
        self.shard
            .or_else(|| self.owner.shared.shard_of(&self.call.target))
    }
}
