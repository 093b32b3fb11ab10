//! The certificates in force.

use crate::callers::Callers;
use crate::files::Loaded;
use crate::limits::{
    AUTHORITY_OVERDUE_DIVISOR, HANDSHAKES_PER_TURN, OVERDUE_DIVISOR, RELOAD_EVERY,
};
use crate::{FileError, Files};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Notify, Semaphore, watch};

/// The last usable contents of some [`Files`]. Clones share them.
#[derive(Clone)]
pub struct Tls {
    files: Arc<Files>,
    pub(crate) loaded: watch::Sender<Arc<Loaded>>,
    is_failing: Arc<AtomicBool>,
    asked: Arc<Notify>,
    /// Lets only [`HANDSHAKES_PER_TURN`] handshakes begin before other tasks run again.
    pub(crate) turns: Arc<Semaphore>,
    pub(crate) callers: Callers,
}

impl Tls {
    /// Reads the files, which blocks, and logs their [warnings](Tls::warnings).
    ///
    /// A client's certificate that is out of date is only a warning: nodes refuse it until it is renewed.
    pub fn load(files: Files) -> Result<Tls, FileError> {
        let loaded = files.parse(files.read(None)?)?;
        loaded.log_warnings();
        Ok(Tls {
            files: Arc::new(files),
            loaded: watch::Sender::new(Arc::new(loaded)),
            is_failing: Arc::default(),
            asked: Arc::default(),
            turns: Arc::new(Semaphore::new(HANDSHAKES_PER_TURN)),
            callers: Callers::default(),
        })
    }

    /// Makes [`Tls::follow`] read the files at once, and report what is wrong with them even if it has before.
    pub fn reload_now(&self) {
        self.asked.notify_one();
    }

    /// Keeps reading the files, and calls `changed` when new contents are in force. Never returns.
    pub async fn follow(self, changed: impl Fn()) {
        let mut logged = None;
        loop {
            let asked = tokio::time::timeout(RELOAD_EVERY, self.asked.notified());
            if asked.await.is_ok() {
                logged = None;
            }
            let tls = self.clone();
            let Ok(reloaded) = tokio::task::spawn_blocking(move || tls.reload()).await else {
                continue;
            };
            self.is_failing.store(reloaded.is_err(), Ordering::Relaxed);
            match &reloaded {
                Ok(true) => {
                    tracing::info!("certificates reloaded");
                    changed();
                }
                Err(error) if logged.as_ref() != Some(error) => {
                    tracing::warn!(%error, "certificates not reloaded; the earlier ones stay in force");
                }
                Ok(false) | Err(_) => {}
            }
            logged = reloaded.err();
        }
    }

    /// Takes all files or none, since a certificate may be replaced before its key. True if they have changed.
    fn reload(&self) -> Result<bool, FileError> {
        let current = self.current();
        let contents = self.files.read(Some(&current.contents))?;
        let is_same = contents == current.contents;
        let is_in_date = current.check_dates().is_ok();
        if is_same && is_in_date {
            return Ok(false);
        }
        let loaded = self.files.parse(contents)?;
        // A client keeps a certificate that works. If it has none, it takes the new files, as it would at its start.
        if is_same || is_in_date {
            loaded.check_dates()?;
        }
        loaded.log_warnings();
        self.loaded.send_replace(Arc::new(loaded));
        Ok(true)
    }

    pub(crate) fn current(&self) -> Arc<Loaded> {
        self.loaded.borrow().clone()
    }

    /// True while the files cannot be used, so that earlier contents are in force.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    /// The last Unix second in which this side's certificate and the intermediates that it needs are valid, if it
    /// has one.
    pub fn cert_until(&self) -> Option<u64> {
        self.current().own.as_ref().map(|own| own.validity.until)
    }

    /// The Unix second from which the renewal of that certificate is overdue; see [`OVERDUE_DIVISOR`].
    pub fn cert_overdue_from(&self) -> Option<u64> {
        let validity = self.current().own.as_ref()?.validity;
        Some(validity.overdue_from(OVERDUE_DIVISOR))
    }

    /// The Unix second from which the renewal of the authority in `ca` that vouches for this side's certificate is
    /// overdue, if there is such an authority. The others may be on their way out.
    pub fn ca_overdue_from(&self) -> Option<u64> {
        let validity = self.current().own.as_ref()?.authority?;
        Some(validity.overdue_from(AUTHORITY_OVERDUE_DIVISOR))
    }

    /// How many connected clients, counted by name, have a certificate whose renewal is overdue.
    pub fn overdue_clients(&self) -> usize {
        self.callers.overdue()
    }

    /// Warnings on what the files in force hold that is left out or may cause trouble. Each begins with `ca`, `cert` or
    /// `key`.
    pub fn warnings(&self) -> Vec<String> {
        self.current().warnings.clone()
    }

    /// The last Unix second in which all authorities are valid.
    pub fn ca_until(&self) -> u64 {
        self.current().authorities.until()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.files).finish()
    }
}
