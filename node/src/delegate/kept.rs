//! The releases of proxies that wait for their shard to answer again, since a proxy never repeats one.
//!
//! From feature level 5 they correct the estimates of grants that have expired meanwhile. A shard gets one at a time, so an
//! outage costs few tries, and its end brings no burst.

use super::Delegate;
use super::seal::Grant;
use super::settle::message_of;
use crate::access::{Caller, Share, Shares};
use crate::limits::{KEPT_RELEASE_FOR, KEPT_RELEASE_PAUSE, KEPT_RELEASES_KIB_MAX};
use prost::Message as _;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use weir_admission::{Principal, TargetName};
use weir_client::aged_release;
use weir_proto::call::Release;
use weir_proto::v1;

/// What the kept releases of a node share.
pub(super) struct KeptReleases {
    /// One permit for each KiB.
    room: Arc<Semaphore>,
    shares: Shares,
    /// The turn to send, by shard.
    turns: Vec<Mutex<()>>,
}

impl KeptReleases {
    pub(super) fn new(shards: u32) -> KeptReleases {
        KeptReleases {
            room: Arc::new(Semaphore::new(KEPT_RELEASES_KIB_MAX)),
            shares: Shares::new("kept releases", KEPT_RELEASES_KIB_MAX),
            turns: (0..shards).map(|_| Mutex::new(())).collect(),
        }
    }

    /// Takes the room for a release of so many bytes; `None` if too little is left of it, or of a confined `holder`'s share.
    fn take_room(
        &self,
        holder: Option<&Principal>,
        bytes: usize,
    ) -> Option<(OwnedSemaphorePermit, Share)> {
        // One more KiB is for its task.
        let kib = bytes.div_ceil(1024) + 1;
        let share = self.shares.take(holder, kib).ok()?;
        let room = self
            .room
            .clone()
            .try_acquire_many_owned(u32::try_from(kib).ok()?);
        Some((room.ok()?, share))
    }
}

impl Delegate {
    /// True if a release is still of use after its grant has expired.
    pub(super) fn corrects_estimates(&self) -> bool {
        let level = self.shards.groups().feature_level();
        level.rules().corrects_bookings()
    }

    /// Repeats the release of a call that has ended at `ended_at`, for up to [`KEPT_RELEASE_FOR`].
    pub(super) fn keep_release(
        self: &Arc<Self>,
        caller: &Caller,
        grant: String,
        release: &Release,
        ended_at: Instant,
    ) {
        let release = message_of(release, None);
        let Some(room) = self
            .kept
            .take_room(caller.holder(), grant.len() + release.encoded_len())
        else {
            self.lose_release("too many releases wait for their shards");
            return;
        };
        let (delegate, caller) = (self.clone(), caller.clone());
        self.spawn(async move {
            let _room = room;
            let sent = delegate.send_kept(caller, &grant, &release, ended_at);
            if let Err(why) = sent.await {
                delegate.lose_release(&why);
            }
        });
    }

    /// The error says why the release is given up.
    async fn send_kept(
        self: &Arc<Self>,
        mut caller: Caller,
        grant: &str,
        release: &v1::ReleaseRequest,
        ended_at: Instant,
    ) -> Result<(), String> {
        let turn = self.turn_of(grant);
        let turn = turn.ok_or_else(|| "its grant is not valid".to_owned())?;
        loop {
            let _turn = turn.lock().await;
            let age = ended_at.elapsed();
            if age >= KEPT_RELEASE_FOR {
                return Err("its shard has not answered for 24 hours".to_owned());
            }
            let aged = Release::from(aged_release(release.clone(), age));
            let released = Box::pin(self.release(&caller, grant, aged, None)).await;
            let Err(error) = released else {
                return Ok(());
            };
            let next = self.caller_for_retry(&caller, &error);
            caller = next.ok_or_else(|| error.to_string())?;
            sleep(self.pause_after(&error, KEPT_RELEASE_PAUSE)).await;
        }
    }

    fn turn_of(&self, grant: &str) -> Option<&Mutex<()>> {
        let grant: Grant = self.seal.read(grant).ok()?;
        let shard = self.shards.shard_of(&TargetName::new(&grant.target).ok()?);
        self.kept.turns.get(usize::try_from(shard.0).ok()?)
    }

    fn lose_release(&self, why: &str) {
        self.warn_of_proxy("a proxy's call stays at its estimate", why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_releases_are_bounded_by_their_size() {
        let kept = KeptReleases::new(1);
        let acme = Principal::new("acme").unwrap();
        let mut held = Vec::from_iter(std::iter::from_fn(|| kept.take_room(Some(&acme), 500)));
        assert_eq!(held.len(), KEPT_RELEASES_KIB_MAX / 2 / 8);
        held.extend(std::iter::from_fn(|| kept.take_room(None, 500)));
        assert_eq!(held.len(), KEPT_RELEASES_KIB_MAX / 2);
        held.pop();
        assert!(kept.take_room(None, 1025).is_none() && kept.take_room(None, 1024).is_some());
    }
}
