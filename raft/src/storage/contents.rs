//! What a data directory holds, for checks that come before a node starts.

use crate::Identity;
use crate::membership::catalog::{Catalog, CatalogCopy};
use crate::storage::disk::Disk;
use std::path::Path;

/// How far a data directory has come.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Contents {
    /// No node has started on it.
    Empty,
    /// The directory has no catalog: its founding or join is not complete, or its cluster is below feature level 3.
    NoCatalog,
    /// The directory belongs to a cluster, of which this is the last catalog that its node saw.
    Catalog(Box<Catalog>),
    /// The directory cannot be read. Starting on it tells why.
    Unreadable,
}

impl Contents {
    /// Looks into a directory, without locking or changing it. Blocks.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Contents {
        match (Identity::read(disk, dir), CatalogCopy::read(disk, dir)) {
            (Ok(None), _) => Contents::Empty,
            (Ok(Some(_)), Ok(None)) => Contents::NoCatalog,
            (Ok(Some(_)), Ok(Some(catalog))) => Contents::Catalog(Box::new(catalog)),
            (Err(_), _) | (_, Err(_)) => Contents::Unreadable,
        }
    }

    /// The catalog, if there is one.
    pub fn catalog(&self) -> Option<&Catalog> {
        match self {
            Contents::Catalog(catalog) => Some(catalog),
            Contents::Empty | Contents::NoCatalog | Contents::Unreadable => None,
        }
    }
}
