//! Makes readings of reports. Most providers do not name the period of a limit, so it has to be inferred.

use super::headers::Reset;
use super::reports::Report;
use crate::Profile;
use crate::profile::file::{ResetMeans, items};
use crate::times::PERIODS;
use weir_admission::limits::PERIOD_MAX;
use weir_admission::{Certainty, DimensionName, Micros, ProviderCounts, ProviderWindow, Reading};

/// How far the rate of a bucket may be from its limit for each period: servers round it.
const TOLERANCE: f64 = 0.01;
/// The widest ratio of the longest to the shortest possible period at which a reset reveals an unexpected one.
const PRECISE: f64 = 1.1;

/// `is_charged` is true if the call itself is among what was used.
pub(super) fn readings(
    profile: &Profile,
    reports: &[Report<'_>],
    is_charged: bool,
) -> Vec<Reading> {
    let is_window = reset_together(reports);
    let read = |report: &Report<'_>| {
        let limit = report.limit.filter(|it| *it > 0)?;
        let mut reading = blank(profile, report.dimension, limit);
        reading.remaining = report.remaining.map(|it| it.min(limit));
        reading.reset = report.reset.map(|it| it.time);
        let step = report.table.rounded_to.map_or(1, u64::from);
        if reading.remaining.is_some_and(|it| it.is_multiple_of(step)) {
            reading.rounding = step / 2;
        }
        let implied = Implied::of(report, &reading, is_charged);
        let of_bucket = implied.map(|it| it.period(report).filter(|_| !is_window));
        if of_bucket == Some(None) {
            // This is not the server that the profile describes, so only the defaults are safe.
            reading.counts = ProviderCounts::Use;
            if reading.window == ProviderWindow::Bucket {
                reading.window = ProviderWindow::Sliding;
            }
        }
        (reading.per, reading.per_is) = of_bucket.flatten().unwrap_or_else(|| of_window(report));
        Some(reading)
    };
    reports.iter().filter_map(read).collect()
}

/// A reading that has only a limit, and counts as the profile says.
pub(super) fn blank(profile: &Profile, dimension: &DimensionName, limit: u64) -> Reading {
    let table = profile.dimension(dimension);
    let window = table.and_then(|it| it.window);
    let counts = table.and_then(|it| it.provider_counts);
    Reading {
        dimension: dimension.clone(),
        per: 0,
        per_is: Certainty::AtLeast,
        window: window.map_or(ProviderWindow::Sliding, Into::into),
        counts: counts.map_or(ProviderCounts::Use, Into::into),
        limit,
        remaining: None,
        reset: None,
        rounding: 0,
    }
}

/// True if two limits that are filled differently reset at the same time, as windows do and buckets do not. Now and
/// then the reset of a window is by chance that of a bucket, which only this tells apart.
fn reset_together(reports: &[Report<'_>]) -> bool {
    let state = |it: &Report<'_>| {
        let (limit, reset) = (it.limit?, it.reset?);
        let used = limit.saturating_sub(it.remaining?) as f64 / limit as f64;
        (reset.time > 20 * reset.slack).then_some((used, reset))
    };
    let states = || reports.iter().filter_map(state);
    states().any(|(used, reset)| {
        states().any(|(other_used, other)| {
            used > 1.2 * other_used && reset.time.abs_diff(other.time) <= reset.slack
        })
    })
}

/// The period where the reset tells only that it is not shorter.
fn of_window(report: &Report<'_>) -> (Micros, Certainty) {
    let least = report
        .reset
        .map_or(0, |reset: Reset| match reset.from_date {
            Some(_) => reset.time.saturating_sub(reset.slack),
            None => reset.time - reset.slack.min(reset.time / 4),
        });
    match (report.per, report.table.per) {
        (Some(per), _) => (per, Certainty::Stated),
        (None, Some(usual)) if least <= usual.0 => (usual.0, Certainty::Usual),
        (None, Some(_) | None) => {
            let per = PERIODS.into_iter().find(|it| *it >= least);
            (per.unwrap_or(PERIOD_MAX), Certainty::AtLeast)
        }
    }
}

/// The periods that a bucket may have. It is full again after `used * per / limit`, but both numbers are rounded.
#[derive(Clone, Copy)]
struct Implied {
    shortest: f64,
    longest: f64,
    reset: Micros,
    is_empty: bool,
}

impl Implied {
    fn of(report: &Report<'_>, reading: &Reading, is_charged: bool) -> Option<Implied> {
        if report.table.reset_means != Some(ResetMeans::Full) {
            return None;
        }
        let (reset, remaining) = (report.reset?, reading.remaining?);
        let (limit, used) = (reading.limit as f64, (reading.limit - remaining) as f64);
        let rounding = reading.rounding as f64;
        let own = if is_charged { used.min(1.0) } else { 0.0 };
        let least_used = (used - 1.0 - rounding).max(own);
        let most_used = (used + rounding).max(1.0);
        let shortest = reset.time.saturating_sub(reset.slack) as f64 * limit / most_used;
        let longest = (reset.time + reset.slack) as f64 * limit / least_used;
        Some(Implied {
            shortest: shortest * (1.0 - TOLERANCE),
            longest: longest * (1.0 + TOLERANCE),
            reset: reset.time,
            is_empty: remaining == 0,
        })
    }

    fn allows(&self, per: Micros) -> bool {
        (self.shortest..=self.longest).contains(&(per as f64))
    }

    /// `None` if the numbers are not those of a bucket.
    fn period(&self, report: &Report<'_>) -> Option<(Micros, Certainty)> {
        // An empty bucket may be in debt, by up to a call that takes all of it.
        let may_be = |per: Micros| {
            self.allows(per) || (self.is_empty && (per..2 * per).contains(&self.reset))
        };
        if let Some(per) = report.per {
            return may_be(per.min(PERIOD_MAX)).then_some((per, Certainty::Stated));
        }
        let mut allowed = PERIODS.into_iter().filter(|it| self.allows(*it));
        let only = allowed.next().filter(|_| allowed.next().is_none());
        let usual = report.table.per.map(|it| it.0);
        if let Some(usual) = usual.filter(|it| may_be(*it)) {
            let is_sure = only == Some(usual);
            return Some((
                usual,
                if is_sure {
                    Certainty::Stated
                } else {
                    Certainty::Usual
                },
            ));
        }
        let mut others = items(&report.table.other_per).iter().map(|it| it.0);
        // A window of the usual period explains any reset within it. Taken for a slow bucket it would starve the calls.
        let is_safe = |per| usual.is_none_or(|usual| per < usual || self.reset > 2 * usual);
        let is_precise = self.longest <= PRECISE * self.shortest;
        let unexpected = only.filter(|it| is_precise && is_safe(*it));
        let per = others.find(|it| may_be(*it)).or(unexpected)?;
        Some((per, Certainty::Stated))
    }
}
