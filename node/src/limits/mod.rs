//! The limits of a node, with units and reasons.
//!
//! Every queue, map, message and wait of a node has a bound, and this crate's are all here, so that its use of memory and its
//! timeouts can be reviewed in one place. They are constants rather than settings, because most depend on each other or on the
//! limits of other crates; such relations are constant assertions. Each other file of this folder has the bounds of one part
//! of a node. `weir_config`, `weir_history` and `weir_net` each have a module `limits` of their own.

mod branch;
mod delegate;
mod forward;
mod history;
mod http;
mod isolation;
mod liveness;
mod notices;
mod operators;
mod overload;
mod overview;
mod replay;
mod warnings;

pub use self::branch::*;
pub use self::delegate::*;
pub use self::forward::*;
pub use self::history::*;
pub use self::http::*;
pub use self::isolation::*;
pub use self::liveness::*;
pub use self::notices::*;
pub use self::operators::*;
pub use self::overload::*;
pub use self::overview::*;
pub use self::replay::*;
pub use self::warnings::*;

use std::time::Duration;
use weir_admission::limits::{BATCH_OPERATIONS_MAX, RETRY_IN_MAX};
use weir_history::limits::HISTORY_CLOSE_WITHIN;
use weir_net::limits::HTTP2_CONNECTIONS_MAX;
use weir_proto::limits::FRAME_OPERATIONS_MAX;

/// Operations of one log entry. An entry costs far more than an operation in it, so entries should be few
/// and large.
pub const ENTRY_OPERATIONS_MAX: usize = BATCH_OPERATIONS_MAX;
/// Bytes of one log entry, unless a single submission is larger.
pub const ENTRY_BYTES_MAX: usize = 256 * 1024;
/// Entries of one shard in flight. More do not raise the throughput.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// While an entry is in flight, the next one waits until it has this many operations or is full, so that operations in
/// quick succession share an entry.
pub const PIPELINED_OPERATIONS_MIN: usize = 32;
/// An entry that is in flight for longer than this no longer delays the next one.
pub const PIPELINE_WAIT_MAX: Duration = Duration::from_millis(20);
/// On slow disks, it delays the next one for this part of the time that a commit may take. That time is three commits, so the
/// entries in flight are spread over one.
pub const SLOW_PIPELINE_WAIT_PART: u32 = 3 * ENTRIES_IN_FLIGHT_MAX as u32;
/// Submissions of one entry that are answered before the task yields to the sockets. Their callers then prepare their next asks
/// while the rest is answered, instead of alternating with the node.
pub const ANSWERS_PER_TURN: usize = 16;

/// Targets that the refusal of an unknown one names: enough to spot a slip, and still one line.
pub const TARGETS_NAMED_MAX: usize = 8;
/// Values of an upstream's `only` that a refusal names, for the same reason.
pub const SELECTED_NAMED_MAX: usize = 8;
/// Targets among which those that a refusal names are chosen. A whole fleet may have the wrong name, so a refusal must
/// stay cheap.
pub const TARGETS_SEARCHED_MAX: usize = 128;

