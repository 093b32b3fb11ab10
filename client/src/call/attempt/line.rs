//! Waiting in line for a slot in the shard's [window](crate::routing::window).

use super::ask::Step;
use super::decision::DecisionState;
use super::{AttemptDriver, PacedBy};
use crate::Error;
use crate::limits::PLACE_RENEWAL_MIN;
use crate::routing::shard_table::{Outlook, ShardKey};
use crate::routing::window::{Rank, Standing};
use crate::shared::Shared;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// A call's position in line, and then its slot. Dropping it lets the next call ask.
pub(super) struct Slot {
    shared: Arc<Shared>,
    shard: ShardKey,
    rank: Rank,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let shard_table = &self.shared.shard_table;
        shard_table.update(self.shard, Instant::now(), |it| it.window.leave(self.rank));
    }
}

impl AttemptDriver {
    /// Waits until the call may ask, the mode decides, or its time is over.
    ///
    /// A caller that waits in this process anyway stays in line for as long as it takes, and its decision begins when it
    /// leaves. Any other waits only for the time of one decision.
    pub(super) async fn wait_in_line(
        &mut self,
        decision: &mut DecisionState,
        outlook: &Outlook,
    ) -> Step {
        let (shared, shard, now) = (self.owner.shared.clone(), decision.shard, Instant::now());
        let stays = self.paced_by == PacedBy::Driver && decision.failure.is_none();
        let leave_at = if stays {
            self.deadline_at.into_iter().chain(self.renew_at(now)).min()
        } else {
            // An ask whose answer cannot come in time would only add to the load.
            let answer_takes = shared.shard_table.latency(shard, |it| it.shortest());
            Some(decision.until.checked_sub(answer_takes).unwrap_or(now))
        };
        if !stays && outlook.pauses.end_for(self.standing(), now).max(Some(now)) >= leave_at {
            return Step::Done(self.give_up(shard, decision));
        }
        let since = self.waits_since.unwrap_or(now);
        let (rank, turn) = shared.shard_table.join_line(shard, self.standing(), since);
        let slot = Box::new(Slot {
            shared: shared.clone(),
            shard,
            rank,
        });
        let turn = match leave_at {
            Some(at) => timeout_at(at, turn).await.ok(),
            None => Some(turn.await),
        };
        let now = Instant::now();
        if stays && self.deadline_at.is_some_and(|at| at <= now) {
            return Step::Done(Err(Error::DeadlinePassed));
        }
        let outlook = shared.shard_table.outlook(shard, now);
        match turn {
            Some(Ok(())) => (decision.slot, decision.has_turn) = (Some(slot), true),
            // An outage has begun.
            Some(Err(_)) => decision.has_turn = false,
            None if stays => decision.has_turn = !outlook.is_searching,
            None => return Step::Done(self.give_up(shard, decision)),
        }
        if stays {
            decision.started_at = now;
            decision.until = self.decide_by(now, &outlook);
        }
        Step::Ask
    }

    pub(super) fn standing(&self) -> Standing {
        if self.has_ticket || self.place_ends_at > Some(Instant::now()) {
            Standing::Placed
        } else {
            Standing::New
        }
    }

    /// When the call asks out of turn, so that its place in the cluster's queue does not expire: after half of the time left.
    fn renew_at(&self, now: Instant) -> Option<Instant> {
        let half = self.place_ends_at?.saturating_duration_since(now) / 2;
        (half >= PLACE_RENEWAL_MIN).then(|| now + half)
    }
}
