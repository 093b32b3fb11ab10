//! Policy files: TOML with several targets and human-readable units. `deploy/policy.md` is their reference.
//!
//! [`parse`] reads a file into the policies of the wire; [`KEYS`] describes every key.

mod file;
mod keys;
mod span;

pub use self::file::{FileTarget, parse};
pub use self::keys::{KEYS, Key, in_file_terms};
pub use self::span::{parse_span, write_span};
