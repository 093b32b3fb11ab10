//! All limits of the client, with their units and reasons, and the relations between them.

pub use crate::common::{
    ATTACHMENT_BYTES_MIN, ATTACHMENT_TOKENS, ERROR_DEPTH_MAX, ESTIMATE_TOKENS_MAX,
    OUTPUT_TOKENS_DEFAULT, TOKEN_BYTES_MAX, USAGE_FIELDS_MAX,
};
pub(crate) use crate::common::{
    CHOICES_MAX, EXTRAS_MAX, OUTPUT_DEPTH_MAX, SEARCH_QUERIES_MAX, SENDS_MAX, USAGE_DEPTH_MAX,
    USAGE_TEXT_BYTES_MAX, USAGE_TOTALS_BYTES,
};
use std::time::Duration;
use weir_admission::limits::{
    CLIENT_RETRY_MAX, EXPIRE_MIN, HEARTBEATS_PER_TTL, LIMITS_MAX, RELEASED_MEMORY,
    SCOPED_LIMITS_MAX, TTL_MAX, TTL_MIN, WINDOW_KNOB_MAX,
};

/// Equal readings in a row after which a clock counts as paused. They take two microseconds or more; hardware clocks
/// tick at least once in one.
pub(crate) const CLOCK_READINGS_MAX: u32 = 128;

/// Seed addresses of one client. They only serve to find the cluster; three to five are usual.
pub const SEEDS_MAX: usize = 64;
/// Nodes that a client knows at once. Longer lists are cut: no cluster comes close.
pub const NODES_MAX: usize = 1_024;
/// Shards that a client accepts. Routes with more are refused, because each shard has a circuit breaker here.
pub const SHARDS_MAX: u32 = 4_096;

/// Length of a call's `traceparent`. Today's version has 55 bytes; nodes refuse requests with large headers.
pub const TRACEPARENT_BYTES_MAX: usize = 256;
/// Size of one answer in bytes. Cluster statuses and target lists are the largest.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long an attempt, release, cancel, extension or report is retried. The cluster remembers settled
/// admissions for longer, so it recognises every retry.
pub const RETRY_MAX: Duration = Duration::from_micros(CLIENT_RETRY_MAX);
/// How long the cancel of a waiting call is retried instead while its shard has a quorum: an election on the slowest disks, and the backlog after it.
pub(crate) const CANCEL_RETRY_MAX: Duration = Duration::from_secs(60);
/// A missing answer counts against a node only if the try lasted at least this long, or the try timeout if that
/// is less: a shorter try says more about the deadline than about the cluster. The node itself must have had
/// the request for this long, or for half of the try if that is less.
pub const FAIR_TRY_MIN: Duration = Duration::from_millis(50);
/// The default timeout of a try at a node that has been answering: the time that nodes take by default to replace a leader which has
/// fallen silent. Until then no other node could serve the request, and sending it again would only burden one that is slow.
pub(crate) const PATIENCE: Duration = Duration::from_millis(1_200);
/// A timeout that is noticed this much too late shows that this process is short of processor time, and is not held against the
/// node. Timers on a machine that is merely busy are late by far less.
pub(crate) const STARVED_AFTER: Duration = Duration::from_millis(250);
/// Sends per decision. Only reached if nodes keep failing at once.
pub const SENDS_PER_DECISION_MAX: u32 = 64;
/// Sends per delivery within [`RETRY_MAX`], followed hints included.
pub const SENDS_PER_DELIVERY_MAX: u32 = 512;
/// Consecutive hints followed without a pause: nodes that name each other must not cause a hot loop.
pub const HINTS_IN_A_ROW_MAX: u32 = 3;
/// Immediate retries after stale answers in one decision. One can be caused by a straggler; more mean that a
/// newer attempt has taken over.
pub const STALE_IN_A_ROW_MAX: u32 = 2;
/// Longest pause between two sends of one decision.
pub const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// First pause between two sends; doubles up to [`BACKOFF_MAX`].
pub const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Tries that earn one retry: retries add at most a tenth to the load of a slow shard.
pub const TRIES_PER_RETRY: u32 = 10;
/// Retries that a client may spend at one shard before it has earned any, so that clients with few calls can
/// retry too: twice what one call spends before an outage of three seconds is detected.
pub const RETRY_RESERVE: u32 = 10;
/// Retries that a client can save up for one shard, so that quiet hours do not pay for a retry storm.
pub const RETRY_SAVED_MAX: u32 = 100;

