//! All limits of this crate, with units and reasons.

use std::time::Duration;
use weir_proto::limits::STORED_BATCH_BYTES_MAX;

/// Bytes in a mebibyte.
pub(crate) const MIB: usize = 1024 * 1024;

/// Commands (appends, votes, purges) of all groups that may wait for the log writer. 64 groups with four entries in
/// flight use a quarter of it.
pub const LOG_QUEUE_COMMANDS: usize = 1024;

/// Bytes of entries of all groups that may wait for the log writer. Waiting entries cannot be evicted, so this
/// comes on top of the cache limit.
pub const LOG_QUEUE_BYTES: usize = 32 * MIB;

/// Bytes of entries after which the writer stops collecting and syncs: about what a slow disk writes in 40 ms, so
/// that a full queue does not become one long wait.
pub const LOG_WRITE_BYTES: usize = 4 * MIB;

/// How long an append that no commit waits for may be held back, to share a message and an fdatasync with the next ones.
/// If a follower of the quorum fails, one commit takes this much longer.
pub const COALESCE_WITHIN: Duration = Duration::from_millis(5);
/// Bytes of appends that are no longer held back: beside them the cost of a message is small.
pub const COALESCE_BYTES: usize = 128 * 1024;

/// Bytes of log tails cached in memory, all groups together. The state machine and peers that keep up read from the
/// cache instead of the disk.
pub const LOG_CACHE_BYTES: usize = 64 * MIB;

/// Entries of one group that are cached in memory: two seconds at 1 000 entries/s. A light load writes small entries,
/// which take twice their encoded size, and of which the bytes alone would keep many minutes that no peer asks for.
pub const LOG_CACHE_ENTRIES: usize = 2_048;

/// Bytes of one log file. Files are deleted or reused whole, so small files free space early; each rotation costs
/// two fsyncs. Part of the stored format: an older file that is shorter counts as cut, so this must never grow.
pub const LOG_FILE_BYTES: u64 = 16 * MIB as u64;

/// Log files above which old ones are reused. Groups limit their own live bytes (`LogStore::bytes`); this
/// limits what is kept beyond them.
pub const LOG_FILES: u64 = 4;

/// Milliseconds between two checks for unneeded log files.
pub const LOG_PURGE_EVERY_MS: u64 = 1000;

/// Bytes of entries returned by one read (at least one entry): limits the memory that a lagging peer takes.
pub const LOG_READ_BYTES: usize = MIB;

/// Bytes per read and write when the end of the log is written again.
pub const LOG_REPEAT_BYTES: usize = MIB;

/// Retries of a read because the log was truncated or purged meanwhile. Both are rare, so this many in a row
/// indicate a bug.
pub const LOG_READ_ATTEMPTS: usize = 16;

/// Bytes that a node leaves free on its disk: what waits for the log's writer, and two new log files ...
pub const DISK_RESERVE_BYTES: u64 = LOG_QUEUE_BYTES as u64 + 2 * LOG_FILE_BYTES;
/// ... but at most this part of the file system, so that a small one can be used.
pub const DISK_RESERVE_PART: u64 = 16;
/// How often free space is measured, and a write that found none is repeated. A log takes seconds to fill the reserve.
pub const DISK_CHECK_EVERY: Duration = Duration::from_millis(250);
/// Pause before a leader's snapshot that did not fit is saved again. Each attempt fills the disk for a moment.
pub const SNAPSHOT_SPACE_RETRY_AFTER: Duration = Duration::from_secs(2);

/// Bytes of a vote, log position or membership in stored form. The largest, a membership of seven
/// nodes with long addresses, is under 4 KiB.
pub const STORED_META_BYTES: usize = 64 * 1024;

/// Snapshots kept of each group: the newest, and the one before it in case the newest is damaged.
pub const SNAPSHOTS_KEPT: usize = 2;

/// Bytes of a snapshot's state. A million waiting tickets take about 320 MB.
pub const SNAPSHOT_BYTES: u64 = 1024 * MIB as u64;

/// Time for the snapshot that a backup needs: enough for the largest one, after another that was under way.
pub const BACKUP_SNAPSHOT_WITHIN: Duration = Duration::from_secs(60);

/// Bytes per read when a new snapshot is verified.
pub const SNAPSHOT_READ_BYTES: usize = MIB;

