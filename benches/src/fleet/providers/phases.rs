//! A first call that falls anywhere in a provider's window, whose period no response states.

use super::cases::usual;
use super::{CALL_TOKENS, Dialect, LIMIT, Load, MINUTE};
use crate::fleet::{MS, SECOND};
use weir_admission::{DimensionName, Micros, ProviderWindow};

/// The time that a policy without limits has to find the cap.
const SEARCH_TAKES: Micros = 20 * SECOND;

/// A provider with limits on requests and tokens, under a policy that names neither.
#[derive(Clone, Copy, Debug)]
pub struct FirstCall {
    /// How the provider counts.
    pub window: ProviderWindow,
    /// How it writes its limits.
    pub dialect: Dialect,
    /// The period of both limits, in whole seconds.
    pub period: Micros,
    /// The time from the first call to the end of its fixed window: above 0, and at most the period.
    pub first_reset: Micros,
    /// True if the limit on tokens binds, and their costs are estimated. Otherwise that on requests binds.
    pub binds_tokens: bool,
}

impl FirstCall {
    /// The load, which is judged by the provider's own windows: by its first whole one, or by a minute of shorter ones after
    /// the search.
    pub fn load(self) -> Load {
        // A window of a second allows a tenth of the calls, which keeps a run short.
        let (limit, others): (fn(Micros) -> u64, &[_]) =
            match (self.binds_tokens, self.period > SECOND) {
                (true, true) => (|_| LIMIT / 2, &[(DimensionName::REQUESTS, 6_000)]),
                (true, false) => (|_| 30 * CALL_TOKENS, &[(DimensionName::REQUESTS, 600)]),
                (false, true) => (|_| 10 * LIMIT, &[(DimensionName::REQUESTS, 300)]),
                (false, false) => (|_| LIMIT, &[(DimensionName::REQUESTS, 30)]),
            };
        let skipped = if self.period < MINUTE {
            SEARCH_TAKES.next_multiple_of(self.period)
        } else {
            0
        };
        let from = self.first_reset + skipped;
        Load {
            window: self.window,
            period: self.period,
            first_reset: Some(self.first_reset),
            dialect: Some(self.dialect),
            limit,
            others,
            latency: 300 * MS,
            start_cap: None,
            estimates: self.binds_tokens,
            judged: from..from + self.period.max(MINUTE),
            ..usual()
        }
    }
}
