//! Bounds, each with its reason.

use std::time::Duration;

/// Size of a PEM file: room for hundreds of authorities, and little enough to read every second.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
/// Length of a client's name, like that of all names in Weir.
pub const NAME_BYTES_MAX: usize = 256;
/// Certificates of a caller that are kept and looked at. No longer chain can be verified.
pub const CHAIN_MAX: usize = 8;
/// Interval at which the files are read. Their contents are compared, so it does not matter how they are replaced.
pub const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// Longest time between two verifications of a caller. Timers do not notice when the wall clock is set.
pub const VERIFY_EVERY: Duration = Duration::from_secs(3_600);
/// Time for a caller's handshake: a few lost packets on a long path.
pub const HANDSHAKE_WITHIN: Duration = Duration::from_secs(5);
/// Handshakes and verifications that begin before other tasks run again. Each computes for a fraction of a millisecond,
/// so a fleet that connects at once does not delay heartbeats.
pub const HANDSHAKES_PER_TURN: usize = 16;
/// A channel does not dial an untrusted node again for this long, or each request would cost a handshake.
pub const UNTRUSTED_FOR: Duration = Duration::from_millis(500);
/// Read buffer of an accepted connection: one TLS record. rustls alone would read it in four system calls.
pub const READ_BYTES: usize = 16 << 10;
