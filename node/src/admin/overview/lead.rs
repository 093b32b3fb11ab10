//! Which shards this node may answer for.

use crate::limits::LEADERSHIP_CONFIRMED_FOR;
use crate::request::shards::Shards;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_proto::v1 as wire;
use weir_raft::{Group, Leadership};

/// A shard that this node has lately been confirmed to lead.
#[derive(Clone)]
pub(super) struct Lead {
    pub(super) group: Group,
    /// This node, and its term.
    pub(super) leadership: Leadership,
    /// The replica has all that was answered before this. Another node may have led since.
    pub(super) confirmed: Instant,
}

impl Lead {
    /// False once this node knows that the term is over.
    pub(super) fn lasts(&self) -> bool {
        self.group.route() == self.leadership
    }
}

/// The last confirmation of each shard. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Leaderships(Arc<Mutex<BTreeMap<ShardId, (Leadership, Instant)>>>);

impl Leaderships {
    /// The shards that this node leads, of those in `part`. Without a quorum it takes one election timeout to find none.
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
