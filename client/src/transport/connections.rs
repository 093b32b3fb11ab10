//! One connection per node, opened on first use, and one session over it. [`send`] has the way of a request over them, and
//! [`renewal`] says when a connection is replaced.

mod renewal;
mod send;

use self::renewal::Pings;
pub(crate) use self::send::{Sending, Try};
use crate::Transport;
use crate::call::wake_registry::WakeRegistry;
use crate::limits::{
    CONNECT_MAX, CROWD_KEEP_ALIVE_EVERY, KEEP_ALIVE_EVERY, KEEP_ALIVE_WITHIN, LOCAL_RETRY_MAX,
    NODES_MAX, RENEW_MIN, REOPEN_MAX, REOPEN_MIN, SEEDS_MAX, UNARY_FOR,
};
use crate::lock::lock;
use crate::options::endpoint_of;
use crate::rng::ClientRng;
use crate::routing::departure::Departure;
use crate::routing::leaders::Address;
use crate::routing::patience::Patience;
use crate::transport::credentials::{Channel, Dialer};
use crate::transport::failure::Failure;
use crate::transport::retry::doubled;
use crate::transport::session::{CallFailure, Caller, Session};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;
use weir_admission::Rules;
use weir_proto::convert::session::{LONG_MOVE_FEATURE, PROTOCOL_VERSION};
use weir_proto::v1::ClientHello;

/// The connections of one client.
pub(crate) struct Connections {
    /// Runs the connections and sessions. Callers may be in other runtimes, which can end earlier.
    runtime: Handle,
    pub(crate) dialer: Dialer,
    /// True while a leader is out of reach. Workers' requests are then unary calls that a node has to forward.
    forwards: AtomicBool,
    transport: Transport,
    rng: Arc<ClientRng>,
    wakes: Arc<WakeRegistry>,
    hello: ClientHello,
    /// The number of sessions that were opened.
    sessions: AtomicU64,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    nodes: BTreeMap<Address, Connection>,
    patience: Patience,
    /// True if a node had a crowd when the client was last failed by one.
    has_met_crowd: bool,
}

struct Connection {
    /// Shared, since cloning a channel allocates, and only unary calls need one of their own.
    channel: Arc<Channel>,
    /// No later than the first try that was sent over it.
    created_at: Instant,
    /// How many connections in a row it has replaced since the node last answered.
    reconnects: u32,
    /// Consecutive unanswered tries, with nothing received from the node since the first of them.
    unanswered: u32,
    silent_since: Instant,
    /// When the first request was sent that has timed out since the node's last answer.
    missed_since: Option<Instant>,
    pings: Pings,
    /// The session over this connection, once one was needed.
    session: Option<Session>,
    /// Consecutive sessions that failed to open.
    failures: u32,
    /// Why the last of those failed, and the time before which no other is opened.
    failure: Option<(Failure, Instant)>,
    /// The node does not support sessions; they are not tried again before this.
    unary_until: Option<Instant>,
    /// The node's departure state, which is shared with the sessions and kept when the connection is replaced.
    departure: Arc<Mutex<Departure>>,
}

impl Connections {
    pub(crate) fn new(
        runtime: Handle,
        dialer: Dialer,
        transport: Transport,
        rng: Arc<ClientRng>,
        wakes: Arc<WakeRegistry>,
    ) -> Connections {
        let hello = ClientHello {
            protocol_version: PROTOCOL_VERSION,
            // Zero is reserved.
            instance: rng.next_id().max(1),
            name: concat!("weir-client ", env!("CARGO_PKG_VERSION")).to_owned(),
            features: vec![LONG_MOVE_FEATURE.into()],
        };
        Connections {
            runtime,
            dialer,
            forwards: AtomicBool::new(false),
            transport,
            rng,
            wakes,
            hello,
            sessions: AtomicU64::new(0),
            open: Mutex::default(),
        }
    }