/// Operations of one submission: one frame of a session.
pub const SUBMISSION_OPERATIONS_MAX: usize = 256;
/// Operations queued for one shard: an eighth of a second at a leader's full throughput.
pub const QUEUE_OPERATIONS_MAX: usize = 16 * 1024;
/// Bytes queued for one shard.
pub const QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Part of the queue, in operations, reserved for Release, Extend, Cancel and Report: operations that free capacity
/// must get through when asks do not.
pub const QUEUE_OPERATIONS_RESERVED: usize = QUEUE_OPERATIONS_MAX / 4;
/// Part of the queue, in bytes, reserved for operations that free capacity.
pub const QUEUE_BYTES_RESERVED: usize = QUEUE_BYTES_MAX / 4;
/// Operations that free capacity and go on waiting for room in a shard's queue when their caller is gone: one more
/// queue of them. Further ones wait only as long as their caller does.
pub const QUEUE_OVERFLOW_OPERATIONS_MAX: usize = QUEUE_OPERATIONS_MAX;
/// A queue that has had more than this (one full set of entries in flight) for [`QUEUE_CONGESTED_AFTER`] accepts asks
/// only up to it, until less than one entry waits. That keeps the log busy; a longer queue would only add latency
/// for all, releases included. Shorter bursts may fill the queue.
pub const QUEUE_CONGESTED_OPERATIONS: usize = ENTRIES_IN_FLIGHT_MAX * ENTRY_OPERATIONS_MAX;
/// See [`QUEUE_CONGESTED_OPERATIONS`].
pub const QUEUE_CONGESTED_AFTER: Duration = Duration::from_millis(100);
/// Timeout of a queued ask. Operations that free capacity time out only if no entry commits for this long. They are
/// then dropped, and the caller is told that nothing happened.
pub const QUEUE_WAIT_MAX: Duration = Duration::from_secs(1);
/// Timeout for an entry to commit, unless recent ones were slow. Then the caller is told that the outcome is unknown.
pub const COMMIT_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often the deadlines of queued operations are checked.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
/// Shortest and longest retry hint when the queue is full.
pub const RETRY_HINT_MIN: Duration = Duration::from_millis(10);
/// See [`RETRY_HINT_MIN`].
pub const RETRY_HINT_MAX: Duration = Duration::from_secs(1);

