//! What a gateway does beside its calls: it finds its cluster, and follows the files of keys and certificates.

use crate::config::{ServerTls, of_level};
use crate::limits::UPKEEP_EVERY;
use crate::shared::{Shared, lock};
use std::sync::{Arc, Mutex};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_rustls::TlsAcceptor;
use weir_tls::{FileError, WebServer};

/// The last usable certificate and key of the callers' port.
pub(crate) struct Certificate {
    server: Mutex<Arc<WebServer>>,
    /// What is wrong with the files now, so that it is logged once.
    fault: Mutex<Option<FileError>>,
}

impl Certificate {
    pub(crate) fn load(tls: &ServerTls) -> Result<Certificate, FileError> {
        let server = WebServer::load(&tls.cert, &tls.key)?;
        log_warnings(&server);
        Ok(Certificate {
            server: Mutex::new(Arc::new(server)),
            fault: Mutex::new(None),
        })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        lock(&self.server).acceptor().clone()
    }

    /// Takes the files for new connections if they have changed and fit together. It blocks.
    fn reload(&self) {
        let current = lock(&self.server).clone();
        let reloaded = current.reloaded();
        let fault = reloaded.as_ref().err().cloned();
        let earlier = std::mem::replace(&mut *lock(&self.fault), fault);
        match reloaded {
            Ok(Some(server)) => {
                log_warnings(&server);
                *lock(&self.server) = Arc::new(server);
                tracing::info!("certificate reloaded");
            }
            Err(error) if earlier.as_ref() != Some(&error) => {
                tracing::warn!(%error, "certificate not reloaded; the earlier one stays in force");
            }
            Ok(None) | Err(_) => {}
        }
    }
}

fn log_warnings(server: &WebServer) {
    for warning in server.warnings() {
        tracing::warn!("tls.{warning}");
    }
}

/// Keeps reading the files of keys, of the token and of certificates. Never returns.
pub(super) async fn follow_files(shared: &Shared, certificate: Option<Arc<Certificate>>) {
    let (mut with_token, mut last_token) = (shared.config(), None);
    loop {
        sleep(UPKEEP_EVERY).await;
        let (config, certificate) = (shared.config(), certificate.clone());
        // Other settings for the cluster need a restart, and their token may be for other nodes.
        if config.cluster == with_token.cluster {
            with_token = config.clone();
        }
        let with_token = with_token.clone();
        let read = spawn_blocking(move || {
            config.refresh_secrets();
            if let Some(certificate) = certificate {
                certificate.reload();
            }
            with_token.cluster.refreshed_token()
        });
        // It fails only while the runtime shuts down.
        let token = read.await.unwrap_or_default();
        if token != last_token
            && let Some(token) = &token
            && let Err(error) = shared.client.replace_token(token.expose())
        {
            tracing::warn!(%error, "cluster.token_file: the last token stays in force");
        }
        last_token = token;
    }
}

/// Asks the cluster until it has answered, which makes the gateway ready.
pub(super) async fn connect(shared: &Shared) {
    while !shared.keys.reach_cluster().await {
        sleep(UPKEEP_EVERY).await;
    }
    shared.stages.connected.cancel();
}

/// Warns once if the cluster's feature level is too low, and tells when that is over. A level never falls, so it returns then.
pub(super) async fn watch_level(shared: &Shared) {
    let mut has_warned = false;
    loop {
        let routes = shared.client.routes().await;
        match routes.map(|it| of_level(it.feature_level)) {
            Ok(None) => break,
            Ok(Some(finding)) if !has_warned => {
                tracing::warn!("{finding}");
                has_warned = true;
            }
            // `connect` logs a cluster that does not answer.
            Ok(Some(_)) | Err(_) => {}
        }
        sleep(UPKEEP_EVERY).await;
    }
    if has_warned {
        tracing::info!("the cluster has reached the feature level that the gateway needs");
    }
}
