//! Requests other than asks: sent to whichever node is in charge, until they are answered.

use super::Shared;
use crate::Error;
use crate::limits::{HINTS_IN_A_ROW_MAX, MOVE_AFTER_MAX, PROBE_MIN, RETRY_MAX, TRY_STRETCH_MAX};
use crate::lock::lock;
use crate::options::Timeout;
use crate::routing::shard_table::ShardKey;
use crate::transport::connections::Try;
use crate::transport::failure::{Cause, Failure};
use crate::transport::retry::RetryState;
use crate::transport::rpc::{Rpc, Tried};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::{ShardId, TargetName};
use weir_proto::v1::ReleaseRequest;

/// Where a request goes.
#[derive(Clone, Debug)]
pub(crate) enum Destination {
    /// The leader of a target's shard.
    Target(TargetName),
    /// The leader of a shard.
    Shard(ShardId),
    /// Any node.
    Any,
}

/// Makes one try with `send`, and a further one at once for each hint to a leader.
pub(crate) async fn follow_hints<A, F: Future<Output = Result<A, Failure>>>(
    send: impl Fn() -> F,
) -> Result<A, Failure> {
    for _ in 0..HINTS_IN_A_ROW_MAX {
        match send().await {
            Err(failure) if matches!(failure.cause, Cause::NotLeader(Some(_))) => {}
            sent => return sent,
        }
    }
    send().await
}

impl Shared {
    /// Sends a request to a target's leader until it is answered, [`RETRY_MAX`] passes, the retry budget is used up or the request
    /// turns out to be wrong. Only for requests that may be repeated.
    ///
    /// Requests that must arrive ([`Rpc::MUST_ARRIVE`]) are retried without budget too, but with twice the
    /// timeout each time: a node that is merely slow has time to answer, and there are at most a dozen such
    /// sends.
    pub(crate) async fn deliver<R: Rpc>(
        &self,
        target: &TargetName,
        message: &R,
    ) -> Result<R::Answer, Error> {
        let leader = Destination::Target(target.clone());
        let until = Instant::now() + RETRY_MAX;
        let sent = self.deliver_on(&leader, message, self.options.try_timeout, until, false);
        sent.await.map_err(Failure::into_error)
    }

    /// Like [`Shared::deliver`], until `until`; `again` if the request was sent before. The failure is that of the last try, and
    /// may have happened if any try may have.
    pub(crate) async fn deliver_on<R: Rpc>(
        &self,
        destination: &Destination,
        message: &R,
        try_timeout: Timeout,
        until: Instant,
        again: bool,
    ) -> Tried<R> {
        let mut retries = RetryState::new(R::PURPOSE);
        let mut may_have_happened = again;
        let mut counted_for = None;
        let mut reason = None;
        let mut factor = 1_u32;
        let is_patient = R::MUST_ARRIVE && !R::IS_URGENT;
        let least = is_patient.then(|| self.options.patience());
        if again && !self.shard_table.spend_retry(self.shard_at(destination)) {
            factor = factor.saturating_mul(2);
        }
        loop {
            let shard = self.shard_at(destination);
            if counted_for.replace(shard) != Some(shard) && !again {
                self.shard_table.with(shard, |it| it.budget.earn());
            }
            let remaining = until.saturating_duration_since(Instant::now());
            let timeout = self.stretched(try_timeout, shard).saturating_mul(factor);
            let timeout = timeout.max(least.unwrap_or_default()).min(remaining);
            let mut failure = match self.send_to(destination, message, timeout).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            may_have_happened |= failure.may_have_happened;
            if failure.cause == Cause::CutShort {
                // A try that was cut short says less than the try before it.
                failure.message = reason.take().unwrap_or(failure.message);
            }
            let remaining = until.saturating_duration_since(Instant::now());
            let mut next = retries.after(&failure, remaining, self.rng.jitter());
            if next.is_some() && retries.costs(&failure) && !self.shard_table.spend_retry(shard) {
                if R::MUST_ARRIVE {
                    factor = factor.saturating_mul(2);
                } else {
                    lock(&self.counts).retries_withheld += 1;
                    failure.message += "; not sent again, the retry budget is used up";
                    next = None;
                }
            }
            if let Some(pause) = next {
                sleep(pause).await;
            }
            // A timer can end late. A try without any time would take effect, and yet count as failed.
            if next.is_none() || Instant::now() >= until {
                failure.may_have_happened = may_have_happened;
                return Err(failure);
            }
            lock(&self.counts).retries += 1;
            reason = Some(failure.message);
        }
    }

    /// Like [`Shared::deliver_on`], for a release that no caller waits for. If the client had to wait in a crowd, its
    /// time begins again when that wait ends: too little would be left to find the leader. The cluster may have
    /// forgotten an earlier try by then, but also its grant, so that no release counts twice.
    pub(crate) async fn deliver_release(
        &self,
        destination: &Destination,
        release: &ReleaseRequest,
        until: Instant,
        again: bool,
    ) -> Result<(), Failure> {
        let timeout = self.options.try_timeout;
        let deliver = |until, again| self.deliver_on(destination, release, timeout, until, again);
        let renewed = || match self.crowd_wait_ends_at() {
            Some(at) => (at + RETRY_MAX).clamp(until, until + MOVE_AFTER_MAX),
            None => until,
        };
        let first = renewed();
        let answer = match deliver(first, again).await {
            Ok(answer) => answer,
            Err(failure) if failure.is_fault() || renewed() <= first => return Err(failure),
            Err(_) => deliver(renewed(), true).await?,
        };
        self.ignored_names.note(release, &answer);
        Ok(())
    }

    /// The shard of a destination, if known.
    fn shard_at(&self, destination: &Destination) -> ShardKey {
        match destination {
            Destination::Any => None,
            Destination::Shard(shard) => Some(*shard),
            Destination::Target(target) => self.shard_of(target),
        }
    }

    /// Sends a request to its destination once.
    pub(crate) async fn send_to<R: Rpc>(
        &self,
        destination: &Destination,
        message: &R,
        timeout: Duration,
    ) -> Tried<R> {
        if matches!(destination, Destination::Target(_)) && self.shards().is_none() {
            Box::pin(self.learn_routes(timeout)).await?;
        }
        let shard = self.shard_at(destination);
        let address = self.node_serving::<R>(shard);
        let at = Try::at(&address, timeout);
        let sent = if R::MUST_ARRIVE && timeout > TRY_STRETCH_MAX {
            Box::pin(self.send_or_give_way(shard, at, message)).await
        } else {
            self.send(shard, at, message).await
        };
        sent.inspect_err(|failure| self.delivery_failed::<R>(shard, &address, failure))
    }

    /// Like [`Shared::send`], but gives up after the longest usual try if the client has since reached the shard in another way.
    /// A longer timeout is meant for a slow node. On a dead connection it would keep a call's slots taken and its budget reserved.
    async fn send_or_give_way<R: Rpc>(
        &self,
        shard: ShardKey,
        at: Try<'_>,
        message: &R,
    ) -> Tried<R> {
        // First polled after the request is sent, and so after its connection is made.
        let overtaken = async {
            let sent_at = Instant::now();
            let has_moved = || {
                self.node_serving::<R>(shard) != *at.node
                    || self.connections.is_newer(at.node, sent_at)
            };
            sleep(TRY_STRETCH_MAX).await;
            while self.shard_table.heard_at(shard) <= sent_at || !has_moved() {
                sleep(PROBE_MIN).await;
            }
        };
        tokio::select! {
            biased;
            sent = self.send(shard, at, message) => sent,
            () = overtaken => Err(Failure::overtaken()),
        }
    }
}