/// Time to wait for the lock of a data directory that is still held: when a node is restarted at once, a child of the
/// process before it may hold the lock until it runs its own program ...
pub const LOCK_WITHIN: Duration = Duration::from_secs(1);
/// ... and the pause between two attempts.
pub const LOCK_RETRY_EVERY: Duration = Duration::from_millis(10);

/// Bytes of the file `identity`. Its six lines take about 120.
pub const IDENTITY_BYTES: u64 = 4096;

/// Bytes of the file `met`: about 30 per peer.
pub const KNOWN_PEERS_BYTES: u64 = 4096;

/// Bytes of the file `seen`: at most 84 per peer.
pub const SEEN_BYTES: u64 = 128 * MEMBERS_MAX as u64;
/// How often that file is written while peers write to their logs. Each time costs two fsyncs.
pub const SEEN_SAVE_EVERY: Duration = Duration::from_secs(10);

/// How often a node gossips with each peer: in the largest cluster, about as many calls as the heartbeats of six shards ...
pub const GOSSIP_EVERY: Duration = Duration::from_millis(500);
/// ... and the shortest pause when it has news, so that many new leaders share one message.
pub const GOSSIP_APART: Duration = Duration::from_millis(10);
/// The longest time between two gossip messages of a peer that reaches this node: one that times out, and two pauses.
pub const GOSSIP_ARRIVES_WITHIN: Duration = Duration::from_secs(2);
/// Time for which gossip must fail in one direction before it counts as blocked. A peer that has just died looks so for
/// [`GOSSIP_ARRIVES_WITHIN`].
pub const BLOCKED_AFTER: Duration = Duration::from_millis(2500);
/// How often other addresses are tried while a peer is missing, and a connection is replaced on which something else than the
/// peer answers. Each time opens connections.
pub const DISCOVER_EVERY: Duration = Duration::from_secs(1);
/// How often an empty founder logs which others it waits for. Founders that start together have met before the first time.
pub const FOUNDERS_MISSED_EVERY: Duration = Duration::from_secs(10);
/// Time after its start in which a sole founder gives way to the cluster that it founded before: many rounds of gossip,
/// and too short to have stored much.
pub const FOUNDING_CONTESTED_WITHIN: Duration = Duration::from_secs(10);
/// Time for which a restored node waits for a later copy of its cluster to stop, before it stops itself: several rounds in
/// which that copy asks for others.
pub const RESTORED_COPY_STOPS_WITHIN: Duration = Duration::from_secs(8);
/// Time for a node to say which cluster it belongs to. A restored node's start may wait this long.
pub const INQUIRY_WITHIN: Duration = Duration::from_secs(2);
/// Time for which a node tries to join. Then it exits, so that whatever started it shows the trouble.
pub const JOIN_WITHIN: Duration = Duration::from_secs(60);

/// How often a peer is asked again that does not let this node in ...
pub const CONTACT_EVERY: Duration = Duration::from_millis(500);
/// ... and how long it may take to answer.
pub const CONTACT_WITHIN: Duration = Duration::from_secs(1);

/// Entries of one group that may be proposed but not yet applied. The batcher keeps 4 in flight; this limits any
/// other caller, and keeps unapplied entries far fewer than the log's tail.
pub const IN_FLIGHT_ENTRIES: usize = 64;
/// Bytes of one group's entries that are proposed but not yet applied. A batch of maximum size always fits.
pub const IN_FLIGHT_BYTES: usize = 16 * MIB;

