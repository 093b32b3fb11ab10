//! Finds out whose key a caller has shown, mostly without asking the cluster.
//!
//! Only a key's hash is kept or sent. The cluster's word on it holds for a few seconds, and a key in use is looked up again in
//! the background before then. While no node answers, the last word holds until ten minutes after the key's last use. Idle
//! keys are looked up again for that long, or an outage would let in one that was revoked minutes before.
//!
//! Anyone can show keys that do not exist. So a key that is not known to be valid needs a turn for its look-up, and callers get
//! their turns in the order in which they came. Connections that have shown an unknown key wait in a line of their own.

mod key;
#[cfg(test)]
mod tests;

pub(crate) use self::key::{CallerKey, Identity};

use crate::limits::{
    BUSY_RETRY_AFTER, KEY_FRESH_FOR, KEY_KEPT_FOR, KEY_RECHECK_PAUSE, KEY_REFRESH_AFTER,
    KEY_REFUSED_FOR, KEYS_PER_SWEEP, LOOK_UP_PATIENCE, LOOK_UP_WITHIN, LOOK_UPS_MAX,
    UNKNOWN_KEY_PAUSE,
};
use crate::refusal::{Cause, Refusal};
use crate::shared::lock;
use crate::telemetry::Warnings;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use weir_client::wire::LookUpKeyResponse;
use weir_client::{Client, Error};

/// The SHA-256 of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Digest([u8; 32]);

impl Digest {
    /// Stands for a missing key. Its look-up tells whether access control is on.
    const NONE: Digest = Digest([0; 32]);

    pub(crate) fn of(key: Option<&str>) -> Digest {
        key.map_or(Digest::NONE, |key| {
            let digest = ring::digest::digest(&ring::digest::SHA256, key.as_bytes());
            Digest(digest.as_ref().try_into().unwrap_or_default())
        })
    }
}

type LookUp = dyn Fn(Digest) -> BoxFuture<'static, Result<LookUpKeyResponse, Error>> + Send + Sync;

/// The cluster's word on a key.
#[derive(Clone)]
enum Verdict {
    Valid(Arc<CallerKey>),
    Unknown,
    /// It is a token of another role.
    NotACaller,
    /// Access control is off, and the gateway listens beyond loopback.
    Unprotected,
    /// The cluster refuses to tell this gateway.
    Untold,
}

#[derive(Default)]
struct Entry {
    /// The last verdict, and when it was asked for. A revocation may have come right after that.
    known: Option<(Verdict, Instant)>,
    /// The look-up under way: what is cancelled at its end, and when it began.
    pending: Option<(CancellationToken, Instant)>,
}

impl Entry {
    fn is_anonymous(&self) -> bool {
        matches!(&self.known, Some((Verdict::Valid(key), _)) if key.is_anonymous())
    }

    fn is_valid(&self, now: Instant) -> bool {
        matches!(&self.known, Some((Verdict::Valid(_), at)) if now - *at < KEY_KEPT_FOR)
    }

    /// True if an outage would let the key in, although no caller keeps its verdict fresh.
    fn is_idle(&self, now: Instant) -> bool {
        self.is_valid(now)
            && !self.is_anonymous()
            && self.within(now, KEY_FRESH_FOR, KEY_REFUSED_FOR).is_none()
    }

    /// The verdict, unless it is older than `valid_for` or `refused_for`, whichever concerns it.
    fn within(&self, now: Instant, valid_for: Duration, refused_for: Duration) -> Option<Verdict> {
        let (verdict, asked_at) = self.known.as_ref()?;
        let is_valid = matches!(verdict, Verdict::Valid(_));
        let holds_for = if is_valid { valid_for } else { refused_for };
        (now - *asked_at < holds_for).then(|| verdict.clone())
    }
}

#[derive(Default)]
struct Table {
    entries: HashMap<Digest, Entry>,
    added_since_sweep: usize,
    /// When a look-up last went unanswered, unless one has been answered since.
    silent_at: Option<Instant>,
}

