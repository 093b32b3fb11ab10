//! The log against real time: the order of its operations, and the rate of its stamps.

use super::answers::Placed;
use super::logs::{Log, Position};
use super::{Check, Findings, Run};
use crate::workload::record::micros;
use std::collections::BTreeMap;

/// The difference between clock rates that the margin covers.
const DRIFT_PPM: i128 = 200;

pub(super) fn check(run: &Run<'_>, placed: &[Placed], found: &mut Findings) {
    for (shard, log) in run.shards {
        let mut placed: Vec<_> = placed.iter().filter(|it| it.shard == *shard).collect();
        placed.sort_by_key(|it| it.sent);
        if let Some(what) = out_of_order(&placed) {
            found.add(Check::RealTimeOrder, format!("shard {shard}: {what}"));
        }
        let stamps = stamps(log, &placed, micros(run.setting.tick));
        let lead = |it: &Stamped| {
            (
                it.index,
                it.lead_us(it.latest_us, DRIFT_PPM),
                it.lead_us(it.earliest_us, DRIFT_PPM),
            )
        };
        if let Some(what) = growth(stamps.iter().map(lead)) {
            found.add(
                Check::TimeNotFast,
                format!("shard {shard}: cluster time gains {what}"),
            );
        }
        let lag = |it: &Stamped| {
            (
                it.index,
                -it.lead_us(it.earliest_us, -DRIFT_PPM),
                -it.lead_us(it.latest_us, -DRIFT_PPM),
            )
        };
        let mut terms = stamps.chunk_by(|one, other| one.term == other.term);
        if let Some(what) = terms.find_map(|term| growth(term.iter().map(lag))) {
            found.add(
                Check::TimeNotSlow,
                format!("shard {shard}: cluster time loses {what}"),
            );
        }
    }
}

/// The first request that lies in the log before one that was answered when it was sent. They are in order of sending.
fn out_of_order(placed: &[&Placed]) -> Option<String> {
    let answers: BTreeMap<_, _> = placed
        .iter()
        .filter_map(|it| Some((it.answered?, it)))
        .collect();
    let mut answers = answers.into_iter().peekable();
    let mut furthest: Option<(Position, u64)> = None;
    placed.iter().find_map(|request| {
        while let Some((_, earlier)) = answers.next_if(|(at, _)| *at < request.sent) {
            furthest = furthest.max(Some((*earlier.at.start(), earlier.sent.order)));
        }
        let (at, earlier) = furthest.filter(|(at, _)| at > request.at.end())?;
        let (number, index) = (request.sent.order, request.at.end().index);
        Some(format!("request {number} is at entry {index} or before, but request {earlier} was answered from entry {}", at.index))
    })
}

/// A stamp, and the simulated times between which it was taken.
struct Stamped {
    index: u64,
    term: u64,
    stamp_us: u64,
    earliest_us: u64,
    latest_us: u64,
}

impl Stamped {
    /// How far it is ahead of a clock that runs `ppm` fast, if it was taken at this time.
    fn lead_us(&self, taken_us: u64, ppm: i128) -> i128 {
        i128::from(self.stamp_us) - i128::from(taken_us) * (1_000_000 + ppm) / 1_000_000
    }
}

/// An entry is stamped after its requests were sent, and before it is applied.
fn stamps(log: &Log, placed: &[&Placed], tick_us: u64) -> Vec<Stamped> {
    let certain = placed
        .iter()
        .filter(|it| !it.is_read && it.at.start() == it.at.end());
    let sent_us: BTreeMap<_, _> = certain
        .map(|it| (it.at.start().index, it.sent.at_us))
        .collect();
    let stamps = log.batches().map(|(index, entry)| Stamped {
        index,
        term: entry.term,
        stamp_us: entry.stamp_us,
        earliest_us: sent_us
            .get(&index)
            .map_or(0, |at_us| at_us.saturating_sub(tick_us)),
        latest_us: entry.at_us + tick_us,
    });
    stamps.collect()
}

/// Where a time certainly grows, given an entry's index and the least and the most that the time can be there.
fn growth(mut bounds: impl Iterator<Item = (u64, i128, i128)>) -> Option<String> {
    let mut lowest = (i128::MAX, 0);
    bounds.find_map(|(index, least_us, most_us)| {
        let (before_us, from) = lowest;
        lowest = lowest.min((most_us, index));
        (least_us > before_us).then(|| {
            format!(
                "{} us or more from entry {from} to {index}",
                least_us - before_us
            )
        })
    })
}
