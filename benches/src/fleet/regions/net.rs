//! Latency, loss and partitions between the regions.

use super::{Fault, Load};
use crate::fleet::MS;
use crate::fleet::random::Random;
use weir_admission::Micros;

/// What a message takes at least.
pub(super) fn one_way(from: usize, to: usize) -> Micros {
    match from.max(to) {
        _ if from == to => 250,
        1 => 40 * MS,
        _ => 75 * MS,
    }
}

/// When a message arrives; `None` if it is lost.
pub(super) fn arrival(
    load: &Load,
    random: &mut Random,
    sent: Micros,
    [from, to]: [usize; 2],
) -> Option<Micros> {
    let mut arrives = sent + one_way(from, to);
    if from == to {
        return Some(arrives);
    }
    arrives += random.exponential(3 * MS);
    if random.draw(&(0..=999)) < load.loss {
        arrives += random.pick([None, Some(250 * MS)])?;
    }
    let cuts = [
        Fault::CutOff(from),
        Fault::CutOff(to),
        Fault::Mute(from),
        Fault::Deaf(to),
    ];
    let mut faults = load.faults.iter().filter(|(fault, _)| cuts.contains(fault));
    faults
        .all(|(_, during)| arrives < during.start || during.end <= sent)
        .then_some(arrives)
}

/// The way of a call to the provider: 10 to 90 ms.
pub(super) fn to_provider(random: &mut Random, region: usize) -> Micros {
    [10, 25, 50][region] * MS + random.exponential(4 * MS).min(40 * MS)
}

/// What a clock shows for a span if it is fast by `ppm`.
pub(super) fn drifted(span: Micros, ppm: i64) -> Micros {
    span.saturating_add_signed(span as i64 * ppm / 1_000_000)
}
