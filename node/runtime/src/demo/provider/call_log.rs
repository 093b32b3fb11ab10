//! The mock provider's records for the report: calls and tokens by tenant, priority and second.

use super::window::{At, Limiter, Verdict};
use crate::demo::limits::{SERIES_MAX, SERIES_SECONDS_MAX};
use std::ops::Range;

/// One second of one tenant in one priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Second {
    /// Calls served.
    pub(crate) accepted: u64,
    /// Calls answered with 429.
    pub(crate) throttled: u64,
    /// Tokens of the calls served.
    pub(crate) tokens: u64,
}

impl Second {
    fn add(&mut self, other: Second) {
        self.accepted += other.accepted;
        self.throttled += other.throttled;
        self.tokens += other.tokens;
    }
}

/// One tenant in one priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Series {
    /// The tenant.
    pub(crate) tenant: String,
    /// The priority.
    pub(crate) priority: String,
    /// One entry per second since the provider started.
    pub(crate) seconds: Vec<Second>,
}

/// All calls that the provider received.
#[derive(Debug)]
pub(crate) struct CallLog {
    limiter: Limiter,
    series: Vec<Series>,
    overruns: u64,
}

impl CallLog {
    /// An empty log on an unused limiter.
    pub(crate) fn new(limiter: Limiter) -> CallLog {
        CallLog {
            limiter,
            series: Vec::new(),
            overruns: 0,
        }
    }

    /// Decides and records one call at `now`, which must not decrease.
    pub(crate) fn arrive(&mut self, now: At, tenant: &str, priority: &str, tokens: u64) -> Verdict {
        let verdict = self.limiter.arrive(now, tokens);
        let seen = match verdict {
            Verdict::Accepted => Second {
                accepted: 1,
                throttled: 0,
                tokens,
            },
            Verdict::Rejected { .. } => Second {
                accepted: 0,
                throttled: 1,
                tokens: 0,
            },
            Verdict::Overrun => {
                self.overruns += 1;
                return verdict;
            }
        };
        let second = usize::try_from(now / 1_000_000).unwrap_or(usize::MAX);
        if let Some(slot) = self.slot(tenant, priority, second.min(SERIES_SECONDS_MAX - 1)) {
            slot.add(seen);
        }
        verdict
    }

    /// The current limits.
    pub(crate) fn limiter(&mut self) -> &mut Limiter {
        &mut self.limiter
    }

    /// A copy of the current records.
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            series: self.series.clone(),
            worst_requests: self.limiter.requests.worst_over_cap(),
            worst_tokens: self.limiter.tokens.worst_over_cap(),
            cap_requests: self.limiter.requests.cap(),
            cap_tokens: self.limiter.tokens.cap(),
            overruns: self.overruns,
        }
    }

    fn slot(&mut self, tenant: &str, priority: &str, second: usize) -> Option<&mut Second> {
        let known = self
            .series
            .iter()
            .position(|a| a.tenant == tenant && a.priority == priority);
        let index = match known {
            Some(index) => index,
            None if self.series.len() < SERIES_MAX => {
                let (tenant, priority) = (tenant.to_owned(), priority.to_owned());
                self.series.push(Series {
                    tenant,
                    priority,
                    seconds: Vec::new(),
                });
                self.series.len() - 1
            }
            None => SERIES_MAX - 1,
        };
        let seconds = &mut self.series.get_mut(index)?.seconds;
        if seconds.len() <= second {
            seconds.resize(second + 1, Second::default());
        }
        seconds.get_mut(second)
    }
}

/// A copy of the provider's records.
#[derive(Clone, Debug)]
pub(crate) struct Counts {
    /// Every combination of tenant and priority that called.
    pub(crate) series: Vec<Series>,
    /// The highest count of requests in any window, relative to the cap; includes 429s if they count.
    pub(crate) worst_requests: f64,
    /// The highest count of tokens in any window, relative to the cap.
    pub(crate) worst_tokens: f64,
    /// Requests per window.
    pub(crate) cap_requests: u64,
    /// Tokens per window.
    pub(crate) cap_tokens: u64,
    /// Calls refused because the records were full. The run is valid only if this is 0.
    pub(crate) overruns: u64,
}

impl Counts {
    /// The worst window of both dimensions, relative to its cap.
    pub(crate) fn worst(&self) -> f64 {
        self.worst_requests.max(self.worst_tokens)
    }

    /// The total of the series selected by `of` during the seconds in `span`.
    pub(crate) fn total(&self, of: impl Fn(&Series) -> bool, span: Range<usize>) -> Second {
        let mut total = Second::default();
        for series in self.series.iter().filter(|series| of(series)) {
            let seconds = series.seconds.iter().enumerate();
            for (_, second) in seconds.filter(|(index, _)| span.contains(index)) {
                total.add(*second);
            }
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::provider::window::{Window, WindowKind};

    fn call_log(cap: u64) -> CallLog {
        let window = |cap| Window::new(WindowKind::Sliding, cap, 10_000_000, 0);
        let (requests, tokens) = (window(cap), window(1_000_000));
        CallLog::new(Limiter {
            requests,
            tokens,
            rejected_counts: true,
        })
    }

    #[test]
    fn calls_are_counted_by_series_and_second() {
        let mut call_log = call_log(3);
        for (at, tenant) in [(0, "a"), (900_000, "b"), (1_000_000, "a"), (2_500_000, "a")] {
            call_log.arrive(at, tenant, "p1", 10);
        }
        let counts = call_log.counts();
        let all = counts.total(|_| true, 0..usize::MAX);
        assert_eq!(
            all,
            Second {
                accepted: 3,
                throttled: 1,
                tokens: 30
            }
        );
        let early = counts.total(|series| series.tenant == "a", 0..2);
        assert_eq!(
            early,
            Second {
                accepted: 2,
                throttled: 0,
                tokens: 20
            }
        );
        assert_eq!(counts.worst_requests, 4.0 / 3.0);
    }

    #[test]
    fn series_and_seconds_are_bounded() {
        let mut call_log = call_log(1_000_000);
        for tenant in 0..SERIES_MAX + 5 {
            call_log.arrive(0, &tenant.to_string(), "p1", 1);
        }
        call_log.arrive(u64::MAX / 4, "0", "p1", 1);
        let counts = call_log.counts();
        assert_eq!(counts.series.len(), SERIES_MAX);
        assert!(
            counts
                .series
                .iter()
                .all(|a| a.seconds.len() <= SERIES_SECONDS_MAX)
        );
        assert_eq!(
            counts.total(|_| true, 0..usize::MAX).accepted,
            SERIES_MAX as u64 + 6
        );
    }
}
