//! Wakes: how waiting calls learn that their turn is near.

use crate::limits::RESUMED_PER_ANSWER;
use crate::lock::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// All calls of a client that can be woken, by attempt.
#[derive(Default)]
pub(crate) struct WakeRegistry {
    waiting: Mutex<BTreeMap<u64, Entry>>,
}

struct Entry {
    /// The session that carried the last ask, 0 before the first.
    session: u64,
    /// True if the caller gave up that ask before the session was open.
    unsent: bool,
    signal: Arc<WakeSignal>,
}

/// Combines all wakes since the call last received one.
#[derive(Default)]
struct WakeSignal {
    notify: Notify,
    reason: Mutex<Option<WakeReason>>,
}

/// Why a call ends its pause early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// The cluster says that the call's turn is near.
    Turn(Duration),
    /// The call's session ended, so it can no longer be woken.
    SessionEnded(Duration),
    /// A session is open at last that the call had given up waiting for.
    SessionOpened,
}

impl WakeSignal {
    fn set(&self, reason: WakeReason) {
        let mut last = lock(&self.reason);
        match reason {
            WakeReason::Turn(_) | WakeReason::SessionEnded(_) => *last = Some(reason),
            // Must not replace a turn.
            WakeReason::SessionOpened => *last = last.or(Some(reason)),
        }
        self.notify.notify_one();
    }
}

impl WakeRegistry {
    /// Makes the attempt wakeable until the result is dropped or the attempt is registered again. Wakes are
    /// remembered from now on, even one that overtakes its deferral.
    pub(crate) fn register(self: &Arc<Self>, attempt: u64) -> Waiting {
        let signal = Arc::new(WakeSignal::default());
        let entry = Entry {
            session: 0,
            unsent: false,
            signal: signal.clone(),
        };
        lock(&self.waiting).insert(attempt, entry);
        Waiting {
            wakes: self.clone(),
            attempt,
            signal,
        }
    }

    /// Records that the attempt asks in this session.
    pub(crate) fn set_session(&self, attempt: u64, session: u64) {
        if let Some(entry) = lock(&self.waiting).get_mut(&attempt) {
            entry.session = session;
            entry.unsent = false;
        }
    }

    /// Records that the attempt gave up its ask in this session, which is not open yet.
    pub(crate) fn gave_up_in(&self, attempt: u64, session: u64) {
        if let Some(entry) = lock(&self.waiting).get_mut(&attempt) {
            entry.unsent |= entry.session == session;
        }
    }

    /// The session is open. Connections are expensive, and the node may give the place of an idle one to
    /// another client: so some of the calls that gave up waiting for it ask now, as many as a usable answer
    /// resumes.
    pub(crate) fn session_opened(&self, session: u64) {
        let mut waiting = lock(&self.waiting);
        let gave_up = waiting
            .values_mut()
            .filter(|it| it.session == session && it.unsent);
        for entry in gave_up.take(RESUMED_PER_ANSWER) {
            entry.unsent = false;
            entry.signal.set(WakeReason::SessionOpened);
        }
    }

    /// Wakes the attempt. True if it was still waiting.
    pub(crate) fn wake(&self, attempt: u64, spread: Duration) -> bool {
        let signal = lock(&self.waiting)
            .get(&attempt)
            .map(|it| it.signal.clone());
        if let Some(signal) = &signal {
            signal.set(WakeReason::Turn(spread));
        }
        signal.is_some()
    }

    /// The session has ended. The calls that asked in it can no longer be woken, and should ask again within
    /// `spread`.
    pub(crate) fn session_ended(&self, session: u64, spread: Duration) {
        for entry in lock(&self.waiting).values() {
            if entry.session == session {
                entry.signal.set(WakeReason::SessionEnded(spread));
            }
        }
    }
}

/// A call that can be woken.
pub(crate) struct Waiting {
    wakes: Arc<WakeRegistry>,
    attempt: u64,
    signal: Arc<WakeSignal>,
}

impl Waiting {
    /// Resolves when there is a reason to end the pause early.
    pub(crate) async fn woken(&self) -> WakeReason {
        loop {
            self.signal.notify.notified().await;
            if let Some(reason) = lock(&self.signal.reason).take() {
                return reason;
            }
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waiting = lock(&self.wakes.waiting);
        let own = |entry: &Entry| Arc::ptr_eq(&entry.signal, &self.signal);
        if waiting.get(&self.attempt).is_some_and(own) {
            waiting.remove(&self.attempt);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn received(waiting: &Waiting) -> Option<WakeReason> {
        match pin!(waiting.woken()).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(reason) => Some(reason),
            Poll::Pending => None,
        }
    }

    const NOW: Duration = Duration::ZERO;
    const SPREAD: Duration = Duration::from_millis(5);
    const TURN: Option<WakeReason> = Some(WakeReason::Turn(NOW));

    #[test]
    fn a_wake_is_kept_until_it_is_received_once() {
        let wakes = Arc::new(WakeRegistry::default());
        let (one, two) = (wakes.register(1), wakes.register(2));
        assert!(wakes.wake(1, SPREAD) && wakes.wake(1, NOW));
        assert_eq!((received(&one), received(&one)), (TURN, None));
        assert_eq!(received(&two), None);
        drop(one);
        assert!(!wakes.wake(1, NOW));
    }

    #[test]
    fn an_opened_session_wakes_some_of_the_calls_that_gave_up() {
        let wakes = Arc::new(WakeRegistry::default());
        let calls: Vec<Waiting> = (0..6).map(|attempt| wakes.register(attempt)).collect();
        for attempt in 0..5 {
            wakes.set_session(attempt, 7);
            wakes.gave_up_in(attempt, 7);
        }
        // Attempt 0 asks again, 1 does so in another session, and 5 never asked.
        wakes.set_session(0, 7);
        wakes.set_session(1, 8);
        wakes.session_opened(7);
        let reasons: Vec<_> = calls.iter().map(received).collect();
        let opened = Some(WakeReason::SessionOpened);
        assert_eq!(reasons, [None, None, opened, opened, None, None]);
        // A turn that was not received yet is not replaced.
        assert!(wakes.wake(4, SPREAD));
        wakes.session_opened(7);
        assert_eq!(received(&calls[4]), Some(WakeReason::Turn(SPREAD)));
        assert_eq!(received(&calls[4]), None);
    }

    #[test]
    fn the_latest_registration_of_an_attempt_is_woken() {
        let wakes = Arc::new(WakeRegistry::default());
        let (former, newer) = (wakes.register(1), wakes.register(1));
        assert!(wakes.wake(1, NOW));
        assert_eq!((received(&former), received(&newer)), (None, TURN));
        drop(former);
        assert!(wakes.wake(1, NOW));
        drop(newer);
        assert!(!wakes.wake(1, NOW));
    }

    #[test]
    fn the_end_of_a_session_wakes_the_calls_that_asked_in_it() {
        let wakes = Arc::new(WakeRegistry::default());
        let calls = [wakes.register(1), wakes.register(2), wakes.register(3)];
        wakes.set_session(1, 7);
        wakes.set_session(2, 7);
        wakes.set_session(2, 8);
        wakes.session_ended(7, SPREAD);
        assert_eq!(
            calls.each_ref().map(received),
            [Some(WakeReason::SessionEnded(SPREAD)), None, None]
        );
    }
}
