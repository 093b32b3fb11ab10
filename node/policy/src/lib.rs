//! Policy files: TOML with several targets and human-readable units. `docs/reference/policy.md` is their reference.
//!
//! [`parse`] reads a file into the policies of the wire; [`settings`] lists their values, and [`diff`] compares them. A new
//! key goes into `keys.rs`.
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests run on this machine")
)]

pub mod diff;
mod doubts;
mod file;
mod key;
mod keys;
mod read;
mod setting;
mod span;
mod violation;

pub use self::file::{FileTarget, parse};
pub use self::key::Description;
pub use self::keys::reference;
pub use self::setting::{Setting, limit_settings, settings};
pub use self::span::{parse_span, write_span};
pub use self::violation::in_file_terms;