/// Entries after which a group takes a snapshot: every 10 s at 1 000 entries/s, replayed in about one. If the size of the
/// state allows more log than [`SNAPSHOT_GROUP_BYTES_MAX`], in proportion more.
pub const SNAPSHOT_ENTRIES: u64 = 10_000;
/// Bytes of batches of all groups after which snapshots are taken; each group has an equal share.
pub const SNAPSHOT_ALL_BYTES: u64 = 256 * MIB as u64;
/// Smallest share of one group: a snapshot costs two fsyncs and an encoding of the state.
pub const SNAPSHOT_GROUP_BYTES_MIN: u64 = MIB as u64;
/// Largest share of one group: about what is replayed in a second.
pub const SNAPSHOT_GROUP_BYTES_MAX: u64 = 32 * MIB as u64;
/// Whatever its share, a group writes this many times the size of its last snapshot to the log before it takes the next, so
/// that snapshots are a small and constant part of its work ...
pub const SNAPSHOT_SPACING: u64 = 4;
/// ... but at most this many bytes more than that size: about what is replayed in eight seconds.
pub const SNAPSHOT_SPACING_BYTES_MAX: u64 = 256 * MIB as u64;
/// Time from a failed snapshot to the next. Encoding a large state takes seconds, and a full disk or a state above
/// [`SNAPSHOT_BYTES`] rarely changes sooner; each failure is one line in the log.
pub const SNAPSHOT_RETRY_AFTER: Duration = Duration::from_secs(60);
/// Entries kept although a snapshot covers them, so that a peer that was briefly away needs no snapshot, and purging
/// stays far behind applying.
pub const TAIL_ENTRIES: u64 = 2_000;
/// Entries kept although a snapshot covers them, even when the log has grown too long in bytes.
pub const TAIL_ENTRIES_MIN: u64 = 256;
/// Limits the log bytes of one group beyond those after which a snapshot is due, in multiples of its share or of its last
/// snapshot, whichever is larger. Above it the tail is purged down to [`TAIL_ENTRIES_MIN`], and peers that lag further get a
/// snapshot.
pub const LOG_TAIL_SHARES_MAX: u64 = 3;
/// Entries purged at once.
pub const PURGE_ENTRIES: u64 = 256;
/// Entries per append request.
pub const APPEND_ENTRIES: u64 = 64;

/// Bytes of a message between peers: one read of the log plus a batch of maximum size.
pub const PEER_MESSAGE_BYTES: usize = 8 * MIB;
/// Bytes of one chunk of a snapshot sent to a peer.
pub const PEER_CHUNK_BYTES: usize = MIB;
/// HTTP/2 window of one stream between peers: a few full batches.
pub const PEER_STREAM_WINDOW_BYTES: u32 = MIB as u32;
/// HTTP/2 window of a connection: large enough that all groups' streams can be full without starving another.
pub const PEER_CONNECTION_WINDOW_BYTES: u32 = 256 * MIB as u32;
/// Concurrent streams of one connection: replication, heartbeats, votes and a snapshot for each of 256 shards, and room for
/// the catalog and gossip.
pub const PEER_STREAMS: u32 = 1024 + 64;
/// Cancelled streams of one connection that may wait to be processed; more close the connection. When a peer is
/// slow, all groups cancel their votes at once, and that must not cost them the connection. A cancelled stream
/// is no longer concurrent, so several elections can pile up while the peer does not read: this is room for 16.
pub const PEER_RESETS: usize = 16 * SHARDS_MAX as usize;
/// Snapshots that a node receives at once, and as many that it sends; each may use [`SNAPSHOT_BYTES`] of memory.
pub const PEER_SNAPSHOTS_AT_ONCE: usize = 2;
/// Leases for which a peer may leave an append unanswered before its session is closed. If its disk only stalled,
/// the cost is sending the same entries again.
pub const ANSWER_LEASES: u32 = 4;
/// Leases of silence after which a leader is no longer reported: it is down or unreachable.
pub const SILENCE_LEASES: u32 = 2;
/// Leases for which a leader without a quorum is silent, before it tries again for one. A follower may wait for two before it
/// campaigns, and the third is for its election.
pub const QUORUM_PROBE_LEASES: u32 = 3;
/// Leases without an attempt to campaign after which a follower's wait for its turn begins anew. They outlast the tries of a
/// leader without a quorum, or a late turn would never come.
pub const TURN_KEPT_LEASES: u32 = 2 * (QUORUM_PROBE_LEASES + 1);
/// How long a sync counts towards timeouts, at least: longer than an idle voter waits between two syncs of a slow election.
pub const SYNC_PEAK_PERIOD: Duration = Duration::from_secs(7);
/// How long a round trip does: several exchanges of gossip.
pub const ROUND_TRIP_PEAK_PERIOD: Duration = Duration::from_secs(3);
/// The longest sync that timeouts allow for.
pub const SYNC_AWAITED_MAX: Duration = Duration::from_secs(2);
/// Disks that are slower than this are as good as down, since no caller waits for two such syncs.
pub const SYNC_USABLE_MAX: Duration = Duration::from_secs(4);
/// A disk hangs once the same write has been under way at so many further checks, which take that long.
pub const HUNG_AFTER_CHECKS: u32 =
    (SYNC_USABLE_MAX.as_millis() / SUPERVISE_EVERY.as_millis()) as u32;