    /// The connection to a node, created if necessary for what is asked at `asked_at`. Fails if the address is
    /// invalid.
    fn connection<'a>(
        &self,
        open: &'a mut Open,
        address: &Address,
        asked_at: Instant,
    ) -> Result<&'a mut Connection, Failure> {
        if open.nodes.len() >= NODES_MAX + SEEDS_MAX && !open.nodes.contains_key(address) {
            // No cluster is this large: most are addresses of nodes that left. Those in use are created again.
            open.nodes.clear();
        }
        Ok(match open.nodes.entry(address.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let channel = self.connect(address, open.has_met_crowd)?;
                new.insert(Connection::new(channel, asked_at))
            }
        })
    }

    /// A connection that is opened on first use.
    fn connect(&self, address: &Address, is_in_crowd: bool) -> Result<Channel, Failure> {
        let endpoint = endpoint_of(address)
            .map_err(|error| Failure::unsendable(format!("{address:?} is no address: {error}")))?;
        // By this name nodes know that it takes an unconfirmed refusal for no outage.
        let endpoint = endpoint
            // With the newest rules whose keys it knows: nodes keep older clients from erasing those of a policy.
            .user_agent(format!("weir-client/{}", Rules::NEWEST.number()))
            .map_err(|error| Failure::unsendable(error.to_string()))?
            .connect_timeout(CONNECT_MAX)
            .http2_keep_alive_interval(if is_in_crowd {
                CROWD_KEEP_ALIVE_EVERY
            } else {
                KEEP_ALIVE_EVERY
            })
            .keep_alive_timeout(KEEP_ALIVE_WITHIN);
        let _inside = self.runtime.enter();
        self.dialer.channel(endpoint).map_err(Failure::fault)
    }

    /// The way into the connection's session, which is opened if necessary. The error says why there is none now.
    fn caller(&self, connection: &mut Connection, now: Instant) -> Result<Caller, CallFailure> {
        if let Some(session) = &connection.session {
            let Some(reason) = session.end_reason() else {
                return Ok(session.caller());
            };
            connection.session_ended(reason, &self.rng, now);
        }
        if connection.unary_until.is_some_and(|until| now < until) {
            return Err(CallFailure::Unimplemented);
        }
        if let Some((failure, reopen_at)) = &connection.failure
            && now < *reopen_at
        {
            return Err(CallFailure::Failed(failure.clone()));
        }
        let id = self.sessions.fetch_add(1, Ordering::Relaxed) + 1;
        let channel = Channel::clone(&connection.channel);
        let _inside = self.runtime.enter();
        let (wakes, departure) = (self.wakes.clone(), connection.departure.clone());
        let session = Session::open(id, channel, self.hello.clone(), wakes, departure);
        Ok(connection.session.insert(session).caller())
    }

    /// Makes further requests use new connections. Those in flight finish on the old ones.
    pub(crate) fn reconnect_all(&self) {
        lock(&self.open).nodes.clear();
    }

    /// Records that another node answered than the one that has this address. The connection is dropped, so that the name is
    /// resolved again: it was made while the name led elsewhere, and would last as long as that node runs.
    pub(crate) fn misdirected(&self, address: &Address) {
        self.drop_if(address, |it| it.created_at.elapsed() >= RENEW_MIN);
    }

    fn drop_if(&self, address: &Address, is_due: impl FnOnce(&Connection) -> bool) {
        let nodes = &mut lock(&self.open).nodes;
        if nodes.get(address).is_some_and(is_due) {
            nodes.remove(address);
        }
    }

    /// True if there is a connection to the node, and it passes the test.
    fn has(&self, address: &Address, test: impl FnOnce(&Connection) -> bool) -> bool {
        lock(&self.open).nodes.get(address).is_some_and(test)
    }

    /// Records that the node answered, and whether it had committed the request.
    pub(crate) fn answered(&self, address: &Address, has_committed: bool) {
        let open = &mut *lock(&self.open);
        if let Some(connection) = open.nodes.get_mut(address) {
            connection.missed_since = None;
            connection.unanswered = 0;
            connection.reconnects = 0;
            if has_committed {
                lock(&connection.departure).served(Instant::now);
                open.patience.served(Instant::now);
            }
        }
    }

    /// Records that the node has failed a worker's request. Returns how long the client has to wait before it tries another,
    /// if at all. It need not wait if it has a session with the `next` one, or with any other while it knows of none.
    pub(crate) fn wait_to_leave(
        &self,
        address: &Address,
        next: Option<&Address>,
    ) -> Option<Duration> {
        let (open, now) = (&mut *lock(&self.open), Instant::now());
        let wait = lock(&open.nodes.get(address)?.departure).failed(now);
        open.has_met_crowd = (open.nodes.values()).any(|it| lock(&it.departure).is_crowded());
        let wait = wait?;
        let is_next = |other: &Address| next.map_or(other != address, |next| other == next);
        let mut nodes = open.nodes.iter();
        (!nodes.any(|(other, it)| is_next(other) && it.has_session())).then_some(wait)
    }

    /// Records that a request has timed out. True if the client stays with the node all the same, because their session is open and
    /// most of its `patience` is left: a caller's next try comes only after a pause.
    pub(crate) fn bears_silence(&self, at: Try<'_>, patience: Duration) -> bool {
        let mut open = lock(&self.open);
        open.nodes.get_mut(at.node).is_some_and(|connection| {
            let since = *connection.missed_since.get_or_insert(at.sent_at);
            connection.has_session() && since.elapsed() + LOCAL_RETRY_MAX / 2 < patience
        })
    }

    /// True if the client has an open session with the node.
    pub(crate) fn has_session(&self, address: &Address) -> bool {
        self.has(address, Connection::has_session)
    }

    /// True if a request has timed out since the node's last answer, although their session is open.
    pub(crate) fn is_overdue(&self, address: &Address) -> bool {
        self.has(address, |it| it.missed_since.is_some() && it.has_session())
    }

    /// True if the node's last session has ended, and it has opened no other.
    pub(crate) fn has_lost_session(&self, address: &Address) -> bool {
        self.has(address, |it| lock(&it.departure).has_no_session())
    }

    /// True if a connection to the node was made, or at least tried.
    pub(crate) fn has_connection(&self, address: &Address) -> bool {
        lock(&self.open).nodes.contains_key(address)
    }

    /// True if the node has a crowd of clients, by its last hello.
    pub(crate) fn is_crowded(&self, address: &Address) -> bool {
        self.has(address, |it| lock(&it.departure).is_crowded())
    }

    /// True if the client has just left a node with a crowd.
    pub(crate) fn moves_with_crowd(&self, now: Instant) -> bool {
        let open = lock(&self.open);
        (open.nodes.values()).any(|it| lock(&it.departure).left_with_crowd(now).is_some())
    }

    /// True if a timeout at this node is taken for the work of a crowd, and so says nothing against the node or the connection.
    pub(crate) fn is_slowed_by_crowd(&self, address: &Address, now: Instant) -> bool {
        let open = &mut *lock(&self.open);
        let waits = open.nodes.iter().filter_map(|(node, connection)| {
            let departure = lock(&connection.departure);
            if node == address {
                departure.is_joining_crowd().then_some(Duration::ZERO)
            } else {
                departure.left_with_crowd(now)
            }
        });
        let waited = waits.max();
        let session = open.nodes.get(address).and_then(|it| it.session.as_ref());
        let received_at = session.and_then(Session::received_at);
        waited.is_some_and(|waited| open.patience.timed_out(received_at, waited, now))
    }
}

