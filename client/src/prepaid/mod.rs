//! The bookkeeping of a caller that starts many calls on one prepaid grant. No socket, no clock, no randomness.
//!
//! Calls that limits cannot tell apart have the same `PrepaidKey`. A `Table` notices the keys that are hot, and the owner keeps a
//! `GrantCache` for each of them. All other calls ask singly.
//!
//! ```text
//! call --> Table::find --> GrantCache::start --+--> Permit --> GrantCache::end_with_bill
//!                                              +--> Miss: ask singly, wait in the cache, or be its first ask
//!
//! GrantCache::poll --> Action: send an ask, cancel one, send a step, or answer a waiter
//! ```
//!
//! | file | job |
//! |---|---|
//! | `key.rs` | What calls must share, and their units by the key's dimensions. |
//! | `table.rs` | Finds the cache of a call, and counts the calls of keys that have none. |
//! | `cache.rs` | Starts and ends the calls of one key, and says what to send. |
//! | `demand.rs` | How many calls a key needs, and what they cost on average. |
//! | `asks.rs` | The asks that are under way: when to send another, for how many calls, and when to pause. |
//! | `waiters.rs` | The calls that wait for the next grant. |
//! | `grants.rs` | The grants of a key, their windows, and when their steps are due. |
//! | `sums.rs` | What the calls of one grant have used. |
//! | `billing.rs` | What they cost, each by itself. |
//!
//! Times are microseconds since any origin, from a clock that never goes back and goes on while the machine is suspended.
//! It may run a twelfth slow, as it does while NTP corrects it.

mod asks;
mod billing;
mod cache;
mod demand;
mod grants;
mod key;
mod sums;
mod table;
#[cfg(test)]
mod tests;
mod waiters;

pub use self::asks::{Ask, AskId, Refusal};
pub use self::billing::{Biller, CallBill};
pub use self::cache::{Action, GrantCache, Miss};
pub use self::grants::{End, Granted, Permit};
pub use self::key::{Costs, PrepaidKey, Used};
pub use self::table::{Table, Unknown};
pub use self::waiters::WaiterId;
