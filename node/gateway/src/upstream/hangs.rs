//! Notices an upstream that accepts calls and answers none, so that the calls which probe it can be moved.
//!
//! The cluster sees only when calls end, and a grant does not say that its upstream is down.
//!
//! Calls are compared only with others of their [`Kind`]. A call is *overdue* once it has gone without output for several times as
//! long as the slowest recent success at any upstream. An upstream *hangs* if [`OVERDUE_UNTIL_HANGING`] calls have become overdue
//! since its last answer. A healthy one that has some slow calls answers others meanwhile, and so does not hang.
//!
//! A request can cause its own delay. So if all overdue calls are of one tenant or one key, the upstream hangs only for that one.
//!
//! Asks avoid such an upstream, apart from one *probe* now and then. Its next answer ends the state.

use crate::keys::Identity;
use crate::limits::{
    HANG_KINDS_MAX, HANG_MEMORY, HANG_OFFER_EVERY, HANG_PROBE_EVERY, HANG_PROBE_TURN,
    OVERDUE_AFTER_MIN, OVERDUE_FACTOR, OVERDUE_UNTIL_HANGING, WRITING_TIME_MAX,
    WRITING_TIME_PER_TOKEN,
};
use crate::shared::lock;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The calls whose answers take about equally long to begin.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Kind<'a> {
    /// The prefix of their route.
    pub(crate) prefix: &'a str,
    pub(crate) path: &'a str,
    pub(crate) model: Option<&'a str>,
    pub(crate) is_stream: bool,
}

/// What one gateway has seen of its upstreams' answers.
#[derive(Default)]
pub(crate) struct Hangs {
    hasher: RandomState,
    /// By the hash of a kind. Only a success makes an entry, so invented models take no room.
    kinds: Mutex<BTreeMap<u64, History>>,
}

/// What is known of one kind of calls.
struct History {
    /// The longest time until the head of a success, since `period_began` and in the period before.
    slowest: [Duration; 2],
    period_began: Instant,
    silences: BTreeMap<String, Silence>,
    /// The number of calls so far, which tells apart those that are due at the same time.
    calls: u64,
    /// When the last probe was sent, and for which tenant.
    probed: Option<(Instant, Arc<str>)>,
    /// When an ask last left out `avoid`, so that it may become a probe.
    offered_at: Option<Instant>,
}

/// The calls that an upstream has been sent since its last answer.
#[derive(Default)]
struct Silence {
    /// Those that still wait and are not counted yet, by the time at which they are overdue.
    waiting: BTreeMap<(Instant, u64), Party>,
    /// The number of those that have become overdue.
    overdue: usize,
    /// What all of those have in common.
    common: Party,
}

/// The tenant of some calls, and their key if that has several tenants, or else the tenant again. Each is `None` if they differ in it.
#[derive(Default)]
struct Party {
    tenant: Option<Arc<str>>,
    key: Option<Arc<str>>,
}

impl Party {
    fn of(caller: &Identity) -> Party {
        Party {
            tenant: Some(caller.tenant.clone()),
            key: Some(caller.key_name.as_ref().unwrap_or(&caller.tenant).clone()),
        }
    }
}

impl Silence {
    /// Counts the calls that have become overdue by `now`.
    fn advance(&mut self, now: Instant) {
        while let Some(first) = self.waiting.first_entry().filter(|it| it.key().0 <= now) {
            let party: Party = first.remove();
            if self.overdue == 0 {
                self.common = party;
            } else {
                self.common
                    .tenant
                    .take_if(|it| party.tenant.as_ref() != Some(&*it));
                self.common
                    .key
                    .take_if(|it| party.key.as_ref() != Some(&*it));
            }
            self.overdue = self.overdue.saturating_add(1);
        }
    }

    /// True if the upstream hangs for this caller, by the calls that are counted.
    fn is_hang_for(&self, caller: &Party) -> bool {
        let Party { tenant, key } = &self.common;
        let counts: bool = if tenant.is_some() {
            *tenant == caller.tenant
        } else {
            key.is_none() || *key == caller.key
        };
        counts && self.overdue >= OVERDUE_UNTIL_HANGING
    }
}

