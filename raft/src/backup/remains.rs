//! Finds the newest copy of everything in what is left of a cluster.

use super::survivor::Survivor;
use super::{BackupFile, Head, RestoreError, unfit};
use crate::membership::catalog::LogPosition;
use crate::{Config, Host, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use weir_admission::{ShardId, State};

/// A backup, directories of stopped nodes, or both, all of one cluster. Calls block.
pub struct Remains {
    head: Head,
    backup: Option<BackupFile>,
    survivors: BTreeMap<NodeId, Survivor>,
}

/// The newest copy of a shard.
#[derive(Debug)]
pub struct ShardCopy {
    /// The shard's state.
    pub state: State,
    /// The position of the last entry in the copy.
    pub position: LogPosition,
    /// Where the copy was found.
    pub origin: Origin,
    /// True if the copy certainly holds all that the shard has answered.
    pub is_complete: bool,
}

/// Where a copy was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// In the backup.
    Backup,
    /// In the directory of this node.
    Node(NodeId),
}

impl Remains {
    /// Opens the sources for the node of `config`, and locks the directories.
    ///
    /// # Errors
    /// There is no source, or one is damaged, in use, named twice or of another cluster.
    pub async fn open(
        config: &Config,
        host: &Host,
        backup: Option<&Path>,
        directories: &[PathBuf],
    ) -> Result<Remains, RestoreError> {
        let backup = backup
            .map(|path| BackupFile::open(&*host.disk, path))
            .transpose()?;
        Remains::with_backup(config, host, backup, directories).await
    }

    /// Like [`Remains::open`], with a backup that is open already.
    ///
    /// # Errors
    /// See [`Remains::open`].
    pub async fn with_backup(
        config: &Config,
        host: &Host,
        backup: Option<BackupFile>,
        directories: &[PathBuf],
    ) -> Result<Remains, RestoreError> {
        let mut head = backup.as_ref().map(|backup| backup.head().clone());
        let mut survivors = BTreeMap::new();
        for path in directories {
            let survivor = Survivor::open(config, host, path)?;
            let (node, found) = (survivor.identity.node, survivor.head().await?);
            head = Some(match head {
                Some(head) => merge(head, found).map_err(|why| unfit(path, why))?,
                None => found,
            });
            if survivors.insert(node, survivor).is_some() {
                return Err(unfit(
                    path,
                    format!(
                        "a second directory of node {node}; name only the one that it ran on last"
                    ),
                ));
            }
        }
        let head = head.ok_or_else(|| {
            RestoreError::Setup("neither a backup nor a directory is given".to_owned())
        })?;
        Ok(Remains {
            head,
            backup,
            survivors,
        })
    }

    /// The newest catalog and the newest trail.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The copy of a shard that would win an election; `None` if there is none.
    ///
    /// # Errors
    /// A copy is damaged.
    pub async fn newest(&self, shard: ShardId) -> Result<Option<ShardCopy>, RestoreError> {
        let saved = self.backup.as_ref().map(|it| it.shard(shard)).transpose()?;
        let mut newest = saved.map(|(position, state)| (position, state, Origin::Backup));
        let (mut voters, mut witnesses) = (Vec::new(), BTreeSet::new());
        for (&node, survivor) in &self.survivors {
            let Some(replica) = survivor.replica(shard).await? else {
                continue;
            };
            witnesses.extend(survivor.is_current.then_some(node.0));
            let (last, membership) = replica.position();
            let position = LogPosition::at(last);
            if newest.as_ref().is_none_or(|(other, ..)| *other <= position) {
                voters.clone_from(membership.membership().get_joint_config());
                newest = Some((position, replica.into_state(), Origin::Node(node)));
            }
        }
        let is_complete = meet_every_quorum(&witnesses, &voters);
        Ok(newest.map(|(position, state, origin)| ShardCopy {
            state,
            position,
            origin,
            is_complete,
        }))
    }

    /// Marks the directories, so that no node starts on them again. They can still be recovered from.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn retire(self) -> Result<(), RestoreError> {
        for survivor in self.survivors.into_values() {
            survivor.retire().await?;
        }
        Ok(())
    }
}

fn merge(head: Head, other: Head) -> Result<Head, String> {
    let (ours, theirs) = (head.cluster_id(), other.cluster_id());
    if ours != theirs {
        return Err(format!(
            "of cluster {theirs}, but the backup or the sources before it are of {ours}; name only those of one cluster"
        ));
    }
    Ok(Head {
        catalog: head
            .catalog
            .into_iter()
            .chain(other.catalog)
            .max_by_key(|it| it.version),
        trail: std::cmp::max_by_key(head.trail, other.trail, |trail| {
            trail.last().map(|it| it.number)
        }),
        ..head
    })
}

/// True if the voters other than the `witnesses` cannot have committed anything alone. A group that is moving has two
/// sets of voters.
fn meet_every_quorum(witnesses: &BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    let meet = |voters: &BTreeSet<u64>| 2 * voters.intersection(witnesses).count() >= voters.len();
    !voters.is_empty() && voters.iter().all(meet)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_complete_only_if_the_lost_voters_are_no_quorum() {
        let set = |nodes: &str| nodes.bytes().map(u64::from).collect::<BTreeSet<_>>();
        for (witnesses, voters, expected) in [
            ("1", "1", true),
            ("1", "12", true),
            ("1", "123", false),
            ("14", "123", false),
            ("13", "123", true),
            ("12", "12345", false),
            ("14", "123 124", false),
            ("12", "123 124", true),
            ("1", "", false),
        ] {
            let sets: Vec<_> = voters.split_whitespace().map(set).collect();
            assert_eq!(
                meet_every_quorum(&set(witnesses), &sets),
                expected,
                "{witnesses} of {voters}"
            );
        }
    }
}
