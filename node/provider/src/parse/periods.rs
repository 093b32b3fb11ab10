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
/// The widest ratio of the longest to the shortest possible period at which a reset reveals which it is.
const PRECISE: f64 = 1.1;

/// `is_charged` is true if the call itself is among what was used.
pub(super) fn readings(
    profile: &Profile,
    reports: &[Report<'_>],
    is_charged: bool,
) -> Vec<Reading> {
    let as_bucket = |report| Implied::of(report, is_charged).map(|it| it.period(report));
    let buckets: Vec<_> = reports.iter().map(as_bucket).collect();
    // Now and then the reset of a window is by chance that of a bucket. Another limit that resets with it tells.
    let is_chance = |report: &Report<'_>, per: Micros| {
        reports.iter().zip(&buckets).any(|(other, bucket)| {
            let resets = report.reset.zip(other.reset);
            bucket.is_some_and(|it| it.is_none_or(|it| it.0 != per))
                && resets.is_some_and(|(a, b)| a.is_with(b))
        })
    };
    let read = |(report, bucket): (&Report<'_>, &Option<Option<(Micros, Certainty)>>)| {
        let limit = report.limit.filter(|it| *it > 0)?;
        let mut reading = Reading {
            remaining: report.remaining.map(|it| it.min(limit)),
            reset: report.reset.map(|it| it.time),
            rounding: report.rounding(),
            ..blank(profile, report.dimension, limit)
        };
        (reading.per, reading.per_is) = match *bucket {
            Some(Some(period)) if !is_chance(report, period.0) => period,
            None => of_window(report, report.table.per.map(|it| it.0)),
            // This is not the server that the profile describes, so nothing that it says of the limit holds.
            Some(_) => {
                reading.counts = ProviderCounts::Use;
                if reading.window == ProviderWindow::Bucket {
                    reading.window = ProviderWindow::Sliding;
                }
                of_window(report, None)
            }
        };
        Some(reading)
    };
    reports.iter().zip(&buckets).filter_map(read).collect()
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

/// The period where the reset tells only that it is not shorter.
fn of_window(report: &Report<'_>, usual: Option<Micros>) -> (Micros, Certainty) {
    let least = report
        .reset
        .map_or(0, |reset: Reset| match reset.from_date {
            Some(_) => reset.time.saturating_sub(reset.slack),
            None => reset.time - reset.slack.min(reset.time / 4),
        });
    match (report.per, usual) {
        (Some(per), _) => (per, Certainty::Stated),
        (None, Some(usual)) if least <= usual => (usual, Certainty::Usual),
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
    /// The periods that a report implies; `None` if it tells nothing about them.
    fn of(report: &Report<'_>, is_charged: bool) -> Option<Implied> {
        if report.table.reset_means != Some(ResetMeans::Full) {
            return None;
        }
        let (reset, remaining) = (report.reset?, report.remaining?);
        let limit = report.limit.filter(|it| *it > 0)?;
        let (limit, used) = (limit as f64, limit.saturating_sub(remaining) as f64);
        let rounding = report.rounding() as f64;
        let own = if is_charged { used.min(1.0) } else { 0.0 };
        let least_used = (used - 1.0 - rounding).max(own);
        let most_used = (used + rounding).max(1.0);
        let shortest = reset.time.saturating_sub(reset.slack) as f64 * limit / most_used;
        let longest = match reset.may_be_longer {
            true => f64::INFINITY,
            false => (reset.time + reset.slack) as f64 * limit / least_used,
        };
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

    /// The bucket's period and how certain it is; `None` if the numbers are not those of a bucket.
    fn period(&self, report: &Report<'_>) -> Option<(Micros, Certainty)> {
        // An empty bucket may be in debt, by up to a call that takes all of it.
        let may_be = |per: Micros| {
            self.allows(per) || (self.is_empty && (per..2 * per).contains(&self.reset))
        };
        if let Some(per) = report.per {
            return may_be(per.min(PERIOD_MAX)).then_some((per, Certainty::Stated));
        }
        let mut allowed = PERIODS.into_iter().filter(|it| self.allows(*it));
        let is_precise = self.longest <= PRECISE * self.shortest;
        let only = allowed.next().filter(|_| is_precise);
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
        let unexpected = only.filter(|it| is_safe(*it));
        let per = others.find(|it| may_be(*it)).or(unexpected)?;
        Some((per, Certainty::Stated))
    }
}
