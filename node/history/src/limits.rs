//! The bounds of the usage history, the shares and the spend, with units and reasons.

use std::time::Duration;
use weir_admission::limits::{BOOKING_MEMORY, DIMENSIONS_MAX};

/// Combinations of target, priority and tenant with their own row in one minute of the usage history: about 5 MB.
/// Further ones are counted with their target and priority.
pub const HISTORY_KEYS_MAX: usize = 8_192;
/// Rows in one minute that the tenants of a target and priority share, including the one for all other targets: three
/// priorities of 10,000 targets. A minute that needs more becomes a gap for the targets without a row.
pub const HISTORY_RESTS_MAX: usize = 32_768;
/// Dimensions of one row: enough for two consecutive policies within a minute. Further ones are counted together.
pub const HISTORY_DIMENSIONS_MAX: usize = 2 * DIMENSIONS_MAX;
/// Minutes waiting to be written; if there are more, the oldest are dropped. Two are normal.
pub const HISTORY_MINUTES_MAX: usize = 5;
/// Counts of a key and a step in the minutes that wait to be written, above which the oldest minute is dropped too:
/// about 120 MB.
pub const HISTORY_UNWRITTEN_MAX: usize = 200_000;
/// How often the counts are written. A crash loses the counts since the last write.
pub const HISTORY_INTERVAL: Duration = Duration::from_secs(10);
/// Milliseconds between fsyncs of the store, each of which competes with the Raft log for the disk. A power failure
/// loses as much more than a crash.
pub const HISTORY_SYNC_EVERY_MS: u64 = 10_000;
/// Rows written or removed in one batch.
pub const HISTORY_BATCH_MAX: usize = 1_000;
/// Batches of rows removed from each table per [`HISTORY_INTERVAL`]: twice as many rows as can be added in it.
pub const HISTORY_TRIM_BATCHES_MAX: usize = 200;
/// Delay before reopening a store after an error.
pub const HISTORY_REOPEN: Duration = Duration::from_secs(10);
/// Delay before reopening a store that a previous instance of the node in this process has not released yet.
pub const HISTORY_REOPEN_IN_USE: Duration = Duration::from_millis(200);
/// Cache size of the store.
pub const HISTORY_CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// Waiting reads of the history: a few for each of ten consoles. Further ones are refused.
pub const HISTORY_COMMANDS_MAX: usize = 64;
/// How long a node that stops may take to write the history.
pub const HISTORY_CLOSE_WITHIN: Duration = Duration::from_millis(500);
/// How long a leaving node hands over its history, the newest rows first. The rest is lost with it.
pub const HISTORY_HAND_OVER_WITHIN: Duration = Duration::from_secs(25);
/// How long the node that stays may take for one request: a round trip around the world, and a busy disk.
pub const HISTORY_ADD_WITHIN: Duration = Duration::from_secs(5);
/// Bytes of rows after which a request that hands over history is full: a whole batch of usual rows fits, and its
/// message is at most twice that.
pub const HISTORY_HAND_OVER_BYTES: usize = 512 * 1024;

/// Minutes for which steps of five seconds are kept: an hour, and room for a range that is rounded outwards.
pub const HISTORY_FINE_MINUTES: u32 = 65;
/// How often a node looks which shards it leads.
pub const HISTORY_LEAD_EVERY: Duration = Duration::from_millis(500);
/// Seconds between two checks of which shards a node leads, beyond which the node was frozen or its clock has jumped.
/// It does not claim that time.
pub const HISTORY_LEAD_PAUSE_S_MAX: u64 = 5;
/// Deferred calls of a shard whose first ask its leader remembers: about 12 MB, and twice the longest queue of a target. The
/// wait of a further call counts from a later ask.
pub const HISTORY_WAITING_MAX: usize = 200_000;
/// Microseconds after the end of its place in which a call that returns still continues its wait.
pub const HISTORY_WAIT_GRACE_US: u64 = 10_000_000;
/// Microseconds between the removals of calls that have not returned.
pub const HISTORY_WAIT_SWEEP_EVERY_US: u64 = 30_000_000;
/// Seconds after which nothing more is noted about a moment.
pub const HISTORY_SETTLES_IN_S: u64 = 2 * HISTORY_LEAD_PAUSE_S_MAX;
/// Reads whose finished steps are kept: a few charts for each of ten consoles ...
pub const HISTORY_CACHED_READS_MAX: usize = 64;
/// ... their points, which take 1 to 3 kB each ...
pub const HISTORY_CACHED_POINTS_MAX: usize = 30_000;
/// ... and the seconds after which they are read again, since rows may have been trimmed or the clock set back.
pub const HISTORY_CACHED_FOR_S: u64 = 600;

