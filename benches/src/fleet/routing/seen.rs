//! The figures of a run, from the calls that have reached the upstreams. Parts are in percent.

use super::{Load, MINUTE, RoutedCall, Start};
use crate::fleet::SECOND;
use weir_kit::stats::{percentile, worst_window};

/// What has happened in one run.
#[derive(Clone, Debug)]
pub struct Seen {
    pub(super) load: Load,
    pub(super) calls: Vec<RoutedCall>,
}

fn percent(part: u64, all: u64) -> f64 {
    100.0 * part as f64 / all.max(1) as f64
}

impl Seen {
    /// The calls that have come in the judged time.
    fn asked(&self) -> impl Iterator<Item = &RoutedCall> {
        let calls = self.calls.iter();
        calls.filter(|it| self.load.judged.contains(&it.arrives))
    }

    /// Those that have started in it.
    fn started(&self) -> impl Iterator<Item = (&RoutedCall, Start)> {
        let all = self.calls.iter().filter_map(|it| Some((it, it.start?)));
        all.filter(|(_, start)| self.load.judged.contains(&start.at))
    }

    fn tokens(&self) -> u64 {
        self.started().map(|(call, _)| call.tokens).sum()
    }

    /// The part of the capacity that was used. It counts calls or tokens, whichever is less, so serving only the small calls
    /// gains nothing.
    pub fn used(&self) -> f64 {
        let asked: u64 = self.asked().map(|it| it.tokens).sum();
        let mean = asked as f64 / self.asked().count() as f64;
        let served = (self.started().count() as f64).min(self.tokens() as f64 / mean);
        let minutes = (self.load.judged.end - self.load.judged.start) as f64 / MINUTE as f64;
        100.0 * served / minutes / self.load.capacity(mean)
    }

    /// The part of the calls that never started: of the tenant at this position, or of all.
    pub fn failed(&self, tenant: Option<usize>) -> f64 {
        let own = || {
            self.asked()
                .filter(|call| tenant.is_none_or(|it| it == call.tenant))
        };
        let failed = own().filter(|it| it.start.is_none());
        percent(failed.count() as u64, own().count() as u64)
    }

    /// The 95th percentile of the waits of a tenant's calls that have started, in seconds.
    pub fn wait_p95_s(&self, tenant: usize) -> f64 {
        let own = self.asked().filter(|it| it.tenant == tenant);
        let waits = own.filter_map(|it| Some(it.start?.at - it.arrives));
        percentile(waits, 95) as f64 / SECOND as f64
    }

    /// A tenant's part of all tokens.
    pub fn share(&self, tenant: usize) -> f64 {
        let own = self.started().filter(|(call, _)| call.tenant == tenant);
        percent(own.map(|(call, _)| call.tokens).sum(), self.tokens())
    }

    /// The largest error of a tenant's share, as a part of the share that its weight stands for.
    pub fn weight_error(&self) -> f64 {
        let weights: u32 = self.load.tenants.iter().map(|it| it.weight).sum();
        let errors = self.load.tenants.iter().enumerate().map(|(position, it)| {
            let due = percent(it.weight.into(), weights.into());
            100.0 * (self.share(position) / due - 1.0).abs()
        });
        errors.fold(0.0, f64::max)
    }

    /// The part of the tokens that their upstream had cached.
    pub fn cached(&self) -> f64 {
        percent(self.started().map(|(_, it)| it.cached).sum(), self.tokens())
    }

    /// The most that any upstream got in any minute of the whole run, relative to its cap.
    pub fn worst_window(&self) -> f64 {
        let mut worst = 0.0_f64;
        for (position, caps) in self.load.upstreams.iter().enumerate() {
            let own = Vec::from_iter(self.calls.iter().filter_map(|call| {
                let start = call.start.filter(|it| it.upstream == position)?;
                Some((start.at, call.tokens))
            }));
            let requests = worst_window(own.iter().map(|(at, _)| (*at, 1)), MINUTE).units;
            let tokens = worst_window(own, MINUTE).units;
            worst = worst.max(requests as f64 / caps.requests as f64);
            worst = worst.max(tokens as f64 / caps.tokens as f64);
        }
        worst
    }
}
