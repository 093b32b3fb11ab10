//! Backups, and new clusters from what is left of an old one.
//!
//! A running cluster gives [its head](crate::Groups::backup_head) and [each shard](crate::Groups::backup_shard) as the
//! parts of a [`BackupFile`]. No rule spans two shards, so they need not be of the same moment.
//!
//! Restoring and recovering are one procedure, offline: [`Remains`] finds the newest copy of everything in a backup and in
//! the directories of surviving nodes, and [`NewCluster`] writes it as the directory of a cluster with one node.
//!
//! The result is always a *new* cluster, with a new id. Nodes of the old one may still exist and remember votes that the
//! new one knows nothing of, so the two must refuse each other. It keeps the old cluster's policies, use, access policy,
//! audit trail and feature level, and invites the other members back with empty directories.

mod file;
mod new_cluster;
mod remains;
mod survivor;
mod take;

pub use file::BackupFile;
pub use new_cluster::NewCluster;
pub use remains::{Origin, Remains, ShardCopy};

use crate::IdentityError;
use crate::membership::catalog::{AuditRecord, Catalog};
use crate::storage::log::OpenError;
use crate::storage::snapshot::SnapshotError;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// What a cluster knows besides its shards. Its fields, in their order, are part of the backup's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// See [`Identity::cluster_id`](crate::Identity::cluster_id).
    pub lineage: String,
    /// Number of shards.
    pub shards: u32,
    /// When the backup began, in microseconds since 1970; 0 if this is from none.
    pub taken_at_us: u64,
    /// The cluster's catalog; `None` below [`FeatureLevel::CATALOG`](crate::FeatureLevel::CATALOG).
    pub catalog: Option<Catalog>,
    /// The audit trail, the oldest record first.
    pub trail: Vec<AuditRecord>,
}

impl Head {
    /// See [`Groups::cluster_id`](crate::Groups::cluster_id).
    pub fn cluster_id(&self) -> String {
        let drawn = self.catalog.as_ref().map(|catalog| catalog.id.to_string());
        drawn.unwrap_or_else(|| self.lineage.clone())
    }
}

/// Why a backup or a directory was not read, or no new cluster was written.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A file or directory is not what it has to be.
    #[error("{path}: {why}", path = path.display())]
    Unfit {
        /// The file or directory.
        path: PathBuf,
        /// What is wrong with the file or directory.
        why: String,
    },
    /// The new node's configuration or clock is wrong.
    #[error("{0}")]
    Setup(String),
    /// An I/O error.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A data directory is damaged or in use.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// A snapshot cannot be read or written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

fn unfit(path: &Path, why: impl std::fmt::Display) -> RestoreError {
    RestoreError::Unfit {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> RestoreError {
    |source| RestoreError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Microseconds since 1970.
fn wall_us(host: &crate::Host) -> u64 {
    u64::try_from((host.wall)().as_micros()).unwrap_or(u64::MAX)
}
