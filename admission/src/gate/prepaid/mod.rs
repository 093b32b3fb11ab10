//! One grant for many calls.
//!
//! A grant lets its caller send until the reply window ends, and limits count it until then plus a period. So a grant with
//! a longer window and a larger charge needs no new promise: its caller starts calls on it after a look at the clock. The
//! ask waits in the queue, passes every limit and is charged to its tenant's share like any other. Only two things are new.
//!
//! - `size.rs` says which asks are prepaid, for how many calls, and how long their *validity* is, the part of the window in
//!   which those start. Callers only name the most that they want, since they cannot know who else waits or what is left of a quota.
//! - `step.rs` releases such a grant in *steps*. The first comes when no further call can start, and returns the rest.
//!   Each has the totals of the calls that have ended, from which `totals.rs` computes the charge anew.
//!
//! # Invariants
//!
//! - A prepaid ask is rejected only where an ask for one of its calls would be.
//! - It passes calls ahead of it only if they can still be granted afterwards.
//! - A step depends on earlier ones only for what must not happen twice: counting, booking and learning. So a step that is
//!   lost changes no final charge.
//! - Calls of which a step says nothing keep their part of the charge.
//! - After its first step a grant is never undone, cancelled or given again, because calls have started on it.
//! - Counters and the ledger count the calls that steps report. A grant without any counts for all its calls.

mod size;
mod step;
mod totals;
