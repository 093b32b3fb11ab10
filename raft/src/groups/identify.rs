//! Decides, before anything is written, which cluster a starting node belongs to.

use super::StartError;
use super::start::LOG;
use crate::membership::catalog::{Catalog, CatalogCopy};
use crate::membership::dismissal::Dismissal;
use crate::membership::{bootstrap, join};
use crate::storage::identity::{self, Identity, IdentityError};
use crate::{Config, Host};

/// Which node of which cluster the data directory has to belong to, and whether it has yet to join that cluster.
pub(super) async fn identify(config: &Config, host: &Host) -> Result<(Identity, bool), StartError> {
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
            false,
        ));
    }
    if config.join.is_empty() || found.as_ref() == Some(&as_founder) {
        bootstrap::check_founders(config).map_err(StartError::Config)?;
        if !config.join.is_empty() {
            tracing::warn!(
                target: LOG,
                "cluster.join is not used: this data directory was begun with the founders in cluster.member, and stays \
                 with them; to join another cluster, start the node on an empty directory"
            );
        }
        return Ok((as_founder, false));
    }
    // A join that was interrupted.
    if let Some(found) = found {
        return Ok((Identity { node, ..found }, true));
    }
    let accepted = join::request(config, &config.join, None, &host.connector).await?;
    Ok((
        Identity {
            cluster_id: accepted.lineage,
            node,
            shards: accepted.catalog.shards.len() as u32,
        },
        true,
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