/// Bytes of one client message, except policies.
pub const CLIENT_MESSAGE_BYTES_MAX: usize = weir_proto::limits::MESSAGE_BYTES_MAX;
/// Bytes of one message with a policy: 10 000 tenant weights with names of 128 bytes.
pub const POLICY_MESSAGE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Open sessions. A client has one per node. Further ones are refused.
pub const SESSIONS_MAX: usize = HTTP2_CONNECTIONS_MAX;
/// When a node fails, as many of its clients move to another at once as a node accepts in this time, beside its election.
pub const MOVE_AT_ONCE_WITHIN: Duration = Duration::from_millis(450);
/// That many always move at once. Even a slow node accepts them long before they would suspect an outage.
pub const MOVE_AT_ONCE_MIN: usize = 64;
/// The next one waits for this long, which is when a new leader answers.
pub const MOVE_FIRST_AFTER: Duration = Duration::from_secs(1);
/// Each further one waits at least this much longer: ten thousand have then moved within nine seconds, and a node with a whole
/// core has most of its time for their calls.
pub const MOVE_EVERY_MIN: Duration = Duration::from_micros(750);
/// The time over which the further ones are spread at most: what a small share of a core needs for ten thousand.
pub const MOVE_SPREAD_MAX: Duration = Duration::from_secs(59);
/// The same for clients without the feature `long-move`. They would cut a longer wait short, and then all come at once.
pub const MOVE_SPREAD_SHORT_MAX: Duration = Duration::from_secs(7);
/// Unanswered asks of one session: far more than a client needs to fill every entry. Further ones are answered with
/// OVERLOADED.
pub const SESSION_ASKS_MAX: usize = 1024;
/// Unanswered operations of one session. The room above [`SESSION_ASKS_MAX`] is for operations that free capacity;
/// without room for a full frame the session is not read.
pub const SESSION_OPERATIONS_MAX: usize = SESSION_ASKS_MAX + 2 * SUBMISSION_OPERATIONS_MAX;
/// Refusing asks may use at most 1/N of one CPU in total, not counting about as much again for receiving their
/// frames. Larger shares leave less for decisions, and serve small sessions worse.
pub const REFUSAL_CPU_DIVISOR: u32 = 100;
/// Refused asks in one frame from which on its session is read more slowly. Fewer cost less than the frame itself, and a pause
/// would hold up the releases of a client that heeds its refusals.
pub const READ_PAUSE_REFUSALS_MIN: usize = 16;
/// Longest pause in reading a session whose asks were refused. The first refusal, of a frame of the usual size,
/// pauses it for a few milliseconds.
pub const READ_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Bytes of answers queued for one session. If its client lets more accumulate, the session is closed. HTTP/2 buffers a
/// few hundred kilobytes more.
pub const SESSION_OUTGOING_BYTES_MAX: usize = 512 * 1024;
/// Bytes of the prices in the prepaid grants that answer one frame. Further grants go without, since a full buffer would close
/// the session. Their calls then get the plain prices, as estimated if they have others too.
pub const SESSION_BILLING_BYTES_MAX: usize = SESSION_OUTGOING_BYTES_MAX / 4;
/// For how many microseconds callers take a cap of 0 to hold if no leader can be asked: longer than most outages, while a
/// suspension that was lifted meanwhile is not kept for days.
pub const SUSPENSION_ASSUMED_US: u64 = 3_600_000_000;
/// How often a node warns of the same doubt about a target's bills. It usually concerns every call.
pub const BILLING_WARNING_EVERY: Duration = Duration::from_secs(3600);
/// Pairs of a target and something without a sure price that a metric names. Providers choose these names.
pub const UNPRICED_NAMES_MAX: usize = 256;
/// The slowest and the fastest pace that a call can teach, so that no caller sets the estimates of others at will.
pub const PACE_WITHIN: (f64, f64) = (10.0, 500.0);
/// The least time and tokens of a call that teaches a pace. A shorter one is mostly the wait for its first token.
pub const PACE_SAMPLE_MIN: (Duration, u64) = (Duration::from_secs(1), 100);
/// About so many of its last calls make up a model's pace.
pub const PACE_MEMORY: f64 = 16.0;
/// The tokens of speech that comes without a usage. A minute has about 900 characters, and 1,250 tokens at OpenAI.
pub const SPEECH_TOKENS_PER_100_CHARACTERS: u64 = 140;
/// The tokens of an image that comes without a usage: about those of a square one of medium quality at OpenAI.
pub const IMAGE_TOKENS: u64 = 1_000;
/// Models whose pace a node keeps, in under 1 MiB.
pub const PACES_MAX: usize = 4_096;
/// Gateways whose reports a node keeps, in at most 16 MiB.
pub const GATEWAYS_MAX: usize = 64;
/// The size of one such report, which has room for all the refusals that a gateway remembers.
pub const GATEWAY_REPORT_BYTES_MAX: usize = 256 * 1024;
/// How long a node shows a gateway that has gone silent, so that an operator sees that it has.
pub const GATEWAY_MEMORY: Duration = Duration::from_secs(600);
/// Answers in one frame sent by a node.
pub const SESSION_ANSWERS_MAX: usize = 512;
/// Timeout for the hello of a new session.
pub const SESSION_HELLO_WITHIN: Duration = Duration::from_secs(5);
/// A session without unanswered operations and waiting calls is closed after this. Its client opens another one when
/// needed.
pub const SESSION_IDLE_MAX: Duration = Duration::from_secs(300);
/// Waiting calls that one node can wake: the queues of several full targets. Further ones ask again when their deferral
/// ends.
pub const WAKES_MAX: usize = 256 * 1024;
/// A waiting call is forgotten this long after it was deferred: ten seconds after the end of the longest deferral, when
/// its caller is gone. This is also the interval of the check, so it may take twice as long.
pub const WAITER_AGE_MAX: Duration = Duration::from_micros(RETRY_IN_MAX + 10_000_000);
/// How often the rules are asked whose start is near: a small part of the horizon within which a start counts as near.
pub const WAKE_INTERVAL: Duration = Duration::from_millis(5);
/// Queues checked each time; if there are more, each is checked less often.
pub const WAKE_QUEUES_MAX: usize = 256;
/// Tickets of one queue checked each time: more than are admitted per horizon at ten thousand calls per second.
pub const WAKE_NEAR_MAX: usize = 512;
/// Minimum time between a deferral and its wake. It doubles each time that the rules defer a woken call again although
/// its start seemed near, as may happen with estimated costs.
pub const WAKE_DELAY_MIN: Duration = Duration::from_millis(20);
/// The longest time by which a wake is delayed after a deferral: three asks a second cost little, and a start is not
/// missed by much.
pub const WAKE_DELAY_MAX: Duration = Duration::from_millis(320);
/// When the leader of a shard changes, waiting calls ask the new one at random times within this, to spread the load.
pub const WAKE_SPREAD: Duration = Duration::from_millis(500);
/// Unreachable waiters reported to the rules in one submission: half an entry, to leave room for asks.
pub const UNREACHABLE_BATCH_MAX: usize = 256;
/// Delay before unreachable waiters are submitted again if the queue is full. It is not urgent.
pub const UNREACHABLE_RETRY: Duration = Duration::from_millis(100);
/// Bytes of one response; listings of policies are the largest.
pub const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of large responses that are being built or waiting to be read, over all connections. Each gRPC service with such
/// responses has this much, and the HTTP API twice. A listing reserves the maximum size while it is built, so two are built at once.
pub const LARGE_RESPONSE_BYTES_MAX: usize = 2 * ANSWER_BYTES_MAX;
/// Calls waiting for a part of [`LARGE_RESPONSE_BYTES_MAX`]: a few operators and dashboards. Further ones are refused.
pub const RESPONSES_WAITING_MAX: usize = 64;
/// Timeout of that wait.
pub const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Timeout for the client to read a large response: enough for the largest at 9 Mbit/s. Then its connection is closed.
pub const RESPONSE_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the client to read one piece of a large response.
pub const PIECE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of a piece: HTTP/2 buffers no more than this if the client does not read.
pub const RESPONSE_PIECE_BYTES: usize = 16 * 1024;
/// A session is closed if answers are waiting and its client has read none for this long. This is also the interval of
/// the check, so it may take twice as long. If the client does not read the end of the stream within this time either,
/// its connection is closed.
pub const SESSION_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent calls on one client connection.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 1024;
/// Bytes that a client may send on one connection before the node has processed them: the largest frame of a session,
/// or 16 000 small asks per second at 200 ms distance. Four gibibytes if all connections use it.
pub const HTTP2_WINDOW_BYTES: u32 = 256 * 1024;
/// Bytes of one gRPC call's headers.
pub const HEADER_BYTES_MAX: u32 = 8 * 1024;

