//! Has nodes forward the workers' requests while this client can reach a follower, but not its leader.
//!
//! Such a shard has its quorum, so it is no outage, and calls would wait for as long as the fault lasts.

use super::Shared;
use super::send::LOG;
use crate::limits::{PING_WITHIN_MAX, UNREACHED_PING_PAUSE};
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::routing::shard_table::ShardKey;
use crate::transport::connections::Try;
use crate::transport::failure::Cause;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use tokio::time::{Instant, sleep};
use weir_proto::v1::RoutesRequest;

impl Shared {
    /// Like [`Shared::watch_leader`], for heartbeats that no node has taken for longer than an election lasts. Only asks begin a
    /// liveness check, so a worker that is busy with long calls would otherwise lose their slots.
    pub(crate) fn watch_leader_for_heartbeats(self: &Arc<Self>, shard: ShardKey) {
        let leader = shard.and_then(|it| lock(&self.routes).named_leader(it));
        let mut nodes = self.nodes_to_probe(shard).into_iter();
        if let Some(witness) = nodes.find(|it| Some(it) != leader.as_ref())
            && !self.shard_table.is_out(shard)
        {
            self.watch_leader(shard, witness);
        }
    }

    /// Finds out whether the leader of a silent shard is out of reach. `witness` is the node that tells whether it still leads.
    pub(crate) fn watch_leader(self: &Arc<Self>, shard: ShardKey, witness: Address) {
        let leader = shard.and_then(|it| lock(&self.routes).named_leader(it));
        // A leader that answers probes or keeps a session is only slow, and so is one at which a crowd is arriving. A branch
        // needs no way from here to the leader.
        let leader = leader.filter(|it| *it != witness && !self.connections.has_session(it));
        let is_exempt =
            self.branch_of(shard).is_some() || self.connections.moves_with_crowd(Instant::now());
        if let Some(leader) = leader
            && !is_exempt
            && !self.watches_leader.swap(true, Ordering::Relaxed)
        {
            self.runtime
                .spawn(watch(Arc::downgrade(self), shard, leader, witness));
        }
    }

    /// True if `leader` does not answer, and still leads a shard by what `witness` says afterwards.
    async fn is_out_of_reach(&self, leader: &Address, witness: &Address) -> bool {
        let routes_of =
            |node| (self.connections).send(Try::at(node, PING_WITHIN_MAX), &RoutesRequest {});
        let pinged = routes_of(leader).await;
        if !pinged.is_err_and(|it| matches!(it.cause, Cause::Silent(_))) {
            return false;
        }
        let Ok(routes) = routes_of(witness).await.map(|it| it.answer) else {
            return false;
        };
        let node = routes.nodes.iter().find(|it| *it.address == **leader);
        node.is_some_and(|node| routes.routes.iter().any(|it| it.leader == node.node_id))
    }
}

/// Keeps forwarding on for as long as the leader is out of reach, and the shard has no branch.
async fn watch(client: Weak<Shared>, shard: ShardKey, leader: Address, witness: Address) {
    while let Some(shared) = client.upgrade() {
        let forwards =
            shared.is_out_of_reach(&leader, &witness).await && shared.branch_of(shard).is_none();
        let has_forwarded = shared.connections.set_forwarding(forwards);
        if !forwards {
            shared.watches_leader.store(false, Ordering::Relaxed);
            return;
        }
        if !has_forwarded {
            tracing::warn!(
                target: LOG,
                %leader,
                "a leader cannot be reached from here, so other nodes are asked to forward requests, which is slower"
            );
        }
        drop(shared);
        sleep(UNREACHED_PING_PAUSE).await;
    }
}
