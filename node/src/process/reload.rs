//! SIGHUP: a node reads its certificates, its profiles and its configuration file again. Whatever it finds, it keeps running.

use crate::process::signals;
use crate::shards::LoadedProfiles;
use crate::telemetry::logging;
use futures::{Stream, StreamExt as _};
use std::io;
use std::path::{Path, PathBuf};
use weir_config::{
    Config, ConfigError, Overlay, Provenance, RELOADABLE_KEYS, Values, file_overlay,
};
use weir_net::tls::Transport;
use weir_text::file_arg;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::reload";

/// Has the certificates read at each SIGHUP from this call on.
pub(crate) fn certificates(transport: Transport) -> impl Future<Output = ()> + Send {
    signals::hangups().for_each(move |()| {
        transport.reload_now();
        std::future::ready(())
    })
}

/// Has the profiles of providers read at each of the `hangups`.
pub(crate) fn profiles(
    profiles: LoadedProfiles,
    hangups: impl Stream<Item = ()> + Send,
) -> impl Future<Output = ()> + Send {
    hangups.for_each(move |()| {
        let profiles = profiles.clone();
        async move {
            let read = off_thread(move || profiles.reload().map_err(io::Error::other));
            match read.await.flatten() {
                Ok(true) => tracing::info!(target: LOG, "profiles reloaded"),
                Ok(false) => {}
                Err(error) => tracing::error!(
                    target: LOG,
                    %error,
                    "profiles not reloaded; the earlier ones stay in force, but a restart would fail"
                ),
            }
        }
    })
}

/// Reads files on another thread, so that a pipe or a mount that hangs holds up nothing else.
#[expect(
    clippy::disallowed_methods,
    reason = "files of the process, not of a node"
)]
pub(crate) async fn off_thread<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    Ok(tokio::task::spawn_blocking(read).await?)
}

/// A valid configuration, as it is now.
struct Reloaded {
    config: Config,
    provenance: Provenance,
    /// The settings of all sources together.
    values: Values,
    /// The settings of the file alone.
    of_file: Values,
}

impl Reloaded {
    /// Reads the file, and puts the `fixed` overlays over it. Both block: checking a configuration reads the data directory.
    fn read(file: &Path, fixed: Vec<Overlay>) -> Result<Reloaded, ConfigError> {
        let file = file_overlay(file)?;
        let of_file = Values::of([&file]);
        let overlays = Vec::from_iter([file].into_iter().chain(fixed));
        let values = Values::of(&overlays);
        let (config, provenance) = Config::with_provenance(overlays)?;
        Ok(Reloaded {
            config,
            provenance,
            values,
            of_file,
        })
    }
}

/// Reloads the configuration file.
pub(crate) struct Reloader {
    file: Option<PathBuf>,
    /// Variables and flags, which last as long as the process.
    fixed: Vec<Overlay>,
    /// The settings with which the node was started.
    started: Values,
    /// The settings of the file alone at the start.
    started_file: Values,
}

impl Reloader {
    /// The reloader of a node that was started with these overlays, of which the first is from the `file`, if there is
    /// one.
    pub(crate) fn new(file: Option<PathBuf>, overlays: Vec<Overlay>) -> Reloader {
        let started = Values::of(&overlays);
        let mut overlays = overlays.into_iter();
        let of_file = file.as_ref().and_then(|_| overlays.next());
        Reloader {
            file,
            fixed: overlays.collect(),
            started,
            started_file: Values::of(&of_file),
        }
    }

    /// Reloads at each of the `hangups`.
    pub(crate) async fn run(self, mut hangups: impl Stream<Item = ()> + Unpin) {
        while hangups.next().await.is_some() {
            match &self.file {
                Some(file) => self.reload(file).await,
                None => {
                    tracing::info!(target: LOG, "SIGHUP: there is no configuration file to reload")
                }
            }
        }
    }

    async fn reload(&self, file: &Path) {
        let (path, fixed) = (file.to_owned(), self.fixed.clone());
        let read = off_thread(move || {
            (!file_arg::is_read_once(&path)).then(|| Reloaded::read(&path, fixed))
        });
        let applied = match read.await {
            Ok(Some(reloaded)) => reloaded.map(|reloaded| self.apply(&reloaded)),
            Ok(None) => {
                tracing::warn!(
                    target: LOG,
                    ?file,
                    "configuration not reloaded: a pipe can be read only once"
                );
                return;
            }
            Err(error) => {
                let file = file.to_owned();
                Err(ConfigError::Read { file, error })
            }
        };
        if let Err(error) = applied {
            tracing::error!(
                target: LOG,
                %error,
                "configuration not reloaded; the earlier one stays in force, but a restart would fail"
            );
        }
    }

    /// Puts in force what can change, and warns of all other changes since the start.
    fn apply(&self, reloaded: &Reloaded) {
        let Reloaded {
            config,
            provenance,
            values,
            of_file,
        } = reloaded;
        logging::set_filter(&config.log);
        provenance.log();
        let mut pending = values.changed_since(&self.started);
        pending.retain(|key| !RELOADABLE_KEYS.contains(key));
        if !pending.is_empty() {
            let keys = pending.join(", ");
            tracing::warn!(
                target: LOG,
                keys,
                "these keys have changed, and take effect only after a restart"
            );
        }
        let fixed = Values::of(&self.fixed);
        for key in of_file.changed_since(&self.started_file) {
            if let Some(source) = fixed.source(key) {
                tracing::warn!(target: LOG, "{key} has changed in the file, but {source} overrides it");
            }
        }
        tracing::info!(target: LOG, filter = config.log.filter, "configuration reloaded");
    }
}