/// How often a leader reviews its shard's home region, for which it reads every policy of the shard.
pub const HOME_ROUND: Duration = Duration::from_secs(10);
/// Rounds in a row that a region must be ahead to become the home region: a move delays calls and may copy a replica.
pub const HOME_ROUNDS: u32 = 6;
/// A region is ahead above this many percent of the home region's calls, so that level regions do not alternate.
pub const HOME_LEAD_PERCENT: u64 = 150;
/// Calls of the busiest region below which a round is not judged, since chance would decide it.
pub const HOME_CALLS_MIN: u64 = 10;

/// Time that a start has to end by itself after a stop signal. Then the process exits, which is as safe as a crash.
pub const START_ABANDONED_AFTER: Duration = Duration::from_secs(4);
const _: () = assert!(START_ABANDONED_AFTER.as_millis() < STOP_WITHIN.as_millis());
/// Time for a probe that connected during the start to send its request: the default timeout of Kubernetes' probes.
pub const START_PROBES_LINGER: Duration = Duration::from_secs(1);
/// Bytes of a table of prices. The open ones have a few megabytes at most.
pub const PRICE_TABLE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest time between two messages to systemd: `systemctl status` is at most this far behind `/readyz`.
pub const SYSTEMD_STATUS_EVERY: Duration = Duration::from_secs(1);
/// How much longer a gateway that drains asks systemd to wait, in microseconds. It asks again at every status, so only a process
/// that hangs runs out of it.
pub const SYSTEMD_STOP_EXTENSION_US: u32 = 30_000_000;
/// Timeout of a gRPC call or an operator's request, whatever deadline its client set.
pub const CALL_DURATION_MAX: Duration = Duration::from_secs(10);
/// Interval of keepalive pings on idle connections.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Timeout of a keepalive ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Calls of one client connection that may be cancelled before the node processed them; more close the connection. As
/// many as may be open: after the node stalled, a client cancels all of them, and should not have to reconnect at the
/// same time as all others.
pub const PENDING_RESETS_MAX: usize = STREAMS_PER_CONNECTION_MAX as usize;
/// Calls of one connection that the node ended because of protocol errors; more close the connection.
pub const BROKEN_CALLS_MAX: usize = 64;

