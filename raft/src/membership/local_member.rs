//! This node as a member: its entry in the catalog, what it remembers of its peers, and its dismissal.

use crate::limits::{CONTACT_EVERY, SEEN_SAVE_EVERY};
use crate::membership::catalog::{Audit, Catalog, CatalogHandle};
use crate::membership::dismissal::Dismissal;
use crate::membership::gossip::Gossip;
use crate::transport::Connections;
use crate::{Config, Failure, Host};
use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::sleep;

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::standing";

/// Keeps this node's entry in the catalog true, and stops the node when it may no longer take part. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LocalMember {
    pub(crate) config: Arc<Config>,
    pub(crate) host: Host,
    pub(crate) connections: Connections,
    pub(crate) failure: watch::Sender<Option<Failure>>,
    /// Becomes true when this node has been removed.
    pub(crate) removed: watch::Sender<bool>,
}

impl LocalMember {
    /// Runs for as long as the node does.
    pub(crate) async fn run(self, catalog: CatalogHandle, gossip: Gossip) {
        let save = async {
            loop {
                sleep(SEEN_SAVE_EVERY).await;
                self.save_seen().await;
            }
        };
        tokio::join!(
            self.update_entry(&catalog),
            self.accept_dismissal(&gossip),
            self.stop_if_outdated(&catalog),
            save
        );
    }

    /// See [`OldCopies`](crate::membership::fencing::old_copies::OldCopies).
    pub(crate) async fn save_seen(&self) {
        let LocalMember {
            config,
            host,
            connections,
            ..
        } = self.clone();
        let peers: Vec<_> = connections
            .all()
            .iter()
            .map(|connection| connection.to)
            .collect();
        let save = move || {
            connections
                .me()
                .old_copies
                .save(&*host.disk, &config.data_dir, &peers)
        };
        if let Err(error) = self.host.threads.offload(save).await {
            tracing::warn!(target: LOG, %error, "what is known of the peers' logs could not be stored");
        }
    }

    /// Writes this node's addresses, zone and directory into the catalog, unless they are there.
    async fn update_entry(&self, handle: &CatalogHandle) {
        let mut changes = handle.watch();
        loop {
            let catalog = changes.borrow_and_update().clone();
            // Not refused: two nodes may swap addresses, and one has to be first.
            if let Some(catalog) = &catalog
                && let Err(error) =
                    catalog.check_addresses(&self.config.profile(), Some(self.config.node))
            {
                tracing::error!(
                    target: LOG,
                    "{error}; unless that node has moved too, this one cannot be reached there, and needs its own \
                     --client-address and --peer-address"
                );
            }
            let mut corrected = catalog.as_deref().cloned();
            corrected.as_mut().and_then(|catalog| self.correct(catalog));
            if corrected.as_ref() == catalog.as_deref() {
                drop(changes.changed().await);
                continue;
            }
            if let Err(error) = handle
                .update(|catalog| Ok::<_, Infallible>(self.correct(catalog)))
                .await
            {
                tracing::warn!(target: LOG, %error, "this node's addresses and place are not in the catalog yet");
            }
            sleep(CONTACT_EVERY).await;
        }
    }

    fn correct(&self, catalog: &mut Catalog) -> Option<Audit> {
        let (node, directory) = (self.config.node, self.connections.me().known.own());
        let member = catalog
            .members
            .get_mut(&node)
            .filter(|member| member.has_joined())?;
        if *member.directory.get_or_insert(directory) != directory {
            return None;
        }
        let before = std::mem::replace(&mut member.profile, self.config.profile());
        (before != member.profile).then(|| {
            Audit::by_node(
                node,
                format!("member change {node}"),
                before.to_string(),
                member.profile.to_string(),
            )
        })
    }

    /// Ends the node once the cluster has a level that its program does not know. That is no dismissal: a newer program
    /// goes on with the same directory.
    async fn stop_if_outdated(&self, handle: &CatalogHandle) {
        let mut changes = handle.watch();
        loop {
            let level = changes.borrow_and_update().as_ref().map(|it| it.level);
            if let Some(Err(unknown)) = level.map(|level| self.host.levels.check(level)) {
                self.fail(unknown);
                return;
            }
            // `handle` holds the sender, so this cannot fail.
            drop(changes.changed().await);
        }
    }

    fn fail(&self, why: impl Display) {
        self.failure.send_replace(Some(Failure {
            what: self.config.data_dir.display().to_string(),
            why: why.to_string(),
        }));
    }

    async fn accept_dismissal(&self, gossip: &Gossip) {
        let Some(why) = gossip.dismissed().await else {
            return;
        };
        let LocalMember { config, host, .. } = self.clone();
        if let Err(error) = self
            .host
            .threads
            .offload(move || why.write(&*host.disk, &config.data_dir))
            .await
        {
            tracing::warn!(target: LOG, %error, "the data directory could not be marked as dismissed");
        }
        match why {
            Dismissal::Removed => {
                tracing::info!(target: LOG, "{why}");
                self.removed.send_replace(true);
            }
            Dismissal::OldCopy | Dismissal::FoundedAgain => self.fail(why),
        }
    }
}