impl History {
    fn new(now: Instant) -> History {
        History {
            slowest: [Duration::ZERO; 2],
            period_began: now,
            silences: BTreeMap::new(),
            calls: 0,
            probed: None,
            offered_at: None,
        }
    }

    fn hanging(&mut self, caller: &Identity, now: Instant) -> Vec<String> {
        for silence in self.silences.values_mut() {
            silence.advance(now);
        }
        let party = Party::of(caller);
        let hanging = self.silences.iter().filter(|it| it.1.is_hang_for(&party));
        hanging.map(|it| it.0.clone()).collect()
    }

    fn is_probe_due(&self, now: Instant, tenant: &str) -> bool {
        let has_turn = self.probed.as_ref().is_none_or(|(at, prober)| {
            let turn = HANG_PROBE_TURN * u32::from(&**prober == tenant);
            now >= *at + HANG_PROBE_EVERY + turn
        });
        has_turn && (self.offered_at).is_none_or(|at| now >= at + HANG_OFFER_EVERY)
    }

    fn note_success(&mut self, now: Instant, after: Duration) {
        let [present, _] = self.slowest;
        if now >= self.period_began + HANG_MEMORY {
            (self.slowest, self.period_began) = ([Duration::ZERO, present], now);
        }
        let [present, before] = self.slowest;
        self.slowest = [present.max(after), before];
    }
}

impl Hangs {
    /// The upstreams that hang for this caller.
    pub(crate) fn hanging(&self, kind: Kind<'_>, caller: &Identity, now: Instant) -> Vec<String> {
        let mut kinds = lock(&self.kinds);
        let history = kinds.get_mut(&self.hasher.hash_one(kind));
        history
            .map(|it| it.hanging(caller, now))
            .unwrap_or_default()
    }

    /// The upstreams that a call's first ask is to avoid: those that hang, unless the call may become a probe.
    pub(crate) fn avoided(&self, kind: Kind<'_>, caller: &Identity, now: Instant) -> Vec<String> {
        let mut kinds = lock(&self.kinds);
        let Some(history) = kinds.get_mut(&self.hasher.hash_one(kind)) else {
            return Vec::new();
        };
        let hanging = history.hanging(caller, now);
        if !hanging.is_empty() && history.is_probe_due(now, &caller.tenant) {
            history.offered_at = Some(now);
            return Vec::new();
        }
        hanging
    }

    /// Notes that a call is sent now, whose answer may have up to `output_tokens_max`.
    pub(crate) fn send(
        self: &Arc<Hangs>,
        (kind, caller): (Kind<'_>, &Identity),
        upstream: &str,
        output_tokens_max: u64,
        now: Instant,
    ) -> Awaited {
        let mut awaited = Awaited {
            hangs: self.clone(),
            kind: self.hasher.hash_one(kind),
            upstream: upstream.to_owned(),
            sent_at: now,
            due: None,
            is_probe: false,
        };
        // Without a success to compare with, no time is too long.
        if let Some(history) = lock(&self.kinds).get_mut(&awaited.kind) {
            // The head of a whole answer comes only once the model has written all of it.
            let tokens = if kind.is_stream { 0 } else { output_tokens_max };
            let tokens = u32::try_from(tokens).unwrap_or(u32::MAX);
            let writing = (WRITING_TIME_PER_TOKEN * tokens).min(WRITING_TIME_MAX);
            let [present, before] = history.slowest;
            let patience = (present.max(before) * OVERDUE_FACTOR).max(writing);
            history.calls += 1;
            let due = (now + patience.max(OVERDUE_AFTER_MIN), history.calls);
            let silence = history.silences.entry(upstream.to_owned()).or_default();
            silence.advance(now);
            (awaited.due, awaited.is_probe) = (Some(due), silence.overdue > 0);
            let party = Party::of(caller);
            if silence.is_hang_for(&party) {
                history.probed = Some((now, caller.tenant.clone()));
            }
            silence.waiting.insert(due, party);
        }
        awaited
    }
}

/// A call that waits for the head of its answer. Dropping it says that none has come.
pub(crate) struct Awaited {
    hangs: Arc<Hangs>,
    kind: u64,
    upstream: String,
    sent_at: Instant,
    /// Its entry in [`Silence::waiting`].
    due: Option<(Instant, u64)>,
    is_probe: bool,
}

impl Awaited {
    /// If the call has gone to an upstream at which another is overdue, the time at which it is overdue itself. One is enough,
    /// because the cluster may have found the hang by the calls of other gateways.
    pub(crate) fn probe_ends_at(&self) -> Option<Instant> {
        self.due.filter(|_| self.is_probe).map(|it| it.0)
    }

