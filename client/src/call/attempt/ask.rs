//! One ask and its answer.
//!
//! Every send takes the next ask number. Answers to older numbers are never read: their calls are dropped before the
//! next ask is sent.

use super::decision::DecisionState;
use super::granted::{ArrivedGrant, Exchange};
use super::{AttemptDriver, NextTry};
use crate::call::answer::{Deferral, RejectReason, Rejection};
use crate::call::lateness::given_us;
use crate::clock::{Moment, micros};
use crate::limits::TRY_STRETCH_MAX;
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::routing::shard_table::Outlook;
use crate::routing::window::Standing;
use crate::transport::connections::{Sending, Try};
use crate::transport::failure::{Cause, Failure, Silence};
use crate::transport::rpc::Ask;
use crate::transport::session::Timed;
use crate::{Answer, Error};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::frame::{AskAnswer, AskNumbers, Decision};
use weir_proto::region::next_stride;
use weir_proto::v1;

/// The next step of a decision.
pub(super) enum Step {
    /// Ask, unless the mode decides or it is another call's turn.
    Ask,
    /// Wait for an answer.
    Sent(SentAsk),
    /// Sleep until a grant starts.
    Early(Box<ArrivedGrant>),
    /// Retry, or give up.
    Failed(Failure),
    Done(Result<Answer, Error>),
}

/// An ask on its way.
pub(super) struct SentAsk {
    pub(super) sending: Sending,
    pub(super) node: Address,
    /// The reply window that the ask requests.
    pub(super) window: Duration,
    request: Ask,
    timeout: Duration,
    /// The number of the attempt's ask before this one.
    previous: u32,
}

impl AttemptDriver {
    /// Sends the next ask, or first fetches the routes.
    pub(super) async fn ask(&mut self, decision: &mut DecisionState, outlook: &Outlook) -> Step {
        if decision.until <= decision.asked_at {
            return Step::Failed(Failure::cut_short(Duration::ZERO));
        }
        if decision.shard.is_some() {
            return match self.send_ask(decision, outlook) {
                Ok(sent) => Step::Sent(sent),
                Err(error) => Step::Done(Err(error)),
            };
        }
        let (_, timeout) = self.begin_try(decision, outlook);
        if let Err(failure) = Box::pin(self.owner.shared.learn_routes(timeout)).await {
            if failure.cause == Cause::Overloaded {
                let shard_table = &self.owner.shared.shard_table;
                shard_table.refused(None, Standing::New, failure.retry_in, Instant::now());
            }
            return Step::Failed(failure);
        }
        decision.end_turn();
        // Now the distance is known.
        let outlook = (self.owner.shared.shard_table).outlook(self.shard(), Instant::now());
        decision.until = self.decide_by(decision.started_at, &outlook);
        Step::Ask
    }

    /// Counts a try for the retry budget. Returns the reply window to ask for, and the timeout.
    fn begin_try(&self, decision: &mut DecisionState, outlook: &Outlook) -> (Duration, Duration) {
        let (shared, shard) = (&self.owner.shared, decision.shard);
        if decision.counted_for.replace(shard) != Some(shard) && self.next_try == NextTry::New {
            shared.shard_table.with(shard, |it| it.budget.earn());
        }
        let window = outlook.forecast.window.max(self.window_min);
        let mut needed = outlook.forecast.per_try.max(window);
        // A call that has waited may have been woken by the end of its session, which is reason enough to look elsewhere soon.
        let has_lost_node = self.ticket.ask > 0
            && (shared.connections).has_lost_session(&shared.node_serving::<Ask>(shard));
        if !has_lost_node {
            needed = needed.max(outlook.patience);
        }
        let mut timeout = shared.options.try_timeout.given(needed);
        if outlook.is_backing_off {
            // This decision has only one try: give a slow node time to answer.
            timeout = timeout.saturating_mul(2);
        }
        let remaining = decision.until.saturating_duration_since(decision.asked_at);
        let timeout = timeout.min(remaining);
        if outlook.is_strained {
            // The times of an overloaded shard cannot be foreseen, and it must not have to replace a late grant.
            return (window.max(timeout.min(TRY_STRETCH_MAX)), timeout);
        }
        (window, timeout)
    }

    /// Sends the next ask to a shard that is known, in a decision that has time left.
    pub(super) fn send_ask(
        &mut self,
        decision: &mut DecisionState,
        outlook: &Outlook,
    ) -> Result<SentAsk, Error> {
        let (window, timeout) = self.begin_try(decision, outlook);
        let previous = self.ticket.ask;
        let request = Ask {
            numbers: self.next_ask(window)?,
            call: self.call.clone(),
        };
        let shared = &self.owner.shared;
        let node = shared.node_serving::<Ask>(decision.shard);
        lock(&shared.counts).asks += 1;
        let at = Try {
            node: &node,
            sent_at: decision.asked_at,
            timeout,
        };
        Ok(SentAsk {
            sending: shared.connections.begin(at, &request),
            node,
            window,
            request,
            timeout,
            previous,
        })
    }