/// Recent answers of a shard from which its reply window is chosen.
pub const LATENCY_SAMPLES: usize = 100;
/// How many of the longest answer times are ignored: replacing a rare late grant costs less than a long window for all.
pub const LATENCY_OUTLIERS: usize = 2;
/// While there are few answers, only one in this many is ignored as an outlier.
pub const LATENCY_SAMPLES_PER_OUTLIER: usize = 8;
/// The reply window before a shard's first answer: enough within a region.
pub const REPLY_WINDOW_FIRST: Duration = Duration::from_millis(50);
/// Shortest reply window that is asked for: timers are a millisecond coarse.
pub const REPLY_WINDOW_MIN: Duration = Duration::from_millis(2);
/// Longest reply window that a cluster grants.
pub const REPLY_WINDOW_MAX: Duration = Duration::from_micros(WINDOW_KNOB_MAX);
/// Round trips allowed for a node's first answer: connection, session, ask, and one to spare.
pub const ROUND_TRIPS_PER_FIRST_ANSWER: u32 = 4;
/// How far distance and load stretch the default timeout of a try: enough for a first answer over a satellite link.
pub const TRY_STRETCH_MAX: Duration = Duration::from_secs(2);
/// How far they stretch the default time of a decision. A single one must not amount to an outage.
pub const DECISION_STRETCH_MAX: Duration = Duration::from_millis(2_500);
/// How far both grow at a shard that works and needs longer: two commits of two syncs of 1.5 s, and a way around the world.
pub(crate) const SLOW_TRY_MAX: Duration = Duration::from_secs(7);
/// An answer within this time shows that a shard's disks are not slow.
pub(crate) const QUICK_ANSWER_MAX: Duration = Duration::from_millis(200);
/// Shortest interval between two measurements of the round trip to a node for one shard. They follow timeouts, when
/// the node may be overloaded.
pub const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// Measurements of one client in that interval: for sixteen shards at each of four nodes.
pub const MEASUREMENTS_MAX: usize = 64;
/// How long a branch that cannot reach the leader is left out. Trying it again costs one round trip within the region.
pub const BRANCH_BYPASS_FOR: Duration = Duration::from_secs(1);

/// Shortest `retry_in` of a deferral by the client itself, for lack of a usable answer.
pub const LOCAL_RETRY_MIN: Duration = Duration::from_millis(100);
/// Longest `retry_in` of a deferral by the client itself, without backoff. Short, because most outages are
/// failovers; jittered, because they hit a whole fleet at once.
pub const LOCAL_RETRY_MAX: Duration = Duration::from_millis(400);
/// Rounds of wasted decisions after which a client backs off from a shard: decisions no longer retry, and
/// pauses begin to double. Short stalls end before that, and cost callers nothing extra.
pub const SHARD_BACKOFF_AFTER: u32 = 2;
/// How often the pause doubles during backoff: up to 6.4 s. A fleet of 10 000 then asks some 2 500 times a
/// second, a twentieth of what a leader can do, and no place in the queue expires during a pause.
pub const SHARD_BACKOFF_DOUBLINGS_MAX: u32 = 4;
/// Pauses do not grow if the silence becomes an outage within this time, when the mode takes over. Equal to the
/// default of [`crate::Options::ungated_after`], so that backoff does not delay the detection of short outages.
pub const OUTAGE_NEAR: Duration = Duration::from_secs(3);
/// Backoff ends if no round was wasted for this long: the next call finds out how the shard is.
pub const SHARD_BACKOFF_RESET: Duration = Duration::from_secs(30);
/// Paused callers that each usable answer resumes. If all answers are usable, the number of callers doubles
/// with every round trip; if half of them are, it stays the same. All at once would be the next overload.
pub const RESUMED_PER_ANSWER: usize = 2;
/// How far a client doubles the pause that an overloaded node names, while refusals follow each other. Longer pauses would
/// leave the node idle after the overload.
pub(crate) const OVERLOAD_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a pause for overload holds back calls that may have a place in the queue, which they would otherwise lose. Nodes name
/// longer pauses only for new calls.
pub(crate) const PLACED_PAUSE_MAX: Duration = Duration::from_millis(2_400);
/// How long after an outage or an overload a client keeps to its window of asks. Until then a burst of calls may be the next
/// overload.
pub(crate) const WINDOW_KEPT_FOR: Duration = Duration::from_secs(5);
/// How long the asks in a full window hold up the calls in line. Longer than a decision takes, unless its caller has stopped
/// polling it.
pub(crate) const ASK_SLOT_MAX: Duration = Duration::from_secs(3);
/// Shortest interval between two asks that a call sends out of turn to keep its place in the queue.
pub(crate) const PLACE_RENEWAL_MIN: Duration = Duration::from_millis(500);
/// Asks of one session whose answers are still listened for after their timeouts. One answer shows as much as all of them.
pub(crate) const STRAGGLERS_MAX: usize = 16;
/// Longest `retry_in` of any deferral.
pub const RETRY_IN_MAX: Duration = Duration::from_micros(weir_admission::limits::RETRY_IN_MAX);

