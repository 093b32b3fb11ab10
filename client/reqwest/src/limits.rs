//! The middleware's bounds.

use std::time::Duration;

/// Further tries of a throttled call. By then the cluster has adapted, or something else is wrong.
pub const RETRIES_MAX: u32 = 3;
/// Longest wait that a provider may ask for before a retry: the period of the usual limits, and a little more. After a
/// longer one, the caller decides.
pub const RETRY_IN_MAX: Duration = Duration::from_secs(65);
/// First pause before a retry if the provider names no wait. It doubles with each.
pub const PAUSE_FIRST: Duration = Duration::from_millis(500);
/// Most that is read of an error's body before it is handed back, to decide on a retry. Refusals have at most a few KB.
pub const ERROR_AHEAD_BYTES_MAX: usize = 64 * 1024;
/// Longest wait for that. The body of a refusal comes with its headers.
pub const ERROR_AHEAD_WITHIN: Duration = Duration::from_secs(2);