/// Round trips up to this lengthen no timeout. They are well within the default ones.
pub const ROUND_TRIP_NEGLIGIBLE: Duration = Duration::from_millis(20);
/// Round trips within which an answer counts, if that is longer than the configured time.
pub const ANSWER_ROUND_TRIPS: u32 = 2;
/// Round trips for which a lease lasts, likewise. The answer that renews it is that to the next heartbeat.
pub const LEASE_ROUND_TRIPS: u32 = 3;
/// Syncs that a write may take: the one that was under way, and its own.
pub const WRITE_SYNCS: u32 = 2;
/// Syncs between two steps of an election that a voter sees: a write at the candidate, one of its own, and one sync to spare.
pub const ELECTION_STEP_SYNCS: u32 = 2 * WRITE_SYNCS + 1;
/// Such steps for which evidence of a quorum lasts: the two of an election, and one for its first commit.
pub const EVIDENCE_ELECTION_STEPS: u32 = 3;
/// Evidence that is younger than this is taken as it is, which spares the usual request that sum.
pub const EVIDENCE_FRESH_FOR: Duration = Duration::from_millis(500);
/// Syncs that a commit may take: one after the sync that was under way, and one to spare.
pub const COMMIT_SYNCS: u32 = 3;
/// After a term that has committed nothing, an election gets one lease more. That doubles this often, so a cluster that works again
/// waits for at most four leases.
pub const ELECTION_BACKOFF_DOUBLINGS_MAX: u64 = 2;
/// Time for the answer to a request for a vote, which the voter has to store first. It is sent once in a term, so few pile up.
pub const VOTE_WITHIN: Duration = SYNC_AWAITED_MAX.saturating_mul(COMMIT_SYNCS);
/// Syncs that take longer than this make calls noticeably slow ...
pub const SYNC_SLOW: Duration = Duration::from_millis(200);
/// ... as do round trips between voters that take longer than this ...
pub const ROUND_TRIP_SLOW: Duration = Duration::from_millis(200);
/// ... and they are named once they have for longer than a single one counts.
pub const SLOW_FOR: Duration = Duration::from_secs(15);
/// How often that is checked, and whether the data directory is still there.
pub const HEALTH_CHECK_EVERY: Duration = Duration::from_secs(2);
/// Time without a new entry after which a group rests. The next entry costs a round trip more, so this is longer than the
/// pause between the ticks of a shard that holds slots.
pub const REST_AFTER: Duration = Duration::from_secs(2);
/// Pause before a peer gets another pulse after it did not answer one. An older program never does.
pub const PULSE_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Leases that a transfer of leadership may take: enough for a third node to win an election if the chosen one dies.
pub const TRANSFER_LEASES: u32 = 2;
/// Time from the start of a transfer for which requests wait for its end: what callers would pause otherwise.
pub const SUCCESSOR_WITHIN: Duration = Duration::from_millis(100);
/// Turns of each follower to campaign early for a leader that is gone. The first fails if another's lease ends later.
pub const SUCCESSION_ROUNDS: usize = 2;
/// Time to connect to a peer: the two round trips of TCP and TLS, of 400 ms each.
pub const PEER_CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// Interval of keep-alive pings on a connection ...
pub const PEER_KEEP_ALIVE_EVERY: Duration = Duration::from_millis(500);
/// ... and how long the answer may take. A peer starved for this long is as good as down.
pub const PEER_KEEP_ALIVE_WITHIN: Duration = Duration::from_millis(1500);
/// Pause before an unreachable peer is tried again.
pub const PEER_RETRY_AFTER: Duration = Duration::from_millis(100);
/// Time to send and install a snapshot.
pub const PEER_SNAPSHOT_WITHIN: Duration = Duration::from_secs(120);
/// Time between two chunks of a snapshot.
pub const PEER_CHUNK_WITHIN: Duration = Duration::from_secs(5);

/// States with more records have no digest in their status: all of the state is read for it, and nothing else runs on
/// the node meanwhile. This many take a few megabytes.
pub const DIGEST_RECORDS_MAX: usize = 16_384;

