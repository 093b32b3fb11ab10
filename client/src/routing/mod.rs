//! Where to send a request, and how long to wait for its answer.
//!
//! A target's pool decides its shard, and only the shard's leader can decide an ask. [`leaders`] keeps what the client knows of
//! them: the routes that it fetched, the hints in `NOT_LEADER` answers, and penalties for nodes that stay silent. A client with a
//! region sends to a node of that region instead: [`branches`] chooses it, and [`distance`] says which round trips to measure.
//! The clients of a crowded node leave it one by one, each at the time of its [`departure`], and have [`patience`] with the next.
//!
//! The [`shard_table`] holds what the client has learned about each shard. Its [`latency`] sets the timeouts and the reply window,
//! so that a distant caller needs no setting, [`slowness`] lengthens them for slow disks, and [`shard_backoff`] spaces the callers of a shard that is overloaded. Its [`window`]
//! bounds how many of them ask at a time until the trouble is over.
//!
//! Apart from the table, these types own no socket and read no clock. They are told what happened and when, so their tests are
//! plain sequences of events.

pub(crate) mod branches;
pub(crate) mod departure;
pub(crate) mod distance;
pub(crate) mod latency;
pub(crate) mod leaders;
pub(crate) mod patience;
pub(crate) mod shard_backoff;
pub(crate) mod shard_table;
pub(crate) mod slowness;
pub(crate) mod window;
