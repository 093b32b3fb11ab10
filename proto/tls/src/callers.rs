//! Connected clients whose certificates are valid, but need an operator's attention.

use crate::Holder;
use crate::certificate::date;
use crate::verify::authorities::Verified;
use rustls::pki_types::UnixTime;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    Overdue,
    NameOutsideConstraints,
}

type ConcernKey = (Concern, Arc<str>);

/// Open connections by concern and client, so there are at most two entries for each. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Callers(Arc<Mutex<BTreeMap<ConcernKey, usize>>>);

/// Counts a connection while it exists.
pub(crate) struct Noted(Callers, ConcernKey);

impl Callers {
    /// Notes what concerns a connection. A fleet with one name is logged once.
    pub(crate) fn note(&self, verified: &Verified, now: UnixTime) -> Vec<Noted> {
        // Nodes report their own certificates.
        let Holder::Client(client) = &verified.holder else {
            return Vec::new();
        };
        let mut noted = Vec::new();
        let mut is_first = |concern: Concern| {
            let key = (concern, client.clone());
            noted.push(Noted(self.clone(), key.clone()));
            let mut open = self.open();
            let count = open.entry(key).or_default();
            *count += 1;
            *count == 1
        };
        if now.as_secs() >= verified.overdue_from() && is_first(Concern::Overdue) {
            let expires = date(verified.validity.until);
            tracing::warn!(
                client = &**client,
                expires,
                "a client's certificate expires soon; renew it"
            );
        }
        if let Some(claimed) = &verified.claimed
            && is_first(Concern::NameOutsideConstraints)
        {
            tracing::warn!(
                client = &**client,
                %claimed,
                "a client's common name is outside its authority's name constraints, so it is known by its next name"
            );
        }
        noted
    }

    pub(crate) fn overdue(&self) -> usize {
        let open = self.open();
        open.keys().filter(|it| it.0 == Concern::Overdue).count()
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<ConcernKey, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Noted {
    fn drop(&mut self) {
        let Noted(callers, key) = self;
        let mut open = callers.open();
        if let Some(count @ 2..) = open.remove(&*key) {
            open.insert(key.clone(), count - 1);
        }
    }
}
