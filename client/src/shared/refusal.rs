//! Keeps a client that was refused from letting calls through while it looks for a node that knows better.

use crate::Error;
use crate::call::CheckedCall;
use crate::limits::REFUSAL_STANDS_FOR;
use crate::lock::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The last [unconfirmed](crate::failure::Cause::Unconfirmed) refusal, unless a node has decided a call since.
#[derive(Default)]
pub(crate) struct LastRefusal {
    /// Spares every answer the lock.
    is_set: AtomicBool,
    refusal: Mutex<Option<Refusal>>,
}

struct Refusal {
    /// The target or tenant; empty if it holds for all calls.
    name: Box<str>,
    message: String,
    until: Instant,
}

impl LastRefusal {
    pub(super) fn set(&self, name: &str, message: &str, now: Instant) {
        *lock(&self.refusal) = Some(Refusal {
            name: name.into(),
            message: message.to_owned(),
            until: now + REFUSAL_STANDS_FOR,
        });
        self.is_set.store(true, Ordering::Relaxed);
    }

    /// A node has accepted the credential.
    pub(super) fn clear(&self) {
        if self.is_set.load(Ordering::Relaxed) {
            self.is_set.store(false, Ordering::Relaxed);
            *lock(&self.refusal) = None;
        }
    }

    /// [`Error::Denied`] if it holds for this call.
    pub(crate) fn check(&self, call: &CheckedCall, now: Instant) -> Result<(), Error> {
        let holds = |it: &&Refusal| {
            now < it.until && ["", call.target.as_str(), &call.ask().tenant].contains(&&*it.name)
        };
        match lock(&self.refusal).as_ref().filter(holds) {
            Some(Refusal { message, .. }) => Err(Error::Denied {
                message: message.clone(),
            }),
            None => Ok(()),
        }
    }
}
