//! What operators can do with a cluster, apart from any protocol.
//!
//! `Admin` has one method for each thing that an operator can ask of a node. A method takes an `Authorized` caller and its
//! request in the schema, and returns the response or a [`WireError`]. It does all that the request needs, so a frontend only
//! finds out who calls and decodes the request. `frontend::admin` does that for gRPC.
//!
//! # The steps of a method
//!
//! 1. Its caller is **authorized** for its `Method`, by this node's copy of the access policy. The gRPC frontend has
//!    checked the same before it read the message, but nothing relies on that: a frontend that forgets the check has no
//!    `Authorized` to pass, and does not compile.
//! 2. If it names a target or a tenant, it **confines** the caller to its own. This comes before any lookup, so that a
//!    refusal does not tell what exists.
//! 3. It **normalizes** names to the Unicode form in which they are stored, and then **validates** its arguments.
//! 4. It reads, or it makes its change and records that in the **audit** trail.
//!
//! # Where things are kept
//!
//! Which node can serve a method, and how its audit record is written, follows from where its subject is kept.
//!
//! | module | subject | kept in | served by |
//! |---|---|---|---|
//! | [`targets`] | policies, holds, current use, terms and credit of tenants, and ledgers | the target's shard | that shard's leader |
//! | `overview` | summaries across targets | the memory of each leader | each leader for its own shards |
//! | [`members`] | members, placement and the feature level | the catalog | any node |
//! | `access` | principals and their credentials | the catalog | any node |
//! | `keys` | the keys of callers at a gateway | the catalog | any node |
//! | `gateways` | their routes and recent refusals | the memory of each node | any node |
//! | `audit` | who changed what | beside the catalog | any node |
//! | [`cluster`] | routes, status and leadership | the memory of each node | any node; a change by the node that it affects |
//! | [`history`] | past use | the disk of the node that decided | each node for its own part |
//! | `backup` | all that is replicated | the catalog and the shards | any node for the catalog, the leader for a shard |
//!
//! A method that needs a leader refuses elsewhere with `NOT_LEADER`, and names the leader if it can.
//!
//! A change of the catalog and its audit record are one log entry, so neither exists without the other. A change of a
//! shard or a node cannot be atomic with its record, and gets two: its intent before anything happens, and then its
//! outcome. It does not begin unless the intent is stored, and once it has begun it is finished and recorded even if
//! its caller leaves. Updates of tenants are too many for that, and share their records (`targets/tenant_trail.rs`).
//!
//! Operators need to see the cluster most during an outage. The status, the routes, the list of members and the history
//! are therefore served without a quorum, from what the node knows.
//!
//! # Across nodes and targets
//!
//! The `coordinator` serves a request for the whole cluster: it calls these methods on the right nodes, and merges their
//! answers. The [`planner`] compares a policy file with the policies in force and puts it, for the coordinator and for `weir ctl`.
//!
//! # Views
//!
//! Results are the generated messages of the schema, used as plain data. [`json`] renders them as `weir ctl` prints
//! them with `--output json`. What JSON and tables both derive from a result, such as the state of a shard, is computed
//! once, in [`cluster::summary`], [`members::summary`] and [`targets::summary`].
//!
//! # Adding an operation
//!
//! Give it a row in the table of methods in `proto/src/operators.rs`, and write its method here. One that
//! changes a target is also an `AdminOperation` of the rules; `targets/change.rs` shows what it has to say of itself.

mod access;
mod audit;
mod authorized;
mod backup;
pub mod cluster;
pub(crate) mod coordinator;
mod gateways;
pub mod history;
pub mod json;
mod keys;
pub mod members;
pub mod names;
pub(crate) mod overview;
pub mod planner;
pub mod targets;
#[cfg(test)]
mod tests;

pub(crate) use self::authorized::Authorized;
pub(crate) use self::backup::BackupError;

use self::cluster::peers::PeerStatus;
use self::overview::Summaries;
use self::targets::{TargetLocks, TenantTrail};
use crate::access::{Caller, Method};
use crate::limits::{BACKUP_PARTS_AT_ONCE, REPLAYS_AT_ONCE};
use crate::notices::Notices;
use crate::region::branch::Branches;
use crate::shards::Shards;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use weir_history::History;
use weir_proto::error::WireError;
use weir_raft::Groups;
use weir_tls::Tls;

/// The operators' API of one node. All frontends of a node must share one, since its locks and bounds are the node's.
/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Admin {
    shards: Shards,
    history: History,
    /// The node's branches. A drain waits for them to give their loans back.
    branches: Arc<Branches>,
    target_locks: TargetLocks,
    tenant_trail: TenantTrail,
    summaries: Summaries,
    gateways: gateways::Reports,
    peer_status: PeerStatus,
    /// One permit for each part of a backup that may be in memory.
    backup_permits: Arc<Semaphore>,
    /// The node's certificates; `None` without TLS.
    certificates: Option<Tls>,
    /// The delivery of notices; `None` if the node has none running.
    notices: Option<Notices>,
    /// One permit for each replay that may run.
    replay_permits: Arc<Semaphore>,
    started: Instant,
}

impl Admin {
    /// The API of the node that has these parts.
    pub(crate) fn new(shards: &Shards, history: &History, branches: &Arc<Branches>) -> Admin {
        Admin {
            shards: shards.clone(),
            history: history.clone(),
            branches: branches.clone(),
            target_locks: TargetLocks::new(),
            tenant_trail: TenantTrail::new(shards.groups()),
            summaries: Summaries::default(),
            gateways: gateways::Reports::default(),
            peer_status: PeerStatus::new(shards),
            backup_permits: Arc::new(Semaphore::new(BACKUP_PARTS_AT_ONCE)),
            certificates: None,
            notices: None,
            replay_permits: Arc::new(Semaphore::new(REPLAYS_AT_ONCE)),
            started: Instant::now(),
        }
    }

    /// Lets the status tell when these expire.
    pub(crate) fn with_certificates(self, certificates: Option<Tls>) -> Admin {
        Admin {
            certificates,
            ..self
        }
    }

    /// Lets the status tell whether there is a webhook, and how many notices are due.
    pub(crate) fn with_notices(self, notices: &Notices) -> Admin {
        let notices = Some(notices.clone());
        Admin { notices, ..self }
    }

    /// Writes the audit records that are still being collected. Updates of tenants may be refused from now on.
    pub(crate) async fn close(&self) {
        self.tenant_trail.close().await;
    }

    /// Checks that a caller may call a method. Returns it with the rights that it has now.
    fn authorize(&self, caller: &Caller, method: Method) -> Result<Caller, WireError> {
        self.shards.access().authorize(caller, method)
    }

    /// The threads on which long work runs.
    pub(crate) fn threads(&self) -> &weir_raft::host::Threads {
        &self.groups().host().threads
    }

    fn groups(&self) -> &Groups {
        self.shards.groups()
    }
}
