//! Policy files: TOML with several targets and human-readable units. `docs/reference/policy.md` is their reference.
//!
//! This crate has no list of keys of its own. It takes the table in `weir-admission`, and finds each key's field in a
//! message through `weir-proto`. `key.rs` puts a row of that table in the words of a file, such as `up to 10s` for a range
//! in microseconds, and `keys.rs` arranges the rows into the tables that a file has. A key that is added to the
//! rules can thus be written in files, and is shown, compared and documented, without a change here.
//!
//! Only where a file is not shaped like a policy is there code for single keys. `limit.rs` reads the one list of limits
//! that a policy has as three, `priority.rs` the strict priorities, `upstream.rs` the upstreams, `entries.rs` dollars and
//! tiers, and [`prices`] the prices.
//!
//! A file takes these steps on its way to a cluster:
//!
//! 1. [`parse`] reads it into the policies of the wire, one [`FileTarget`] for each target. It stops at a mistake of form,
//!    such as an unknown key or a time without a unit, and names the line.
//! 2. [`FileTarget::violations`] checks ranges and all other rules, with the very code that a node runs on a put. So a
//!    file that passes here is valid there, and no rule is written twice. That is why files are read into messages,
//!    which can hold invalid values, and not into the policies of the rules.
//! 3. [`FileTarget::mistakes`] leads from each violation, which names a field of the wire, back to the key, the unit and
//!    the line of the file. [`FileTarget::warnings`] adds what is valid but probably a slip.
//! 4. [`diff`] compares the policy with the one in force. Both have all their defaults filled in by then, so writing out
//!    a default is no change.
//!
//! In the other direction, [`write()`] makes a file of a policy, and [`settings`] lists its values for tables and JSON.
//! [`reference()`] describes every key for `weir ctl policy-keys`, and a test keeps the tables of the manual equal to it.
//! [`prices`] also makes the prices of a policy from an open table, for which [`parse_with`] serves the key `prices_from`.
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

pub mod diff;
mod entries;
mod file;
mod key;
mod keys;
mod limit;
mod place;
pub mod prices;
mod priority;
mod read;
mod setting;
mod upstream;
mod violation;
mod warnings;
mod write;

pub use self::file::{FileTarget, parse, parse_with};
pub use self::key::Description;
pub use self::keys::reference;
pub use self::limit::period::first_day;
pub use self::limit::short::Budget;
pub use self::prices::write::details_json;
pub use self::setting::{
    Setting, limit_settings, provider_limit_settings, scoped_limit_settings, settings,
    upstream_settings,
};
pub use self::upstream::{
    followed_limits, has_prices, priced_dimensions, priced_label, set_upstream_prices,
    upstream_prices,
};
pub use self::violation::Mistake;
pub use self::warnings::literal_tenant;
pub use self::write::{write, write_prices};
pub use weir_text::span::{parse_span, write_span};
