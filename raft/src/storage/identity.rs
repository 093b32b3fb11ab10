//! Which node of which cluster a data directory belongs to.
//!
//! A directory opened by the wrong node, or by two processes, could make a node vote twice or forget what it
//! acknowledged. So the first start records the owner, every later start checks it, and a lock keeps other
//! processes out. A refused directory is not changed.
//!
//! The file `identity` is text, readable by operators:
//!
//! ```text
//! weir data directory
//! format 1
//! cluster 2019a17523af9620f749cc57a70ce7cc
//! node 2
//! shards 16
//! checksum 5a0cf9b2
//! ```
//!
//! Format 2 differs only in its number. It says that the directory has a catalog, and keeps out programs that know none.
//! Format 3 does the same for a catalog above feature level 3: the first programs that had a catalog do not check its level.

use crate::host::Random;
use crate::limits::IDENTITY_BYTES;
use crate::membership::fencing::known_peers::KnownPeers;
use crate::storage::disk::{Disk, DiskLock, read_all, wait_for_lock, write_whole};
use crate::storage::log::{self, Trace};
use crate::{FeatureLevel, NodeId, UnknownLevel};
use std::fmt;
use std::io;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::identity";

const FORMAT: u32 = 1;
/// The format once there is a catalog.
const SEALED: u32 = 2;
/// The format once the catalog is above [`FeatureLevel::CATALOG`].
const RAISED: u32 = 3;
const TITLE: &str = "weir data directory";
pub(crate) const NAME: &str = "identity";
pub(crate) const LOCK: &str = "lock";
/// Hex digits of a cluster id.
const CLUSTER_DIGITS: usize = 32;
/// The advice for a node whose directory is of no use.
const REPLACE: &str = "treat it as lost, as docs/operate/runbook.md describes: run `weir ctl member replace` with its id, and \
                       start it with --join on an empty directory";

/// The identity of a node: cluster, number and shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's lineage: a digest of its founders' configuration, 32 hex digits. Nodes recognise each other by it until
    /// [the id](crate::Groups::cluster_id) is drawn, and it stays when members or addresses change.
    pub cluster_id: String,
    /// This node.
    pub node: NodeId,
    /// Number of shards, fixed when the cluster was created.
    pub shards: u32,
}

/// Random number of a data directory, drawn when it is created. Distinguishes it from any other directory of the
/// same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DirectoryId(NonZeroU64);

impl DirectoryId {
    /// The lowest number.
    pub const FIRST: DirectoryId = DirectoryId(NonZeroU64::MIN);

    /// The id with this number; `None` for 0, which is not valid.
    pub fn new(number: u64) -> Option<DirectoryId> {
        NonZeroU64::new(number).map(DirectoryId)
    }

    /// A random number.
    pub fn draw(random: &Random) -> DirectoryId {
        let drawn = std::iter::repeat_with(|| random.draw()).find_map(DirectoryId::new);
        drawn.unwrap_or(DirectoryId::FIRST)
    }

    /// The id as it is sent over the wire.
    pub fn number(self) -> u64 {
        self.0.get()
    }

    pub(crate) fn parse(text: &str) -> Option<DirectoryId> {
        let digits = text.len() == 16;
        DirectoryId::new(u64::from_str_radix(text, 16).ok().filter(|_| digits)?)
    }
}

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Why a data directory was refused. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// An I/O error.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// Another process has the directory open.
    #[error(
        "{path}: another process uses this data directory; stop it first, or give each node a directory of its own with \
         --data-dir",
        path = path.display()
    )]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// The directory has data but no identity file.
    #[error(
        "{path} is missing, but there is {data}; check --data-dir. If `weir restore` or `weir recover` was interrupted \
         here, empty the directory and run it again. Otherwise {REPLACE}",
        path = path.display(),
        data = data.display()
    )]
    Missing {
        /// The identity file.
        path: PathBuf,
        /// The data found.
        data: PathBuf,
    },
    /// The directory was in use, but its log is gone. Treat the node as lost: see `docs/operate/runbook.md`.
    #[error(
        "{path} and the log are missing: the node has lost its votes and acknowledged entries and must not vote again; \
         {REPLACE}",
        path = path.display()
    )]
    LogMissing {
        /// The log's durable mark.
        path: PathBuf,
    },
    /// The node was removed from its cluster, or its peers found the directory to be an old copy.
    #[error("{path}: {why}", path = path.display())]
    Dismissed {
        /// The file that says so.
        path: PathBuf,
        /// The text of that file.
        why: String,
    },
    /// The file is damaged.
    #[error("{path}: {why}", path = path.display())]
    Unreadable {
        /// The identity file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// The directory was written by a newer version.
    #[error(
        "{path}: format {found}; this version reads {newest}; start the node with the newer program that wrote it",
        path = path.display()
    )]
    Format {
        /// The identity file.
        path: PathBuf,
        /// The file's format.
        found: u32,
        /// The newest format that this version reads.
        newest: u32,
    },
    /// The directory's cluster has a feature level that this program does not know.
    #[error("{path}: {source}", path = path.display())]
    Level {
        /// The directory.
        path: PathBuf,
        /// The two levels.
        source: UnknownLevel,
    },
    /// The directory belongs to another node or cluster.
    #[error(
        "{path}: of {what} {found}, expected {expected}; {remedy}, or name another directory with --data-dir",
        path = path.display(),
        remedy = remedy_for_other(what, found)
    )]
    Other {
        /// The identity file.
        path: PathBuf,
        /// What differs: `cluster`, `node` or `number of shards`.
        what: &'static str,
        /// The value in the file.
        found: String,
        /// The configured value.
        expected: String,
    },
}

