//! Records each peer's data directory, and refuses peers whose directory changed.
//!
//! A node that lost its directory has forgotten its votes and the entries it acknowledged. Under its old node
//! number it could help elect a leader that lacks committed entries, and capacity would be granted twice. So each
//! directory has a random number that its node sends with every message, and nodes refuse a peer whose directory
//! has changed. The catalog has the directories of nodes that joined; those of founders are recorded here at first contact.
//!
//! The file `met` is text, readable by operators:
//!
//! ```text
//! weir met
//! directory 5f0c2ad14b9e7731
//! peer 1 90b1f3c2d4e5a697
//! peer 3 1c7d2e8f00a1b2c3
//! checksum 0c1d2e3f
//! ```

use crate::limits::KNOWN_PEERS_BYTES;
use crate::storage::disk::{Disk, RealDisk, read_all, write_whole};
use crate::storage::identity::{IdentityError, with_checksum, without_checksum};
use crate::{DirectoryId, NodeId};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use weir_admission::lean::Tree as _;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::known_peers";

const TITLE: &str = "weir met";
/// Name of the file in the data directory.
pub(crate) const NAME: &str = "met";

/// The words by which a node knows that it is refused for its directory, also by an older version.
pub(crate) const LOST: &str = "it has lost its votes and acknowledged entries";

/// Contents of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    own: DirectoryId,
    peers: BTreeMap<NodeId, DirectoryId>,
}

/// Why a peer was refused; sent to the peer and logged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerRefused {
    #[error("node {0} is not a peer of this node")]
    NoMember(NodeId),
    #[error("the envelope names no data directory")]
    NoDirectory,
    #[error("node {0} runs on an old copy of its data directory: {LOST}, and is refused")]
    OldCopy(NodeId),
    #[error("node {peer} has data directory {now} instead of {known}: {LOST}, and is refused")]
    Replaced {
        peer: NodeId,
        known: DirectoryId,
        now: DirectoryId,
    },
    #[error("node {peer} could not be recorded: {error}")]
    NotRecorded { peer: NodeId, error: String },
}

/// The known peers and their directories.
pub(crate) struct KnownPeers {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    record: RwLock<Record>,
    /// Held while the file is written. Remembers refused peers, so that each is logged once.
    refused: Mutex<BTreeMap<NodeId, DirectoryId>>,
}

impl KnownPeers {
    /// Creates the file in a new data directory.
    pub(crate) fn create(disk: &dyn Disk, dir: &Path, own: DirectoryId) -> io::Result<()> {
        let record = Record {
            own,
            peers: BTreeMap::new(),
        };
        write_whole(disk, &dir.join(NAME), &[record.to_text().as_bytes()])
    }

    /// Reads the file of a data directory.
    ///
    /// # Errors
    ///
    /// See [`IdentityError`].
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<KnownPeers, IdentityError> {
        let path = dir.join(NAME);
        let bytes = match read_all(&*disk, &path, KNOWN_PEERS_BYTES) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let data = dir.to_path_buf();
                return Err(IdentityError::Missing { path, data });
            }
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        let record = Record::parse(&bytes).map_err(|why| IdentityError::Unreadable {
            path: path.clone(),
            why: why.to_owned(),
        })?;
        Ok(KnownPeers {
            disk,
            path,
            record: RwLock::new(record),
            refused: Mutex::default(),
        })
    }

    /// For the fuzz targets: node 1, which knows nodes 2 and 3; without a file.
    pub(crate) fn seam() -> KnownPeers {
        let one = DirectoryId::FIRST;
        KnownPeers {
            disk: Arc::new(RealDisk),
            path: PathBuf::new(),
            record: RwLock::new(Record {
                own: one,
                peers: BTreeMap::of([(NodeId(2), one), (NodeId(3), one)]),
            }),
            refused: Mutex::default(),
        }
    }

    /// The id of this node's directory.
    pub(crate) fn own(&self) -> DirectoryId {
        self.record
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .own
    }

    /// Accepts a peer if its directory is the recorded one. An unknown peer is recorded first, which blocks for an
    /// fsync, once per peer and directory.
    pub(crate) fn check_directory(
        &self,
        peer: NodeId,
        now: DirectoryId,
    ) -> Result<(), PeerRefused> {
        let known = self.known(peer);
        if known == Some(now) {
            return Ok(());
        }
        let writing = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        // Check again under the lock: another call may have recorded the peer.
        let Some(known) = self.known(peer) else {
            return self.record_peer(peer, now);
        };
        if known == now {
            return Ok(());
        }
        drop(writing);
        Err(self.refuse(peer, known, now))
    }

    /// The refusal of a peer whose directory has changed; logged once.
    pub(crate) fn refuse(&self, peer: NodeId, known: DirectoryId, now: DirectoryId) -> PeerRefused {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let refusal = PeerRefused::Replaced { peer, known, now };
        if refused.insert(peer, now) != Some(now) {
            tracing::error!(target: LOG, "{refusal}");
        }
        refusal
    }

    /// The recorded directory of a peer.
    pub(crate) fn known(&self, peer: NodeId) -> Option<DirectoryId> {
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        record.peers.get(&peer).copied()
    }

    fn record_peer(&self, peer: NodeId, now: DirectoryId) -> Result<(), PeerRefused> {
        let mut record = self
            .record
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        record.peers.insert(peer, now);
        write_whole(&*self.disk, &self.path, &[record.to_text().as_bytes()]).map_err(|error| {
            tracing::warn!(target: LOG, %error, %peer, "a peer could not be recorded and is refused for now");
            let error = error.to_string();
            PeerRefused::NotRecorded { peer, error }
        })?;
        tracing::info!(target: LOG, %peer, directory = %now, "first contact with a peer");
        *self.record.write().unwrap_or_else(PoisonError::into_inner) = record;
        Ok(())
    }
}