/// Times that the same line is logged in one [`LOG_REPEATS_PERIOD`]: enough to show its rhythm, and a few megabytes a day.
pub const LOG_REPEATS_MAX: u64 = 10;
/// See [`LOG_REPEATS_MAX`].
pub const LOG_REPEATS_PERIOD: Duration = Duration::from_secs(60);
/// Different lines counted in one [`LOG_REPEATS_PERIOD`]: several for every shard and peer, two megabytes in all.
/// Further ones are logged without a limit.
pub const LOG_LINES_COUNTED_MAX: usize = 4096;
/// Bytes of a line's fields that tell it from others: a message and three names.
pub const LOG_LINE_COMPARED_BYTES: usize = 512;
/// How long a thread waits until its log line is written: less than the shortest election timeout by default.
pub const LOG_WRITE_WITHIN: Duration = Duration::from_millis(200);
/// Bytes of log lines that are kept while stderr blocks: thousands of lines, which is more than a failover causes.
pub const LOG_BUFFER_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of all principals together: several thousand. The rest of the catalog's room is kept for a rescue.
pub const ACCESS_BYTES_MAX: usize = weir_raft::limits::ACCESS_BYTES - 1024;
/// Bytes up to which keys may fill the access policy. The rest is for cluster admins, whom tenant admins must not crowd out.
pub const KEYS_BYTES_MAX: usize = ACCESS_BYTES_MAX - 16 * 1024;
/// How long an expired key is kept while there is room, so that its holder is told why it fails: longer than a holiday.
pub const EXPIRED_KEYS_KEPT: Duration = Duration::from_secs(30 * 86_400);
/// The latest expiry of a token, at the end of the year 9999. A present time in milliseconds lies beyond it.
pub const EXPIRY_UNIX_S_MAX: u64 = 253_402_300_799;
/// How often a session or a long poll compares its token's expiry with the wall clock, which may have been set meanwhile.
pub const EXPIRY_CHECK_EVERY: Duration = Duration::from_secs(60);
/// Entries in each list of a principal. Every operation is compared with them one by one.
pub const ACCESS_NAMES_MAX: usize = 64;
/// Tokens of a principal: a rotation takes two, and many more are a sign that old ones are not revoked.
pub const PRINCIPAL_TOKENS_MAX: usize = 8;
/// How long a change of access waits for the other nodes to have it: more than the interval of their gossip, and less
/// than a client's first timeout.
pub const ACCESS_SPREAD_WITHIN: Duration = Duration::from_millis(700);
/// How often a change of access checks whether the other nodes have it: about the time of a sync and a round trip.
pub const ACCESS_SPREAD_POLL: Duration = Duration::from_millis(10);
/// How long a node tries to confirm that its access policy is the newest: a read around the world, on a busy machine.
pub const ACCESS_CONFIRM_WITHIN: Duration = Duration::from_secs(2);
/// How long a call without a deadline waits for the access policy to be confirmed before it is refused: less than a
/// client's shortest try by default.
pub const ACCESS_CONFIRM_WAIT: Duration = Duration::from_millis(200);
/// How long a confirmation counts, so that strangers cause few reads. A change waits longer for a node that answers.
pub const ACCESS_CONFIRMED_FOR: Duration = Duration::from_millis(500);
/// Revoked tokens that a node remembers, to refuse them without a confirmation: 32 KiB.
pub const REVOKED_TOKENS_MAX: usize = 1024;
const _: () = assert!(ACCESS_CONFIRMED_FOR.as_millis() < ACCESS_SPREAD_WITHIN.as_millis());
/// How often a node looks for a rescue file. An operator is waiting.
pub const RESCUE_POLL: Duration = Duration::from_secs(1);
/// How long an operation waits for its intent to be recorded: an election, and less than a client's last timeout.
pub const AUDIT_INTENT_WITHIN: Duration = Duration::from_secs(3);
/// How long an answer waits for its outcome to be recorded: a slow commit, but not until the client asks again.
pub const AUDIT_OUTCOME_WAIT: Duration = Duration::from_millis(300);
/// Records in a page of the audit trail, so that the whole takes a few calls.
pub const AUDIT_PAGE_RECORDS_MAX: usize = 1_000;
/// Changes of targets that a node makes at once: the batches of four runs of `weir ctl apply`. Further ones wait.
pub const TARGET_CHANGES_MAX: usize = 512;
/// Updates of tenants in a row that a node audits singly: what a person does by hand ...
pub const TENANT_RECORDS_BURST: u32 = 20;
/// ... and the time after which it audits one more so. Such records then take 200 days to fill the trail.
pub const TENANT_RECORD_EVERY: Duration = Duration::from_secs(30 * 60);
/// How long the other updates are collected for one record. Without a pause, these fill the trail in a month.
pub const TENANT_BATCH_AGE_MAX: Duration = Duration::from_secs(5 * 60);
/// Adjustments that such a record lists. It only counts further ones, so that a flood of payments takes one small record.
pub const TENANT_BATCH_ADJUSTMENTS_MAX: usize = 10;
/// Batches of tenants' updates that a node keeps open, one for each principal and target: 16 MiB.
pub const TENANT_BATCHES_MAX: usize = 1_024;

