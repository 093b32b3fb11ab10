//! When a connection is replaced: after packet loss, its recovery can take much longer than a new one.
//!
//! Unanswered tries alone do not show that. The node may be slow, and a new connection would then cost it as much as dozens of
//! calls. So they cause a ping, and the connection is kept for as long as its pings are answered.

use super::{Connection, Connections};
use crate::limits::{
    PING_MEMORY, PING_WITHIN_MAX, PING_WITHIN_MIN, RENEW_MAX, RENEW_MIN, TRIES_PER_CONNECTION_MAX,
};
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::transport::retry::doubled;
use crate::transport::session::Session;
use std::time::Duration;
use tokio::time::Instant;

/// What is known of a node's pings.
#[derive(Clone, Copy, Default)]
pub(super) struct Pings {
    /// When the ping that is under way on this connection has to be answered.
    due_at: Option<Instant>,
    /// When a ping was last answered, on any connection to the node, and how long that took.
    last: Option<(Instant, Duration)>,
}

impl Connections {
    /// Records that the node did not answer in time what was asked at `asked_at`. True if it has to be pinged. Tries that were
    /// sent over an earlier connection say nothing about this one.
    pub(crate) fn unanswered(&self, address: &Address, asked_at: Instant) -> bool {
        let wants_ping = match lock(&self.open).nodes.get_mut(address) {
            Some(it) if asked_at >= it.created_at => it.count_unanswered(asked_at),
            Some(_) | None => return false,
        };
        self.replace_if_dead(address);
        wants_ping
    }

    /// Records a ping. Returns how long it may take.
    pub(crate) fn ping_sent(&self, address: &Address, now: Instant) -> Duration {
        let mut open = lock(&self.open);
        let Some(Connection { pings, .. }) = open.nodes.get_mut(address) else {
            return PING_WITHIN_MIN;
        };
        let recent = pings.last.filter(|(at, _)| now < *at + PING_MEMORY);
        let within = recent.map_or(Duration::ZERO, |(_, took)| took * 2);
        let within = within.clamp(PING_WITHIN_MIN, PING_WITHIN_MAX);
        pings.due_at.get_or_insert(now + within);
        within
    }

    /// Records the end of a ping. An answer over a connection that was replaced meanwhile shows that the node is only slow.
    pub(crate) fn ping_ended(&self, address: &Address, sent_at: Instant, is_answered: bool) {
        let mut open = lock(&self.open);
        let Some(connection) = open.nodes.get_mut(address) else {
            return;
        };
        if is_answered {
            connection.pings.last = Some((Instant::now(), sent_at.elapsed()));
        }
        if sent_at >= connection.created_at {
            connection.pings.due_at = None;
            if is_answered {
                (connection.unanswered, connection.reconnects) = (0, 0);
            }
        }
    }

    /// True if the node's present connection was made after `at`.
    pub(crate) fn is_newer(&self, address: &Address, at: Instant) -> bool {
        self.has(address, |it| it.created_at > at)
    }

    /// Replaces the node's connection if several tries and a ping have gone unanswered, and nothing else has come.
    pub(crate) fn replace_if_dead(&self, address: &Address) {
        let mut open = lock(&self.open);
        let (patience, now) = (open.patience.with_connections(), Instant::now());
        let is_in_crowd = open.has_met_crowd;
        let connection = open.nodes.get_mut(address);
        let Some(connection) = connection.filter(|it| it.is_dead(patience, now)) else {
            return;
        };
        let Ok(channel) = self.connect(address, is_in_crowd) else {
            open.nodes.remove(address);
            return;
        };
        let replaced = std::mem::replace(connection, Connection::new(channel, now));
        connection.reconnects = replaced.reconnects.saturating_add(1);
        connection.departure = replaced.departure;
        connection.pings.last = replaced.pings.last;
    }
}

impl Connection {
    /// True if the session has received anything since the first unanswered try.
    fn has_received(&self) -> bool {
        self.session.as_ref().and_then(Session::received_at) > Some(self.silent_since)
    }

