//! The bounds of a configuration, with units and reasons.

use std::time::Duration;

/// Bytes of a configuration or policy file. Far beyond any real one; it ends the reading of an endless pipe.
pub const TOML_FILE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Longest `http.ungated_after_ms`, as for the clients.
pub const UNGATED_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Largest `threads.count`. The main thread has all connections to peers, and is the limit long before.
pub const THREADS_MAX: usize = 64;
/// The most threads that a node chooses by itself. A container without a quota sees all cores of a large machine, and each
/// thread keeps memory of its own.
pub const THREADS_CHOSEN_MAX: usize = 16;
/// Unless `threads.shards` is set, one of so many threads runs shards: serving a call takes longer than deciding it.
pub const THREADS_PER_SHARD_THREAD: usize = 3;
/// A node chooses at most one thread for so many file descriptors, so that a low limit goes to connections.
pub const FILES_PER_CHOSEN_THREAD: usize = 128;
