//! The bounds of the demo, with units and reasons.

use std::time::Duration;

/// Arrivals that one window of the mock provider remembers. A fleet of 48 slots sends a few hundred calls per second;
/// beyond the bound the provider answers 503 and the run fails.
pub(crate) const ARRIVALS_PER_WINDOW_MAX: usize = 1 << 20;
/// Combinations of tenant and priority that the provider records; further ones are added to the last.
pub(crate) const SERIES_MAX: usize = 64;
/// Seconds that the provider records: one hour. Later ones are added to the last.
pub(crate) const SERIES_SECONDS_MAX: usize = 3_600;
/// Bytes of one request to the provider; the demo's prompts have a few hundred.
pub(crate) const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a tenant or priority in a request; longer ones are truncated.
pub(crate) const LABEL_BYTES_MAX: usize = 128;
/// Timeout of an HTTP call. The mock answers within 150 ms, but the machine may stall.
pub(crate) const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// Shortest run of one fleet, in seconds: leaves enough time after the warm-up.
pub(crate) const SECONDS_MIN: u64 = 6;
/// Longest run of one fleet, in seconds: fits into the provider's records.
pub(crate) const SECONDS_MAX: u64 = 3_000;
/// Shortest window of the provider: the shortest period that a policy allows.
pub(crate) const WINDOW_MIN: Duration = Duration::from_micros(weir_admission::limits::PERIOD_MIN);
/// Longest window of the provider: a run should cover several.
pub(crate) const WINDOW_MAX: Duration = Duration::from_secs(600);
/// Interval of progress messages.
pub(crate) const PROGRESS_EVERY: Duration = Duration::from_secs(5);
/// Delay before retrying a call that failed other than with 429.
pub(crate) const RETRY_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// Timeout for calls in flight when a fleet stops; a call takes at most 150 ms.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);
/// Timeout for a new cluster to elect leaders, and again for it to accept the policy.
pub(crate) const CLUSTER_START_MAX: Duration = Duration::from_secs(30);
/// Delay before retrying to apply the policy.
pub(crate) const POLICY_RETRY: Duration = Duration::from_millis(200);
/// A gap without answers counts as failover if it begins within this time after the kill. Electing a new leader takes
/// about a second.
pub(crate) const FAILOVER_WITHIN: Duration = Duration::from_secs(10);

const _: () = assert!((SECONDS_MAX as usize) < SERIES_SECONDS_MAX);
