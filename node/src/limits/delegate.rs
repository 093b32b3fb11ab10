//! Bounds of the HTTP API, and of a node that does a client's work for its callers.

use super::{CLIENT_MESSAGE_BYTES_MAX, WAKES_MAX};
use std::time::Duration;
use weir_proto::limits::FRAME_BYTES_MAX;

/// Bytes of the body of a worker's request: as many as over gRPC.
pub const BODY_BYTES_MAX: usize = CLIENT_MESSAGE_BYTES_MAX;
/// Bytes of the body of a report: a kilobyte for each call.
pub const REPORT_BODY_BYTES_MAX: usize = FRAME_BYTES_MAX;
/// How long a caller has to send a body. One that is slower would hold a connection and a buffer for nothing.
pub const BODY_WITHIN: Duration = Duration::from_secs(5);

/// Longest long poll. Proxies end idle requests after a minute or two, and a longer wait is just another request.
pub const LONG_POLL_MAX: Duration = Duration::from_secs(120);
/// Long polls on one node. They take about a gigabyte if each has its own connection.
pub const LONG_POLLS_MAX: usize = 64 * 1024;
/// When all long polls must ask again, each has this much of the time over which they are spread, so that a leader that has just
/// been elected gets at most 10,000 of their asks a second.
pub const WAKE_SPREAD_PER_POLL: Duration = Duration::from_micros(100);

/// The time from a node's answer until the call is sent, unless the caller names one: enough for a script near the node.
pub const SEND_WITHIN_DEFAULT: Duration = Duration::from_millis(50);
/// The shortest time from a node's answer until the call is sent that a caller may name: one tick of a timer.
pub const SEND_WITHIN_MIN: Duration = Duration::from_millis(1);
/// The longest: no reply window is longer.
pub const SEND_WITHIN_MAX: Duration = Duration::from_secs(10);
/// The part of a reply window that is for the node itself is at least this: a commit, and a late timer.
pub const OWN_DELAY_MIN: Duration = Duration::from_millis(10);
/// Grants in a row that may come too late before the caller is told that the cluster is overloaded.
pub const LATE_GRANTS_MAX: u32 = 4;
/// The first pause after a failed ask. It doubles, with jitter, up to [`ASK_PAUSE_MAX`].
pub const ASK_PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause after a failed ask: a small part of an election.
pub const ASK_PAUSE_MAX: Duration = Duration::from_millis(320);
/// For this long, an outage draws upstreams by one view of a target's provider accounts. A view costs as much as many asks.
pub const OUTAGE_VIEW_FOR: Duration = Duration::from_secs(1);
/// Retries for one shard that may be under way or have failed: enough for a hiccup, and a small part of a queue.
pub const RETRIES_MAX: u32 = 50;
/// Decisions that earn one more retry, so that failures add at most a tenth to a shard's work.
pub const DECISIONS_PER_RETRY: u32 = weir_client::limits::TRIES_PER_RETRY;
/// Time that earns one more retry, so that a shard which decides nothing is still asked.
pub const RETRY_EARNED_EVERY: Duration = Duration::from_millis(100);
/// How long a request to a live shard waits for its retry, unless it is a long poll. Retries that succeed make room sooner.
pub const RETRY_WAIT_MAX: Duration = Duration::from_millis(500);
/// The window of asks after a silence is lifted at this size: ten round trips, and two full entries ...
pub const RESUME_ASKS_MAX: usize = 1024;
/// ... or after this time, in which ten round trips around the world fit.
pub const RESUME_WITHIN: Duration = Duration::from_secs(4);
/// How long an ask waits for its decision, unless decisions take longer: then four times as long as they do.
pub const ASK_WITHIN: Duration = Duration::from_secs(1);
/// How long a slow commit lengthens that time if no further one is measured.
pub const SLOWNESS_COUNTS_FOR: Duration = Duration::from_secs(60);
/// How long a caller that knows other nodes is held without a decision. Like [`ASK_WITHIN`], it grows if decisions take
/// longer.
pub const FAILOVER_AFTER: Duration = Duration::from_millis(500);
/// How long a release, an extension, a cancel or a report waits for its answer, unless commits are slow: an election and a commit.
pub const SETTLE_WITHIN: Duration = Duration::from_secs(3);
/// How long a release or another request that settles a call is repeated if its caller does not wait for it. The rules
/// remember a released call for longer.
pub const SETTLE_LATER_FOR: Duration = Duration::from_secs(10);
/// Requests that are repeated for [`SETTLE_LATER_FOR`] at once: one for each long poll that hangs up. Further ones are
/// lost, and their places and grants expire.
pub const SETTLE_LATER_MAX: usize = LONG_POLLS_MAX;
/// How long a proxy's release is kept for a shard that does not answer: half of the time in which it corrects an estimate.
pub const KEPT_RELEASE_FOR: Duration =
    Duration::from_micros(weir_admission::limits::BOOKING_MEMORY / 2);
