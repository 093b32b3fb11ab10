//! One ask and its answer.
//!
//! Every send takes the next ask number. Answers to older numbers are never read: their futures are dropped before the
//! next ask is sent.

use super::decision::DecisionState;
use super::granted::Exchange;
use super::{AttemptDriver, NextTry};
use crate::call::answer::{Deferral, RejectReason, Rejection};
use crate::call::lateness::given_us;
use crate::clock::Moment;
use crate::routing::shard_table::ShardKey;
use crate::transport::connections::Timed;
use crate::transport::failure::{Cause, Failure, Silence};
use crate::transport::rpc::Ask;
use crate::{Answer, Error};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::frame::{AskAnswer, AskNumbers, Decision};
use weir_proto::region::next_stride;
use weir_proto::v1;

/// The result of one try.
#[expect(clippy::large_enum_variant, reason = "most tries end with a guard")]
pub(super) enum Step {
    Done(Answer),
    Failed(Failure),
    /// The routes were fetched; nothing was asked yet.
    Routed,
}

impl AttemptDriver {
    /// Sends the next ask, or first fetches the routes.
    pub(super) async fn ask(
        &mut self,
        shard: ShardKey,
        decision: &mut DecisionState,
        now: Instant,
    ) -> Result<Step, Error> {
        let shared = self.owner.shared.clone();
        let remaining = decision.until.saturating_duration_since(now);
        if remaining.is_zero() {
            return Ok(Step::Failed(Failure::cut_short(remaining)));
        }
        let forecast = shared.shard_table.forecast(shard);
        let window = forecast.window.max(self.window_min);
        let mut timeout = shared
            .options
            .try_timeout
            .given(forecast.per_try.max(window));
        if shared.shard_table.is_backing_off(shard, now) {
            // This decision has only one try: give a slow node time to answer.
            timeout = timeout.saturating_mul(2);
        }
        let timeout = timeout.min(remaining);
        if decision.counted_for.replace(shard) != Some(shard) && self.next_try == NextTry::New {
            shared.shard_table.count_try(shard);
        }
        let sent = match shard {
            None => match Box::pin(shared.learn_routes(timeout)).await {
                Ok(()) => {
                    // Now the distance is known.
                    decision.until = self.decide_by(decision.started_at);
                    return Ok(Step::Routed);
                }
                Err(failure) => Err(failure),
            },
            Some(_) => {
                let request = Ask {
                    numbers: self.next_ask(window)?,
                    call: self.call.clone(),
                };
                let node = shared.node_serving::<Ask>(shard);
                shared.counters.asks.add(1);
                let sent = shared
                    .send_timed(shard, &node, &request, now, timeout)
                    .await;
                sent.inspect_err(|failure| shared.ask_failed(shard, &node, failure))
            }
        };
        match sent {
            Ok(timed) => self.handle_answer(shard, window, timed).await,
            Err(failure) => {
                if shard.is_some() && failure.cause == Cause::Silent(Silence::Timeout) {
                    shared
                        .shard_table
                        .latency(shard, |it| it.timed_out(timeout));
                }
                if shard.is_some() && failure.may_have_happened {
                    self.state.doubted();
                }
                Ok(Step::Failed(failure))
            }
        }
    }

    fn next_ask(&mut self, window: Duration) -> Result<AskNumbers, Error> {
        // Another holder of a ticket would send the same number, which the leader has to know as a duplicate. It would not
        // if a branch had asked with a lower one.
        let next = if self.state.is_private() && self.owner.shared.options.region.is_some() {
            next_stride(self.ticket.ask)
        } else {
            self.ticket.ask.checked_add(1)
        };
        let ask = next.ok_or_else(|| Error::Invalid {
            message: "the ticket has no ask numbers left: start again without it".to_owned(),
        })?;
        self.ticket.ask = ask;
        let left = self
            .deadline_at
            .map(|at| at.saturating_duration_since(Instant::now()).as_micros());
        Ok(AskNumbers {
            attempt: self.ticket.attempt,
            ask,
            // Zero would mean no deadline.
            deadline_us: left.map_or(0, |us| {
                let us = u64::try_from(us).unwrap_or(u64::MAX);
                us.clamp(1, CALLER_DURATION_MAX)
            }),
            wake: self.waiting.is_some(),
            answer_within_us: given_us(window),
        })
    }

    async fn handle_answer(
        &mut self,
        shard: ShardKey,
        wanted: Duration,
        timed: Timed<AskAnswer>,
    ) -> Result<Step, Error> {
        let (asked_at, answer) = (timed.handed_at, timed.answer);
        let received_at = Moment::now();
        let took = received_at.at_most_since(asked_at);
        let shard_table = &self.owner.shared.shard_table;
        let sample = shard_table.latency(shard, |it| {
            it.home_within(Duration::from_micros(answer.home_within_us));
            it.answered(took)
        });
        self.owner
            .note_policy(&self.call.target, answer.policy_version);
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
                    sample,
                };
                self.use_grant(exchange, admitted).await
            }
            Some(Decision::Deferred(deferred)) => {
                self.state.deferred();
                Ok(Step::Done(Answer::Deferred(Deferral::decided(
                    deferred,
                    self.ticket,
                ))))
            }
            Some(Decision::Rejected(rejected)) => Ok(self.handle_rejection(rejected)),
            None => Err(Error::Internal {
                message: "answer without a decision".to_owned(),
            }),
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
                self.owner.shared.counters.stale_answers.add(1);
                if self.state.is_unconfirmed() {
                    // The ticket was used since: by an earlier run of the work, which may have sent the call.
                    self.start_new_attempt();
                }
                return Step::Failed(Failure::new(Cause::Stale, rejected.message));
            }
        };
        self.state.handed_over();
        Step::Done(Answer::Rejected(Rejection::decided(reason, rejected)))
    }
}
