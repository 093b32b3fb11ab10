//! What operators set, change and read for single tenants and their members, without changing the policy.
//!
//! A tenant's *members* are the values of a label in a limit's `each`, such as its users.
//!
//! | file | what it has |
//! |---|---|
//! | `terms.rs` | which cap and billing day an account has |
//! | `update.rs` | how an operator changes these and the caps of single members, and resets an account |
//! | `adjust.rs` | top-ups, charges and refunds |
//! | `clear.rs` | resets of many accounts, and the deletion of a tenant |
//! | `list.rs` | pages of tenants and members |

mod adjust;
mod clear;
mod list;
mod naming;
mod terms;
mod update;
