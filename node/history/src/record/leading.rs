//! Notes when this node leads which shard, and how far the ledgers of those shards have got.

use crate::limits::{HISTORY_LEAD_EVERY, HISTORY_LEAD_PAUSE_S_MAX, SPEND_MARK_EVERY_S};
use crate::{History, Shared};
use std::collections::BTreeMap;
use weir_admission::ShardId;
use weir_admission::lean::IntoTree as _;
use weir_raft::{Group, Groups};

impl History {
    /// Looks at the leaders of all shards, for as long as the node runs.
    pub async fn follow_leaders(self, groups: Groups) {
        let Some(shared) = self.shared else { return };
        let (own, mut before) = (Some(groups.identity().node), BTreeMap::new());
        let mut marks = Marks::default();
        loop {
            // A leader without a quorum does not name itself.
            let led = groups.all().filter(|it| it.route().leader == own);
            let led = Vec::from_iter(led.map(Group::shard));
            before = shared.leads(&led, &before);
            for shard in marks.due(&led, shared.now_s()) {
                shared.mark_ledgers(&groups, shard);
            }
            tokio::time::sleep(HISTORY_LEAD_EVERY).await;
        }
    }
}

/// For each shard that this node leads: since which second, and in which its ledgers' totals were last noted.
#[derive(Default)]
struct Marks(BTreeMap<ShardId, (u64, Option<u64>)>);

impl Marks {
    /// The shards whose totals are to be noted now. The pauses double from the start of a term up to [`SPEND_MARK_EVERY_S`].
    fn due(&mut self, led: &[ShardId], now_s: u64) -> Vec<ShardId> {
        self.0.retain(|shard, _| led.contains(shard));
        let is_due = |shard: &ShardId| {
            let (since_s, last_s) = self.0.entry(*shard).or_insert((now_s, None));
            let pause = |last_s: u64| last_s.abs_diff(*since_s).clamp(1, SPEND_MARK_EVERY_S);
            let is_due = last_s.is_none_or(|it| now_s.abs_diff(it) >= pause(it));
            if is_due {
                *last_s = Some(now_s);
            }
            is_due
        };
        led.iter().copied().filter(is_due).collect()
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
        shards.iter().map(|shard| (*shard, now_s)).into_tree()
    }
}
