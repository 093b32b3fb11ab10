//! One try at one node, and what it teaches about routes, connections and outages.

use super::Shared;
use crate::limits::{
    CROWD_MOVE_AFTER_MIN, FAIR_TRY_MIN, FULL_TRIES_OTHER_NODE, LOCAL_RETRY_MIN, PENALTY_BROKEN,
    PENALTY_TIMEOUT, STARVED_AFTER,
};
use crate::lock::lock;
use crate::options::Timeout;
use crate::routing::leaders::{Address, RoutesError};
use crate::routing::shard_table::ShardKey;
use crate::transport::connections::Try;
use crate::transport::failure::{Cause, Failure, Silence};
use crate::transport::rpc::{Rpc, Tried};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::v1::{RoutesRequest, RoutesResponse};

/// The name of this module in log filters.
pub(super) const LOG: &str = module_path!();

impl Shared {
    /// Sends one request to one node and waits for its answer until the try's time is over. Updates routes and circuit
    /// breakers by the result.
    pub(crate) async fn send<R: Rpc>(&self, shard: ShardKey, at: Try<'_>, message: &R) -> Tried<R> {
        let sent = self.send_past_breaker(shard, at, message);
        let sent = sent.await.inspect_err(|it| self.note_failure(shard, it));
        if sent.is_ok() && message.commits() && shard.is_some() {
            self.shard_table.answered(shard, Instant::now());
        }
        sent
    }

    /// Like [`Shared::send`], but an answer does not end an outage.
    pub(crate) async fn send_past_breaker<R: Rpc>(
        &self,
        shard: ShardKey,
        at: Try<'_>,
        message: &R,
    ) -> Tried<R> {
        let sent = self.connections.send(at, message).await;
        let timed = sent.map_err(|failure| self.judge::<R>(shard, at, failure))?;
        self.answered(at.node, message.commits());
        Ok(timed.answer)
    }

    /// Updates the circuit breaker after a failure that was [judged](Shared::judge).
    pub(crate) fn note_failure(&self, shard: ShardKey, failure: &Failure) {
        let now = Instant::now();
        // A client that is denied never learns the routes, and must not stay in an outage for that.
        if failure.is_answer() && (shard.is_some() || failure.is_denial()) {
            self.shard_table.answered(shard, now);
        } else if matches!(failure.cause, Cause::Crowd(_) | Cause::Overloaded)
            || (failure.cause == Cause::Full && self.connections.moves_with_crowd(now))
        {
            self.shard_table.excused(shard, now);
        }
    }

    /// Updates the routes after a try that has failed, and returns what that means for its caller.
    pub(crate) fn judge<R: Rpc>(&self, shard: ShardKey, at: Try<'_>, failure: Failure) -> Failure {
        let (address, sent_at, timeout) = (at.node, at.sent_at, at.timeout);
        // The connection has its own timer, which may fire first.
        let timed_out = failure.is_from_transport() && sent_at.elapsed() >= timeout;
        let is_in_crowd =
            || !R::IS_URGENT && self.connections.is_slowed_by_crowd(address, Instant::now());
        if !timed_out {
            if failure.cause == Cause::Silent(Silence::Timeout) && is_in_crowd() {
                return self.slowed_by_crowd(shard, address, timeout).unsent();
            }
            if let Cause::Unconfirmed(name) = &failure.cause {
                self.refusals.set(name, &failure.message, Instant::now());
            }
            return self.failed::<R>(shard, address, failure);
        }
        // The time left of a decision is always a little less than all of it.
        let options = &self.options;
        let whole = (options.try_timeout.shortest()).min(options.answer_within.shortest());
        if timeout < whole.min(FAIR_TRY_MIN).mul_f64(0.9) {
            return Failure::cut_short(timeout);
        }
        // A process that notices its timeout so late has not read its answers either, and more connections would add to its load.
        let is_starved = !R::IS_URGENT && sent_at.elapsed() >= timeout + STARVED_AFTER;
        if is_starved || is_in_crowd() {
            return self.slowed_by_crowd(shard, address, timeout);
        }
        // What is left of a delivery's time may be less than a slow shard's commits take. Blaming the leader would turn all asks away.
        let slow = self.shard_table.latency(shard, |it| it.slowness.unusual());
        let full = self.try_timeout(shard).min(self.answer_within(shard));
        let is_hasty = R::MUST_ARRIVE && timeout < full.min(slow).mul_f64(0.9);
        if is_hasty || !R::IS_URGENT && self.connections.bears_silence(at, options.patience()) {
            return Failure::timed_out(timeout).at(address);
        }
        if self.connections.unanswered(address, sent_at) {
            lock(&self.measurements).insist(address, shard);
            self.wake_background.notify_one();
        }
        let adapts = matches!(options.try_timeout, Timeout::AtLeast(_));
        // In a session, a late answer tells as much as a ping.
        if adapts && !self.connections.has_session(address) {
            self.measure(address, shard);
        }
        self.failed::<R>(shard, address, Failure::timed_out(timeout))
    }