/// The pause between two pings of a leader that is out of reach. Requests make a second hop for that long after it is back.
pub(crate) const UNREACHED_PING_PAUSE: Duration = Duration::from_secs(5);
/// Nodes that one liveness check probes: all voters of a shard of five.
pub(crate) const LIVENESS_NODES_MAX: usize = 5;
/// Answers to liveness probes are awaited for one in so many parts of `ungated_after` more, or of [`OUTAGE_NEAR`] if that is less.
/// Nodes that hang are then noticed within four seconds by default, also by a caller that has just begun a pause.
pub(crate) const LIVENESS_GRACE_PART: u32 = 8;
/// After a slow answer to a liveness probe, the same silence is checked and judged later by this many times what that took. Checks
/// at the usual pace would keep the nodes slow, and give up before their answers come.
pub(crate) const LIVENESS_SLACK_FACTOR: u32 = 8;
/// The longest such delay.
pub(crate) const LIVENESS_SLACK_MAX: Duration = Duration::from_secs(10);
/// How often a liveness check looks whether its silence has ended, and whether this process is running.
pub(crate) const LIVENESS_TICK: Duration = Duration::from_millis(100);
/// How often a stall of this process prolongs one liveness check. After so many turns of its runtime, it has read all answers.
pub(crate) const LIVENESS_STALLS_MAX: u32 = 32;
/// Evidence of a quorum ends an outage if it is younger than this, and an ask that was missed within this time shows that calls
/// still need the shard: longer than a heartbeat takes, and than a caller's try and pause together.
pub(crate) const RECENT: Duration = Duration::from_secs(1);
/// How long after a liveness check without evidence an unanswered ask begins an outage. After that it needs another check.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(3);
/// Shortest interval between two warnings that a shard has a quorum and does not answer.
pub(crate) const SLOW_WARNING_EVERY: Duration = Duration::from_secs(60);
/// Shortest pause between two probes of a shard that does not answer.
pub const PROBE_MIN: Duration = Duration::from_millis(250);
/// Longest pause between two probes.
pub const PROBE_MAX: Duration = Duration::from_millis(750);
/// Consecutive answered probes that end an outage: a single answer from an unstable cluster must not send the
/// whole fleet back to waiting.
pub const PROBES_TO_CLOSE: u32 = 2;
/// Probing stops when no call has needed the shard for this long and nothing is left to report.
pub const PROBE_IDLE: Duration = Duration::from_secs(30);
/// How often the pause between two probes doubles while the node has no room for the connection: up to 6 s.
/// Such a node is alive, and 10 000 clients then still connect some 2 500 times a second.
pub const PROBE_DOUBLINGS_MAX: u32 = 3;
/// Longest pause of a caller whose connection was refused by a full node. Connections free up about every
/// second, and longer pauses would miss them.
pub const FULL_PAUSE_MAX: Duration = Duration::from_millis(1_600);
/// How many of 1 024 clients ask another node after one had no room for their connection: a quarter. The full
/// node is usually the leader.
pub const FULL_TRIES_OTHER_NODE: u32 = 256;
/// Factor by which probes slow down while no call needs the shard but reports are pending.
pub const PROBE_IDLE_SLOWDOWN: u32 = 8;
/// Shortest interval between two warnings about late answers of one shard.
pub const LATE_WARNING_EVERY: Duration = Duration::from_secs(60);
/// Shortest interval between two warnings that this process lacks the resources to reach one shard.
pub const SHORTAGE_WARNING_EVERY: Duration = Duration::from_secs(60);
/// How long after a lack of resources in this process missing answers are blamed on it, and not on the shard. Longer
/// than a waiting call's usual pause, so that no outage begins between two of its tries.
pub const SHORTAGE_MEMORY: Duration = Duration::from_secs(1);
/// How long a call waits for this process to have the resources for a connection, or [`crate::Options::ungated_after`]
/// if that is longer. It then fails, because the waiting callers may themselves hold what is lacking.
pub const SHORTAGE_WAIT: Duration = Duration::from_secs(30);
/// How often the background task checks for due work while a shard is out, reports are pending or routes are
/// needed. Otherwise it sleeps until notified.
pub const TICK: Duration = Duration::from_millis(50);
/// Longest pause between two fetches of the routes. Without it, every member that an idle client knows could be replaced.
pub const REFRESH_MAX: Duration = Duration::from_secs(60);
/// Shortest pause between two fetches of the routes.
pub const REFRESH_MIN: Duration = Duration::from_millis(100);
/// How long a node that did not answer is asked last.
pub const SUSPECT_FOR: Duration = Duration::from_millis(500);
/// Penalty for a connection that failed or broke. Low: another try is cheap, and packets get lost.
pub const PENALTY_BROKEN: u32 = 1;
/// Penalty for a timeout.
pub const PENALTY_TIMEOUT: u32 = 2;
/// Sum of penalties, without an answer in between, from which on even hints to the node are ignored for
/// [`SUSPECT_FOR`]: followers name a dead leader until they have elected another.
pub const PENALTY_TO_AVOID: u32 = 4;
/// Consecutive unanswered tries, with nothing else received from the node, after which its connection is
/// replaced unless a ping is answered: after packet loss, the old one can take a minute to recover.
pub const TRIES_PER_CONNECTION_MAX: u32 = 2;
/// How long a ping may take: a node that needs longer has lost its leadership too.
pub(crate) const PING_WITHIN_MIN: Duration = Duration::from_secs(1);
/// After a slow ping the next may take twice as long, up to this. A connection that is dead must not hold calls for longer.
pub(crate) const PING_WITHIN_MAX: Duration = Duration::from_secs(4);
/// How long a slow ping is remembered.
pub(crate) const PING_MEMORY: Duration = Duration::from_secs(10);
/// Shortest life of a connection on which nothing was ever received, or that replaced another; doubles up to
/// [`RENEW_MAX`]. A node that is slow to accept connections must not have to accept one for every two tries.
pub const RENEW_MIN: Duration = CONNECT_MAX;
/// See [`RENEW_MIN`].
pub const RENEW_MAX: Duration = Duration::from_secs(2);

