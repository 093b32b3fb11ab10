//! Members and placement as this node sees them: its copy of the catalog, who answers it, and who leads.

use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_proto::v1 as wire;
use weir_raft::catalog::{Catalog, Chosen, Home, MemberState, Placement, Profile};
use weir_raft::{FeatureLevel, Groups, NodeId};

/// This node and the members that answer it, each with the highest level that it allows.
pub(super) fn answering(groups: &Groups) -> BTreeMap<NodeId, FeatureLevel> {
    let peers = groups.peers().into_iter();
    let own = (groups.identity().node, groups.feature_level_max());
    peers
        .map(|(node, peer)| (node, peer.level_max))
        .chain([own])
        .into_tree()
}

/// The cluster now.
pub(crate) fn view(groups: &Groups) -> wire::Membership {
    let mut view = match groups.catalog().get() {
        Some(catalog) => of_catalog(&catalog),
        None => of_founders(&groups.members(), groups.identity().shards),
    };
    view.feature_level = groups.feature_level().0;
    let (own, answering) = (groups.identity().node, answering(groups));
    let reachability = groups.reachability().borrow().clone();
    for member in &mut view.members {
        let level = answering.get(&NodeId(member.node_id));
        member.reachable = level.is_some();
        member.feature_level_max = level.map_or(0, |level| level.0);
        if member.node_id == own.0 {
            member.reachable = !reachability.is_unreachable;
            member.unreachable_from = reachability.blocked_from.iter().map(|it| it.0).collect();
        } else if reachability.blocked_to.contains(&NodeId(member.node_id)) {
            member.unreachable_from = vec![own.0];
        }
    }
    for (placement, group) in view.shards.iter_mut().zip(groups.all()) {
        placement.leader = number(group.route().leader);
    }
    if let Some(placement) = &mut view.catalog {
        placement.leader = number(groups.catalog().leadership().borrow().leader);
    }
    view
}

fn of_catalog(catalog: &Catalog) -> wire::Membership {
    let members = catalog.members.iter();
    wire::Membership {
        version: catalog.version,
        members: members
            .map(|(node, it)| member(*node, &it.profile, it.state))
            .collect(),
        settings: Some(wire::PlacementSettings {
            replicas: Some(catalog.settings.replicas),
            moves: Some(catalog.settings.moves),
            move_mib_per_s: Some(catalog.settings.move_mib_per_s),
            invitation_only: Some(catalog.settings.invitation_only),
        }),
        catalog: Some(placement(&catalog.own)),
        shards: catalog.shards.iter().map(placement).collect(),
        settled: catalog.is_settled(),
        ..wire::Membership::default()
    }
}

/// The membership of a cluster without a catalog, in which every founder has a replica of every shard, and the leaders
/// rotate.
fn of_founders(founders: &BTreeMap<NodeId, Profile>, shards: u32) -> wire::Membership {
    let all: Vec<u64> = founders.keys().map(|node| node.0).collect();
    let led_by = |leader: &u64| wire::GroupPlacement {
        voters: all.clone(),
        wanted: all.clone(),
        wanted_leader: *leader,
        ..wire::GroupPlacement::default()
    };
    wire::Membership {
        members: founders
            .iter()
            .map(|(node, it)| member(*node, it, MemberState::Active))
            .collect(),
        shards: all
            .iter()
            .cycle()
            .take(shards as usize)
            .map(led_by)
            .collect(),
        settled: true,
        ..wire::Membership::default()
    }
}

fn member(node: NodeId, profile: &Profile, state: MemberState) -> wire::Member {
    let (state, replaces) = match state {
        MemberState::Invited { replaces } => (wire::MemberState::Invited, replaces),
        MemberState::Active => (wire::MemberState::Active, None),
        MemberState::Leaving { .. } => (wire::MemberState::Leaving, None),
    };
    wire::Member {
        node_id: node.0,
        state: state.into(),
        address: profile.client.clone(),
        peer_address: profile.peer.clone(),
        admin_address: profile.admin.clone(),
        zone: profile.zone.clone(),
        region: profile.region.clone(),
        edge: profile.edge,
        replaces: number(replaces),
        ..wire::Member::default()
    }
}

fn placement(placement: &Placement) -> wire::GroupPlacement {
    let numbers = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect();
    wire::GroupPlacement {
        voters: numbers(&placement.voters),
        moving_to: placement
            .moving
            .as_ref()
            .map_or_else(Vec::new, |moving| numbers(&moving.to)),
        wanted: numbers(&placement.wanted),
        wanted_leader: number(placement.leader),
        home: placement.home.as_ref().map(home),
        ..wire::GroupPlacement::default()
    }
}

fn home(home: &Home) -> wire::ShardHome {
    let source = match home.chosen {
        Chosen::Demand => wire::HomeSource::Demand,
        Chosen::Policy => wire::HomeSource::Policy,
        Chosen::Operator => wire::HomeSource::Operator,
    };
    wire::ShardHome {
        place: home.place.clone(),
        pool: home.pool.clone(),
        source: source.into(),
    }
}

fn number(node: Option<NodeId>) -> u64 {
    node.map_or(0, |node| node.0)
}
