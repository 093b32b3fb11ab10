//! Notes when this node leads which shard.

use crate::limits::{HISTORY_LEAD_EVERY, HISTORY_LEAD_PAUSE_S_MAX};
use crate::{History, Shared};
use std::collections::BTreeMap;
use weir_admission::ShardId;
use weir_raft::{Group, Groups};

impl History {
    /// Looks at the leaders of all shards, for as long as the node runs.
    pub async fn follow_leaders(self, groups: Groups) {
        let Some(shared) = self.shared else { return };
        let (own, mut before) = (Some(groups.identity().node), BTreeMap::new());
        loop {
            // A leader without a quorum does not name itself.
            let led = groups.all().filter(|it| it.route().leader == own);
            before = shared.leads(&Vec::from_iter(led.map(Group::shard)), &before);
            tokio::time::sleep(HISTORY_LEAD_EVERY).await;
        }
    }
}

impl Shared {
    /// Notes the shards that are led now, given the second in which each was led at the look `before`. Returns the same for
    /// the next look.
    pub(crate) fn leads(
        &self,
        shards: &[ShardId],
        before: &BTreeMap<ShardId, u64>,
    ) -> BTreeMap<ShardId, u64> {
        let (now_s, mut recorded) = (self.now_s(), self.recorded());
        let recently = now_s.saturating_sub(HISTORY_LEAD_PAUSE_S_MAX)..=now_s;
        for shard in shards {
            let since = before.get(shard).filter(|it| recently.contains(it));
            for second in since.map_or(now_s, |it| it + 1)..=now_s {
                recorded.minutes.at(second).lead(*shard, second);
            }
        }
        recorded.waiting.retain(|shard, _| shards.contains(shard));
        shards.iter().map(|shard| (*shard, now_s)).collect()
    }
}
