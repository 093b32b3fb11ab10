//! The limits of the binding. All others are the Rust client's.

/// Log records that wait for Python; further ones are dropped. Only reached while a log handler blocks.
pub(crate) const LOG_RECORDS_MAX: usize = 1_024;
/// Any time given by a caller, in seconds: a year. That is longer than every period, and every clock can add it.
pub(crate) const SECONDS_MAX: f64 = 366.0 * 86_400.0;