/// A shard without a known leader for longer than this is logged as a warning. Planned moves take less, and so do most
/// elections.
pub const LEADERLESS_MAX: Duration = Duration::from_secs(2);
/// How long a list of members waits for the newest catalog, before the node's own copy is shown. Less than a client's first
/// try.
pub const FRESH_MEMBERS_WAIT: Duration = Duration::from_millis(300);
/// Timeout for another node to return its status.
pub const STATUS_WAIT: Duration = Duration::from_millis(500);
/// Timeout for a node in another region to return its status. With TLS its answer takes three round trips, of up to 400
/// ms each.
pub const STATUS_WAIT_DISTANT: Duration = Duration::from_millis(1500);
/// Timeout for a drain to move all leaderships: several attempts per shard, all shards in parallel.
pub const DRAIN_LEADS_WITHIN: Duration = Duration::from_secs(5);
/// Maximum time from a stop signal to the end of the process.
pub const STOP_WITHIN: Duration = Duration::from_secs(5);
/// Part of [`STOP_WITHIN`] for handing over leaderships.
pub const HAND_OVER_WITHIN: Duration = Duration::from_millis(1500);
/// Part of [`STOP_WITHIN`] for answering accepted operations.
pub const DRAIN_WITHIN: Duration = Duration::from_millis(1500);
/// Part of [`STOP_WITHIN`] for clients to close their connections.
pub const CLOSE_WITHIN: Duration = Duration::from_millis(1000);

/// How often a leader looks for targets with many late grants, and so the least time between two warnings about one.
pub const LATE_CHECK_EVERY: Duration = Duration::from_secs(60);
/// A warning takes more than this share of a target's grants in that time, in percent: healthy fleets have 1 or 2 ...
pub const LATE_PERCENT_MAX: u64 = 10;
/// ... and at least this many, so that one stall at a quiet target is no news.
pub const LATE_GRANTS_MIN: u64 = 5;
/// Warnings per shard and check. More have a common cause, and the metric has the rest.
pub const LATE_WARNINGS_MAX: usize = 8;

