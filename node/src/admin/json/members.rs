//! Members and placement.

use crate::admin::members::summary::{Share, group_state};
use crate::admin::names::{if_set, member_state, word};
use serde_json::{Value, json};
use weir_proto::v1::{GroupPlacement, Member, Membership};

/// All members and where each group is. It answers every request about members, placement or the feature level.
pub fn membership(all: &Membership) -> Value {
    let shards = (0..).zip(&all.shards);
    json!({
        "feature_level": all.feature_level,
        "version": if_set(all.version),
        "settled": all.settled,
        "settings": all.settings.map(|it| json!({
            "replicas": it.replicas,
            "moves": it.moves,
            "move_mib_per_s": it.move_mib_per_s,
            "invitation_only": it.invitation_only,
        })),
        "members": Vec::from_iter(all.members.iter().map(|it| member_json(all, it))),
        "catalog": all.catalog.as_ref().map(|it| group_json(all, None, it)),
        "shards": Vec::from_iter(shards.map(|(shard, it)| group_json(all, Some(shard), it))),
    })
}

fn member_json(all: &Membership, member: &Member) -> Value {
    let share = Share::of(all, member);
    json!({
        "node": member.node_id,
        "state": member_state(member),
        "replaces": if_set(member.replaces),
        "address": member.address,
        "peer_address": member.peer_address,
        "admin_address": member.admin_address,
        "zone": member.zone,
        "region": member.region,
        "edge": member.edge,
        "reachable": member.reachable,
        "unreachable_from": member.unreachable_from,
        "feature_level_max": if_set(member.feature_level_max.into()),
        "replicas": share.replicas,
        "wanted_replicas": share.wanted,
        "leads": share.leads,
    })
}

fn group_json(all: &Membership, shard: Option<u32>, group: &GroupPlacement) -> Value {
    json!({
        "shard": shard,
        "state": group_state(all, group),
        "voters": group.voters,
        "moving_to": group.moving_to,
        "wanted": group.wanted,
        "leader": if_set(group.leader),
        "wanted_leader": if_set(group.wanted_leader),
        "home": group.home.as_ref().map(|home| json!({
            "place": home.place,
            "pool": home.pool,
            "source": word(home.source().as_str_name(), "HOME_SOURCE_"),
        })),
    })
}
