//! What a run shows, judged by what reached the provider.

use super::{Cap, Dimension, Load};
use weir_admission::Micros;
use weir_kit::stats::{percentile, worst_window};

/// The result of a run. Shares are of the first cap, and 1 is all.
#[derive(Clone, Debug)]
pub struct Figures {
    /// The share of the cap that was used.
    pub used: f64,
    /// The same over the whole periods in which some call always waited; `None` if there are none.
    pub used_while_waiting: Option<f64>,
    /// The share of the calls that were sent and got a 429.
    pub throttled: f64,
    /// Calls of a trace that the rules rejected, because they can never fit or the queue was full.
    pub rejected: u64,
    /// The fullest window of any cap in the whole run.
    pub worst_window: f64,
    /// Asks for each call that was sent.
    pub asks: f64,
    /// The share of grants that came too late.
    pub late: f64,
    /// By how much of it a priority missed the share of its weight at most.
    pub priority_error: f64,
    /// The same for the tenants of a group.
    pub tenant_error: f64,
    /// In the order of the load.
    pub groups: Vec<GroupFigures>,
}

/// What the callers of one group got. Calls that still wait at the end count with their time so far.
#[derive(Clone, Copy, Debug)]
pub struct GroupFigures {
    /// Calls that were sent.
    pub calls: usize,
    /// The tokens that they used.
    pub tokens: u64,
    /// The time that they took at the provider.
    pub service: Micros,
    /// Median of the time from the first ask to sending.
    pub wait_p50: Micros,
    /// Its 95th percentile.
    pub wait_p95: Micros,
    /// Its 99th percentile.
    pub wait_p99: Micros,
    /// The longest such time.
    pub wait_max: Micros,
}

/// A call at the provider.
pub(super) struct Arrival {
    pub(super) at: Micros,
    pub(super) group: usize,
    pub(super) tenant: usize,
    pub(super) tokens: u64,
    pub(super) sent: Micros,
    pub(super) waited: Micros,
    /// True if it got a 429.
    pub(super) refused: bool,
    pub(super) service: Micros,
}

impl Arrival {
    fn units(&self, cap: Cap) -> u64 {
        match cap.of {
            Dimension::Requests => 1,
            Dimension::Tokens => self.tokens,
        }
    }
}

/// What happened in a run. The counts cover the time that is judged.
#[derive(Default)]
pub(super) struct Record {
    pub(super) arrivals: Vec<Arrival>,
    /// The groups of the calls that wait at the end, and since when.
    pub(super) unserved: Vec<(usize, Micros)>,
    pub(super) asks: u64,
    pub(super) late: u64,
    pub(super) rejected: u64,
}

impl Record {
    pub(super) fn judge(mut self, load: &Load) -> Figures {
        let mut caps = load.caps.clone();
        caps[0].units = load.change.map_or(caps[0].units, |(_, units)| units);
        let worst_window = caps
            .iter()
            .map(|cap| self.fullest(*cap))
            .fold(0.0, f64::max);
        self.arrivals
            .retain(|arrival| load.judged.contains(&arrival.at));
        let mut by_priority = vec![0; load.weights.len()];
        let mut by_tenant: Vec<_> = load
            .groups
            .iter()
            .map(|it| vec![0; it.tenants.len()])
            .collect();
        for arrival in &self.arrivals {
            by_priority[load.groups[arrival.group].priority] += arrival.units(caps[0]);
            by_tenant[arrival.group][arrival.tenant] += arrival.units(caps[0]);
        }
        let tenant_errors = load
            .groups
            .iter()
            .zip(&by_tenant)
            .map(|(it, got)| error(got, &it.tenants));
        let periods = (load.judged.end - load.judged.start) as f64 / caps[0].per as f64;
        let calls = self.arrivals.len() as f64;
        Figures {
            used: by_priority.iter().sum::<u64>() as f64 / caps[0].units as f64 / periods,
            used_while_waiting: self.used_while_waiting(caps[0], load.judged.end),
            throttled: self.arrivals.iter().filter(|it| it.refused).count() as f64 / calls,
            rejected: self.rejected,
            worst_window,
            asks: self.asks as f64 / calls,
            late: self.late as f64 / (self.late as f64 + calls),
            priority_error: error(&by_priority, &load.weights),
            tenant_error: tenant_errors.fold(0.0, f64::max),
            groups: (0..load.groups.len())
                .map(|group| self.of_group(group, load.judged.end))
                .collect(),
        }
    }

    /// The mean use in windows that lie within a time of waiting, six to a period. The first period of a run does not count,
    /// because the cap is still filling up.
    fn used_while_waiting(&self, cap: Cap, end: Micros) -> Option<f64> {
        let waits = self
            .arrivals
            .iter()
            .map(|it| (it.sent - it.waited, it.sent));
        let unserved = self.unserved.iter().map(|(_, since)| (*since, end));
        let mut sums: Vec<_> = self
            .arrivals
            .iter()
            .map(|it| (it.at, it.units(cap)))
            .collect();
        sums.sort_unstable();
        for index in 1..sums.len() {
            sums[index].1 += sums[index - 1].1;
        }
        let before = |time| {
            let earlier = &sums[..sums.partition_point(|(at, _)| *at < time)];
            earlier.last().map_or(0, |(_, sum)| *sum)
        };
        let (mut units, mut windows) = (0, 0);
        for (from, until) in joined(waits.chain(unserved).collect()) {
            let starts = from.max(cap.per)..=until.saturating_sub(cap.per);
            for start in starts.step_by(cap.per as usize / 6) {
                units += before(start + cap.per) - before(start);
                windows += 1;
            }
        }
        (windows > 0).then(|| units as f64 / cap.units as f64 / f64::from(windows))
    }

    fn fullest(&self, cap: Cap) -> f64 {
        let arrivals = self.arrivals.iter().map(|it| (it.at, it.units(cap)));
        worst_window(arrivals, cap.per).units as f64 / cap.units as f64
    }

    fn of_group(&self, group: usize, end: Micros) -> GroupFigures {
        let served = self
            .arrivals
            .iter()
            .filter(|arrival| arrival.group == group);
        let mut waits: Vec<Micros> = served.clone().map(|arrival| arrival.waited).collect();
        let calls = waits.len();
        let unserved = self.unserved.iter().filter(|(of, _)| *of == group);
        waits.extend(unserved.map(|(_, since)| end - since));
        GroupFigures {
            calls,
            tokens: served.clone().map(|arrival| arrival.tokens).sum(),
            service: served.map(|arrival| arrival.service).sum(),
            wait_p50: percentile(waits.iter().copied(), 50),
            wait_p95: percentile(waits.iter().copied(), 95),
            wait_p99: percentile(waits.iter().copied(), 99),
            wait_max: percentile(waits, 100),
        }
    }
}

/// The union of spans of time.
fn joined(mut spans: Vec<(Micros, Micros)>) -> Vec<(Micros, Micros)> {
    spans.sort_unstable();
    spans.dedup_by(|next, last| {
        let overlaps = next.0 <= last.1;
        if overlaps {
            last.1 = last.1.max(next.1);
        }
        overlaps
    });
    spans
}

/// The largest relative difference between a part of what all `got` and its weight's part.
fn error(got: &[u64], weights: &[u32]) -> f64 {
    let per_weight = got.iter().sum::<u64>() as f64 / f64::from(weights.iter().sum::<u32>());
    let error =
        |(got, weight): (&u64, &u32)| (*got as f64 / f64::from(*weight) / per_weight - 1.0).abs();
    got.iter().zip(weights).map(error).fold(0.0, f64::max)
}