    /// Notes the output or error. An error that comes late is no sign of life, since it may be the timeout of a proxy.
    pub(crate) fn answered(self, is_success: bool, now: Instant) {
        let mut kinds = lock(&self.hangs.kinds);
        if is_success && !kinds.contains_key(&self.kind) {
            if kinds.len() >= HANG_KINDS_MAX {
                kinds.retain(|_, it| now < it.period_began + HANG_MEMORY * 2);
            }
            if kinds.len() < HANG_KINDS_MAX {
                kinds.insert(self.kind, History::new(now));
            }
        }
        if let Some(history) = kinds.get_mut(&self.kind) {
            if is_success {
                history.note_success(now, now.saturating_duration_since(self.sent_at));
            }
            if is_success || self.due.is_some_and(|it| now < it.0) {
                history.silences.remove(&self.upstream);
            }
        }
        // Dropping the call takes the lock again.
        drop(kinds);
    }
}

impl Drop for Awaited {
    fn drop(&mut self) {
        let mut kinds = lock(&self.hangs.kinds);
        if let Some(due) = self.due
            && let Some(history) = kinds.get_mut(&self.kind)
            && let Some(silence) = history.silences.get_mut(&self.upstream)
        {
            // A call that is overdue when it ends stays counted.
            silence.advance(Instant::now());
            silence.waiting.remove(&due);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const KIND: Kind<'static> = Kind {
        prefix: "/v1",
        path: "/chat/completions",
        model: Some("chat"),
        is_stream: false,
    };

    /// `name` is a tenant, or `KEY/TENANT`.
    fn caller(name: &str) -> Identity {
        let parts: Option<(&str, &str)> = name.split_once('/');
        Identity {
            tenant: parts.map_or(name, |it| it.1).into(),
            priority: String::new(),
            key_name: parts.map(|it| it.0.into()),
            holder: name.into(),
        }
    }

    fn send(hangs: &Arc<Hangs>, upstream: &str, tokens: u64) -> Awaited {
        hangs.send((KIND, &caller("own")), upstream, tokens, Instant::now())
    }

    fn hanging(hangs: &Hangs) -> String {
        hangs.hanging(KIND, &caller("own"), Instant::now()).concat()
    }

    async fn pass(seconds: u64) {
        advance(Duration::from_secs(seconds)).await;
    }

    /// With one success of the upstream `b`, which has taken so long.
    async fn after_success(seconds: u64) -> Arc<Hangs> {
        let hangs = Arc::new(Hangs::default());
        let call = send(&hangs, "b", 0);
        pass(seconds).await;
        call.answered(true, Instant::now());
        hangs
    }

    #[tokio::test(start_paused = true)]
    async fn slow_successes_and_long_answers_put_off_the_time_at_which_an_upstream_hangs() {
        for (slowest_s, tokens, hangs_after_s) in [
            (0, 0, 3),
            (2, 100, 6),
            (1, 2_000, 20),
            (1, 1 << 40, 60),
            (100, 0, 300),
        ] {
            let hangs = after_success(slowest_s).await;
            let _calls = ["a", "a", "a", "b", "b"].map(|it| send(&hangs, it, tokens));
            pass(hangs_after_s - 1).await;
            assert_eq!(hanging(&hangs), "", "{hangs_after_s}");
            pass(1).await;
            assert_eq!(hanging(&hangs), "a", "{hangs_after_s}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_upstream_hangs_without_a_comparison_or_by_calls_that_end_early_or_while_it_answers()
    {
        let (unknown, known) = (Arc::new(Hangs::default()), after_success(1).await);
        let _first = ["a"; 3].map(|it| send(&unknown, it, 0));
        drop(["b"; 3].map(|it| send(&known, it, 0)));
        let _slow = ["a"; 3].map(|it| send(&known, it, 0));
        send(&known, "a", 0).answered(false, Instant::now());
        pass(600).await;
        assert_eq!(hanging(&unknown) + &hanging(&known), "");
    }

    #[tokio::test(start_paused = true)]
    async fn the_slow_calls_of_one_tenant_or_key_make_an_upstream_hang_only_for_that_one() {
        for (slow, expected) in [
            (["k/x", "k/x", "k/x"], ["a", "", ""]),
            (["k/x", "x", "l/x"], ["a", "", ""]),
            (["k/x", "k/y", "k/z"], ["a", "a", ""]),
            (["k/x", "k/x", "y"], ["a", "a", "a"]),
        ] {
            let hangs = after_success(0).await;
            let _calls = slow.map(|it| hangs.send((KIND, &caller(it)), "a", 0, Instant::now()));
            pass(3).await;
            let hanging_for =
                |name: &str| hangs.hanging(KIND, &caller(name), Instant::now()).concat();
            assert_eq!(
                ["k/x", "k/new", "other"].map(hanging_for),
                expected,
                "{slow:?}"
            );
            // Another's call is moved if it gets no answer either.
            let probe = send(&hangs, "a", 0);
            assert!(probe.probe_ends_at().is_some(), "{slow:?}");
            pass(3).await;
            assert_eq!(hanging(&hangs), "a", "{slow:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_kinds_of_calls_are_watched() {
        for (others, hangs_at) in [(HANG_KINDS_MAX - 1, "a"), (HANG_KINDS_MAX, "")] {
            let (hangs, own) = (Arc::new(Hangs::default()), caller("own"));
            for number in 0..others {
                let model = number.to_string();
                let kind = Kind {
                    model: Some(&model),
                    ..KIND
                };
                let call = hangs.send((kind, &own), "b", 0, Instant::now());
                call.answered(true, Instant::now());
            }
            send(&hangs, "b", 0).answered(true, Instant::now());
            let _calls = ["a"; 3].map(|it| send(&hangs, it, 0));
            pass(3).await;
            assert_eq!(hanging(&hangs), hangs_at);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hang_outlasts_its_calls_and_late_errors_until_a_probe_is_answered() {
        let hangs = after_success(1).await;
        let avoided = |tenant: &str| {
            hangs
                .avoided(KIND, &caller(tenant), Instant::now())
                .concat()
        };
        let calls = ["own", "own", "other"]
            .map(|it| hangs.send((KIND, &caller(it)), "a", 0, Instant::now()));
        assert_eq!(calls.iter().find_map(Awaited::probe_ends_at), None);
        pass(60).await;
        for call in calls {
            call.answered(false, Instant::now());
        }
        assert_eq!([avoided("own"), avoided("own")], ["", "a"]);
        let probe = send(&hangs, "a", 0);
        let ends_at = Instant::now() + Duration::from_secs(3);
        assert_eq!(probe.probe_ends_at(), Some(ends_at));
        pass(4).await;
        drop(probe);
        assert_eq!(avoided("other"), "a");
        pass(1).await;
        assert_eq!([avoided("own"), avoided("other")], ["a", ""]);
        send(&hangs, "a", 0).answered(true, Instant::now());
        assert_eq!(hanging(&hangs), "");
    }
}