    /// Has the background task measure the round trip to a node that did not answer, unless it did so a moment ago.
    pub(super) fn measure(&self, node: &Address, shard: ShardKey) {
        if lock(&self.measurements).timed_out(node, shard, Instant::now()) {
            self.wake_background.notify_one();
        }
    }

    pub(crate) fn answered(&self, address: &Address, has_committed: bool) {
        let mut routes = lock(&self.routes);
        routes.answered(address);
        let wants_routes = has_committed && routes.committed(address);
        drop(routes);
        if wants_routes {
            self.want_routes();
        }
        self.connections.answered(address, has_committed);
        self.branch_answered(address);
        if has_committed {
            self.refusals.clear();
        }
    }

    /// What a failure means for its caller. While the client has to wait before it leaves a node, the routes stay as they are.
    fn failed<R: Rpc>(&self, shard: ShardKey, address: &Address, failure: Failure) -> Failure {
        let wait = if !R::AT_BRANCH || R::IS_URGENT {
            None
        } else if let Cause::NotLeader(hint) = &failure.cause {
            self.connections.wait_to_leave(address, hint.as_ref())
        } else if let Cause::Silent(_) = failure.cause {
            self.connections.wait_to_leave(address, None)
        } else {
            None
        };
        match wait {
            Some(wait) => self.staying(address, failure, wait),
            None => self.learn_from(shard, address, failure),
        }
    }

    /// A failure at a node with which the client has to stay for `wait` more. In a crowd it is no sign of an outage, because no
    /// other node has been tried.
    fn staying(&self, address: &Address, failure: Failure, wait: Duration) -> Failure {
        self.note_crowd_wait(wait);
        let is_timeout = failure.cause == Cause::Silent(Silence::Timeout);
        let retry_in = if is_timeout {
            // The usual backoff applies. If the node opens no new session either, tries would only add to the crowd's work.
            self.connections.has_lost_session(address).then_some(wait)
        } else if failure.may_have_happened || failure.cause == Cause::Silent(Silence::Session) {
            // A node that took the request, or has not refused it, may be well.
            Some(LOCAL_RETRY_MIN.min(wait))
        } else if matches!(
            failure.cause,
            Cause::NotLeader(None) | Cause::Silent(Silence::Shard)
        ) {
            // The node runs, and may win the election.
            Some((wait / 2).max(CROWD_MOVE_AFTER_MIN).min(wait))
        } else {
            Some(wait)
        };
        let mut failure = failure.at(address);
        failure.retry_in = failure.retry_in.max(retry_in);
        if self.connections.is_crowded(address) {
            failure.cause = Cause::Crowd(wait);
        } else if let Cause::NotLeader(hint) = &mut failure.cause {
            *hint = None;
        }
        failure
    }

    /// A timeout that a crowd explains, at the node or in this process: the next try goes the same way, after a pause that grows, and gets more time.
    fn slowed_by_crowd(&self, shard: ShardKey, address: &Address, timeout: Duration) -> Failure {
        self.shard_table.latency(shard, |it| it.timed_out(timeout));
        self.shard_table.slowed(shard, Instant::now());
        self.note_crowd_wait(Duration::ZERO);
        Failure {
            cause: Cause::Crowd(Duration::ZERO),
            ..Failure::timed_out(timeout).at(address)
        }
    }

    /// Records that a crowd holds this client up for at least `wait` more.
    fn note_crowd_wait(&self, wait: Duration) {
        let mut ends_at = lock(&self.crowd_wait_ends_at);
        *ends_at = ends_at.max(Some(Instant::now() + wait));
    }