/// Combinations of target and priority with their own metrics. Further ones are counted as `other`, so that a scrape
/// stays small.
pub const METRIC_SERIES_MAX: usize = 1000;
/// Minimum interval between reads of a target's policy to look up dimensions for metrics: a read copies the policy.
pub const DIMENSIONS_REFRESH_MIN: Duration = Duration::from_secs(1);
/// Combinations of target and dimension with their own histogram, of about 15 samples each. Further ones are counted as
/// `other`.
pub const METRIC_HISTOGRAMS_MAX: usize = 200;

/// Parts of backups that a node sends at once. Each keeps the encoded state of a shard in memory.
pub const BACKUP_PARTS_AT_ONCE: usize = 2;
/// Bytes of one message of a backup: well below the 4 MiB that gRPC clients accept by default.
pub const BACKUP_CHUNK_BYTES: usize = 1024 * 1024;
/// Time for the caller to read one. Below 35 KB/s it is taken for gone.
pub const BACKUP_CHUNK_WITHIN: Duration = Duration::from_secs(30);

/// Spans queued for the OTLP collector: those of about 400 calls. Further ones are dropped and counted.
pub const OTLP_QUEUE_MAX: usize = 2_048;
/// Spans sent in one batch.
pub const OTLP_BATCH_MAX: usize = 512;
/// Maximum delay of a partial batch.
pub const OTLP_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the collector to answer. Then the spans are lost.
pub const OTLP_EXPORT_WITHIN: Duration = Duration::from_secs(5);
/// Pause after a failed export.
pub const OTLP_PAUSE: Duration = Duration::from_secs(1);
/// Part of [`STOP_WITHIN`] for exporting the last spans: a few round trips to a nearby collector.
pub const OTLP_CLOSE_WITHIN: Duration = Duration::from_millis(400);

const _: () = assert!(OTLP_BATCH_MAX <= OTLP_QUEUE_MAX);
const _: () = assert!(SUBMISSION_OPERATIONS_MAX <= ENTRY_OPERATIONS_MAX);
// The answers to one frame fit into one.
const _: () = assert!(FRAME_OPERATIONS_MAX <= SESSION_ANSWERS_MAX);
// A frame whose operations belong to one shard is one submission.
const _: () = assert!(FRAME_OPERATIONS_MAX == SUBMISSION_OPERATIONS_MAX);
const _: () = assert!(SESSION_ASKS_MAX + FRAME_OPERATIONS_MAX <= SESSION_OPERATIONS_MAX);
const _: () = assert!(PIPELINED_OPERATIONS_MIN <= ENTRY_OPERATIONS_MAX);
const _: () = assert!(QUEUE_OPERATIONS_RESERVED >= SUBMISSION_OPERATIONS_MAX);
const _: () =
    assert!(QUEUE_OPERATIONS_MAX > QUEUE_OPERATIONS_RESERVED + QUEUE_CONGESTED_OPERATIONS);
const _: () = assert!(QUEUE_BYTES_MAX - QUEUE_BYTES_RESERVED > POLICY_MESSAGE_BYTES_MAX);
const _: () = assert!(HTTP2_WINDOW_BYTES as usize >= weir_proto::limits::FRAME_BYTES_MAX);
// Semaphore permits are counted in u32.
const _: () = assert!(LARGE_RESPONSE_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(RESPONSE_WAIT_MAX.as_millis() < CALL_DURATION_MAX.as_millis());
const _: () = assert!(
    AUDIT_INTENT_WITHIN.as_millis()
        + DRAIN_LEADS_WITHIN.as_millis()
        + AUDIT_OUTCOME_WAIT.as_millis()
        < CALL_DURATION_MAX.as_millis()
);
const _: () = assert!(
    HAND_OVER_WITHIN.as_millis()
        + DRAIN_WITHIN.as_millis()
        + HISTORY_CLOSE_WITHIN.as_millis()
        + CLOSE_WITHIN.as_millis()
        + OTLP_CLOSE_WITHIN.as_millis()
        < STOP_WITHIN.as_millis()
);
