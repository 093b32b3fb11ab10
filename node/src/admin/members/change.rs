//! What operators change in the catalog, when that is refused, and what the audit trail says about it. Pure.

#[cfg(test)]
mod tests;

use crate::error::malformed;
use std::collections::BTreeSet;
use weir_admission::ShardId;
use weir_admission::lean::IntoTree as _;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::catalog::{
    Audit, Catalog, Chosen, GroupId, Home, MemberState, Settings, node_place,
};
use weir_raft::{FeatureLevel, NodeId};
use weir_text::plural::named;

/// A change of members or placement. `members.proto` describes each.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Add(NodeId),
    Remove {
        node: NodeId,
        force: bool,
    },
    Replace {
        node: NodeId,
        successor: NodeId,
        force: bool,
    },
    Settings(wire::PlacementSettings),
    Home {
        shard: ShardId,
        pool: String,
        place: String,
    },
}

impl Change {
    /// Makes the change on behalf of `who`, while the nodes in `answering` are up. After an error the catalog is of no use.
    pub(super) fn apply(
        &self,
        catalog: &mut Catalog,
        answering: &BTreeSet<NodeId>,
        who: &str,
    ) -> Result<Audit, WireError> {
        let before = catalog.clone();
        let (what, needs_quorums) = match self {
            Change::Add(node) => {
                catalog.invite(*node).map_err(refused)?;
                (format!("member add {node}"), false)
            }
            Change::Remove { node, force } => {
                if catalog.members.contains_key(node) {
                    catalog.remove(*node).map_err(refused)?;
                }
                (format!("member remove {node}"), !force)
            }
            Change::Replace {
                node,
                successor,
                force,
            } => {
                replace(catalog, *node, *successor, answering)?;
                (format!("member replace {node} {successor}"), !force)
            }
            Change::Settings(settings) => {
                catalog.settings = merged(catalog.settings, settings)?;
                ("placement set".to_owned(), true)
            }
            Change::Home { shard, pool, place } => {
                set_home(catalog, *shard, pool, place)?;
                (format!("placement home {pool:?}"), true)
            }
        };
        catalog.plan().map_err(refused)?;
        if needs_quorums {
            check_quorums(&before, catalog, answering)?;
        }
        Ok(Audit {
            who: who.to_owned(),
            what,
            before: self.subject(&before),
            after: self.subject(catalog),
        })
    }

    /// The part of a catalog that this change is about, as text.
    fn subject(&self, catalog: &Catalog) -> String {
        match self {
            Change::Add(node) | Change::Remove { node, .. } => members_text(catalog, &[*node]),
            Change::Replace {
                node, successor, ..
            } => members_text(catalog, &[*node, *successor]),
            Change::Settings(_) => {
                let Settings {
                    replicas,
                    moves,
                    move_mib_per_s,
                    invitation_only,
                } = catalog.settings;
                format!(
                    "replicas {replicas}, moves {moves}, move_mib_per_s {move_mib_per_s}, invitation_only {invitation_only}"
                )
            }
            Change::Home { shard, .. } => {
                let placement = catalog.placement(GroupId::Shard(*shard));
                let home = placement.and_then(|it| it.home.as_ref());
                home.map(|home| home.place.clone()).unwrap_or_default()
            }
        }
    }
}

/// The error for a valid change that the cluster's state does not allow.
pub(super) fn refused(why: impl ToString) -> WireError {
    WireError::new(Reason::ChangeRefused, why.to_string())
}

fn replace(
    catalog: &mut Catalog,
    node: NodeId,
    successor: NodeId,
    answering: &BTreeSet<NodeId>,
) -> Result<(), WireError> {
    let is_active = catalog
        .members
        .get(&successor)
        .is_some_and(|it| it.state == MemberState::Active);
    // Otherwise a command that is repeated would remove the new node.
    if node == successor && is_active && answering.contains(&node) {
        return Err(refused(format!(
            "node {node} answers; stop it first, or name a successor with another id: \
             `weir ctl member replace {node} NEW_ID`"
        )));
    }
    let is_done = is_active && !catalog.members.contains_key(&node);
    if is_done {
        return Ok(());
    }
    catalog.replace(node, successor).map_err(refused)
}

