//! Bounds of the delivery of notices.

use std::time::Duration;

/// Requests that a node has under way to its webhook: enough for thousands a second nearby, and few enough for a small receiver.
pub const NOTICE_REQUESTS_MAX: usize = 8;
/// Those of them that may be retries. Notices that the receiver never answers then leave room for new ones.
pub const NOTICE_RETRIES_MAX: usize = 6;
/// Time for a whole request, from resolving the name to the answer. Standard Webhooks recommends 15 to 30 s.
pub const NOTICE_ANSWER_WITHIN: Duration = Duration::from_secs(15);
/// The wait before a notice's first retry, which doubles with each further one.
pub const NOTICE_BACKOFF_MIN: Duration = Duration::from_secs(5);
/// The longest wait between two attempts, and so the time in which a receiver that is back gets what it has missed.
pub const NOTICE_BACKOFF_MAX: Duration = Duration::from_secs(600);
/// A request that fails keeps its place for this long afterwards, so a receiver that refuses everything gets at most 160 a second.
pub const NOTICE_FAILURE_PAUSE: Duration = Duration::from_millis(50);
/// Notices of one shard whose attempts are remembered, in about four megabytes. If more are due, they take turns.
pub const NOTICES_TRACKED_MAX: usize = 20_000;

/// Accounts that one step of a scan reads: a fraction of a millisecond, for which the shard admits nothing.
pub const NOTICE_SCAN_ACCOUNTS: usize = 256;
/// The least time between two scans of a shard. It is the larger part of a notice's delay.
pub const NOTICE_SCAN_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The pause after a scan for each of its steps, if that is longer. A backlog of any size then takes under a tenth of a core.
pub const NOTICE_SCAN_PAUSE_PER_STEP: Duration = Duration::from_millis(3);
/// How often a shard with due notices is scanned although its log is silent. A notice lapses when its window ends.
pub const NOTICE_RESCAN_EVERY: Duration = Duration::from_secs(5);
/// The wait before deliveries are proposed again that the log did not take.
pub const NOTICE_MARK_RETRY_AFTER: Duration = Duration::from_secs(1);

/// Bytes of an answer's body that are read. The body means nothing, but a connection can be used again only after its end.
pub const WEBHOOK_BODY_BYTES_MAX: usize = 64 * 1024;
/// How long that end is awaited. Beyond it, a new connection is the faster way.
pub const WEBHOOK_BODY_WITHIN: Duration = Duration::from_millis(10);
/// How long an idle connection is kept: less than common servers keep one, so that no request meets its closing.
pub const WEBHOOK_IDLE_MAX: Duration = Duration::from_secs(1);
/// How often the files with the secrets and the authorities are read again, as a node's certificates are.
pub const WEBHOOK_FILES_EVERY: Duration = Duration::from_secs(1);
/// How often a leader without a webhook says that a shard's notices wait: any hour of the log shows it, and it floods nothing.
pub const WEBHOOK_MISSING_WARNING_EVERY: Duration = Duration::from_secs(600);
/// Size of either file. A system's authorities take a quarter of it.
pub const WEBHOOK_FILE_BYTES_MAX: usize = 1 << 20;
/// Secrets that sign: the old and the new one of a rotation.
pub const WEBHOOK_SECRETS_MAX: usize = 2;
/// Bytes of a decoded secret. A shorter one could be guessed from a signature, and has probably been cut off.
pub const WEBHOOK_SECRET_BYTES_MIN: usize = 16;

const _: () = assert!(NOTICE_RETRIES_MAX < NOTICE_REQUESTS_MAX);
