//! What a run shows, judged by what reached the provider.

use super::calls::{RegionalCall, Sent};
use super::{Fault, Load, PRIORITIES, TENANTS};
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::Micros;
use weir_kit::stats::{jain, percentile, worst_window};

/// The result of a run. In shares, 1 is all; a share of nothing is NaN.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// The fullest window of either cap in the whole run.
    pub worst_window: f64,
    /// The share of the tighter cap that was used.
    pub used: f64,
    /// Jain's index of what the tenants that always have work got, relative to their weights in the whole fleet.
    pub fairness: f64,
    /// 95th percentile of the first priority's waits.
    pub first_wait_p95: Micros,
    /// The share of calls that waited for no other region.
    pub local: f64,
    /// The same for the first priority.
    pub first_local: f64,
    /// Messages between regions for each call. Answers to releases and cancels are not counted.
    pub messages: f64,
    /// Starts of the regions that the first fault hits, relative to as long a time before it.
    pub during_fault: f64,
    /// The longest time without a start in the other regions while that fault lasts; `None` if it hits all.
    pub pause: Option<Micros>,
    /// The same in the period after it.
    pub pause_after: Option<Micros>,
}

type Started<'a> = (&'a RegionalCall, Sent);

pub(super) fn judge(load: &Load, calls: &[RegionalCall], crossings: u64) -> Figures {
    let mut all: Vec<Started<'_>> = calls.iter().filter_map(|it| Some((it, it.sent?))).collect();
    all.sort_by_key(|(_, sent)| sent.arrives);
    let judged = || {
        all.iter()
            .filter(|(_, sent)| load.judged.contains(&sent.arrives))
    };
    let first = || judged().filter(|(call, _)| load.groups[call.group].priority == 0);
    let is_local = |(call, _): &&Started<'_>| call.is_local;
    let periods = (load.judged.end - load.judged.start) as f64 / load.per as f64;
    let arrivals = |of| {
        all.iter()
            .map(move |(call, sent)| (sent.arrives, units(call, of)))
    };
    Figures {
        worst_window: dominant(load, |of| worst_window(arrivals(of), load.per).units),
        used: dominant(load, |of| judged().map(|(call, _)| units(call, of)).sum()) / periods,
        fairness: fairness(load, judged().map(|(call, _)| *call)),
        first_wait_p95: percentile(first().map(|(call, sent)| sent.at - call.wanted), 95),
        local: judged().filter(is_local).count() as f64 / judged().count() as f64,
        first_local: first().filter(is_local).count() as f64 / first().count() as f64,
        messages: crossings as f64 / all.len() as f64,
        during_fault: during_fault(load, &all),
        pause: pause(load, &all, Range::clone),
        pause_after: pause(load, &all, |during| during.end..during.end + load.per),
    }
}

fn units(call: &RegionalCall, cap: usize) -> u64 {
    [1, call.tokens][cap]
}

/// The larger share of the two caps.
fn dominant(load: &Load, units: impl Fn(usize) -> u64) -> f64 {
    let [requests, tokens] = [0, 1].map(|cap| units(cap) as f64 / load.caps[cap] as f64);
    requests.max(tokens)
}

fn fairness<'a>(load: &Load, calls: impl Iterator<Item = &'a RegionalCall>) -> f64 {
    let busy = load.groups.iter().filter(|group| group.pause == 0);
    let mut served: BTreeMap<_, f64> = busy.map(|it| ((it.priority, it.tenant), 0.0)).collect();
    for call in calls {
        let group = &load.groups[call.group];
        if let Some(share) = served.get_mut(&(group.priority, group.tenant)) {
            *share += dominant(load, |of| units(call, of));
        }
    }
    let relative = served.iter().map(|(&(priority, tenant), share)| {
        let rivals = served.keys().filter(|(of, _)| *of == priority);
        let rivals: u32 = rivals.map(|(_, tenant)| TENANTS[*tenant]).sum();
        share * f64::from(rivals) / f64::from(PRIORITIES[priority] * TENANTS[tenant])
    });
    jain(&Vec::from_iter(relative))
}

/// `None` if it hits all.
fn region_of(fault: Fault) -> Option<usize> {
    match fault {
        Fault::CutOff(it) | Fault::Deaf(it) | Fault::Mute(it) | Fault::Dead(it) => Some(it),
        Fault::Election(_) => None,
    }
}

/// The longest gap between the starts of the regions that the first fault spares, at a `time` that depends on its own.
fn pause(
    load: &Load,
    all: &[Started<'_>],
    time: impl Fn(&Range<Micros>) -> Range<Micros>,
) -> Option<Micros> {
    let (fault, during) = load.faults.first()?;
    let (hit, time) = (region_of(*fault)?, time(during));
    let spared = all
        .iter()
        .filter(|(call, sent)| call.life.region != hit && time.contains(&sent.at));
    let mut starts: Vec<_> = spared
        .map(|(_, sent)| sent.at)
        .chain([time.start, time.end])
        .collect();
    starts.sort_unstable();
    starts.windows(2).map(|pair| pair[1] - pair[0]).max()
}

fn during_fault(load: &Load, all: &[Started<'_>]) -> f64 {
    let Some((fault, during)) = load.faults.first() else {
        return f64::NAN;
    };
    let is_hit = |call: &RegionalCall| region_of(*fault).is_none_or(|it| call.life.region == it);
    let starts = |time: &Range<Micros>| {
        all.iter()
            .filter(|(call, sent)| is_hit(call) && time.contains(&sent.at))
            .count() as f64
    };
    starts(during) / starts(&((2 * during.start).saturating_sub(during.end)..during.start))
}