    /// Updates the routes after a failure.
    fn learn_from(&self, shard: ShardKey, address: &Address, mut failure: Failure) -> Failure {
        let now = Instant::now();
        let leave = |penalty| lock(&self.routes).unanswered(shard, address, penalty, now);
        let routes_stale = match &mut failure.cause {
            Cause::NotLeader(hint) => self.follow_hint(shard, address, hint),
            Cause::Silent(Silence::Shard) => {
                self.answered(address, false);
                match shard {
                    // Cut off from its peers, it may not know about a new leader.
                    Some(shard) => _ = lock(&self.routes).not_leader(shard, address, None, now),
                    None => self.pass_over(address),
                }
                true
            }
            Cause::Silent(silence) => {
                leave(match silence {
                    Silence::Node => PENALTY_BROKEN,
                    Silence::Timeout => PENALTY_TIMEOUT,
                    Silence::Session | Silence::Shard => 0,
                });
                // After a timeout the node may only be slow. If it is gone, the next one names its successor.
                *silence != Silence::Timeout || !self.connections.has_session(address)
            }
            Cause::Full => {
                // The full node may be the only one that can answer, so most clients return to it; but it may no longer
                // lead.
                let try_another = shard.is_none() || self.rng.jitter() < FULL_TRIES_OTHER_NODE;
                if try_another {
                    leave(0);
                }
                try_another
            }
            Cause::Untrusted | Cause::Unconfirmed(_) => {
                // Without a penalty: if it leads and were avoided, its shard would seem to be out.
                self.answered(address, false);
                leave(0);
                true
            }
            Cause::Shortage => {
                self.shard_table.shortage(shard, &failure.message, now);
                // The next node may be connected already, and may lead by now.
                leave(0);
                false
            }
            Cause::CutShort | Cause::Crowd(_) => false,
            Cause::Overloaded
            | Cause::Expired
            | Cause::WindowTooShort
            | Cause::Late
            | Cause::Stale
            | Cause::Fault(_) => {
                self.answered(address, false);
                false
            }
        };
        if routes_stale && shard.is_some() {
            self.want_routes();
        }
        self.branch_failed(address, &failure);
        failure.at(address)
    }

    /// Records that a node does not lead, and removes its hint unless that is to be followed at once. True if the routes may be stale.
    fn follow_hint(&self, shard: ShardKey, address: &Address, hint: &mut Option<Address>) -> bool {
        self.answered(address, false);
        let is_named_again = (hint.as_ref()).is_some_and(|it| self.connections.is_overdue(it));
        if hint.as_ref() == Some(address) {
            self.connections.misdirected(address);
        }
        if let Some(shard) = shard
            && !lock(&self.routes).not_leader(shard, address, hint.as_ref(), Instant::now())
        {
            // There is no node to ask at once. Followers name a dead leader for a while, and it would
            // not help if a whole fleet searched without a pause.
            *hint = None;
        }
        if shard.is_none() {
            self.pass_over(address);
        }
        // A node that the client has only just given up on is no news.
        !is_named_again
    }

    fn want_routes(&self) {
        self.routes_wanted.store(true, Ordering::Relaxed);
        self.wake_background.notify_one();
    }

    /// Fetches the routes from one node. Concurrent callers share one request.
    pub(crate) async fn learn_routes(&self, timeout: Duration) -> Result<(), Failure> {
        let until = Instant::now() + timeout;
        let known = self.shards().is_some();
        let turn = tokio::time::timeout_at(until, self.fetching_routes.lock()).await;
        let turn = turn.map_err(|_| Failure::timed_out(timeout))?;
        if !known && self.shards().is_some() {
            return Ok(());
        }
        let address = self.node_for(None);
        let at = Try::at(&address, until.saturating_duration_since(Instant::now()));
        let routes = self.send(None, at, &RoutesRequest {}).await?;
        (self.shard_table).latency(None, |it| it.measured(at.sent_at.elapsed()));
        let learned = self.learn(&routes);
        // Not earlier: the next caller would not see these routes, and fetch them again.
        drop(turn);
        learned.map_err(|error| {
            tracing::warn!(node = %address, %error, "routes refused");
            self.connections.misdirected(&address);
            lock(&self.routes).unanswered(None, &address, PENALTY_BROKEN, Instant::now());
            Failure::unsendable(format!("{address}: {error}"))
        })
    }

    /// Applies routes, if they can be from this cluster.
    pub(crate) fn learn(&self, routes: &RoutesResponse) -> Result<(), RoutesError> {
        lock(&self.routes).learn(routes)?;
        if let Some(branches) = &self.branches {
            lock(branches).learn(routes);
        }
        self.shard_table.answered(None, Instant::now());
        Ok(())
    }
}
