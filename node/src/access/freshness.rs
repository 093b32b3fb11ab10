//! Whether this node's copy of the catalog is new enough to refuse a caller by.
//!
//! A copy that lets a caller in is good enough: nodes serve without a quorum. But a refusal is final for its caller, and the
//! copy may lack a token or role that the other nodes know.

use crate::limits::{ACCESS_CONFIRM_WITHIN, ACCESS_CONFIRMED_FOR};
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weir_raft::Groups;

/// Tells whether the copy may be stale, and brings it up to date on demand. Cheap to clone.
#[derive(Clone)]
pub(super) struct Freshness {
    groups: Groups,
    reads: watch::Sender<Reads>,
}

/// The linearizable reads of the catalog that refusals have caused, one at a time.
#[derive(Clone, Copy, Default)]
struct Reads {
    is_under_way: bool,
    confirmed_at: Option<Instant>,
    /// When the last read failed, if it did.
    failed_at: Option<Instant>,
}

impl Freshness {
    pub(super) fn new(groups: Groups) -> Freshness {
        let reads = watch::Sender::default();
        Freshness { groups, reads }
    }

    /// True if this node knows that it is behind, or that it would not hear of a change.
    pub(super) fn may_be_stale(&self) -> bool {
        self.groups.catalog().is_behind() || self.is_out_of_contact()
    }

    fn is_out_of_contact(&self) -> bool {
        let catalog = self.groups.catalog();
        catalog.get().is_some() && catalog.leadership().borrow().leader.is_none()
    }

    /// Brings the copy up to date. False if that is not done within `patience`, or at once if it is unlikely to be.
    pub(super) async fn confirm(&self, patience: Duration) -> bool {
        let catalog = self.groups.catalog();
        if catalog.get().is_none() {
            // Below the feature level of the catalog there is no policy to miss.
            return !catalog.is_behind();
        }
        let is_within = |at: Option<Instant>, age| at.is_some_and(|at| at.elapsed() < age);
        let before = *self.reads.borrow();
        if is_within(before.confirmed_at, ACCESS_CONFIRMED_FOR) && !catalog.is_behind() {
            return true;
        }
        if self.is_out_of_contact() {
            return false;
        }
        self.begin_read();
        if is_within(before.failed_at, ACCESS_CONFIRM_WITHIN) {
            return false;
        }
        let mut reads = self.reads.subscribe();
        let ended = timeout(patience, reads.wait_for(|it| !it.is_under_way)).await;
        matches!(ended, Ok(Ok(reads)) if reads.failed_at.is_none())
    }

    /// Starts a linearizable read of the catalog, unless one is under way. It runs in a task of its own, which outlasts
    /// impatient callers and helps their next try.
    fn begin_read(&self) {
        let begin = |reads: &mut Reads| !std::mem::replace(&mut reads.is_under_way, true);
        if !self.reads.send_if_modified(begin) {
            return;
        }
        let Freshness { groups, reads } = self.clone();
        tokio::spawn(async move {
            let catalog = groups.catalog();
            let read = timeout(ACCESS_CONFIRM_WITHIN, catalog.read()).await;
            // On a full disk the copy stays behind what was read.
            let own = catalog.get().map_or(0, |own| own.version);
            let is_newest = matches!(read, Ok(Ok(newest)) if newest.version <= own);
            let now = Instant::now();
            reads.send_replace(Reads {
                is_under_way: false,
                confirmed_at: is_newest.then_some(now),
                failed_at: (!is_newest).then_some(now),
            });
        });
    }
}

impl fmt::Debug for Freshness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Freshness").finish_non_exhaustive()
    }
}