impl Record {
    fn to_text(&self) -> String {
        let Record { own, peers } = self;
        let mut body = format!("{TITLE}\ndirectory {own}\n");
        for (peer, directory) in peers {
            // Writing to a string does not fail.
            let _ = writeln!(body, "peer {peer} {directory}");
        }
        with_checksum(body)
    }

    fn parse(bytes: &[u8]) -> Result<Record, &'static str> {
        let body = without_checksum(bytes)?;
        let mut lines = body.lines();
        if lines.next() != Some(TITLE) {
            return Err("not a file of known peers");
        }
        let own = lines
            .next()
            .and_then(|line| line.strip_prefix("directory "));
        let own = own.and_then(DirectoryId::parse).ok_or("no directory")?;
        let peer = |line: &str| {
            let (peer, directory) = line.strip_prefix("peer ")?.split_once(' ')?;
            Some((NodeId(peer.parse().ok()?), DirectoryId::parse(directory)?))
        };
        let peers = lines.map(|line| peer(line).ok_or("a line is not a peer"));
        Ok(Record {
            own,
            peers: peers.collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(number: u64) -> DirectoryId {
        DirectoryId::new(number).unwrap()
    }

    fn open(dir: &Path) -> KnownPeers {
        KnownPeers::open(Arc::new(RealDisk), dir).unwrap()
    }

    #[test]
    fn a_peer_is_bound_to_its_first_directory() {
        let dir = tempfile::tempdir().unwrap();
        KnownPeers::create(&RealDisk, dir.path(), directory(7)).unwrap();
        let known = open(dir.path());
        assert_eq!(known.own(), directory(7));
        assert_eq!(known.check_directory(NodeId(2), directory(20)), Ok(()));
        assert_eq!(known.check_directory(NodeId(3), directory(30)), Ok(()));
        for known in [known, open(dir.path())] {
            assert_eq!(known.own(), directory(7));
            assert_eq!(known.check_directory(NodeId(2), directory(20)), Ok(()));
            let refused = known.check_directory(NodeId(2), directory(21)).unwrap_err();
            assert!(matches!(refused, PeerRefused::Replaced { .. }), "{refused}");
            // Repeating the wrong directory does not make it accepted, and the right one keeps working.
            assert_eq!(
                known.check_directory(NodeId(2), directory(21)),
                Err(refused)
            );
            assert_eq!(known.check_directory(NodeId(2), directory(20)), Ok(()));
        }
    }

    #[test]
    fn a_peer_is_accepted_only_once_it_is_recorded() {
        let dir = tempfile::tempdir().unwrap();
        KnownPeers::create(&RealDisk, dir.path(), directory(7)).unwrap();
        let known = open(dir.path());
        let away = dir.path().with_extension("away");
        std::fs::rename(dir.path(), &away).unwrap();
        let refused = known.check_directory(NodeId(2), directory(20)).unwrap_err();
        assert!(
            matches!(refused, PeerRefused::NotRecorded { .. }),
            "{refused}"
        );
        std::fs::rename(&away, dir.path()).unwrap();
        assert_eq!(known.check_directory(NodeId(2), directory(20)), Ok(()));
        assert_eq!(open(dir.path()).known(NodeId(2)), Some(directory(20)));
    }

    #[test]
    fn a_damaged_or_missing_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let missing = KnownPeers::open(Arc::new(RealDisk), dir.path())
            .err()
            .unwrap();
        assert!(missing.to_string().contains("met is missing"), "{missing}");
        KnownPeers::create(&RealDisk, dir.path(), directory(7)).unwrap();
        open(dir.path())
            .check_directory(NodeId(2), directory(20))
            .unwrap();
        let file = dir.path().join(NAME);
        let whole = std::fs::read(&file).unwrap();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            std::fs::write(&file, &damaged).unwrap();
            assert!(
                KnownPeers::open(Arc::new(RealDisk), dir.path()).is_err(),
                "{at}"
            );
        }
    }
}