/// Operations queued in one session: in a busy process, one for every caller.
pub const SESSION_QUEUE_MAX: usize = 64 * 1024;
/// Slots for calls that an idle session keeps, at about 400 bytes each: those of one full frame.
pub(crate) const SESSION_SLOTS_KEPT: usize = weir_proto::limits::FRAME_OPERATIONS_MAX;
/// Pause before another session is opened after one failed to open; doubles up to [`REOPEN_MAX`]. Meanwhile
/// calls fail, and try another node.
pub const REOPEN_MIN: Duration = Duration::from_millis(10);
/// See [`REOPEN_MIN`].
pub const REOPEN_MAX: Duration = Duration::from_millis(200);
/// How long a node without support for sessions gets unary calls before sessions are tried again.
pub const UNARY_FOR: Duration = Duration::from_secs(60);
/// Calls that were waiting in a session when it ended ask again within this time, to spread the load on the
/// next leader.
pub const RESUME_SPREAD: Duration = Duration::from_millis(500);
/// Longest wait that a crowded node can ask for before the client moves to another. Nodes with a small part of a core need that
/// long for ten thousand clients. Places in the queue may expire meanwhile.
pub const MOVE_AFTER_MAX: Duration = Duration::from_secs(60);
/// A node that asks for a wait of this length has a crowd. A shorter wait is over before an election, and counts as silence.
pub(crate) const CROWD_MOVE_AFTER_MIN: Duration = Duration::from_secs(1);
/// How long after a wait for a crowded node that node, if it still answers, can cause another.
pub const MOVE_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// How long a client takes timeouts for the work of a crowd that moves. Longer would hide a node that is stuck.
pub const CROWD_SETTLES_WITHIN: Duration = Duration::from_secs(60);
/// How long a client takes timeouts for the work of a crowd while the node sends nothing at all. This delays the
/// detection of an outage.
pub const CROWD_SILENCE_MAX: Duration = Duration::from_secs(4);
/// A client that moves late bears a longer silence: this many times as long as those ahead of it were given to move, up to
/// [`CROWD_RENEW_AFTER`]. With a small part of a core, the next leader falls behind by that much.
pub(crate) const CROWD_SLOWDOWN_MAX: u32 = 10;
/// How long a client that a crowd holds up keeps a connection on which no try is answered. By then, the pings have ended
/// one whose peer is gone.
pub const CROWD_RENEW_AFTER: Duration = CROWD_KEEP_ALIVE_EVERY.saturating_add(KEEP_ALIVE_WITHIN);
/// [`KEEP_ALIVE_EVERY`] for connections that are made in a crowd. The usual pings of ten thousand clients take a tenth of a core.
pub(crate) const CROWD_KEEP_ALIVE_EVERY: Duration = Duration::from_secs(30);
/// Timeout for opening a connection.
pub const CONNECT_MAX: Duration = Duration::from_secs(1);
/// Tries of one request at nodes that are not trusted, before it is denied. Two of five nodes may have a bad
/// certificate while the cluster works.
pub const UNTRUSTED_TRIES_MAX: u32 = 3;
/// How long the refusal of a node that could not confirm it keeps calls from going out ungated: longer than a search
/// among nodes that do not answer takes to return to that one.
pub const REFUSAL_STANDS_FOR: Duration = Duration::from_secs(60);
/// Targets and tenants for which unconfirmed refusals are remembered: more than a worker with wrong rights is likely to
/// name.
pub const REFUSALS_MAX: usize = 256;
/// The reply window of an ask that is shown and not acted on: this many round trips to the node ...
pub const SHOWN_WINDOW_ROUND_TRIPS: u32 = 2;
/// ... and this much for the commit on a busy machine.
pub const SHOWN_WINDOW_MARGIN: Duration = Duration::from_millis(100);
/// How often a connection is checked while calls wait on it and nothing arrives. A host that vanished closes no
/// connection, and each call that waits on it for a wake delays its queue until it asks elsewhere.
pub const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(5);
/// Timeout of that check: longer than nodes and clients stall under overload, when new connections would add to it.
pub const KEEP_ALIVE_WITHIN: Duration = Duration::from_secs(10);
/// Timeout of an administrative request to one node, which may have to ask the others.
pub const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeouts of the first tries of an administrative request; then [`ADMIN_TIMEOUT`] applies. A leader that
/// hangs costs two of them: after the first, its followers may still name it until they have elected another.
pub const ADMIN_FIRST_TIMEOUTS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(1),
    Duration::from_secs(2),
];
/// Timeout of a status that is asked for a second opinion: a node waits 1.5 s for a distant peer, and a new connection takes as long.
pub(crate) const SECOND_OPINION_WITHIN: Duration = Duration::from_secs(3);
/// Timeout for the next bytes of a backup: longer than a node tries to take a snapshot, so that its error is heard.
pub const BACKUP_CHUNK_WITHIN: Duration = Duration::from_secs(90);
/// Pages of targets read from one node: enough for 256 full shards. Shards beyond them are reported as missing.
pub const LIST_PAGES_MAX: usize = 4096;
/// How often a ledger is read from its start while others take rows between its pages. A take lasts about as long as a read.
pub const LEDGER_READS_MAX: usize = 3;
/// Nodes asked for their usage history at the same time: all of a cluster, of which none is larger today. Each answer
/// may take [`ANSWER_BYTES_MAX`].
pub const HISTORY_NODES_AT_ONCE: usize = 8;

