//! What a cluster knows about itself: its id, members and placement, who may use it, and who changed any of that.
//!
//! The [`Catalog`] is one small value with a version. Raft group 0 orders its versions: a change is computed on any node
//! and replaces the whole value by compare-and-set ([`CatalogHandle::update`]). So the group holds no logic on which
//! programs could disagree, and planning may change freely between releases.
//!
//! Three or five nodes vote in that group. Every node keeps a copy of the newest version that it has heard of, and
//! serves from it: shards decide and elect while group 0 has no quorum.
//!
//! # The way of a change
//!
//! 1. [`CatalogHandle::update`] reads the newest version from the leader of group 0, lets its caller edit it, and plans
//!    the placement for the result.
//! 2. It sends the whole new value to that leader, with an [`Audit`] and a random id (`request.rs`).
//! 3. Each replica of group 0 applies the entry if its version is the next one (`state.rs`, `machine.rs`). The id makes
//!    it harmless to send a change twice. If another change came first, `update` begins again.
//! 4. The nodes store the new version (`copy.rs`), and only then show it to their tasks. Those that do not vote in
//!    group 0 hear of it by gossip, and fetch it.
//!
//! So [`CatalogHandle::get`] is cheap and may lag, while [`CatalogHandle::read`] is linearizable and needs a quorum.
//!
//! Audit records of what happens outside the catalog take steps 2 and 3 without a value, many at a time (`recorder.rs`).

mod audit;
pub(crate) mod codec;
mod copy;
mod handle;
mod machine;
mod member;
mod recorder;
mod request;
mod state;
#[cfg(test)]
mod tests;
mod weights;

pub use crate::membership::fencing::vote_fence::{LogPosition, VoteFence};
pub use crate::membership::placement::{Chosen, Home, Move, Placement, Settings, node_place};
pub use audit::{Audit, AuditRecord};
pub use handle::{CatalogError, CatalogHandle};
pub use member::{Member, MemberError, MemberState, Profile};

pub(crate) use copy::CatalogCopy;
pub(crate) use machine::CatalogMachine;
pub(crate) use request::{Answer, Request};
pub(crate) use state::CatalogState;

use crate::{FeatureLevel, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use weir_admission::ShardId;
use weir_admission::lean::IntoTree as _;

/// The id of a cluster, drawn at its founding. Shown as 32 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupId {
    /// Group 0, which keeps the catalog.
    Catalog,
    /// The group of a shard.
    Shard(ShardId),
}

impl GroupId {
    /// The group's number in messages between peers: 0 for the catalog, and a shard's number plus one.
    pub(crate) fn number(self) -> u32 {
        match self {
            GroupId::Catalog => 0,
            GroupId::Shard(shard) => shard.0.saturating_add(1),
        }
    }

    pub(crate) fn from_number(number: u32) -> GroupId {
        let shard = number.checked_sub(1).map(ShardId);
        shard.map_or(GroupId::Catalog, GroupId::Shard)
    }

    /// The shard's number, as a field of log lines.
    pub(crate) fn shard(self) -> Option<u32> {
        self.number().checked_sub(1)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GroupId::Catalog => f.write_str("the catalog"),
            GroupId::Shard(shard) => write!(f, "shard {}", shard.0),
        }
    }
}

/// One version of the catalog. Its fields and those of its parts, in their order, are stored format 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Catalog {
    /// The catalog's version, from 1. Each change adds one.
    pub version: u64,
    /// The cluster's id. One that was founded without a catalog keeps the id that it had.
    pub id: ClusterId,
    /// The cluster's name.
    pub name: String,
    /// The feature level, which all nodes understand. It never goes back.
    pub level: FeatureLevel,
    /// Every node, also those that are invited or leaving; at most [`MEMBERS_MAX`](crate::limits::MEMBERS_MAX).
    pub members: BTreeMap<NodeId, Member>,
    /// How replicas are placed and moved.
    pub settings: Settings,
    /// The placement of group 0 itself.
    pub own: Placement,
    /// The placement of each shard, in order of shard.
    pub shards: Vec<Placement>,
    /// The access policy, in a format of the node; at most [`ACCESS_BYTES`](crate::limits::ACCESS_BYTES). Empty until
    /// it is set.
    pub access: Bytes,
    /// When the cluster was restored or recovered, in milliseconds since 1970; 0 if it never was.
    pub restored_at_ms: u64,
    /// Targets that the first release stored under a name that is not in Unicode's composed form. Every node must know
    /// them to find their shard, also without a replica of it.
    pub verbatim_targets: BTreeSet<String>,
    /// The operations per second by which each shard is placed. Empty until a load has called for that, and always below
    /// [`FeatureLevel::FULL_WINDOWS`]. It is stored within `own`.
    #[serde(skip)]
    pub weights: Vec<u32>,
}

impl Catalog {
    /// The first version: every founder votes in every group. Its level is the lowest that has a catalog; whoever creates
    /// the cluster sets a higher one if all founders allow it.
    pub fn new(
        id: ClusterId,
        name: String,
        founders: BTreeMap<NodeId, Member>,
        shards: u32,
    ) -> Catalog {
        let voters: BTreeSet<NodeId> = founders.keys().copied().into_tree();
        let mut leaders = voters.iter().copied().cycle();
        Catalog {
            version: 1,
            id,
            name,
            level: FeatureLevel::CATALOG,
            settings: Settings::for_founders(founders.len()),
            members: founders,
            own: Placement::new(voters.clone(), voters.first().copied()),
            shards: (0..shards)
                .map(|_| Placement::new(voters.clone(), leaders.next()))
                .collect(),
            access: Bytes::new(),
            restored_at_ms: 0,
            verbatim_targets: BTreeSet::new(),
            weights: Vec::new(),
        }
    }

    /// The placement of a group; `None` if there is no such shard.
    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        match group {
            GroupId::Catalog => Some(&self.own),
            GroupId::Shard(shard) => self.shards.get(shard.0 as usize),
        }
    }

    /// See [`Catalog::placement`].
    pub fn placement_mut(&mut self, group: GroupId) -> Option<&mut Placement> {
        match group {
            GroupId::Catalog => Some(&mut self.own),
            GroupId::Shard(shard) => self.shards.get_mut(shard.0 as usize),
        }
    }

    /// The placement of every group, the catalog's first.
    pub fn placements(&self) -> impl Iterator<Item = (GroupId, &Placement)> {
        (0..)
            .map(GroupId::from_number)
            .zip(std::iter::once(&self.own).chain(&self.shards))
    }

    pub(crate) fn placements_mut(&mut self) -> impl Iterator<Item = (GroupId, &mut Placement)> {
        (0..)
            .map(GroupId::from_number)
            .zip(std::iter::once(&mut self.own).chain(&mut self.shards))
    }

    /// The members that have joined, leaving ones included.
    pub fn joined(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        let members = self.members.iter().map(|(node, member)| (*node, member));
        members.filter(|(_, member)| member.has_joined())
    }

    /// True if this member is leaving, and no group involves it any more.
    pub fn is_departing(&self, node: NodeId) -> bool {
        let state = self.members.get(&node).map(|member| member.state);
        matches!(state, Some(MemberState::Leaving { .. }))
            && self.placements().all(|(_, it)| !it.involves(node))
    }

    /// True if every replica is where it is wanted, and no member is leaving.
    pub fn is_settled(&self) -> bool {
        self.placements()
            .all(|(_, placement)| placement.is_settled())
            && self
                .joined()
                .all(|(_, member)| member.state == MemberState::Active)
    }
}
