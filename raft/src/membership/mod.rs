//! Which nodes form the cluster, and where the replicas of each group are.
//!
//! Raft can change the voters of one group. A cluster has up to 257 groups, and its operator thinks in nodes: add this
//! one, replace that one. This folder turns the second into the first, and keeps out the nodes that would make it unsafe.
//!
//! # Two kinds of knowledge
//!
//! What must be agreed is in the [`catalog`]: members, placement and the feature level. Group 0 orders its versions, and
//! every node stores a copy. What must spread even without a quorum goes by [`gossip`] and ends up in each node's
//! [`peer_view`]: who answers, who leads, and who has a newer catalog. The peer view is a hint. It may decide *when*
//! something is done, but no vote and no commit rests on it.
//!
//! # The life of a member
//!
//! 1. It comes in. Founders derive a common identity from their configuration ([`bootstrap`]) and create the first
//!    catalog ([`founding`]). Any later node asks a member to add it ([`join`]).
//! 2. It gets replicas. Every change of the catalog plans anew where groups are wanted, and [`placement`] moves them.
//! 3. It takes part. [`local_member`] keeps its addresses in the catalog true, and [`fencing`] checks with every message
//!    that it still has the data that it acknowledged.
//! 4. It is upgraded. When all members allow a higher [`feature_level`], an operator can [`raise`] the cluster to it.
//! 5. It leaves. The catalog marks it as leaving, its replicas move away, and then it is removed. It learns that by
//!    gossip and writes a [`dismissal`] into its directory, which never starts again.
//!
//! # Invariants
//!
//! - The catalog changes only by compare-and-set. An edit is a function of the newest version and runs again after a
//!   conflict, so what it checks is still true when it is written.
//! - A version is durable on a node before that node acts on it.
//! - No step keeps its progress in memory. Each reads the catalog and a group's membership and does what is missing, so
//!   after a crash any node can go on.
//! - A member is its id together with its data directory. The same id with another directory is another node.
//!
//! # Adding a step
//!
//! - An edit that needs only the catalog, like inviting or removing a node, is a method of `Catalog` in
//!   `catalog/member.rs`. Its caller passes it to `CatalogHandle::update` and returns an `Audit` for the trail.
//! - A step that also asks other nodes gets a file here, works with a [`context::MemberContext`], and is offered by a
//!   method in `groups/cluster.rs`. [`raise`] is the model: ask first, then check the answers inside the edit.
//! - Work that follows from the catalog is a task that watches it, started in `groups/start.rs`. It belongs in
//!   [`local_member`] if each node does it for itself, and beside `placement/schedule.rs` if one node does it for all.
//! - The fields of the catalog and of gossip are stored and sent without names, and released programs read them. A step
//!   that needs a new field needs a new format, and may write it only from a new feature level on.

pub(crate) mod bootstrap;
pub mod catalog;
pub(crate) mod context;
pub(crate) mod dismissal;
pub(crate) mod feature_level;
pub(crate) mod fencing;
pub(crate) mod founding;
pub(crate) mod gossip;
pub(crate) mod join;
pub(crate) mod local_member;
pub(crate) mod peer_view;
pub(crate) mod placement;
pub(crate) mod raise;
