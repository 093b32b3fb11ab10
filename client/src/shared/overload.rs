//! What follows when a node is overloaded or slow: pauses, pings, and answers that come after their callers have given up.

use super::Shared;
use crate::limits::{KEEP_ALIVE_WITHIN, LIVENESS_NODES_MAX, TRY_STRETCH_MAX};
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::routing::shard_table::ShardKey;
use crate::routing::window::Standing;
use crate::transport::connections::Try;
use crate::transport::failure::{Cause, Failure};
use crate::transport::rpc::Ask;
use crate::transport::session::Straggler;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use weir_admission::ShardId;
use weir_proto::v1::RoutesRequest;

impl Shared {
    /// Records that a node has refused an ask for overload. A pause that it names holds for all shards that are asked there.
    pub(crate) fn ask_refused(
        &self,
        shard: ShardKey,
        node: &Address,
        standing: Standing,
        named: Option<Duration>,
    ) {
        let now = Instant::now();
        lock(&self.overload_counts).overloaded += 1;
        let (Some(until), Some(_)) = (self.shard_table.refused(shard, standing, named, now), named)
        else {
            return;
        };
        for other in (0..self.shards().unwrap_or(0)).map(|it| Some(ShardId(it))) {
            if self.node_serving::<Ask>(other) == *node {
                (self.shard_table).update(other, now, |it| it.window.pause(standing, until, now));
                (self.shard_table).with(other, |it| it.window.was_refused = true);
            }
        }
    }

    /// Goes on listening for the answer to an ask that has timed out. It is of no use to its call, but shows that the node is
    /// slow and not gone, or that this process was. A refusal counts as if it had come in time.
    pub(crate) fn follow(
        self: &Arc<Self>,
        shard: ShardKey,
        node: &Address,
        standing: Standing,
        straggler: &Straggler,
    ) {
        let Some(answer) = straggler.answer() else {
            return;
        };
        let (shared, node) = (Arc::downgrade(self), node.clone());
        self.runtime.spawn(async move {
            if let (Ok(answer), Some(shared)) = (answer.await, shared.upgrade()) {
                let (failure, now) = (answer.err(), Instant::now());
                if failure.as_ref().is_none_or(Failure::is_answer) {
                    lock(&shared.routes).answered(&node);
                    shared.connections.answered(&node, false);
                    shared.shard_table.excused(shard, now);
                }
                if let (None, Some(shard), None) = (&failure, shard, &shared.branches) {
                    // The search has moved on, and would need new connections only to be sent back.
                    lock(&shared.routes).decided(shard, &node);
                }
                if let Some(refusal) = failure.as_ref().filter(|it| it.cause == Cause::Overloaded) {
                    shared.ask_refused(shard, &node, standing, refusal.retry_in);
                }
                if !failure.is_some_and(|it| matches!(it.cause, Cause::NotLeader(_))) {
                    shared.shard_table.slowed(shard, now);
                }
            }
        });
    }

    /// Pings a node, and so measures the round trip to it. See [`crate::routing::distance`].
    pub(crate) async fn ping(self: Arc<Self>, node: Address, shard: ShardKey) {
        let at = Try::at(&node, KEEP_ALIVE_WITHIN);
        let (connections, node, sent_at) = (&self.connections, at.node, at.sent_at);
        let mut sent = pin!(connections.send(at, &RoutesRequest {}));
        let within = connections.ping_sent(node, sent_at);
        let answer = match timeout(within, &mut sent).await {
            Ok(answer) => answer,
            Err(_) => {
                connections.replace_if_dead(node);
                sent.await
            }
        };
        let is_answered = answer.as_ref().err().is_none_or(Failure::is_answer);
        connections.ping_ended(node, sent_at, is_answered);
        let Ok(routes) = answer else { return };
        self.branch_answered(node);
        if sent_at.elapsed() <= TRY_STRETCH_MAX {
            (self.shard_table).latency(shard, |it| it.measured(sent_at.elapsed()));
        }
        if shard.is_none()
            && let Err(error) = self.learn(&routes.answer)
        {
            tracing::debug!(target: super::send::LOG, %node, %error, "routes refused");
        }
    }

    /// The nodes for a liveness check, in order. Those come first to which no connection has to be opened, and those last whose
    /// answer is awaited anyway.
    pub(crate) fn nodes_to_probe(&self, shard: ShardKey) -> Vec<Address> {
        let mut nodes = lock(&self.routes).search_order(shard);
        let connections = &self.connections;
        nodes
            .sort_by_cached_key(|it| (connections.is_overdue(it), !connections.has_connection(it)));
        nodes.truncate(LIVENESS_NODES_MAX);
        nodes
    }

    /// Until when a crowd has last held this client up, if ever.
    pub(crate) fn crowd_wait_ends_at(&self) -> Option<Instant> {
        *lock(&self.crowd_wait_ends_at)
    }
}