fn merged(old: Settings, new: &wire::PlacementSettings) -> Result<Settings, WireError> {
    let merged = Settings {
        replicas: new.replicas.unwrap_or(old.replicas),
        moves: new.moves.unwrap_or(old.moves),
        move_mib_per_s: new.move_mib_per_s.unwrap_or(old.move_mib_per_s),
        invitation_only: new.invitation_only.unwrap_or(old.invitation_only),
    };
    let wrong = |(field, rule)| malformed(&format!("settings.{field}"), rule);
    merged.check().map(|()| merged).map_err(wrong)
}

/// The place of a home as the catalog spells it. A number is a node, unless a zone or region has that name.
fn known_place(catalog: &Catalog, place: &str) -> Result<String, WireError> {
    let takers = || catalog.members.iter().filter(|(_, it)| it.takes_replicas());
    let places = takers().flat_map(|(_, it)| [&*it.profile.zone, &*it.profile.region]);
    let places: BTreeSet<&str> = places.filter(|it| !it.is_empty()).into_tree();
    if place.is_empty() || places.contains(place) {
        return Ok(place.to_owned());
    }
    let nodes = Vec::from_iter(takers().map(|(node, _)| *node));
    let is_named = |node: &&NodeId| place == node.to_string() || place == node_place(**node);
    let Some(node) = nodes.iter().find(is_named) else {
        let choices = match Vec::from_iter(places).as_slice() {
            [] => "none has one; start the nodes with --zone or --region".to_owned(),
            places => format!("{places:?}"),
        };
        let nodes = named("node", &nodes);
        let rule = format!(
            "must be the number of a node ({nodes}), or the zone or region of a member that takes replicas: {choices}"
        );
        return Err(malformed("place", rule));
    };
    // An older program would plan as if the shard had no home.
    if catalog.level < FeatureLevel::FULL_WINDOWS {
        return Err(refused(
            "a node as a home needs feature level 6: upgrade every node, then run `weir ctl upgrade`",
        ));
    }
    Ok(node_place(*node))
}

fn set_home(
    catalog: &mut Catalog,
    shard: ShardId,
    pool: &str,
    place: &str,
) -> Result<(), WireError> {
    let place = known_place(catalog, place)?;
    let group = GroupId::Shard(shard);
    let home = &mut catalog
        .placement_mut(group)
        .ok_or_else(|| refused(format!("there is no {group}")))?
        .home;
    let by_operator = home.as_ref().filter(|it| it.chosen == Chosen::Operator);
    match (by_operator, place.is_empty()) {
        (Some(own), true) if own.pool == pool => *home = None,
        (_, true) => {}
        (Some(other), false) if other.pool != pool && other.place != place => {
            return Err(refused(format!(
                "{group} also serves pool {:?}, whose home is {:?}; clear that first with \
                 `weir ctl placement home {} --clear`",
                other.pool, other.place, other.pool
            )));
        }
        (_, false) => {
            *home = Some(Home {
                place,
                pool: pool.to_owned(),
                chosen: Chosen::Operator,
            })
        }
    }
    Ok(())
}

/// A group moves only with a majority of its voters, and needs one of its new voters from then on.
fn check_quorums(
    before: &Catalog,
    after: &Catalog,
    answering: &BTreeSet<NodeId>,
) -> Result<(), WireError> {
    for ((group, old), (_, new)) in before.placements().zip(after.placements()) {
        for (voters, verb) in [(&new.voters, "has"), (&new.wanted, "would have")] {
            let silent: Vec<&NodeId> = voters.difference(answering).collect();
            if old.wanted != new.wanted && 2 * silent.len() >= voters.len() {
                let (voters, silent) = (
                    named("node", &Vec::from_iter(voters)),
                    named("node", &silent),
                );
                return Err(refused(format!(
                    "{group} {verb} no quorum on {voters}: no answer from {silent}; nothing was changed. Start what is down, \
                     or first replace what is lost with `weir ctl member replace`; a majority that is lost for good takes \
                     `weir recover`"
                )));
            }
        }
    }
    Ok(())
}

fn members_text(catalog: &Catalog, nodes: &[NodeId]) -> String {
    let members = catalog
        .members
        .iter()
        .filter(|(node, _)| nodes.contains(node));
    let texts = members.map(|(node, member)| match member.state {
        MemberState::Invited { replaces: None } => format!("node {node} invited"),
        MemberState::Invited {
            replaces: Some(old),
        } => format!("node {node} invited to replace {old}"),
        MemberState::Active => format!("node {node} active, {}", member.profile),
        MemberState::Leaving { .. } => format!("node {node} leaving"),
    });
    Vec::from_iter(texts).join("; ")
}
