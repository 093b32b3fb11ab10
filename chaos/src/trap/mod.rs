//! Kills a real node at a chosen point of its work, without a hook in the product.
//!
//! `weir-under-test` runs the shipped server on a [`Host`] whose disk and observer know which [`CrashPoint`] the node
//! is passing. Test and nodes share a directory. The test sets the [`Trap`] by creating a file that is named after a
//! point. A node that passes a point tries to rename that file, and sends itself SIGKILL if it could: so exactly one
//! node dies, and the new name proves which, and that the point was reached.
//!
//! A [`Volume`] is the other trap: a data directory that the test can fill while its node runs.

mod disk;
mod point;
mod tripwire;
mod volume;

pub use point::{CrashPoint, Moment, Role, Step};
pub use volume::Volume;

use anyhow::Context;
use disk::TrappedDisk;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tripwire::Tripwire;
use weir_kit::Cluster;
use weir_raft::limits::TAIL_ENTRIES_MIN;
use weir_raft::{Host, Retention};

/// The environment variable that names the shared directory.
const DIR: &str = "CHAOS_TRAP_DIR";
/// The environment variable that tells a node its number.
const NODE: &str = "CHAOS_TRAP_NODE";

/// The directory that a test shares with the nodes of a cluster of one shard.
#[derive(Clone, Debug)]
pub struct Trap {
    dir: PathBuf,
}

impl Trap {
    /// A trap that is not set yet. The cluster's nodes heed it from their next start, if they run `weir-under-test`.
    pub fn install(cluster: &mut Cluster) -> Trap {
        let dir = cluster.root().to_owned();
        cluster.set_variable(DIR, &dir.to_string_lossy());
        for id in cluster.ids() {
            cluster.set_variable_of(id, NODE, &id.to_string());
        }
        Trap { dir }
    }

    /// The next node to reach this point dies there.
    pub fn set(&self, point: CrashPoint) -> io::Result<()> {
        std::fs::write(self.set_file(point), "")
    }

    /// True, once, after the trap has caught this node.
    pub fn caught(&self, node: u64) -> bool {
        std::fs::remove_file(self.caught_file(node)).is_ok()
    }

    /// While this file exists, no file on the node's disk can grow.
    fn full_file(&self, node: u64) -> PathBuf {
        self.dir.join(format!("node{node}.full"))
    }

    /// True for the first node that reaches the point after the trap was set there.
    fn springs(&self, point: CrashPoint, node: u64) -> bool {
        std::fs::rename(self.set_file(point), self.caught_file(node)).is_ok()
    }

    fn set_file(&self, point: CrashPoint) -> PathBuf {
        self.dir.join(format!("{point}.trap"))
    }

    fn caught_file(&self, node: u64) -> PathBuf {
        self.dir.join(format!("node{node}.caught"))
    }
}

/// What `weir-under-test` runs on: the same as `weir`, unless its environment names a trap. Then it also keeps so
/// little log that snapshots, purges and new log files come every few seconds.
///
/// # Errors
///
/// The environment names a trap but no node.
pub fn host_from_env() -> anyhow::Result<(Host, Retention)> {
    let Some(dir) = std::env::var_os(DIR) else {
        return Ok((Host::real(), Retention::default()));
    };
    let node = std::env::var(NODE).context(NODE)?.parse().context(NODE)?;
    let tripwire = Arc::new(Tripwire::new(Trap { dir: dir.into() }, node));
    let host = Host {
        disk: Arc::new(TrappedDisk(Arc::clone(&tripwire))),
        observer: Some(tripwire),
        ..Host::real()
    };
    let retention = Retention {
        snapshot_entries: 50,
        tail_entries: TAIL_ENTRIES_MIN,
        file_bytes: 64 * 1024,
        ..Retention::default()
    };
    Ok((host, retention))
}
