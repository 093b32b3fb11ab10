//! A node's own copy of the catalog.
//!
//! The file `catalog` holds the stored bytes and their CRC-32, little endian. A version is durable before anything acts on
//! it, so no restart forgets a vote fence or reopens access.

use super::{Catalog, GroupId, Placement, VoteFence, codec};
use crate::limits::CATALOG_BYTES;
use crate::storage::disk::{Disk, read_all, write_whole};
use crate::{DirectoryId, FeatureLevel, Host, Identity, IdentityError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::catalog::copy";

const NAME: &str = "catalog";

/// The newest version of the catalog that this node has stored. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CatalogCopy {
    newest: watch::Sender<Option<Arc<Catalog>>>,
    file: Arc<File>,
}

struct File {
    host: Host,
    dir: PathBuf,
    identity: Identity,
    /// Held while the file is written; the level for which the identity is known to keep older programs out.
    sealed: Mutex<Option<FeatureLevel>>,
}

impl CatalogCopy {
    /// The copy in a data directory, which holds `found`.
    pub(crate) fn new(
        host: Host,
        dir: PathBuf,
        identity: Identity,
        found: Option<Catalog>,
    ) -> CatalogCopy {
        CatalogCopy {
            newest: watch::Sender::new(found.map(Arc::new)),
            file: Arc::new(File {
                host,
                dir,
                identity,
                sealed: Mutex::new(None),
            }),
        }
    }

    /// Reads the file of a data directory; `None` if it never had one.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Catalog>, IdentityError> {
        let path = dir.join(NAME);
        let bytes = match read_all(disk, &path, (CATALOG_BYTES + size_of::<u32>()) as u64) {
            Ok(bytes) => bytes,
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(IdentityError::Io { path, source });
            }
            Err(_) if Identity::is_sealed(disk, dir)? => {
                return Err(unusable(dir, "it is missing"));
            }
            Err(_) => return Ok(None),
        };
        let decoded = match bytes.split_last_chunk() {
            Some((stored, crc)) if crc32fast::hash(stored).to_le_bytes() == *crc => {
                codec::decode(stored).map_err(|error| error.to_string())
            }
            Some(_) | None => Err("its checksum does not match".to_owned()),
        };
        decoded.map(Some).map_err(|why| unusable(dir, &why))
    }

    /// Refuses a copy in which this node, with this directory, is no member. By another cluster's placement it would
    /// delete its replicas.
    pub(crate) fn check_owner(&self, own: DirectoryId) -> Result<(), IdentityError> {
        let is_member = |catalog: Arc<Catalog>| {
            let member = catalog.members.get(&self.file.identity.node);
            member
                .is_some_and(|it| it.has_joined() && it.directory.is_none_or(|known| known == own))
        };
        if self.get().is_none_or(is_member) {
            return Ok(());
        }
        Err(IdentityError::Dismissed {
            path: self.file.dir.join(NAME),
            why: "this node was removed from its cluster, or the file is another cluster's; to bring it back, start it \
                  with --join on an empty directory"
                .to_owned(),
        })
    }

    /// Replaces the file of a data directory.
    pub(crate) fn write(disk: &dyn Disk, dir: &Path, catalog: &Catalog) -> io::Result<()> {
        let stored = codec::encode(catalog)?;
        write_whole(
            disk,
            &dir.join(NAME),
            &[&stored, &crc32fast::hash(&stored).to_le_bytes()],
        )
    }

    pub(crate) fn get(&self) -> Option<Arc<Catalog>> {
        self.newest.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.newest.subscribe()
    }

    /// Resolves once there is a catalog.
    pub(crate) async fn arrived(&self) {
        // `self` holds the sender, so this cannot fail.
        drop(self.watch().wait_for(Option::is_some).await);
    }

    /// The version of this node's copy; 0 if there is no catalog.
    pub(crate) fn version(&self) -> u64 {
        self.get().map_or(0, |catalog| catalog.version)
    }

    /// Reads the placement of a group; `None` if there is no catalog.
    pub(crate) fn placement<R>(
        &self,
        group: GroupId,
        read: impl FnOnce(&Placement) -> R,
    ) -> Option<R> {
        self.newest.borrow().as_ref()?.placement(group).map(read)
    }

    pub(crate) fn vote_fence(&self, group: GroupId) -> VoteFence {
        self.placement(group, |placement| placement.vote_fence)
            .unwrap_or_default()
    }

    /// Stores and publishes a committed version, unless a newer one is there.
    pub(crate) async fn store(&self, catalog: Arc<Catalog>) -> io::Result<()> {
        if catalog.version <= self.version() {
            return Ok(());
        }
        let copy = self.clone();
        // In one piece, since the caller may give up.
        let store = move || {
            let File {
                host,
                dir,
                identity,
                sealed,
            } = &*copy.file;
            let mut sealed = sealed.lock().unwrap_or_else(PoisonError::into_inner);
            if catalog.version > copy.version() {
                CatalogCopy::write(&*host.disk, dir, &catalog)?;
                if *sealed != Some(catalog.level) {
                    identity.seal(&*host.disk, dir, catalog.level)?;
                    *sealed = Some(catalog.level);
                }
                copy.newest.send_replace(Some(catalog));
            }
            Ok(())
        };
        self.file.host.threads.offload(store).await
    }

    /// Like [`CatalogCopy::store`], but only logs a failure: the version is offered again until it is stored.
    pub(crate) async fn adopt(&self, catalog: Arc<Catalog>) {
        if let Err(error) = self.store(catalog).await {
            tracing::warn!(target: LOG, %error, "the catalog could not be stored; this node goes on with the version before");
        }
    }
}

fn unusable(dir: &Path, why: &str) -> IdentityError {
    IdentityError::Unreadable {
        path: dir.join(NAME),
        why: format!(
            "{why}; copy it from a running member of this cluster, or if there is none, use `weir recover`"
        ),
    }
}