/// Releases and cancels queued for the background task. Beyond this they are dropped and counted; their charge
/// expires by itself.
pub const JOBS_QUEUED_MAX: usize = 4_096;
/// Releases and cancels that the background task sends to one shard at the same time.
pub const JOBS_IN_FLIGHT_MAX: usize = 64;
/// Releases that are kept for a shard that does not answer, from feature level 5: as many as a large process has running calls.
/// Further ones are dropped and counted, and their calls stay at their estimates.
pub const KEPT_RELEASES_MAX: usize = 16_384;
/// The bytes of those releases: a kilobyte for each, which a response with its headers takes.
pub const KEPT_RELEASES_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Shortest interval between two warnings of releases that are given up.
pub(crate) const LOSS_WARNING_EVERY: Duration = Duration::from_secs(60);
/// Ungated calls kept for reporting. Beyond this they are only counted, with one warning per outage.
pub const UNGATED_MAX: usize = 10_000;
/// The feature level from which reports end calls as releases do, and usage objects may be long.
pub(crate) const BILLING_LEVEL: u32 = 5;
/// Bytes of the responses that are kept for reporting ungated calls. Further calls are billed at their estimates.
pub const UNGATED_RESPONSES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long an unanswered report or release is repeated from feature level 5: half of the time for which the cluster remembers it.
pub(crate) const REPORT_RETRY_MAX: Duration =
    Duration::from_micros(weir_admission::limits::BOOKING_MEMORY / 2);