/// The advice that lets a node start on a directory in which `what` is `found`.
fn remedy_for_other(what: &str, found: &str) -> String {
    if what == "node" {
        return format!("start it with --node-id {found}");
    }
    "start it with the cluster.name, cluster.shards and cluster.member of the founding, or with --join if it was joining"
        .to_owned()
}

/// This node's data directory, locked against other processes until dropped.
pub struct DataDir {
    path: PathBuf,
    _lock: Box<dyn DiskLock>,
}

impl DataDir {
    /// Opens a node's data directory. An empty or missing one is initialised with the directory id `new`. Blocks for up
    /// to [`LOCK_WITHIN`](crate::limits::LOCK_WITHIN) while another process has it open.
    ///
    /// # Errors
    ///
    /// See [`IdentityError`]; nothing was changed.
    pub fn open(
        disk: &dyn Disk,
        path: &Path,
        identity: &Identity,
        new: DirectoryId,
    ) -> Result<DataDir, IdentityError> {
        let file = path.join(NAME);
        let at = |source| IdentityError::Io {
            path: path.to_path_buf(),
            source,
        };
        // First check without writing anything, so that a refused directory stays unchanged ...
        check(disk, path, identity)?;
        disk.create_dir(path).map_err(at)?;
        let lock_path = path.join(LOCK);
        let lock = wait_for_lock(|| disk.lock(&lock_path), |lock| matches!(lock, Ok(None)));
        let Some(lock) = lock.map_err(at)? else {
            return Err(IdentityError::Locked { path: lock_path });
        };
        // ... then again under the lock: another process may have changed it in between.
        if check(disk, path, identity)? == Found::Nothing {
            // Before the identity, so that a directory with an identity always has its id and a log too.
            KnownPeers::create(disk, path, new).map_err(at)?;
            log::create(disk, path).map_err(at)?;
            let text = identity.to_text(FORMAT);
            write_whole(disk, &file, &[text.as_bytes()])
                .map_err(|source| IdentityError::Io { path: file, source })?;
            if let Some(parent) = path
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty())
            {
                disk.sync_dir(parent).map_err(at)?;
            }
            // A warning, because at any start but the first it means a wrong path or a missing volume.
            tracing::warn!(
                target: LOG,
                data_dir = %std::path::absolute(path).as_deref().unwrap_or(path).display(),
                "starting on a new, empty data directory"
            );
        }
        Ok(DataDir {
            path: path.to_path_buf(),
            _lock: lock,
        })
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Ours,
    Nothing,
}

/// The format of a directory whose catalog has this level.
fn sealed_format(level: FeatureLevel) -> u32 {
    if level > FeatureLevel::CATALOG {
        RAISED
    } else {
        SEALED
    }
}