    /// Counts an unanswered try. True if a ping has to show whether the connection works.
    fn count_unanswered(&mut self, asked_at: Instant) -> bool {
        if self.unanswered == 0 || self.has_received() {
            self.unanswered = 0;
            self.silent_since = asked_at;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        self.unanswered >= TRIES_PER_CONNECTION_MAX && self.pings.due_at.is_none()
    }

    /// True if the connection should be replaced, which takes a silence of `patience` at least.
    fn is_dead(&self, patience: Duration, now: Instant) -> bool {
        // A session that is still being opened fails by itself if it cannot be.
        let is_established = self.session.as_ref().is_none_or(Session::was_open);
        let life_min = if self.reconnects == 0 && is_established {
            Duration::ZERO
        } else {
            doubled(RENEW_MIN, self.reconnects.saturating_sub(1)).min(RENEW_MAX)
        };
        self.unanswered >= TRIES_PER_CONNECTION_MAX
            && self.pings.due_at.is_some_and(|at| at <= now)
            && !self.has_received()
            && now.saturating_duration_since(self.created_at) >= life_min
            && now.saturating_duration_since(self.silent_since) >= patience
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::CROWD_RENEW_AFTER;
    use crate::rng::ClientRng;
    use crate::transport::credentials::Dialer;
    use crate::{Connector, Options, Transport};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::runtime::Handle;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    /// A connection to one node, and how often one was opened.
    struct Counted {
        connections: Connections,
        address: Address,
        opened: Arc<AtomicUsize>,
    }

    impl Counted {
        fn new() -> Counted {
            let opened = Arc::new(AtomicUsize::new(0));
            let count = opened.clone();
            let connector: Connector = Arc::new(move |endpoint: tonic::transport::Endpoint| {
                count.fetch_add(1, Ordering::Relaxed);
                endpoint.connect_lazy()
            });
            let (runtime, rng) = (Handle::current(), Arc::new(ClientRng::new(Some(1))));
            let dialer = Dialer::new(&Options::new(["a:1"]).connector(connector)).unwrap();
            let connections =
                Connections::new(runtime, dialer, Transport::Unary, rng, Arc::default());
            let address = Address::from("127.0.0.1:1");
            let mut open = lock(&connections.open);
            let is_made = connections
                .connection(&mut open, &address, Instant::now())
                .is_ok();
            assert!(is_made);
            drop(open);
            Counted {
                connections,
                address,
                opened,
            }
        }

        fn opened(&self) -> usize {
            self.opened.load(Ordering::Relaxed)
        }

        /// Lets a try time out after a second. Returns the time of the ping that this causes.
        async fn time_out(&self) -> Option<Instant> {
            let asked_at = Instant::now();
            advance(SECOND).await;
            let wants_ping = self.connections.unanswered(&self.address, asked_at);
            let pinged_at = wants_ping.then(Instant::now)?;
            self.connections.ping_sent(&self.address, pinged_at);
            Some(pinged_at)
        }

        async fn time_to_replace(&self) -> Duration {
            let (before, since) = (self.opened(), Instant::now());
            while self.opened() == before {
                self.time_out().await;
            }
            since.elapsed()
        }
    }

    const USUAL: Duration = SECOND
        .saturating_mul(TRIES_PER_CONNECTION_MAX)
        .saturating_add(PING_WITHIN_MIN);

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_kept_for_as_long_as_its_pings_are_answered() {
        let node = Counted::new();
        for _ in 0..100 {
            if let Some(pinged_at) = node.time_out().await {
                node.connections.ping_ended(&node.address, pinged_at, true);
            }
        }
        assert_eq!(node.opened(), 1);
        assert_eq!(node.time_to_replace().await, USUAL);
    }

    #[tokio::test(start_paused = true)]
    async fn a_ping_that_was_only_slow_gives_the_next_one_more_time() {
        let node = Counted::new();
        let pinged_at = Instant::now() + node.time_to_replace().await - PING_WITHIN_MIN;
        advance(SECOND).await;
        node.connections.ping_ended(&node.address, pinged_at, true);
        assert_eq!(node.time_to_replace().await, USUAL + 3 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn tries_over_a_replaced_connection_do_not_count_against_its_successor() {
        let (node, asked_at) = (Counted::new(), Instant::now());
        node.time_to_replace().await;
        advance(RENEW_MAX).await;
        for _ in 0..2 * TRIES_PER_CONNECTION_MAX {
            assert!(!node.connections.unanswered(&node.address, asked_at));
        }
        assert_eq!(node.time_to_replace().await, USUAL, "its own tries count");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_a_crowd_holds_up_leaves_silent_connections_to_the_keep_alive() {
        let node = Counted::new();
        (lock(&node.connections.open).patience).timed_out(None, SECOND, Instant::now());
        assert_eq!(node.time_to_replace().await, CROWD_RENEW_AFTER);
        assert_eq!(node.time_to_replace().await, CROWD_RENEW_AFTER);
        node.connections.answered(&node.address, true);
        assert_eq!(node.time_to_replace().await, USUAL);
    }
}