/// Different lists of ignored names that a process keeps for its receipts, and names that a client warns of. Each is a mistake
/// in a program, so only generated names come near.
pub(crate) const IGNORED_NAMES_MAX: usize = 1_024;
/// Shortest pause of a transport before it asks again for a call that only reservations are in the way of.
pub const RESERVED_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest such pause. Running calls may end at any moment, whatever the cluster expects.
pub const RESERVED_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a transport goes on asking for such a call if its request may wait for ever: the default timeout of the SDKs.
pub const RESERVED_WAIT_MAX: Duration = Duration::from_secs(600);
/// Ungated calls per report.
pub const REPORT_CALLS_MAX: usize = weir_proto::limits::REPORT_CALLS_MAX;
/// Pause between two full reports to one shard, so that a client's reports take a small part of a leader's time. A smaller report
/// is followed by a shorter pause.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(50);
/// A report costs a node as much as this many of its calls, however few it has.
pub(crate) const REPORT_COST_MIN_CALLS: usize = 32;
/// Bytes of the calls in one report, which has to fit into one message.
pub const REPORT_BYTES_MAX: usize = weir_proto::limits::MESSAGE_BYTES_MAX - 1024;
/// Targets whose policy is kept for the local mode, or to draw upstreams in an outage. The oldest is evicted first.
pub const LOCAL_TARGETS_MAX: usize = 1_000;
/// Shortest pause between two reads of one target's policy.
pub const POLICY_TRY_MIN: Duration = Duration::from_secs(1);
/// How often the policy of a target in use is read again for those.
pub const POLICY_REFRESH: Duration = Duration::from_secs(60);
/// Time to deliver what is pending after the last client is dropped.
pub const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Interval of heartbeats under the shortest TTL. A [resumed](crate::Client::resume) guard uses it under any.
pub const HEARTBEAT_EVERY_MIN: Duration = Duration::from_micros(TTL_MIN / HEARTBEATS_PER_TTL);
/// Interval of heartbeats under the longest TTL.
pub const HEARTBEAT_EVERY_MAX: Duration = Duration::from_micros(TTL_MAX / HEARTBEATS_PER_TTL);
/// How often [`Guard::keep_alive`](crate::Guard::keep_alive) extends a grant, which lasts ten minutes at least: two may fail.
pub const EXTEND_EVERY: Duration = Duration::from_secs(180);
/// Between the heartbeats of a call that has promised them. Two in a row can be lost before the cluster ends its grant.
pub(crate) const PROMISED_HEARTBEAT_EVERY: Duration = Duration::from_secs(6);
/// Shortest timeout of a heartbeat. Nobody waits for it, and a slow shard must not get each one twice.
pub const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Heartbeats that are sent to one shard at the same time: enough for 10 000 calls under the shortest TTL, 150 ms away.
pub const HEARTBEATS_IN_FLIGHT_MAX: usize = 512;

