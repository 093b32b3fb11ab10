//! What a node does because its workers may be far from the leaders of their shards.
//!
//! Every decision is an entry in a shard's log, so a worker on another continent would pay a long round trip for each call.
//! Two parts shorten that, and a third connects them to other nodes.
//!
//! - [`home_region`] moves the leader to the workers. Each shard has a home region, which an operator sets, its policies
//!   name, or its demand suggests. Placement then keeps the leadership there.
//! - [`branch`] serves the workers that are still elsewhere. The leader lends a node of their region a block of the limit,
//!   on which that node admits calls at once. It gets the leader's grant for each of them afterwards, which frees the block
//!   for the next. Calls that do not fit into the block are relayed to the leader, and so are the asks for prepaid
//!   grants if the target lends no blocks.
//! - [`link`] has the connections for this, on the peer port. A node that forwards a request to the leader uses them too.
//!
//! # Why the cap still holds
//!
//! Every start counts without a gap. The leader admits a call only if recent use, the blocks that it has lent and the
//! call's cost together fit the cap. A call on a block counts against that block until the leader's own grant for it
//! starts, and a branch never owes more than is lent to it. The arithmetic is in [`weir_admission::branch`] and in the
//! leader's rules; this folder only moves their messages and keeps their time.
//!
//! A branch keeps nothing on disk. If its node dies, the leader goes on counting the block until the loan lapses or the
//! node's next process ends it. That may leave capacity unused for a while, but cannot exceed the cap.

pub(crate) mod branch;
pub(crate) mod home_region;
pub(crate) mod link;