/// How often a group's log size and leader are checked, and whether a snapshot or newer rules are due.
pub const SUPERVISE_EVERY: Duration = Duration::from_secs(1);
/// The moments in that time among which the groups are divided. At the default timing, pulses wake the node then anyway.
pub const SUPERVISE_PHASES: u32 = 10;
/// Pause before a leader tries again to tell its shard the wall time: a small part of the shortest fixed window.
pub const CALENDAR_RETRY_AFTER: Duration = Duration::from_millis(250);
/// The pause between ticks that book expired grants. It lets a backlog shrink quickly, and leaves the log to the callers.
pub const BOOKING_TICK_PAUSE: Duration = Duration::from_millis(100);
/// Once a majority of wall clocks are this close, a leader waits for no more. NTP keeps clocks closer than that.
pub const WALL_CLOCKS_AGREE: Duration = Duration::from_millis(50);
/// Consecutive checks at which the preferred leader must be ready before it gets leadership.
pub const READY_CHECKS: u32 = 3;
/// How often that number doubles, once for each further time that the preferred leader has lost the lead: to about six minutes ...
pub const READY_CHECKS_DOUBLINGS_MAX: u32 = 7;
/// ... and the checks for which it has to lead until those losses are forgotten.
pub const LOSSES_FORGOTTEN_CHECKS: u32 = 600;
/// Checks before a failed transfer is retried; doubles each time ...
pub const TRANSFER_RETRY_CHECKS: u32 = 4;
/// ... up to this many.
pub const TRANSFER_RETRY_CHECKS_MAX: u32 = 64;
/// Checks for which a deliberate transfer is left alone, unless the preferred leader is away in between.
pub const DELIBERATE_TRANSFER_CHECKS: u32 = 600;
/// Entries by which a peer may lag and still get leadership: what is in flight at full load.
pub const READY_LAG_ENTRIES: u64 = 2 * IN_FLIGHT_ENTRIES as u64;

/// Shards of a cluster.
pub const SHARDS_MAX: u32 = 256;
/// Founders of a cluster. At first each of them votes in every group.
pub const FOUNDERS_MAX: usize = 7;
/// Members of a cluster. Each gossips with every other, and at this size leads four of the most shards.
pub const MEMBERS_MAX: usize = 64;
/// Bytes of an address, zone, region or pool in the catalog: the longest host name with a port.
pub const PROFILE_TEXT_BYTES: usize = 260;
/// Bytes of a cluster's name.
pub const CLUSTER_NAME_BYTES: usize = 128;

/// Replicas per shard. An even number tolerates no more failures than one fewer.
pub const REPLICAS: [u32; 3] = [1, 3, 5];
/// Groups that move at a time by default: enough to keep a node's [`PEER_SNAPSHOTS_AT_ONCE`] busy ...
pub const MOVES: u32 = 4;
/// ... and at most: one for each node of the largest cluster.
pub const MOVES_MAX: u32 = MEMBERS_MAX as u32;
/// MiB per second that a node sends for moves by default: half of a gigabit link ...
pub const MOVE_MIB_PER_S: u32 = 64;
/// ... and at most: the largest snapshot in a second.
pub const MOVE_MIB_PER_S_MAX: u32 = 1024;
/// How often a moving group's leader checks whether the new replicas have caught up.
pub const MOVE_CHECK_EVERY: Duration = Duration::from_millis(50);
/// Silence of a node after which moves to it are turned back: longer than a restart takes.
pub const MOVE_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a leaving node without replicas may take to hand over its other duties. It gives up by itself before that.
pub const LEAVE_WITHIN: Duration = Duration::from_secs(60);

