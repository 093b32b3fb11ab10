//! How much of what is kept for a silent branch has to count as lent, and from when.
//!
//! A branch that goes on alone starts no more in one window than is kept for it, and its earlier starts are a part of
//! that. While those are still in the leader's log they count there, so only the rest has to count as lent.

use super::stretched;
use crate::Micros;
use crate::encoding::codec::canonical_newtype;
use crate::limits::{AGE_SLICES, HOME_SILENCE_BY_AGE, HORIZON_MAX, RENEWAL_WINDOW};
use crate::types::time::Time;
use std::collections::BTreeMap;

/// A branch's recent starts under one limit: their units, and the time from which the log may no longer cover them.
pub(crate) struct Logged(Vec<(Time, u64)>);

impl Logged {
    /// Reads [`Renew::used_by_age`](crate::Renew::used_by_age) for a limit with the period `per`. It leaves out starts
    /// that may be gone by the time the branch counts as silent: keeping those would stall the others at that moment.
    pub(crate) fn new(now: Time, per: Micros, by_age: &[u64; AGE_SLICES]) -> Logged {
        let width = per.div_ceil(AGE_SLICES as u64).max(1);
        let slices = (1u64..).zip(by_age).map(|(number, units)| {
            // The extension was on its way for a while, and a grant may start a while after it is decided.
            let age = stretched(width.saturating_mul(number).saturating_add(RENEWAL_WINDOW));
            let until = now.after(per).before(age).before(HORIZON_MAX);
            // All answers share these times, which bounds the steps of their maximum.
            let past = until.since(Time::ZERO).checked_rem(width).unwrap_or(0);
            (until.before(past), *units)
        });
        let lasts = |(until, _): &(Time, u64)| *until > now.after(HOME_SILENCE_BY_AGE);
        Logged(slices.filter(lasts).collect())
    }

    pub(crate) fn units(&self) -> u64 {
        let units = self.0.iter().map(|(_, units)| *units);
        units.fold(0, u64::saturating_add)
    }
}

/// Units that count from each time on. They only rise, in at most [`AGE_SLICES`] steps that are still ahead.
#[derive(Clone, Debug)]
pub(super) struct Ramp(BTreeMap<Time, u64>);

canonical_newtype!(Ramp);

impl Ramp {
    /// A ramp on which all `units` count from the beginning.
    pub(super) fn flat(units: u64) -> Ramp {
        Ramp([(Time::ZERO, units)].into())
    }

    /// The part of `kept` that the log does not cover.
    pub(super) fn new(now: Time, kept: u64, logged: &Logged) -> Ramp {
        let mut covered = 0u64;
        let mut steps = Vec::new();
        for (until, units) in &logged.0 {
            steps.push((*until, kept.saturating_sub(covered)));
            covered = covered.saturating_add(*units);
        }
        Ramp::of_steps(now, steps)
    }

    /// The ramp that is the larger of this one and `other` at each time from `now` on.
    pub(super) fn max(&self, now: Time, other: &Ramp) -> Ramp {
        let steps = self.0.iter().chain(&other.0);
        Ramp::of_steps(now, steps.map(|(from, units)| (*from, *units)).collect())
    }

    fn of_steps(now: Time, mut steps: Vec<(Time, u64)>) -> Ramp {
        steps.sort_unstable();
        let (mut ramp, mut most) = (BTreeMap::new(), 0);
        for (from, units) in steps {
            if units > most {
                most = units;
                ramp.insert(from.max(now), units);
            }
        }
        Ramp(ramp)
    }

    pub(super) fn at(&self, now: Time) -> u64 {
        let last = self.0.range(..=now).next_back();
        last.map_or(0, |(_, units)| *units)
    }

    /// When the ramp next rises after `now`.
    pub(super) fn next_step(&self, now: Time) -> Option<Time> {
        self.0.range(now.after(1)..).next().map(|(from, _)| *from)
    }
}