/// Calls whose last answer is remembered because it named a limit of our own, at about 150 bytes each. Those that have not
/// asked for the longest time make room.
pub const SPENT_CALLS_MAX: usize = 32_768;
/// Accounts that are remembered as spent, with the same bound as for calls.
pub const SPENT_ACCOUNTS_MAX: usize = 32_768;
/// At a node, a principal that is confined to one tenant may fill one in this many of either, as of the node's other bounds.
pub const SPENT_SHARE_DIVISOR: usize = 8;
/// Limits of one target in which spent accounts are looked up: all that a policy can have.
pub const SPENT_SCOPES_MAX: usize = LIMITS_MAX + SCOPED_LIMITS_MAX;
/// Longest time for which a spent limit holds a call in an outage: longer than any period, and every clock can add it.
pub const HOLD_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Shortest pause of a call that a spent limit holds. It need not hurry: the limit is spent.
pub const HELD_RETRY_MIN: Duration = Duration::from_secs(2);
/// Longest pause of a call that a spent limit holds. The call is back before its place in the queue expires.
pub const HELD_RETRY_MAX: Duration = Duration::from_secs(5);

/// Longest name of a thing beside a usage that may have a fee.
pub(crate) const EXTRA_NAME_BYTES_MAX: usize = 48;
/// Bytes of the headers of a frame in AWS's event stream. Bedrock's have about a hundred, so a body with more is something else.
pub(crate) const FRAME_HEADERS_BYTES_MAX: usize = 4_096;
/// Most that is kept of one text in an error. Google names the wait after some 600 bytes.
pub const JSON_TEXT_BYTES_MAX: usize = 1_024;
/// Most that is kept of the name of a field in an error or in usage. Real ones have half as much.
pub const FIELD_NAME_BYTES_MAX: usize = 64;

/// Smallest `try_timeout` and `answer_within`.
pub const TRY_TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// Largest `try_timeout` and `answer_within`.
pub const TRY_TIMEOUT_MAX: Duration = RETRY_MAX;
/// Largest `ungated_after`.
pub const UNGATED_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// Keys that have a cache of prepaid calls. Each has a task and a few kilobytes. The calls of further ones ask singly.
pub const PREPAID_KEYS_MAX: usize = 4_096;
/// Targets of which a client logs, once each, that the cluster does not prepay their calls. More lines would say nothing new.
pub(crate) const PREPAID_WARNED_TARGETS_MAX: usize = 32;
/// Counters of eight bytes that all other keys share. Hot keys stand out among 100 000 quiet calls a second.
pub const PREPAID_COUNTERS: usize = 16_384;
/// A key is hot after this many calls within [`PREPAID_HOT_WITHIN_US`]. Quiet keys hardly ever have them by chance.
pub const PREPAID_HOT_CALLS: u16 = 16;
/// See [`PREPAID_HOT_CALLS`].
pub const PREPAID_HOT_WITHIN_US: u64 = 200_000;
/// Calls in one validity from which a prepaid grant is worth more than its ask and its steps cost.
pub const PREPAID_BUSY_CALLS: u64 = 8;
/// The validity until a grant has named it: that of limits per minute.
pub const PREPAID_VALIDITY_FIRST_US: u64 = 100_000;
/// A key that has not been busy for this long is forgotten.
pub const PREPAID_IDLE_US: u64 = 2_000_000;
/// Calls that one ask is for. Larger grants would save nothing that can be measured.
pub const PREPAID_CALLS_MAX: u32 = 1_000_000;
/// While a limit binds, a key's demand is spread over at least so many asks, so that some stay queued when one is granted.
pub const PREPAID_ASKS_MIN: u64 = 4;
/// Asks of one key that are under way. If each brings a horizon of 30 ms, they cover a second of the cap.
pub const PREPAID_ASKS_MAX: usize = 32;
/// A limit is taken to bind for this long after an ask was last deferred or cut.
pub const PREPAID_CONTENDED_US: u64 = 1_000_000;
/// Added to the round trip when asking ahead: timers are a millisecond coarse.
pub const PREPAID_LEAD_MIN_US: u64 = 2_000;
/// Validities of demand that are asked for ahead, however slow answers are. What is not used is kept from others for a while.
pub const PREPAID_VALIDITIES_AHEAD_MAX: u64 = 8;
/// A call that needs more than one in so many parts of a grant, and more than two mean calls, asks singly.
pub const PREPAID_OUTSIZE_PART: u64 = 4;
/// Calls of one key that wait in this process. Further ones ask singly, so that the cluster's bounds apply to them.
pub const PREPAID_WAITERS_MAX: usize = 16_384;
/// How long a key asks singly after an ask that brought no prepaid grant.
pub const PREPAID_PAUSE_US: u64 = 500_000;
/// [`PREPAID_PAUSE_US`] doubles up to this while the answers are ordinary grants. A new policy is noticed within this
/// time.
pub const PREPAID_PAUSE_MAX_US: u64 = 8_000_000;
/// Profiles whose tables about usage are kept, each of a few kilobytes: as many as a node can have, with its built-in ones.
pub const PREPAID_PROFILES_MAX: usize = 512;
/// How often the use of ended calls is reported while others of their grant still run.
pub const PREPAID_STEP_EVERY_US: u64 = 1_000_000;
/// How long after a step with a provider's error the grant's next one follows, unless that has one too: time for a second try.
pub const PREPAID_REFUSAL_LEAD_US: u64 = 500_000;
/// How often a grant is extended by a step while none of its calls ends.
pub const PREPAID_EXTEND_EVERY_US: u64 = EXTEND_EVERY.as_secs() * 1_000_000;
/// Dimensions that a grant's calls may report beside those of their costs: as many as a release can have.
pub const PREPAID_OTHER_DIMENSIONS_MAX: usize = weir_admission::limits::DIMENSIONS_MAX;