/// Combinations of priority and tenant that a node tells apart for the shares of a target: those of the largest clusters.
pub const SHARES_TENANTS_MAX: usize = 100_000;
/// Microseconds that a call has waited or is expected to, from which its deferral shows a backlog. At a busy target, even a
/// tenant that gets all it asks for is often deferred for less.
pub const SHARES_BACKLOG_FROM_US: u64 = 1_000_000;

/// Combinations of day, target, tenant and model between two writes: 50,000 calls a second that all differ, in about 70 MB.
/// Further ones are counted without their model, and beyond a quarter more also without their tenant.
pub const SPEND_UNWRITTEN_MAX: usize = 500_000;
/// With this many of them, further labels are counted together. That leaves the rest of the room to tenants and models.
pub const SPEND_UNWRITTEN_LABELS_MAX: usize = SPEND_UNWRITTEN_MAX / 2;
/// The rows of labels of one month may take `history.spend_max_mib` divided by this: by default some hundred thousand rows, and
/// in the default 400 days under half of the room. Further labels are counted together.
pub const SPEND_LABELS_PART: u64 = 40;
/// A further quarter of that is open only to tenants with fewer rows of labels in the month than this, so that no tenant takes
/// the labels of the others.
pub const SPEND_FEW_LABELS: usize = 100;
/// Seconds between two postings of the spend's journal. Tenants that call often then cost one change of their rows.
pub const SPEND_POST_EVERY_S: u64 = 300;
/// Combinations in the journal from which it is posted sooner. Every read goes through them.
pub const SPEND_UNPOSTED_MAX: usize = 250_000;
/// Entries of the journal from which it is posted sooner: about 50 MB, which a start reads in a few seconds.
pub const SPEND_JOURNAL_MAX: usize = 1_000_000;
/// Entries in one row of the spend's journal: a few kilobytes, since sled rewrites a row with its neighbours.
pub const SPEND_JOURNAL_ROW_MAX: usize = 100;
/// Days before its own on which a correction can count.
pub const SPEND_CORRECTED_DAYS: u32 = 2;
/// Seconds between two notes of how far the ledgers of a shard have got. A new leader makes them more often at first, since it
/// may not have applied all entries of the former one yet.
pub const SPEND_MARK_EVERY_S: u64 = 60;
/// Days for which a range of bookings is kept beyond its spend. Without it, a cluster that stood still for that long would show
/// the expired bookings as lost on the days of the standstill.
pub const SPEND_RANGES_OUTLAST_DAYS: u32 = 90;
/// Rows that a node exports for one request: half of what a spreadsheet holds ...
pub const SPEND_ROWS_MAX: usize = 500_000;
/// ... and their bytes.
pub const SPEND_ROWS_BYTES_MAX: usize = 48 * 1024 * 1024;

/// Stored rows that an answer with shares or spend must have taken to read before it is kept: a few milliseconds.
pub const RECENT_ROWS_MIN: u64 = 2_000;

const _: () = assert!(BOOKING_MEMORY <= SPEND_CORRECTED_DAYS as u64 * 86_400 * 1_000_000);
const _: () = assert!(
    HISTORY_TRIM_BATCHES_MAX * HISTORY_BATCH_MAX > 4 * (HISTORY_KEYS_MAX + HISTORY_RESTS_MAX)
);

/// How often a node looks whether a leaving member still answers. The cluster removes one soon after it has fallen silent.
pub const LEAVING_CHECK_EVERY: Duration = Duration::from_millis(20);
