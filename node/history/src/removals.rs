//! Notes that a member was removed while it was down, and may have taken along spend from before feature level 5.
//!
//! Ledgers number their bookings only from that level, so no gap between ranges tells of such a loss, and its amount is unknown.

use super::History;
use super::spend::Day;
use super::store::Store;
use crate::limits::{HISTORY_INTERVAL, LEAVING_CHECK_EVERY};
use std::collections::BTreeSet;
use tokio::time::timeout;
use weir_admission::lean::Tree as _;
use weir_raft::catalog::MemberState;
use weir_raft::{Groups, NodeId};

impl History {
    /// Follows the catalog for as long as the node runs. Each node notes a loss by itself, and one note suffices for a reader.
    pub async fn follow_removals(self, groups: Groups) {
        let Some(shared) = self.shared.clone().filter(|it| it.has_store) else {
            return;
        };
        let (own, mut watch) = (groups.identity().node, groups.catalog().watch());
        let (mut silent, mut was_unnumbered) = (BTreeSet::<NodeId>::new(), false);
        // What the store has yet to take.
        let (mut unnumbered_on, mut is_lost) = (None::<Day>, false);
        loop {
            // Read before the catalog, so that a node does not seem silent only because it is no member any more.
            let answering = groups.peers();
            let catalog = watch.borrow_and_update().clone();
            let mut is_any_leaving = false;
            if let Some(catalog) = catalog {
                let joined = BTreeSet::of(catalog.joined().map(|(node, _)| node));
                let is_unnumbered = !catalog.level.rules().tells_estimates_apart();
                is_lost |= !silent.is_subset(&joined);
                if was_unnumbered && (is_lost || !is_unnumbered) {
                    unnumbered_on = Some(Day::of(shared.now_s()));
                }
                was_unnumbered = is_unnumbered;
                silent = joined;
                silent.retain(|node| *node != own && !answering.contains_key(node));
                let mut members = catalog.members.values();
                is_any_leaving = members.any(|it| matches!(it.state, MemberState::Leaving { .. }));
            }
            let mut pause = is_any_leaving.then_some(LEAVING_CHECK_EVERY);
            if is_lost || unnumbered_on.is_some() {
                let note = move |it: &mut Store| it.spend.unmeasured.note(unnumbered_on, is_lost);
                if matches!(self.ask(move |it| it.change(note)).await, Ok(Some(()))) {
                    (unnumbered_on, is_lost) = (None, false);
                } else {
                    pause = Some(HISTORY_INTERVAL);
                }
            }
            let changed = match pause {
                Some(pause) => timeout(pause, watch.changed()).await.unwrap_or(Ok(())),
                None => watch.changed().await,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}