impl Table {
    /// What is remembered of a key, for use while no node answers.
    fn remembered(&self, digest: Digest, now: Instant) -> Option<Verdict> {
        let of = |digest| (self.entries.get(&digest))?.within(now, KEY_KEPT_FOR, KEY_KEPT_FOR);
        // Where callers without a key are let in, so are those with any key.
        of(digest).or_else(|| of(Digest::NONE).filter(|it| matches!(it, Verdict::Valid(_))))
    }

    fn idle(&self, now: Instant) -> Vec<Digest> {
        let idle = self.entries.iter().filter(|(_, it)| it.is_idle(now));
        Vec::from_iter(idle.map(|(digest, _)| *digest))
    }

    /// Replaces the verdict on an idle key, unless a caller has brought a newer one. It keeps its age, so that the key is
    /// forgotten in time.
    fn correct(&mut self, digest: Digest, verdict: Verdict, asked_at: Instant) {
        let known = self
            .entries
            .get_mut(&digest)
            .and_then(|it| it.known.as_mut());
        if let Some((known, _)) = known.filter(|(_, at)| *at < asked_at) {
            *known = verdict;
        }
    }

    /// Once access control is on, a slow look-up must not let in a caller for having been let in without it.
    fn forget_anonymous(&mut self) {
        self.entries.retain(|_, entry| {
            if entry.is_anonymous() {
                entry.known = None;
            }
            entry.known.is_some() || entry.pending.is_some()
        });
    }

    fn entry(&mut self, digest: Digest, now: Instant) -> &mut Entry {
        self.added_since_sweep += usize::from(!self.entries.contains_key(&digest));
        if self.added_since_sweep > KEYS_PER_SWEEP {
            self.added_since_sweep = 0;
            self.entries.retain(|digest, entry| {
                let is_worth_keeping = entry.is_valid(now) && !entry.is_anonymous();
                // Its callers may not have read a new verdict yet.
                let is_new = entry
                    .within(now, KEY_REFUSED_FOR, KEY_REFUSED_FOR)
                    .is_some();
                is_worth_keeping || is_new || entry.pending.is_some() || *digest == Digest::NONE
            });
        }
        self.entries.entry(digest).or_default()
    }
}

/// What a caller has to do next to learn of its key.
enum Step {
    Done(Verdict),
    TakeTurn,
    /// Wait for the end of a look-up, or until this time.
    Wait(CancellationToken, Instant),
}

/// The keys that a gateway has seen.
pub(crate) struct Keys {
    look_up: Box<LookUp>,
    /// True if the gateway listens beyond loopback.
    is_exposed: bool,
    table: Mutex<Table>,
    turns: Arc<Semaphore>,
    turns_of_suspects: Arc<Semaphore>,
    has_warned_of_no_control: AtomicBool,
    warnings: Warnings,
}

