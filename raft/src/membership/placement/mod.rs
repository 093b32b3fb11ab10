//! Where the replicas of each group are, where they should be, and how they get there.
//!
//! 1. Every change of the catalog [plans](plan) which nodes are *wanted*. A lasting load [weighs](weigh) the shards for that.
//! 2. The leader of group 0 [schedules](schedule) a few *moves* at a time, and turns back those whose node has gone.
//! 3. The leader of the group [carries out](mover) its move, and records the new *voters* with a [`VoteFence`].
//! 4. A node that is left behind deletes its replica.
//!
//! Each step reads only the catalog and the group's membership, so any later leader goes on where one was interrupted.

mod departures;
pub(crate) mod mover;
mod plan;
pub(crate) mod schedule;
pub(crate) mod weigh;

pub use plan::node_place;

use crate::NodeId;
use crate::limits::{
    MOVE_MIB_PER_S, MOVE_MIB_PER_S_MAX, MOVES, MOVES_MAX, PROFILE_TEXT_BYTES, REPLICAS,
};
use crate::membership::catalog::Catalog;
use crate::membership::fencing::vote_fence::VoteFence;
use plan::{Site, Wanted, plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;

/// How replicas are placed and moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Replicas per shard: 1, 3 or 5, or as many as there are nodes. The catalog has at least 3.
    pub replicas: u32,
    /// Groups that move at a time, up to [`MOVES_MAX`]; 0 begins no move.
    pub moves: u32,
    /// MiB per second that each node sends to replicas that are catching up: 1 to [`MOVE_MIB_PER_S_MAX`].
    pub move_mib_per_s: u32,
    /// True if only invited nodes may join. Otherwise any may that is let in at the peer port.
    pub invitation_only: bool,
}

impl Settings {
    /// The defaults. No founder loses a replica by them.
    pub(crate) fn for_founders(founders: usize) -> Settings {
        Settings {
            replicas: if founders > 3 { 5 } else { 3 },
            moves: MOVES,
            move_mib_per_s: MOVE_MIB_PER_S,
            invitation_only: false,
        }
    }

    /// Checks the ranges.
    ///
    /// # Errors
    /// The first field that is out of range, and its rule.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let Settings {
            replicas,
            moves,
            move_mib_per_s,
            ..
        } = self;
        if !REPLICAS.contains(replicas) {
            return Err(("replicas", format!("must be 1, 3 or 5, is {replicas}")));
        }
        if *moves > MOVES_MAX {
            return Err(("moves", format!("must be 0 to {MOVES_MAX}, is {moves}")));
        }
        if !(1..=MOVE_MIB_PER_S_MAX).contains(move_mib_per_s) {
            return Err((
                "move_mib_per_s",
                format!("must be 1 to {MOVE_MIB_PER_S_MAX}, is {move_mib_per_s}"),
            ));
        }
        Ok(())
    }
}

/// The nodes that have one group's replicas, and the one that should lead. Only `home` is for others to set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The voters after the last move.
    pub voters: BTreeSet<NodeId>,
    /// The position in the group's log from which on it had these voters.
    pub vote_fence: VoteFence,
    /// The move under way.
    pub moving: Option<Move>,
    /// The voters that the group should have.
    pub wanted: BTreeSet<NodeId>,
    /// The wanted voter that should lead.
    pub leader: Option<NodeId>,
    /// Where the leader should be.
    pub home: Option<Home>,
}

/// A change of a group's voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The version of the catalog on which it was decided; tells it from an earlier move to the same nodes.
    pub number: u64,
    /// The voters at the end of the move. They are the same as before if the move was turned back.
    pub to: BTreeSet<NodeId>,
    /// The nodes in `to`, and those to which the move led before it was turned.
    pub involved: BTreeSet<NodeId>,
}

/// Where a shard should be led.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// A zone or region, or from feature level 6 on [a node](node_place).
    pub place: String,
    /// The pool for which the home was chosen; empty if for the whole shard.
    pub pool: String,
    /// Who chose this home.
    pub chosen: Chosen,
}

/// Who chose a home. A later variant overrules an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Chosen {
    /// Most asks come from there.
    Demand,
    /// A policy names the home.
    Policy,
    /// An operator set the home.
    Operator,
}

impl Placement {
    pub(crate) fn new(voters: BTreeSet<NodeId>, leader: Option<NodeId>) -> Placement {
        Placement {
            wanted: voters.clone(),
            voters,
            vote_fence: VoteFence::default(),
            moving: None,
            leader,
            home: None,
        }
    }

    /// True if the replicas are where they are wanted.
    pub fn is_settled(&self) -> bool {
        self.moving.is_none() && self.voters == self.wanted
    }

    /// True if the node may be a voter or a learner of the group.
    pub fn involves(&self, node: NodeId) -> bool {
        self.voters.contains(&node)
            || self
                .moving
                .as_ref()
                .is_some_and(|moving| moving.involved.contains(&node))
    }
}

impl Catalog {
    /// Decides anew which nodes are wanted. [`update`](crate::membership::catalog::CatalogHandle::update) does this by
    /// itself; call it to see what a change would lead to.
    ///
    /// # Errors
    /// A setting or a home is out of range, or no member takes replicas.
    pub fn plan(&mut self) -> Result<(), String> {
        self.settings
            .check()
            .map_err(|(field, rule)| format!("{field} {rule}"))?;
        let mut homes = self
            .shards
            .iter()
            .filter_map(|placement| placement.home.as_ref());
        if homes.any(|home| home.place.len().max(home.pool.len()) > PROFILE_TEXT_BYTES) {
            return Err(format!(
                "a home and its pool must have at most {PROFILE_TEXT_BYTES} bytes each"
            ));
        }
        let sites = self.sites();
        if sites.is_empty() {
            return Err("at least one member must take replicas".to_owned());
        }
        let replicas = self.settings.replicas as usize;
        let mut own = wanted(std::slice::from_ref(&self.own), &[]);
        let mut shards = wanted(&self.shards, &self.weights);
        plan(&sites, replicas.max(3), &mut own);
        plan(&sites, replicas, &mut shards);
        let groups = own.into_iter().chain(shards);
        let planned: Vec<_> = groups.map(|it| (it.replicas, it.leader)).collect();
        for ((_, placement), planned) in self.placements_mut().zip(planned) {
            (placement.wanted, placement.leader) = planned;
        }
        Ok(())
    }

    /// The members that take replicas.
    fn sites(&self) -> BTreeMap<NodeId, Site<'_>> {
        let takers = self.members.iter().filter(|(_, it)| it.takes_replicas());
        let sites = takers.map(|(node, member)| {
            let (region, zone) = (&member.profile.region, &member.profile.zone);
            (*node, Site { region, zone })
        });
        sites.into_tree()
    }
}

/// The present plan for some groups. `weights` is empty if they have none.
fn wanted<'a>(placements: &'a [Placement], weights: &[u32]) -> Vec<Wanted<'a>> {
    let groups = placements.iter().enumerate();
    let groups = groups.map(|(at, placement)| Wanted {
        replicas: placement.wanted.clone(),
        leader: placement.leader,
        home: placement.home.as_ref().map(|home| home.place.as_str()),
        weight: weights.get(at).copied().unwrap_or(0),
    });
    groups.collect()
}
