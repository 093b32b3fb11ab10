//! Bounds of the warnings about what callers ask for.

use std::time::Duration;

/// How often a node compares a list of upstreams in asks with its policy, and so repeats its warning of an unknown name.
pub const UPSTREAM_LISTS_CHECKED_EVERY: Duration = Duration::from_secs(600);
/// The lists that it compares in that time, which bounds their memory and their lines in the log. A program has one or a few.
pub const UPSTREAM_LISTS_CHECKED_MAX: usize = 1_024;