    /// Waits until an ask is answered or has failed.
    pub(super) async fn await_answer(&mut self, decision: &DecisionState, sent: SentAsk) -> Step {
        let (shard, asked_at) = (decision.shard, decision.asked_at);
        let (shared, node, timeout) = (&self.owner.shared, &sent.node, sent.timeout);
        let straggler = sent.sending.straggler();
        let at = Try {
            node,
            sent_at: asked_at,
            timeout,
        };
        let answer = tokio::select! {
            biased;
            answer = shared.connections.finish(sent.sending, at, &sent.request) => answer,
            // Tries that began in a silence may be long, and must not delay the mode.
            () = shared.shard_table.until_out(shard), if decision.slot.is_some() => {
                self.state.mark_in_doubt();
                return Step::Ask;
            }
        };
        let failure = match answer {
            Ok(timed) => return self.handle_answer(decision, node, sent.window, timed),
            Err(failure) => shared.judge::<Ask>(shard, at, failure),
        };
        shared.note_failure(shard, &failure);
        shared.ask_failed(shard, node, &failure);
        let is_refused = matches!(failure.cause, Cause::Overloaded | Cause::Expired);
        let timed_out = [Cause::Silent(Silence::Timeout), Cause::Expired].contains(&failure.cause);
        let is_silent = matches!(failure.cause, Cause::Silent(_) | Cause::Crowd(_));
        if timed_out || (is_silent && asked_at.elapsed() >= timeout) {
            (shared.shard_table).latency(shard, |it| it.timed_out(timeout));
        }
        if let Some(straggler) = &straggler {
            shared.follow(shard, node, self.standing(), straggler);
        }
        if is_refused {
            shared.ask_refused(shard, node, self.standing(), failure.retry_in);
        } else if failure.is_fault() && failure.is_answer() {
            shared.shard_table.decided(shard, Instant::now());
        }
        if failure.may_have_happened {
            self.state.mark_in_doubt();
        } else if is_refused && self.refused_up_to == sent.previous {
            self.refused_up_to = self.ticket.ask;
        }
        Step::Failed(failure)
    }

    fn next_ask(&mut self, window: Duration) -> Result<AskNumbers, Error> {
        // Another holder of a ticket would send the same number, which the leader has to know as a duplicate. It would not
        // if a branch had asked with a lower one.
        let next = if self.state.is_private() && self.owner.shared.options.region.is_some() {
            next_stride(self.ticket.ask)
        } else {
            self.ticket.ask.checked_add(1)
        };
        let ask = next.ok_or_else(|| {
            Error::invalid("the ticket has no ask numbers left: start again without it")
        })?;
        self.ticket.ask = ask;
        let left = (self.deadline_at).map(|at| at.saturating_duration_since(Instant::now()));
        Ok(AskNumbers {
            attempt: self.ticket.attempt,
            ask,
            // Zero would mean no deadline.
            deadline_us: left.map_or(0, |left| micros(left).clamp(1, CALLER_DURATION_MAX)),
            wake: self.waiting.is_some(),
            answer_within_us: given_us(window),
        })
    }

    /// Goes on with the answer of `node` to an ask for the reply window `wanted`.
    pub(super) fn handle_answer(
        &mut self,
        decision: &DecisionState,
        node: &Address,
        wanted: Duration,
        timed: Timed<AskAnswer>,
    ) -> Step {
        let (shard, asked_at, answer) = (decision.shard, timed.handed_at, timed.answer);
        let received_at = Moment::now();
        let took = received_at.at_most_since(asked_at);
        let shard_table = &self.owner.shared.shard_table;
        let sample = shard_table.latency(shard, |it| {
            it.home_within(Duration::from_micros(answer.home_within_us));
            it.answered(took)
        });
        self.owner.shared.answered(node, true);
        shard_table.decided(shard, received_at.instant());
        self.owner.note_policy(&self.call, answer.policy_version);
        if let Some(decision) = &answer.decision {
            self.note_decision(decision, asked_at.instant());
        }
        match answer.decision {
            Some(Decision::Admitted(admitted)) => {
                self.state.confirmed();
                let exchange = Exchange {
                    shard,
                    wanted,
                    asked_at,
                    received_at,
                    took,
                    sample,
                };
                self.use_grant(exchange, admitted)
            }
            Some(Decision::Deferred(deferred)) => {
                self.state.deferred();
                let deferral = Deferral::decided(deferred, self.ticket);
                self.place_ends_at = asked_at.instant().checked_add(deferral.place_until);
                Step::Done(Ok(Answer::Deferred(deferral)))
            }
            Some(Decision::Rejected(rejected)) => self.handle_rejection(rejected),
            None => Step::Done(Err(Error::internal("answer without a decision"))),
        }
    }

    fn handle_rejection(&mut self, rejected: v1::Rejected) -> Step {
        let reason = match rejected.reason() {
            v1::RejectReason::NeverFits => RejectReason::NeverFits,
            v1::RejectReason::QueueFull => RejectReason::QueueFull,
            v1::RejectReason::TenantQueueFull => RejectReason::TenantQueueFull,
            v1::RejectReason::Deadline => RejectReason::Deadline,
            v1::RejectReason::IdConflict => RejectReason::IdConflict,
            v1::RejectReason::Unspecified => RejectReason::Other,
            v1::RejectReason::Stale => {
                lock(&self.owner.shared.counts).stale_answers += 1;
                if self.state.is_unconfirmed() {
                    // The ticket was used since: by an earlier run of the work, which may have sent the call.
                    self.start_new_attempt();
                }
                return Step::Failed(Failure::new(Cause::Stale, rejected.message));
            }
        };
        self.state.handed_over();
        Step::Done(Ok(Answer::Rejected(Rejection::decided(reason, rejected))))
    }
}