const _: () = assert!(HELD_RETRY_MAX.as_micros() < EXPIRE_MIN as u128);
const _: () = assert!(2 * HEARTBEAT_TIMEOUT_MIN.as_micros() < HEARTBEAT_EVERY_MIN.as_micros());
const _: () = assert!(MOVE_AFTER_MAX.as_micros() <= RETRY_IN_MAX.as_micros());
const _: () = assert!(DECISION_STRETCH_MAX.as_micros() < ASK_SLOT_MAX.as_micros());
const _: () = assert!(PING_WITHIN_MAX.as_micros() < KEEP_ALIVE_WITHIN.as_micros());
const _: () = assert!(CLIENT_RETRY_MAX < RELEASED_MEMORY);
const _: () = assert!(ADMIN_FIRST_TIMEOUTS[2].as_micros() < ADMIN_TIMEOUT.as_micros());
const _: () = assert!(LOCAL_RETRY_MIN.as_micros() < LOCAL_RETRY_MAX.as_micros());
// A caller returns before its place in the queue expires, with seconds to spare for its asks.
const _: () = assert!(
    (LOCAL_RETRY_MAX.as_micros() << SHARD_BACKOFF_DOUBLINGS_MAX) + 2_000_000 < EXPIRE_MIN as u128
);
const _: () = assert!(
    SHARD_BACKOFF_RESET.as_micros()
        > 2 * (LOCAL_RETRY_MAX.as_micros() << SHARD_BACKOFF_DOUBLINGS_MAX)
);
const _: () = assert!(LOCAL_RETRY_MAX.as_micros() <= FULL_PAUSE_MAX.as_micros());
const _: () = assert!(BACKOFF_MIN.as_micros() < BACKOFF_MAX.as_micros());
const _: () = assert!(TRY_STRETCH_MAX.as_micros() < DECISION_STRETCH_MAX.as_micros());
const _: () = assert!(DECISION_STRETCH_MAX.as_micros() < OUTAGE_NEAR.as_micros());
const _: () = assert!(TRY_STRETCH_MAX.as_micros() < MEASURE_EVERY.as_micros());
const _: () = assert!(LOCAL_RETRY_MAX.as_micros() < SHORTAGE_MEMORY.as_micros());
const _: () = assert!(SLOW_TRY_MAX.as_micros() < REPLY_WINDOW_MAX.as_micros());
const _: () = assert!(RETRY_RESERVE <= RETRY_SAVED_MAX);
const _: () = assert!(PROBE_MIN.as_micros() < PROBE_MAX.as_micros());
// An outage is over within five seconds: the connection is replaced, then the probes are answered.
const _: () =
    assert!(RENEW_MAX.as_millis() + PROBE_MAX.as_millis() * (PROBES_TO_CLOSE as u128 + 1) < 5_000);