impl Connection {
    fn new(channel: Channel, now: Instant) -> Connection {
        Connection {
            channel: Arc::new(channel),
            created_at: now,
            reconnects: 0,
            unanswered: 0,
            silent_since: now,
            missed_since: None,
            pings: Pings::default(),
            session: None,
            failures: 0,
            failure: None,
            unary_until: None,
            departure: Arc::default(),
        }
    }

    fn has_session(&self) -> bool {
        (self.session.as_ref()).is_some_and(|it| it.was_open() && it.end_reason().is_none())
    }

    /// Notes that the connection's session has ended, and sets when the next one may be opened.
    fn session_ended(&mut self, reason: CallFailure, rng: &ClientRng, now: Instant) {
        let was_open = self.session.take().is_some_and(|it| it.was_open());
        match reason {
            CallFailure::Unimplemented => self.unary_until = Some(now + UNARY_FOR),
            // The session worked, so it ended for its own reasons: the next one may open at once.
            CallFailure::Failed(_) if was_open => (self.failures, self.failure) = (0, None),
            CallFailure::Failed(failure) => {
                let pause = doubled(REOPEN_MIN, self.failures).min(REOPEN_MAX);
                self.failures = self.failures.saturating_add(1);
                self.failure = Some((failure, now + rng.between(pause / 2, pause)));
            }
        }
    }
}
