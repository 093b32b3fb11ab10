//! Decides, before anything is written, which cluster a starting node belongs to.

use super::StartError;
use super::start::LOG;
use crate::membership::catalog::{Catalog, CatalogCopy};
use crate::membership::dismissal::Dismissal;
use crate::membership::{bootstrap, join};
use crate::storage::identity::{self, Identity, IdentityError};
use crate::{Config, Host};

/// Whether a starting node has yet to join its cluster.
#[derive(Clone, Copy)]
pub(super) enum Joining {
    No,
    Yes,
    /// The node joins only if its log is empty. Its identity fits both a founder and a founder's successor whose join
    /// was interrupted, and only the founder can have entries in its log.
    IfEmpty,
}

impl Joining {
    /// Decides whether the node has to join, once the log is open and it is known whether any group `has_entries`.
    ///
    /// # Errors
    /// The node stays a founder, and its list of founders is wrong.
    pub(super) fn is_due(self, config: &Config, has_entries: bool) -> Result<bool, StartError> {
        match self {
            Joining::No => Ok(false),
            Joining::IfEmpty if has_entries => {
                bootstrap::check_founders(config).map_err(StartError::Config)?;
                tracing::warn!(
                    target: LOG,
                    "cluster.join is not used: this data directory was begun with the founders in cluster.member, and \
                     stays with them; to join another cluster, start the node on an empty directory"
                );
                Ok(false)
            }
            Joining::Yes | Joining::IfEmpty => Ok(true),
        }
    }

    /// Logs the other way in, if there may be one, for a node that could not join.
    pub(super) fn advise(self) {
        if matches!(self, Joining::IfEmpty) {
            tracing::warn!(
                target: LOG,
                "if this node is a founder that has not been removed or replaced, start it without --join"
            );
        }
    }
}

/// Which node of which cluster the data directory has to belong to, and whether it has yet to join that cluster.
pub(super) async fn identify(
    config: &Config,
    host: &Host,
) -> Result<(Identity, Joining), StartError> {
    let (disk, dir, node) = (&*host.disk, &config.data_dir, config.node);
    let as_founder = Identity {
        cluster_id: bootstrap::cluster_id(config),
        node,
        shards: config.shards,
    };
    let found = Identity::read(disk, dir)?;
    Dismissal::check(disk, dir)?;
    if let (Some(found), Some(catalog)) = (&found, CatalogCopy::read(disk, dir)?) {
        let known = host.levels.check(catalog.level);
        known.map_err(|source| IdentityError::Level {
            path: dir.clone(),
            source,
        })?;
        check_founder(config, found, &catalog)?;
        return Ok((
            Identity {
                node,
                ..found.clone()
            },
            Joining::No,
        ));
    }
    if config.join.is_empty() {
        bootstrap::check_founders(config).map_err(StartError::Config)?;
        return Ok((as_founder, Joining::No));
    }
    match found {
        Some(found) if found == as_founder => return Ok((found, Joining::IfEmpty)),
        // A join that was interrupted.
        Some(found) => return Ok((Identity { node, ..found }, Joining::Yes)),
        None => {}
    }
    let accepted = join::request(config, &config.join, None, &host.connector).await?;
    Ok((
        Identity {
            cluster_id: accepted.lineage,
            node,
            shards: accepted.catalog.shards.len() as u32,
        },
        Joining::Yes,
    ))
}

/// Refuses a founder whose configuration describes another cluster than its directory does.
fn check_founder(
    config: &Config,
    found: &Identity,
    catalog: &Catalog,
) -> Result<(), IdentityError> {
    let member = catalog.members.get(&found.node);
    // The configuration of a node that joins need not describe its cluster.
    if !member.is_some_and(|member| member.founder) || !config.join.is_empty() {
        return Ok(());
    }
    let describe = |name: &str, shards: u32| format!("{name:?} with {shards} shards");
    let (found, expected) = (
        describe(&catalog.name, found.shards),
        describe(&config.cluster, config.shards),
    );
    if found == expected {
        return Ok(());
    }
    Err(IdentityError::Other {
        path: config.data_dir.join(identity::NAME),
        what: "cluster",
        found,
        expected,
    })
}