/// Bytes of the stored catalog. Every change sends all of it to every node.
pub const CATALOG_BYTES: usize = MIB;
/// Bytes of the access policy in the catalog; the most members and shards fit into the rest.
pub const ACCESS_BYTES: usize = CATALOG_BYTES / 2;
/// Time to read or change the catalog: three failovers at the default timing.
pub const CATALOG_WITHIN: Duration = Duration::from_secs(5);
/// Pause before group 0 is asked again.
pub const CATALOG_RETRY_AFTER: Duration = Duration::from_millis(20);
/// Entries of group 0 between two snapshots, and as many are kept behind one. Each may hold a whole catalog.
pub const CATALOG_SNAPSHOT_ENTRIES: u64 = 128;
/// Records of the audit trail; the oldest go first. Part of the stored format, like the next two: replicas must agree.
pub const TRAIL_RECORDS: usize = 20_000;
/// Bytes of the texts in the audit trail. Each snapshot of group 0 writes them all.
pub const TRAIL_BYTES: usize = 8 * MIB;
/// Changes whose ids group 0 remembers: more than it commits while one is sent again.
pub const CHANGES_REMEMBERED: usize = 4096;
/// Bytes of texts in one page of the trail; it fits a message of any gRPC client.
pub const TRAIL_PAGE_BYTES: usize = MIB;
/// Bytes of an audit record's `who` and `what` ...
pub const AUDIT_NAME_BYTES: usize = 1024;
/// ... and of its `before` and `after`: a policy with a few hundred tenants.
pub const AUDIT_VALUE_BYTES: usize = 16 * 1024;
/// Audit records in one log entry.
pub const AUDITS_AT_ONCE: usize = 64;
/// Callers whose records are queued for the next entries. Further ones wait for room, within their time.
pub const AUDITS_WAITING: usize = 4 * AUDITS_AT_ONCE;
/// Bytes that decoding a snapshot of group 0 may claim.
pub const CATALOG_STATE_BYTES: usize = 4 * (TRAIL_BYTES + CATALOG_BYTES);

/// Time without work after which a thread for blocking work ends, and so gives back its memory: longer than the pause between
/// two steps of a snapshot, and so much shorter than [`DISK_CHECK_EVERY`] that such checks keep no thread alive.
pub const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_millis(10);

/// How long a node that ends waits for its other threads to pause. Only one that is stuck on its disk takes longer.
pub const THREADS_PAUSE_WITHIN: Duration = Duration::from_secs(1);

const AUDIT_BYTES: usize = 2 * (AUDIT_NAME_BYTES + AUDIT_VALUE_BYTES);
const _: () = assert!(AUDIT_BYTES <= TRAIL_PAGE_BYTES);
const _: () = assert!(
    COALESCE_BYTES + LOG_READ_BYTES + CATALOG_BYTES + AUDITS_AT_ONCE * AUDIT_BYTES
        <= PEER_MESSAGE_BYTES
);
const _: () = assert!(LOG_WRITE_BYTES <= LOG_QUEUE_BYTES);
const _: () = assert!(
    CONTACT_WITHIN.as_millis() + GOSSIP_EVERY.as_millis() < GOSSIP_ARRIVES_WITHIN.as_millis()
);
const _: () = assert!(GOSSIP_ARRIVES_WITHIN.as_millis() < BLOCKED_AFTER.as_millis());
const _: () = assert!(2 * BLOCKING_THREAD_IDLE_MAX.as_millis() < DISK_CHECK_EVERY.as_millis());
const _: () = assert!(2 * SYNC_PEAK_PERIOD.as_millis() < SLOW_FOR.as_millis());
const _: () = assert!(LOG_FILES >= 2);
const _: () = assert!(LOG_READ_BYTES <= LOG_WRITE_BYTES);
// Permits of the queue's semaphore are counted in u32.
const _: () = assert!(LOG_QUEUE_BYTES <= u32::MAX as usize);
const _: () = assert!(TAIL_ENTRIES_MIN >= 4 * IN_FLIGHT_ENTRIES as u64);
const _: () = assert!(TAIL_ENTRIES >= TAIL_ENTRIES_MIN && TAIL_ENTRIES < SNAPSHOT_ENTRIES);
const _: () = assert!(
    2 * SHARDS_MAX as u64 * PEER_STREAM_WINDOW_BYTES as u64 / 2
        <= PEER_CONNECTION_WINDOW_BYTES as u64
);
const _: () = assert!(PEER_STREAMS >= 4 * SHARDS_MAX);
const _: () = assert!(PEER_CHUNK_BYTES < PEER_MESSAGE_BYTES);
// One read of the log, whose last entry may be one of maximum size, and what was held back.
const _: () =
    assert!(COALESCE_BYTES + LOG_READ_BYTES + 2 * STORED_BATCH_BYTES_MAX <= PEER_MESSAGE_BYTES);
const _: () = assert!(STORED_BATCH_BYTES_MAX <= IN_FLIGHT_BYTES);
/// How long a new leader lets waiting callers ask again, before it stops keeping room for those whom it cannot wake: twice the
/// time over which they spread these asks.
pub const UNWAKE_AFTER: Duration = Duration::from_secs(1);
/// The pause between two entries that do so for one target. Each reads all its tickets, and the rest of the time is for the callers.
pub const UNWAKE_PAUSE: Duration = Duration::from_millis(20);
