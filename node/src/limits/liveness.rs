//! Bounds by which a node tells a slow shard from a lost one.

use std::time::Duration;

/// Evidence of a quorum is recent for this long: the pause between two gossip messages, a heartbeat, and the way. A node says
/// `OVERLOADED` on no older evidence, so with a client's three seconds a loss is noticed within four.
pub const EVIDENCE_RECENT_FOR: Duration = Duration::from_millis(800);
/// Overload explains the lack of a leader for at most this long after the last evidence of a quorum: several elections on
/// slow nodes. Then callers follow their outage mode, whatever the cause.
pub const OVERLOAD_EXPLAINS_FOR: Duration = Duration::from_secs(10);
/// A node's overload has ended if it shows no sign of it for this long. The callers of one burst return within it.
pub const OVERLOAD_ENDS_AFTER: Duration = Duration::from_secs(2);

/// Recent entries of a shard by which it judges whether an ask can be decided before its deadline.
pub const COMMIT_TIMES_KEPT: usize = 8;
/// The slowest of them that are left out, so that one stall of a disk refuses nothing afterwards.
pub const COMMIT_TIMES_IGNORED: usize = 2;
/// If no entry was proposed for this long, they no longer count, and the next ask measures anew. So at most four entries a
/// second are made in vain, and a disk that has recovered is noticed within this time.
pub const COMMIT_TIMES_STALE_AFTER: Duration = Duration::from_millis(250);

const _: () = assert!(COMMIT_TIMES_IGNORED < COMMIT_TIMES_KEPT);
/// A node whose evidence of a quorum is this old may be cut off. It is longer than most elections, and leaves a client time for
/// another probe before its outage.
pub const EVIDENCE_OLD_AFTER: Duration = Duration::from_millis(1_400);
