//! The limits of the binding. All others are the Rust client's.

/// Log records that wait for Python; further ones are dropped. Only reached while a log handler blocks.
pub(crate) const LOG_RECORDS_MAX: usize = 1_024;
/// Pairs of target and dimension that are remembered as counted, and as many that were warned of. More than a program
/// has, unless it makes names from data.
pub(crate) const DIMENSIONS_REMEMBERED_MAX: usize = 1_024;
/// Policies that are being read at once to check a dimension. Further dimensions are checked when they come again.
pub(crate) const DIMENSION_CHECKS_MAX: usize = 64;
/// File descriptors that a runtime opens: two for epoll, one to wake it and three for signals.
pub(crate) const RUNTIME_DESCRIPTORS: usize = 6;
/// Units of one dimension in a release: the protocol's limit, as `UNITS_MAX` in the package's `_limits.py`.
pub(crate) const UNITS_MAX: u64 = 1 << 46;
/// Any time given by a caller, in seconds: a year. That is longer than every period, and every clock can add it.
pub(crate) const SECONDS_MAX: f64 = 366.0 * 86_400.0;
