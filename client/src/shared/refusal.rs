//! Keeps a client that was refused from letting calls through while it looks for a node that knows better.

use crate::Error;
use crate::call::CheckedCall;
use crate::limits::{REFUSAL_STANDS_FOR, REFUSALS_MAX};
use crate::lock::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The name of a refusal that holds for all calls.
const ALL: &str = "";

/// The recent [unconfirmed](crate::transport::failure::Cause::Unconfirmed) refusals.
#[derive(Default)]
pub(crate) struct Refusals {
    /// True while there is a refusal for [`ALL`]. Spares every answer the lock.
    has_general: AtomicBool,
    /// The refusals by the target or tenant that was refused.
    by_name: Mutex<BTreeMap<Box<str>, Refusal>>,
}

struct Refusal {
    message: String,
    until: Instant,
}

impl Refusals {
    pub(super) fn set(&self, name: &str, message: &str, now: Instant) {
        let mut by_name = lock(&self.by_name);
        by_name.retain(|_, refusal| now < refusal.until);
        let has_room = by_name.len() < REFUSALS_MAX || by_name.contains_key(name);
        // Rather refuse too much than let a forbidden call through.
        let name = if has_room { name } else { ALL };
        let refusal = Refusal {
            message: message.to_owned(),
            until: now + REFUSAL_STANDS_FOR,
        };
        by_name.insert(name.into(), refusal);
        self.has_general.fetch_or(name == ALL, Ordering::Relaxed);
    }

    /// A node has accepted the credential. That says nothing about other targets and tenants.
    pub(super) fn clear(&self) {
        if self.has_general.load(Ordering::Relaxed) {
            let mut by_name = lock(&self.by_name);
            by_name.remove(ALL);
            self.has_general.store(false, Ordering::Relaxed);
        }
    }

    /// [`Error::Denied`] if one holds for this call.
    pub(crate) fn check(&self, call: &CheckedCall, now: Instant) -> Result<(), Error> {
        let by_name = lock(&self.by_name);
        let names = [ALL, call.target.as_str(), &call.ask().tenant];
        let mut refusals = names.into_iter().filter_map(|name| by_name.get(name));
        match refusals.find(|refusal| now < refusal.until) {
            Some(Refusal { message, .. }) => Err(Error::Denied {
                message: message.clone(),
            }),
            None => Ok(()),
        }
    }
}