/// KiB of such releases, of which a usual one takes two: enough for 32,768 calls that run when an outage begins.
pub const KEPT_RELEASES_KIB_MAX: usize = 64 * 1024;
/// The shortest pause before a shard gets the next of them, after one has got no answer.
pub const KEPT_RELEASE_PAUSE: Duration = Duration::from_millis(500);

/// Least time between the starts of two probes of a silent shard.
pub const PROBE_EVERY: Duration = Duration::from_millis(250);
/// How often the evidence of a silent shard is read. It adds this much to the wait for an election.
pub const REVIEW_EVERY: Duration = Duration::from_millis(25);
/// A probe's timer that is this late shows that the node itself has stood still, so the silence so far proves nothing.
pub const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How long after `http.ungated_after_ms` a request gives up if no outage was found: enough for one ask and one probe.
pub const OUTAGE_NOTICED_WITHIN: Duration = Duration::from_secs(4);
/// Ungated calls that wait to be reported, usually of half a kilobyte each. Further ones are only counted.
pub const UNREPORTED_MAX: usize = 128 * 1024;
/// Bytes of their reports together, so that long names and many labels cannot fill the memory or the disk.
pub const UNREPORTED_BYTES_MAX: usize = UNREPORTED_MAX * 512;
/// Bytes of usage, errors and headers in them, as in a client. Further calls are booked at their estimates.
pub const UNREPORTED_RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Bytes of the reports that a node sends at once: as many as a client may.
pub const REPORT_REQUEST_BYTES_MAX: usize = CLIENT_MESSAGE_BYTES_MAX;
/// How often they are written to the node's file, at most. A crash loses the calls that have ended since.
pub const UNREPORTED_SAVE_EVERY: Duration = Duration::from_secs(1);
/// Bytes of one record in that file. It is made of one request's body.
pub const UNREPORTED_RECORD_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
/// The file is written anew when it is this many bytes larger than twice its reports, so that costs little for each.
pub const UNREPORTED_FILE_SLACK: usize = 1024 * 1024;
/// Bytes of the file that are read: twice the reports and the slack, and one write that replaces them all.
pub const UNREPORTED_FILE_BYTES_MAX: usize = 4 * UNREPORTED_BYTES_MAX;
/// Earlier ungated calls with the same id that are looked up for a new one. After these it gets a random attempt.
pub const ID_REUSES_MAX: u64 = 16;
/// Ids of former clusters whose grants are read after a restore. Each costs a signature for a text that is refused.
pub const FORMER_CLUSTERS_MAX: usize = 8;
/// When a call that a spent limit holds during an outage is to ask again, at the latest: the cluster may be back by then.
/// The repetition of an ungated request waits as long, which bounds its asks.
pub const HELD_RETRY: Duration = Duration::from_secs(1);

/// Prepaid calls that have started on this node and are not yet released, of about 300 bytes each. Further calls ask singly.
pub const PREPAID_RUNNING_MAX: usize = 128 * 1024;
/// How long a prepaid call waits for its release or its next extension, and how long a step is repeated: as long as any
/// grant lives.
pub const PREPAID_CALL_FOR: Duration = Duration::from_secs(600);
/// How often the node looks for prepaid calls whose time is over. Looking at all of them takes about a millisecond.
pub const PREPAID_SWEEP_EVERY: Duration = Duration::from_secs(10);
/// The longest pause before a step is sent again. In an outage, thousands may wait.
pub const PREPAID_STEP_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The newest adjustments of a tenant among which an outage looks for a top-up or a refund, for each call that it would hold. Few
/// tenants get more between two of their calls.
pub const HELD_ADJUSTMENTS_MAX: usize = 8;
/// A top-up that is dated at most this long before a refusal may have been committed after it. That covers a slow commit, the
/// answer's way back, and clocks that differ a little.
pub const TOP_UP_RACES_FOR: Duration = Duration::from_secs(5);

/// An answer to Envoy leaves when this part of its timeout is left, for the request's way here and the answer's way back.
pub const ENVOY_MARGIN_PART: u32 = 4;
/// An answer to Envoy never leaves earlier than this before the timeout: a way around the world.
pub const ENVOY_MARGIN_MAX: Duration = Duration::from_millis(500);
/// Bytes of a problem in a header. nginx has 4 KiB for all headers of an answer.
pub const PROBLEM_HEADER_BYTES_MAX: usize = 3 * 1024;
/// How often one kind of warning about proxies is logged. Their users can cause them at will.
pub const PROXY_WARNING_EVERY: Duration = Duration::from_secs(10);

const _: () = assert!(LONG_POLLS_MAX <= WAKES_MAX);