impl Keys {
    pub(crate) fn of_cluster(client: Client, is_exposed: bool) -> Arc<Keys> {
        let look_up = move |Digest(sha256)| -> BoxFuture<'static, _> {
            let client = client.clone();
            Box::pin(async move { client.look_up_key(sha256).await })
        };
        Keys::new(Box::new(look_up), is_exposed)
    }

    fn new(look_up: Box<LookUp>, is_exposed: bool) -> Arc<Keys> {
        Arc::new(Keys {
            look_up,
            is_exposed,
            table: Mutex::default(),
            turns: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            turns_of_suspects: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            has_warned_of_no_control: AtomicBool::new(false),
            warnings: Warnings::default(),
        })
    }

    /// Asks the cluster once. True if it has answered, and tells this gateway about keys.
    pub(crate) async fn reach_cluster(&self) -> bool {
        let verdict = self.ask(Digest::NONE).await;
        verdict.is_some_and(|it| !matches!(it, Verdict::Untold))
    }

    /// Keeps looking up the idle keys, one at a time. Never returns.
    pub(crate) async fn recheck_idle(&self) {
        loop {
            sleep(KEY_FRESH_FOR).await;
            let idle = lock(&self.table).idle(Instant::now());
            for digest in idle {
                let asked_at = Instant::now();
                let verdict = self.look_up_once(digest).await;
                let Some(verdict) = verdict.filter(|it| !matches!(it, Verdict::Untold)) else {
                    break;
                };
                lock(&self.table).correct(digest, verdict, asked_at);
                sleep(KEY_RECHECK_PAUSE).await;
            }
        }
    }

    /// The key with this hash, which may have expired. `is_suspect` says that its connection has shown an unknown one.
    pub(crate) async fn find(
        self: &Arc<Keys>,
        digest: Digest,
        is_suspect: bool,
    ) -> Result<Arc<CallerKey>, Refusal> {
        let verdict = match self.step(digest, None) {
            Step::Done(verdict) => Some(verdict),
            // Boxed, because most calls do not get here.
            step @ (Step::TakeTurn | Step::Wait(..)) => {
                Box::pin(self.wait(digest, is_suspect, step)).await
            }
        };
        let (cause, message) = match verdict {
            Some(Verdict::Valid(key)) => return Ok(key),
            Some(Verdict::Unknown) if digest == Digest::NONE => (
                Cause::KeyMissing,
                "the request has no key; send one from `weir ctl key create` as the API key",
            ),
            Some(Verdict::Unknown) => (
                Cause::KeyUnknown,
                "the key is unknown or revoked; send one from `weir ctl key create`, and not a provider's",
            ),
            Some(Verdict::NotACaller) => (
                Cause::KeyUnknown,
                "the key is a token for the cluster itself; send one from `weir ctl key create`",
            ),
            Some(Verdict::Unprotected) => (Cause::Misconfigured, UNPROTECTED),
            Some(Verdict::Untold) => (
                Cause::Misconfigured,
                "the cluster does not let this gateway look up keys; the gateway's log says why",
            ),
            None => {
                let message = "the key cannot be checked, because the cluster does not answer";
                return Err(
                    Refusal::new(Cause::ClusterSilent, message).retry_after(BUSY_RETRY_AFTER)
                );
            }
        };
        Err(Refusal::new(cause, message))
    }

    /// Begins a look-up if one is due and may begin, which with a `turn` it always may.
    fn step(self: &Arc<Keys>, digest: Digest, turn: Option<OwnedSemaphorePermit>) -> Step {
        let (now, mut table) = (Instant::now(), lock(&self.table));
        let entry = table.entries.get(&digest);
        if let Some(verdict) =
            entry.and_then(|it| it.within(now, KEY_REFRESH_AFTER, KEY_REFUSED_FOR))
        {
            return Step::Done(verdict);
        }
        let fresh = entry.and_then(|it| it.within(now, KEY_FRESH_FOR, KEY_REFUSED_FOR));
        let may_begin =
            turn.is_some() || digest == Digest::NONE || entry.is_some_and(|it| it.is_valid(now));
        let mut pending = entry.and_then(|it| it.pending.clone());
        if pending.is_none() && may_begin {
            let ended = CancellationToken::new();
            pending = Some((ended.clone(), now));
            table.entry(digest, now).pending.clone_from(&pending);
            tokio::spawn(self.clone().refresh(digest, ended, turn));
        }
        let remembered = table.remembered(digest, now);
        // One caller's wait has shown the outage, and the others need not repeat it.
        let is_silent = (table.silent_at).is_some_and(|at| now - at < LOOK_UP_WITHIN);
        match (fresh, remembered, pending) {
            (Some(verdict), _, _) => Step::Done(verdict),
            (None, Some(verdict), Some(_)) if is_silent => Step::Done(verdict),
            (None, Some(_), Some((ended, began))) => Step::Wait(ended, began + LOOK_UP_PATIENCE),
            (None, None, Some((ended, began))) => Step::Wait(ended, began + LOOK_UP_WITHIN),
            (None, _, None) => Step::TakeTurn,
        }
    }

    /// Takes the steps that need waiting. `None` if no node answers, and nothing is remembered.
    async fn wait(
        self: &Arc<Keys>,
        digest: Digest,
        is_suspect: bool,
        mut step: Step,
    ) -> Option<Verdict> {
        if matches!(step, Step::TakeTurn) {
            let line = if is_suspect {
                &self.turns_of_suspects
            } else {
                &self.turns
            };
            if let Ok(Ok(turn)) = timeout(LOOK_UP_WITHIN, line.clone().acquire_owned()).await {
                step = self.step(digest, Some(turn));
            }
        }
        match step {
            Step::Done(verdict) => return Some(verdict),
            Step::TakeTurn => {}
            Step::Wait(ended, until) => {
                if timeout_at(until, ended.cancelled()).await.is_err() {
                    lock(&self.table).silent_at = Some(Instant::now());
                }
            }
        }
        lock(&self.table).remembered(digest, Instant::now())
    }

    async fn refresh(
        self: Arc<Keys>,
        digest: Digest,
        ended: CancellationToken,
        turn: Option<OwnedSemaphorePermit>,
    ) {
        let verdict = self.ask(digest).await;
        if let Some(entry) = lock(&self.table).entries.get_mut(&digest) {
            entry.pending = None;
        }
        ended.cancel();
        if turn.is_some() && !matches!(verdict, Some(Verdict::Valid(_))) {
            sleep(UNKNOWN_KEY_PAUSE).await;
        }
    }

    /// Asks the cluster, and notes its verdict. `None` if it has not answered.
    async fn ask(&self, digest: Digest) -> Option<Verdict> {
        let asked_at = Instant::now();
        let verdict = self.look_up_once(digest).await;
        let (now, mut table) = (Instant::now(), lock(&self.table));
        table.silent_at = verdict.is_none().then_some(now);
        if let Some(verdict) = &verdict {
            table.entry(digest, now).known = Some((verdict.clone(), asked_at));
        }
        verdict
    }

    /// The cluster's verdict, or `None` if it has not answered.
    async fn look_up_once(&self, digest: Digest) -> Option<Verdict> {
        match timeout(LOOK_UP_WITHIN, (self.look_up)(digest)).await {
            Ok(Ok(answer)) => Some(self.verdict_of(answer)),
            Ok(Err(error)) if !error.is_retryable() => {
                if let Some(missed) = self.warnings.due("untold") {
                    tracing::error!(
                        %error,
                        missed,
                        "the cluster does not let this gateway look up keys, so calls are refused; `weir gateway --check` says what helps"
                    );
                }
                Some(Verdict::Untold)
            }
            Ok(Err(_)) | Err(_) => {
                if let Some(missed) = self.warnings.due("silent") {
                    tracing::warn!(
                        missed,
                        "no node answers, so only keys that were used lately are accepted"
                    );
                }
                None
            }
        }
    }

    fn verdict_of(&self, answer: LookUpKeyResponse) -> Verdict {
        let has_warned = &self.has_warned_of_no_control;
        match (
            has_warned.swap(!answer.enabled, Ordering::Relaxed),
            answer.enabled,
            self.is_exposed,
        ) {
            (false, false, true) => tracing::error!("{UNPROTECTED}"),
            (false, false, false) => tracing::warn!(
                "access control is off, so every program on this machine can call through the gateway without a key"
            ),
            (true, true, _) => lock(&self.table).forget_anonymous(),
            (true, false, _) | (false, true, _) => {}
        }
        match answer.principal.zip(answer.token) {
            _ if !answer.enabled && self.is_exposed => Verdict::Unprotected,
            Some((principal, token)) => Verdict::Valid(Arc::new(CallerKey::new(principal, token))),
            None if !answer.enabled => Verdict::Valid(Arc::new(CallerKey::anonymous())),
            None if answer.not_a_caller => Verdict::NotACaller,
            None => Verdict::Unknown,
        }
    }
}

const UNPROTECTED: &str = "the gateway refuses all calls, because it listens beyond loopback while the cluster's access \
                           control is off; turn that on with `weir ctl access enable`";
