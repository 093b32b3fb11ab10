//! Bounds, each with its reason.

use std::time::Duration;

/// Size of a PEM file: room for hundreds of authorities, and little enough to read every second.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
/// Times that a file may be wrapped in base64: by a Kubernetes Secret, and once more by whoever filled it.
pub const BASE64_LAYERS_MAX: usize = 2;
/// Warnings about one set of files that are spelled out. A system's bundle of authorities could cause dozens.
pub const WARNINGS_MAX: usize = 8;
/// Pipes whose contents a process remembers: the three files of twenty clients.
pub const PIPES_MAX: usize = 60;
/// Time for a named pipe to get a writer, which is usually started first.
pub const PIPE_OPENS_WITHIN: Duration = Duration::from_secs(5);
/// Time for a pipe's writer to finish. It may ask a person for a passphrase.
pub const PIPE_ENDS_WITHIN: Duration = Duration::from_secs(120);
/// A renewal is overdue no earlier than this before the expiry: time for a person to react.
pub const OVERDUE_WITHIN: Duration = Duration::from_secs(14 * 86_400);
/// A renewal is not overdue while more than the certificate's lifetime divided by this is left. cert-manager renews
/// with a third left, and SPIRE with half.
pub const OVERDUE_DIVISOR: u64 = 5;
/// Replaces [`OVERDUE_DIVISOR`] for the certificate of an authority. SPIRE signs with one until a sixth is left.
pub const AUTHORITY_OVERDUE_DIVISOR: u64 = 10;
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
