//! Bounds of the threads over which a node spreads its work.

/// Largest `threads.count`. The main thread has all connections to peers, and is the limit long before.
pub const THREADS_MAX: usize = 64;
/// The most threads that a node chooses by itself. A container without a quota sees all cores of a large machine, and each
/// thread keeps memory of its own.
pub const THREADS_CHOSEN_MAX: usize = 16;
/// Unless `threads.shards` is set, one of so many threads runs shards: serving a call takes longer than deciding it.
pub const THREADS_PER_SHARD_THREAD: usize = 3;
/// File descriptors of a thread's runtime: two for its queue of events, one to wake it, and one for signals.
pub const FILES_PER_THREAD: usize = 4;
/// A node chooses at most one thread for so many file descriptors, so that a low limit goes to connections.
pub const FILES_PER_CHOSEN_THREAD: usize = 128;
