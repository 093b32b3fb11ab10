//! When a request may ask, and when it gives up, while its shard is slow or silent.

use super::{Admitting, no_decision};
use crate::delegate::outage::Condition;
use crate::limits::{
    FAILOVER_AFTER, OUTAGE_NOTICED_WITHIN, PROBE_EVERY, RETRY_HINT_MAX, RETRY_WAIT_MAX,
};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1;

/// What a request is to do next.
pub(super) enum Turn {
    /// Ask now. While asks resume after a silence, this is the room that it takes until its answer.
    Ask(Option<OwnedSemaphorePermit>),
    /// There is an outage, so the mode decides.
    Outage,
}

/// What the next or the current ask has to do with the shard's retry budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// Nothing: it is the first, or the last one was answered.
    No,
    /// It has to draw on the budget, because the last ask got no decision, or its grant came too late.
    Due,
    /// It has drawn on the budget.
    Drawn,
}

impl Admitting<'_> {
    /// Waits until the request may ask.
    ///
    /// # Errors
    /// It has waited for as long as it can, or the node is stopping.
    pub(super) async fn await_turn(&mut self) -> Result<Turn, WireError> {
        let (watch, stopping) = (self.watch.clone(), &self.delegate.stopping);
        let began = Instant::now();
        let since = *self.undecided_since.get_or_insert(began);
        let give_up_at = self.give_up_at(since);
        loop {
            if stopping.is_cancelled() {
                return Err(WireError::new(Reason::Stopping, "the node is stopping"));
            }
            let (changed, condition) = (watch.changed(), watch.review());
            if condition == Condition::Out {
                return Ok(Turn::Outage);
            }
            if condition == Condition::Silent && self.waits_for_probe() {
                // The window takes the place of the budget.
                self.retry = Retry::No;
                let woken = timeout_at(give_up_at, stopping.run_until_cancelled(changed));
                woken.await.map_err(|_| self.undecided())?;
            } else if let Some(entered) = watch.resumption() {
                self.retry = Retry::No;
                let entered = timeout_at(give_up_at, stopping.run_until_cancelled(entered));
                if let Some(room) = entered.await.map_err(|_| self.undecided())?.flatten() {
                    return Ok(Turn::Ask(Some(room)));
                }
            } else if self.retry != Retry::Due {
                return Ok(Turn::Ask(None));
            } else if watch.draw_retry() {
                self.retry = Retry::Drawn;
                return Ok(Turn::Ask(None));
            } else if Instant::now() >= give_up_at {
                return Err(self.undecided());
            } else if condition == Condition::Live
                && Instant::now() >= self.wait_until.max(began + RETRY_WAIT_MAX)
            {
                return Err(self.over_budget());
            } else {
                self.pause().await;
            }
        }
    }

    /// False if an ask may be answered without the leader: by this node's branch, or with an error in the request.
    fn waits_for_probe(&self) -> bool {
        if self.last_failure.is_some() {
            return true;
        }
        let ask = v1::AdmitRequest {
            ask: 1,
            ..self.terms.clone()
        };
        let handler = &self.delegate.handler;
        handler.branches().region().is_none() && handler.vet_ask(self.caller, ask.into()).is_ok()
    }

    /// Pays the budget back if the ask that has just succeeded was a retry.
    pub(super) fn end_retry(&mut self) {
        if std::mem::replace(&mut self.retry, Retry::No) == Retry::Drawn {
            self.watch.pay_back_retry();
        }
    }

    /// When a request that has had no decision since then gives up, unless an outage lets the mode decide before that.
    pub(super) fn give_up_at(&self, since: Instant) -> Instant {
        let earliest = since + FAILOVER_AFTER;
        if self.fails_over {
            return earliest;
        }
        let noticed_at = since + self.delegate.config.ungated_after() + OUTAGE_NOTICED_WITHIN;
        let latest = noticed_at.max(self.wait_until);
        // A deadline of zero only says that the call wants no place in the queue.
        let deadline_at = self.deadline_at.filter(|at| self.arrived < *at);
        deadline_at.map_or(latest, |at| at.clamp(earliest, latest))
    }

    /// How long an ask that is sent `now` waits for its decision. The leader proposes none that it could not decide by then.
    pub(super) fn patience(&self, now: Instant) -> Duration {
        let mut patience = self.watch.patience(self.fails_over);
        if self.deadline_at.is_some() {
            let left = self.give_up_at(self.undecided_since.unwrap_or(now)) - now;
            patience = patience.min(left.max(self.watch.patience(true)));
        }
        // A branch passes no deadline on, and would defer a call that the leader then grants. That needs the cancel which
        // follows when a request is dropped.
        match self.answer_by {
            Some(by) if self.delegate.handler.branches().region().is_none() => {
                patience.min(by - now)
            }
            Some(_) | None => patience,
        }
    }

    /// The error for a request that gives up without a decision.
    pub(super) fn undecided(&self) -> WireError {
        let (shards, shard) = (&self.delegate.shards, self.watch.shard);
        // A node that cannot reach a live leader sends its caller to another node.
        let is_slow = self.last_failure != Some(Reason::NoQuorum)
            && (shards.live_at(shard)).is_some_and(|at| at.elapsed() < PROBE_EVERY);
        if !is_slow {
            return shards.blame_overload(shard, no_decision());
        }
        let message = "the target's shard has a quorum, but does not decide in time";
        WireError::new(Reason::Overloaded, message).retry_after(PROBE_EVERY)
    }

    /// The error for a request that may not ask again.
    fn over_budget(&mut self) -> WireError {
        if self.late_grants > 0 {
            self.give_up();
        }
        if self.last_failure == Some(Reason::NoQuorum) {
            return self.undecided();
        }
        let message = "too many asks to the target's shard fail or are answered too late";
        WireError::new(Reason::Overloaded, message).retry_after(RETRY_HINT_MAX)
    }
}
