//! Why a data directory must never be used again. The file `dismissed` says so, to operators and to the next start.

use crate::IdentityError;
use crate::limits::IDENTITY_BYTES;
use crate::storage::disk::{Disk, read_all, write_whole};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const NAME: &str = "dismissed";

/// Why a node must stop for good. Its text is what the operator reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Dismissal {
    #[error(
        "this node was removed from its cluster; to bring it back, start it with --join on an empty directory"
    )]
    Removed,
    #[error(
        "this directory is an old copy: it lacks what the node has acknowledged since; start the node on its newest \
         directory, or run `weir ctl member replace` and start it on an empty one"
    )]
    OldCopy,
    #[error(
        "this node started empty and founded a cluster, but other nodes still run the one that it founded before; run \
         `weir ctl member replace` there and start it with --join on an empty directory, or stop them to begin anew"
    )]
    FoundedAgain,
}

impl Dismissal {
    /// Marks a directory. Blocks.
    pub(crate) fn write(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        write_whole(disk, &dir.join(NAME), &[format!("{self}\n").as_bytes()])
    }

    /// Marks a directory from which a new cluster was recovered. Blocks.
    pub(crate) fn write_recovered(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let text = b"a new cluster was recovered from this directory; start the node with --join on an empty one\n";
        write_whole(disk, &dir.join(NAME), &[text])
    }

    /// Refuses a directory that is marked.
    pub(crate) fn check(disk: &dyn Disk, dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(NAME);
        match read_all(disk, &path, IDENTITY_BYTES) {
            Ok(text) => Err(IdentityError::Dismissed {
                path,
                why: String::from_utf8_lossy(&text).trim().to_owned(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(source) => Err(IdentityError::Io { path, source }),
        }
    }
}