/// The identity of a data directory with its format; `None` if it has none.
fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<(Identity, u32)>, IdentityError> {
    let path = dir.join(NAME);
    match read_all(disk, &path, IDENTITY_BYTES).map(|bytes| Identity::parse(&bytes)) {
        Ok(Ok(found)) => Ok(Some(found)),
        Ok(Err(ParseError::Format(found))) => Err(IdentityError::Format {
            path,
            found,
            newest: sealed_format(FeatureLevel::NEWEST),
        }),
        Ok(Err(ParseError::Damaged(why))) => Err(IdentityError::Unreadable {
            path,
            why: format!("{why}; {REPLACE}"),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(IdentityError::Io { path, source }),
    }
}

fn check(disk: &dyn Disk, dir: &Path, expected: &Identity) -> Result<Found, IdentityError> {
    let path = dir.join(NAME);
    let Some(found) = Identity::read(disk, dir)? else {
        return match data(disk, dir)? {
            Some(data) => Err(IdentityError::Missing { path, data }),
            None => Ok(Found::Nothing),
        };
    };
    let pairs: [(&str, &dyn fmt::Display, &dyn fmt::Display); 3] = [
        ("cluster", &found.cluster_id, &expected.cluster_id),
        ("node", &found.node, &expected.node),
        ("number of shards", &found.shards, &expected.shards),
    ];
    for (what, found, expected) in pairs {
        let (found, expected) = (found.to_string(), expected.to_string());
        if found != expected {
            return Err(IdentityError::Other {
                path,
                what,
                found,
                expected,
            });
        }
    }
    match log::trace(disk, dir) {
        Ok(Trace::None) => Err(IdentityError::LogMissing {
            path: dir.join(log::MARK),
        }),
        Ok(Trace::New | Trace::Used) => Ok(Found::Ours),
        Err(source) => Err(IdentityError::Io {
            path: dir.join(log::MARK),
            source,
        }),
    }
}

/// The first file that shows that a directory without identity was in use. A new log does not: a crash may have come
/// before the identity.
pub(crate) fn data(disk: &dyn Disk, dir: &Path) -> Result<Option<PathBuf>, IdentityError> {
    for sub in ["log", "snapshots"] {
        let path = dir.join(sub);
        let names = disk.list(&path).map_err(|source| IdentityError::Io {
            path: path.clone(),
            source,
        })?;
        if let Some(name) = names.first() {
            return Ok(Some(path.join(name)));
        }
    }
    let mark = dir.join(log::MARK);
    match log::trace(disk, dir) {
        Ok(Trace::None | Trace::New) => Ok(None),
        Ok(Trace::Used) => Ok(Some(mark)),
        Err(source) => Err(IdentityError::Io { path: mark, source }),
    }
}

/// Appends a checksum line to a text of whole lines.
pub(crate) fn with_checksum(body: String) -> String {
    let checksum = crc32fast::hash(body.as_bytes());
    format!("{body}checksum {checksum:08x}\n")
}

/// Checks and removes the checksum line; also drops the last line break.
pub(crate) fn without_checksum(bytes: &[u8]) -> Result<&str, &'static str> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not text")?;
    let (body, checksum) = text
        .trim_end_matches('\n')
        .rsplit_once('\n')
        .and_then(|(body, last)| Some((body, last.strip_prefix("checksum ")?)))
        .ok_or("no checksum at its end")?;
    let actual = crc32fast::hash(format!("{body}\n").as_bytes());
    if checksum == format!("{actual:08x}") {
        Ok(body)
    } else {
        Err("its checksum does not match")
    }
}

enum ParseError {
    Format(u32),
    Damaged(String),
}

impl Identity {
    /// The identity of a data directory; `None` if it has none.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, IdentityError> {
        Ok(read(disk, dir)?.map(|(identity, _)| identity))
    }

    /// Records that the directory has a catalog of this level.
    pub(crate) fn seal(&self, disk: &dyn Disk, dir: &Path, level: FeatureLevel) -> io::Result<()> {
        let text = self.to_text(sealed_format(level));
        write_whole(disk, &dir.join(NAME), &[text.as_bytes()])
    }

    /// Compares the seal with the level of the directory's catalog, and catches up on that of a raised level. A crash after
    /// the catalog was written leaves it out, and so does a program that stored the catalog without checking its level.
    ///
    /// # Errors
    /// The seal is that of a raised level, and the catalog is not; or the file cannot be read or written.
    pub(crate) fn check_seal(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        level: FeatureLevel,
    ) -> Result<(), IdentityError> {
        let path = dir.join(NAME);
        let is_raised = matches!(read(disk, dir)?, Some((_, RAISED)));
        match (is_raised, sealed_format(level)) {
            (false, RAISED) => self
                .seal(disk, dir, level)
                .map_err(|source| IdentityError::Io { path, source }),
            (true, SEALED) => Err(IdentityError::Unreadable {
                path,
                why: "this directory has had a higher feature level than its file `catalog` has, so that is an old copy; \
                      copy `catalog` from a running member of this cluster, or if there is none, use `weir recover`"
                    .to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// See [`Identity::seal`].
    pub(crate) fn is_sealed(disk: &dyn Disk, dir: &Path) -> Result<bool, IdentityError> {
        Ok(matches!(read(disk, dir)?, Some((_, SEALED | RAISED))))
    }

    fn to_text(&self, format: u32) -> String {
        let Identity {
            cluster_id,
            node,
            shards,
        } = self;
        with_checksum(format!(
            "{TITLE}\nformat {format}\ncluster {cluster_id}\nnode {node}\nshards {shards}\n"
        ))
    }

    fn parse(bytes: &[u8]) -> Result<(Self, u32), ParseError> {
        let damaged = |why: &str| ParseError::Damaged(why.to_owned());
        let body = without_checksum(bytes).map_err(damaged)?;
        let mut lines = body.lines();
        if lines.next() != Some(TITLE) {
            return Err(damaged("not an identity file"));
        }
        let mut field = |name: &str| {
            let line = lines.next().and_then(|line| line.strip_prefix(name));
            let value = line.and_then(|line| line.strip_prefix(' '));
            value.ok_or_else(|| ParseError::Damaged(format!("no {name}")))
        };
        let number = |text: &str| text.parse().map_err(|_| damaged("not a number"));
        let format = number(field("format")?)?;
        if ![FORMAT, SEALED, RAISED].contains(&format) {
            return Err(ParseError::Format(format));
        }
        let cluster_id = field("cluster")?;
        if cluster_id.len() != CLUSTER_DIGITS || !cluster_id.bytes().all(|b| b.is_ascii_hexdigit())
        {
            return Err(damaged("its cluster id is not 32 hex digits"));
        }
        let node = field("node")?
            .parse()
            .map_err(|_| damaged("not a number"))?;
        let identity = Self {
            cluster_id: cluster_id.to_owned(),
            node: NodeId(node),
            shards: number(field("shards")?)?,
        };
        Ok((identity, format))
    }
}
