//! Calls that the cluster did not answer: the client defers them itself, or leaves them to the mode.

use super::decision::DecisionState;
use super::state::Cleanup;
use super::{AttemptDriver, LocalPause, PacedBy};
use crate::background::BackgroundJobKind;
use crate::call::answer::{Deferral, Origin, Rejection};
use crate::limits::{BACKOFF_MIN, FULL_PAUSE_MAX, LOCAL_RETRY_MAX, RETRY_IN_MAX, SHORTAGE_WAIT};
use crate::lock::lock;
use crate::routing::shard_table::ShardKey;
use crate::transport::failure::Cause;
use crate::{Answer, Error};
use std::time::Duration;
use tokio::time::Instant;

/// The released name of this module in log filters.
pub(super) const LOG: &str = "weir_client::attempt::unanswered";

impl AttemptDriver {
    /// Ends a decision without a usable answer: its time or retries are used up, or retrying will not help.
    pub(super) fn give_up(
        &mut self,
        shard: ShardKey,
        decision: &DecisionState,
    ) -> Result<Answer, Error> {
        let shared = self.owner.shared.clone();
        let now = Instant::now();
        let Some(failure) = &decision.failure else {
            // The call has not had its turn to ask.
            let is_searching = shared.shard_table.outlook(shard, now).is_searching;
            let origin = if is_searching {
                Origin::NoAnswer
            } else {
                Origin::Overloaded
            };
            return Ok(self.back_off(shard, origin, Duration::ZERO));
        };
        if failure.cause != Cause::CutShort && failure.is_wasted() {
            (shared.shard_table).with(shard, |it| it.backoff.wasted(decision.started_at, now));
        }
        let named = failure.retry_in.unwrap_or_default();
        match &failure.cause {
            Cause::Fault(error) => {
                if !failure.may_have_happened && self.ticket.ask <= 1 {
                    // The first ask was refused: the attempt has nothing that could be cancelled.
                    self.state.cleaned_up_by(Cleanup::Caller);
                }
                Err(Error::clone(error))
            }
            // A leader whose certificate has expired is soon replaced.
            Cause::Untrusted if decision.was_redirected => self.wait_out(shard, &failure.message),
            Cause::Untrusted | Cause::Unconfirmed(_) => Err(failure.clone().into_error()),
            Cause::Overloaded | Cause::Expired | Cause::Crowd(Duration::ZERO) => {
                Ok(self.back_off(shard, Origin::Overloaded, named))
            }
            Cause::Crowd(wait) => Ok(self.back_off_within(shard, Origin::Overloaded, named, *wait)),
            Cause::Full => {
                let rng = &shared.rng;
                let longest = rng.between(FULL_PAUSE_MAX / 4, FULL_PAUSE_MAX);
                Ok(self.back_off_within(shard, Origin::Overloaded, Duration::ZERO, longest))
            }
            Cause::Shortage => self.wait_out(shard, &failure.message),
            Cause::Stale => {
                self.state.handed_over();
                Ok(Answer::Rejected(Rejection::taken_over()))
            }
            Cause::WindowTooShort => {
                // The next ask would undo the grant and keep the place, but only if it comes.
                if self.paced_by == PacedBy::Caller || self.deadline_at == Some(decision.until) {
                    self.cancel_later(BackgroundJobKind::Cancel);
                }
                Ok(self.defer_locally(Origin::LateAnswer, BACKOFF_MIN))
            }
            Cause::Late => {
                if shared.shard_table.should_warn_late(shard, now) {
                    tracing::warn!(target: LOG, target_name = %self.call.target, "{}: discarded", failure.message);
                }
                let answer = self.back_off(shard, Origin::LateAnswer, Duration::ZERO);
                self.return_grant_before(&answer);
                Ok(answer)
            }
            Cause::NotLeader(_) | Cause::Silent(_) | Cause::CutShort => {
                if let Some(since) = decision.silent_since {
                    self.missed(shard, since, now);
                }
                if let Some(since) = shared.shard_table.with(shard, |it| it.breaker.needed(now)) {
                    return self.decide_by_mode(shard, since);
                }
                Ok(self.back_off(shard, Origin::NoAnswer, Duration::ZERO))
            }
        }
    }

    /// Defers the call whatever the mode, or refuses it if that has gone on for too long.
    fn wait_out(&mut self, shard: ShardKey, why: &str) -> Result<Answer, Error> {
        let waited = self
            .shortage_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        if waited >= SHORTAGE_WAIT.max(self.owner.shared.options.ungated_after) {
            self.shortage_since = None;
            return Err(self.refuse(why));
        }
        Ok(self.back_off(shard, Origin::NoAnswer, Duration::ZERO))
    }

    /// Defers the call by the shard's current backoff, and at least until its pause for overload is over.
    fn back_off(&mut self, shard: ShardKey, origin: Origin, at_least: Duration) -> Answer {
        self.back_off_within(shard, origin, at_least, Duration::MAX)
    }

    fn back_off_within(
        &mut self,
        shard: ShardKey,
        origin: Origin,
        at_least: Duration,
        at_most: Duration,
    ) -> Answer {
        let now = Instant::now();
        let pauses = (self.owner.shared.shard_table).with(shard, |it| it.window.pauses);
        let paused_for = pauses.end_for(self.standing(), now).unwrap_or(now) - now;
        let at_least = at_least.max(paused_for).min(RETRY_IN_MAX);
        self.pause_locally(shard, now + at_least);
        let pause = self.owner.shared.shard_table.pause(shard, now);
        self.defer_locally(origin, at_least.max(pause.min(at_most)))
    }

    /// Returns a late grant if the next ask, which would undo it, is some time off: others can use the capacity
    /// meanwhile. Sent only once; if it is lost, the next ask undoes the grant.
    fn return_grant_before(&self, answer: &Answer) {
        if let Answer::Deferred(deferral) = answer
            && deferral.retry_in > LOCAL_RETRY_MAX
        {
            self.cancel_later(BackgroundJobKind::CancelOnce);
        }
    }

    /// Notes that the client has chosen the next pause itself. Nothing ends it before `not_before`.
    pub(super) fn pause_locally(&mut self, shard: ShardKey, not_before: Instant) {
        self.local_pause = Some(LocalPause { shard, not_before });
    }

    pub(super) fn defer_locally(&mut self, origin: Origin, retry_in: Duration) -> Answer {
        self.state.handed_over();
        Answer::Deferred(Deferral::local(origin, retry_in, self.ticket))
    }

    /// Records an unanswered ask. True if the mode decides from now on.
    pub(super) fn missed(&self, shard: ShardKey, since: Instant, now: Instant) -> bool {
        let shared = &self.owner.shared;
        // A decision that seems to wait longer was stopped with its process, and its timeouts are over before the
        // answers are read.
        let answer_within = shared.answer_within(shared.shard_of(&self.call.target));
        let earliest = now.checked_sub(answer_within.max(shared.options.patience()));
        let since = earliest.map_or(since, |earliest| since.max(earliest));
        if !self.owner.has_background() {
            // Nothing can make a liveness check.
            (shared.shard_table).with(shard, |it| it.breaker.confirm(now, now));
        }
        let out = (shared.shard_table).missed(shard, since, now, || self.call.ask());
        if out {
            // The background task starts probing.
            shared.wake_background.notify_one();
        }
        out
    }

    pub(super) fn refuse(&self, why: &str) -> Error {
        lock(&self.owner.shared.counts).refused += u64::from(!self.is_refill);
        Error::Unavailable {
            message: why.to_owned(),
            may_have_happened: self.state.is_in_doubt(),
        }
    }
}
