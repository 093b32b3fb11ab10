//! Decides which groups move now. The leader of group 0 does this.

use super::departures::Departures;
use super::{Move, Placement};
use crate::NodeId;
use crate::limits::{GOSSIP_EVERY, MOVE_SILENCE_MAX};
use crate::membership::catalog::{Audit, Catalog, CatalogHandle, GroupId};
use crate::membership::peer_view::PeerView;
use std::collections::BTreeSet;
use std::convert::Infallible;
use weir_admission::lean::{IntoTree as _, LeanSort as _};

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::placement::schedule";

/// What the scheduling node sees of the cluster.
pub(crate) struct View {
    /// Nodes that answered recently, and that reach this one.
    pub(crate) up: BTreeSet<NodeId>,
    /// Groups with a leader. The others cannot move, so they must not keep any from moving.
    pub(crate) led: BTreeSet<GroupId>,
}

/// Schedules whenever this node leads group 0.
pub(crate) async fn run(handle: CatalogHandle, peer_view: PeerView) {
    let own = handle.consensus().node();
    let mut changes = handle.watch();
    let mut departures = Departures::default();
    loop {
        drop(tokio::time::timeout(GOSSIP_EVERY, changes.changed()).await);
        let is_due = handle.get().is_some_and(|catalog| !catalog.is_settled());
        if !is_due || !handle.consensus().leads() {
            departures = Departures::default();
            continue;
        }
        let scheduled = handle.update(|catalog| {
            let mut up = peer_view.up(MOVE_SILENCE_MAX);
            up.insert(own);
            let led = peer_view.leaders().borrow().keys().copied().into_tree();
            schedule(catalog, &View { up, led });
            let awaited = departures.awaited(catalog, &peer_view);
            Ok::<_, Infallible>(finish_removal(catalog, own, &awaited))
        });
        if let Err(error) = scheduled.await {
            tracing::debug!(target: LOG, %error, "no move was scheduled");
        }
    }
}

/// Turns the moves that no longer lead where they should, and begins others while there is room.
pub(crate) fn schedule(catalog: &mut Catalog, view: &View) {
    let number = catalog.version;
    let under_way = catalog
        .placements()
        .filter(|(group, placement)| placement.moving.is_some() && view.led.contains(group));
    let mut room = (catalog.settings.moves as usize).saturating_sub(under_way.count());
    let mut placements: Vec<_> = catalog.placements_mut().collect();
    // The groups that are closest to losing their quorum go first.
    placements.lean_sort_by_key(|(_, placement)| placement.voters.intersection(&view.up).count());
    for (group, placement) in placements {
        let to = destination(placement, &view.up);
        match &mut placement.moving {
            Some(moving) if moving.to != to => {
                moving.involved.extend(&to);
                (moving.number, moving.to) = (number, to);
            }
            None if to != placement.voters && room > 0 && view.led.contains(&group) => {
                room -= 1;
                placement.moving = Some(Move {
                    number,
                    involved: to.clone(),
                    to,
                });
            }
            Some(_) | None => {}
        }
    }
}

/// The wanted voters, or the present ones while a new one is down or they would have no quorum.
fn destination(placement: &Placement, up: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let Placement { voters, wanted, .. } = placement;
    let can_begin = wanted.difference(voters).all(|new| up.contains(new));
    let has_quorum = 2 * wanted.intersection(up).count() > wanted.len();
    if can_begin && has_quorum {
        wanted
    } else {
        voters
    }
    .clone()
}

/// Removes a leaving member that no group involves any more, and that is not `awaited`.
pub(crate) fn finish_removal(
    catalog: &mut Catalog,
    by: NodeId,
    awaited: &BTreeSet<NodeId>,
) -> Option<Audit> {
    let (node, member) = catalog
        .joined()
        .find(|(node, _)| catalog.is_departing(*node) && !awaited.contains(node))?;
    let audit = Audit::by_node(
        by,
        format!("member left {node}"),
        member.profile.to_string(),
        String::new(),
    );
    catalog.forget(node);
    Some(audit)
}
