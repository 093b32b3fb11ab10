//! What a node does for its callers while a shard does not answer.
//!
//! It does what a client would. An ask without an answer starts a probe of its shard ([`watch`]). If the shard stays silent for
//! `http.ungated_after_ms`, that is an outage, and the mode decides at once, without asking ([`mode`]). In no mode does a call go
//! out while a limit of our own is known to be spent for it; the clients' own code keeps track of that. When the shard answers
//! again, the calls that were let through are charged ([`reports`]).

mod mode;
mod reports;
mod watch;

pub(super) use self::watch::Watch;

use crate::request::error::internal;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use weir_admission::ShardId;
use weir_client::spent::{Shown, Spent, Subject};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1::{self, admit_response::Decision};

/// What a node knows for the outages of all shards.
pub(super) struct Outages {
    shards: Vec<Watch>,
    spent: Mutex<Spent>,
}

impl Outages {
    pub(super) fn new(shards: u32) -> Outages {
        Outages {
            shards: (0..shards).map(|it| Watch::new(ShardId(it))).collect(),
            spent: Mutex::default(),
        }
    }

    pub(super) fn of(&self, shard: ShardId) -> Result<&Watch, WireError> {
        let watch = usize::try_from(shard.0)
            .ok()
            .and_then(|it| self.shards.get(it));
        watch.ok_or_else(|| internal("no such shard"))
    }

    /// The number of ungated calls that are still to be reported.
    pub(super) fn unreported(&self) -> usize {
        self.shards.iter().map(|it| it.unreported().len()).sum()
    }

    /// Remembers what the decision on an ask says about limits of our own.
    pub(super) fn learn(&self, terms: &v1::AdmitRequest, decision: &Decision, asked_at: Instant) {
        let (mut spent, call) = (lock(&self.spent), subject(terms));
        match decision {
            Decision::Admitted(_) if spent.is_empty() => {}
            Decision::Admitted(it) => {
                let charged = |name: &str| it.charged.get(name).is_some_and(|units| *units > 0);
                spent.admitted(call, asked_at, charged);
            }
            Decision::Deferred(it) => spent.note(call, Shown::of_deferral(it)),
            // It is about the ask, and not about the call.
            Decision::Rejected(it) if it.reason() == v1::RejectReason::Stale => {}
            Decision::Rejected(it) => spent.note(call, Shown::of_rejection(it)),
        }
    }
}

fn subject(terms: &v1::AdmitRequest) -> Subject<'_> {
    let id = &terms.admission_id;
    Subject { terms, id }
}

/// True if an error says no more than that the shard has not answered.
pub(super) fn is_silence(error: &WireError) -> bool {
    let reasons = [
        Reason::NoQuorum,
        Reason::OutcomeUnknown,
        Reason::DeadlineExceeded,
    ];
    reasons.contains(&error.reason) && error.unconfirmed_name().is_none()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // What is behind these locks is only ever a hint, or changes in one step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
