//! Confirms which shards this node leads, and so may answer for with its summaries.

use crate::limits::LEADERSHIP_CONFIRMED_FOR;
use crate::shards::Shards;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_proto::v1 as wire;
use weir_raft::{Group, Leadership};

/// A shard that a quorum has lately confirmed this node to lead.
#[derive(Clone)]
pub(super) struct Lead {
    pub(super) group: Group,
    /// The leadership that was confirmed: this node as the leader, and its Raft term.
    pub(super) leadership: Leadership,
    /// When the confirmation began. The local replica has every change that was acknowledged before this time. Another
    /// node may have become the leader since.
    pub(super) confirmed: Instant,
}

impl Lead {
    /// True until this node learns that the confirmed leadership has ended.
    pub(super) fn lasts(&self) -> bool {
        self.group.route() == self.leadership
    }
}

/// For each shard, the leadership that a quorum has last confirmed and when, so that readers can share one
/// confirmation. Clones share the same map.
#[derive(Clone, Default)]
pub(super) struct Leaderships(Arc<Mutex<BTreeMap<ShardId, (Leadership, Instant)>>>);

impl Leaderships {
    /// Returns the shards that this node leads, among those in `part` if that is given. A quorum confirms each, unless
    /// it has within [`LEADERSHIP_CONFIRMED_FOR`]. A shard whose quorum does not answer is left out, after one election
    /// timeout.
    pub(super) async fn confirm(&self, shards: &Shards, part: Option<&wire::Part>) -> Vec<Lead> {
        let is_wanted = |it: &&Group| part.is_none_or(|part| part.shards.contains(&it.shard().0));
        let groups = Vec::from_iter(shards.groups().all().filter(is_wanted).cloned());
        let leads = join_all(groups.into_iter().map(|it| self.confirm_one(shards, it))).await;
        leads.into_iter().flatten().collect()
    }

    async fn confirm_one(&self, shards: &Shards, group: Group) -> Option<Lead> {
        let (shard, leadership, now) = (group.shard(), group.route(), Instant::now());
        if leadership.leader != Some(shards.identity().node) {
            return None;
        }
        let last = self.lock().get(&shard).copied();
        let confirmed = match last {
            Some((of, at)) if of == leadership && now < at + LEADERSHIP_CONFIRMED_FOR => at,
            Some(_) | None => {
                shards.read(shard, |_| ()).await.ok()?;
                self.lock().insert(shard, (leadership, now));
                now
            }
        };
        let lead = Lead {
            group,
            leadership,
            confirmed,
        };
        Some(lead).filter(Lead::lasts)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, (Leadership, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
