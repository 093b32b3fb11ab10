//! Sends the requests of workers to their region's branch. A client without a region does none of this.

use super::Shared;
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::routing::shard_table::ShardKey;
use crate::transport::failure::{Cause, Failure};
use crate::transport::rpc::Rpc;
use tokio::time::Instant;

impl Shared {
    /// The node to send a request of this kind to now.
    pub(crate) fn node_serving<R: Rpc>(&self, shard: ShardKey) -> Address {
        let branch = R::AT_BRANCH.then(|| self.branch_of(shard)).flatten();
        branch.unwrap_or_else(|| self.node_for(shard))
    }

    pub(super) fn branch_of(&self, shard: ShardKey) -> Option<Address> {
        let branches = lock(self.branches.as_ref()?);
        branches.down().for_each(|node| self.measure(node, shard));
        branches.of(shard?, Instant::now()).cloned()
    }

    pub(super) fn branch_answered(&self, node: &Address) {
        if let Some(branches) = &self.branches {
            lock(branches).answered(node);
        }
    }

    pub(super) fn branch_failed(&self, node: &Address, failure: &Failure) {
        if let Some(branches) = &self.branches
            && (failure.is_from_transport()
                || matches!(
                    failure.cause,
                    Cause::Full | Cause::Untrusted | Cause::Shortage | Cause::Unconfirmed(_)
                ))
        {
            lock(branches).unanswered(node);
        }
    }

    /// Records that a request failed on its way to be delivered. A node that sends it away has ceased to be a branch.
    pub(super) fn delivery_failed<R: Rpc>(&self, shard: ShardKey, node: &Address, why: &Failure) {
        if R::IS_ASK || (R::AT_BRANCH && matches!(why.cause, Cause::NotLeader(_))) {
            self.ask_failed(shard, node, why);
        }
    }

    /// Records that an ask failed. Other requests say less: a branch that decides alone cannot pass them on.
    pub(crate) fn ask_failed(&self, shard: ShardKey, node: &Address, failure: &Failure) {
        if let (Some(branches), Some(shard)) = (&self.branches, shard) {
            lock(branches).undecided(shard, node, &failure.cause, Instant::now());
        }
    }
}
