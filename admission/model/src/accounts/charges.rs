//! Counts a call in each of its limits, and corrects that when the call ends.

use super::counting::{Start, is_paced};
use super::money::MICRO_USD;
use super::{Auditor, Caller, Grant};
use crate::billed::is_tokens;
use weir_admission::{DimensionName, GrantId, ProviderCounts, ScopedKind, ScopedLimit};

/// How one limit counts a call.
pub(super) struct Counts<'a> {
    pub(super) dimension: &'a DimensionName,
    /// True if it counts what the call is billed for. Only a rate for all tenants counts requests as a provider does.
    pub(super) follows_bill: bool,
    /// True if it counts reservations.
    pub(super) reserves: bool,
    pub(super) is_paced: bool,
    /// The period of a sliding limit or a bucket.
    pub(super) rate_per: Option<u64>,
    /// What the call was charged in it.
    pub(super) charged: u64,
}

impl Counts<'_> {
    fn of(limit: &ScopedLimit, charged: u64) -> Counts<'_> {
        let dimension = &limit.dimension;
        Counts {
            dimension,
            follows_bill: !is_paced(limit)
                || is_tokens(dimension)
                || dimension.as_str() == MICRO_USD,
            reserves: limit.provider_counts == ProviderCounts::Reservation,
            is_paced: is_paced(limit),
            rate_per: limit.per.filter(|_| limit.kind != ScopedKind::Fixed),
            charged,
        }
    }
}

impl Auditor {
    /// True if a start at that time no longer counts in the limit at this position.
    fn is_over(&self, place: usize, at: u64) -> bool {
        let limit = &self.policy.scoped_limits[place];
        match limit.kind {
            ScopedKind::Fixed => self.resets[place].last.is_some_and(|last| at < last),
            ScopedKind::Sliding | ScopedKind::Bucket => at + limit.per.unwrap() <= self.now,
            ScopedKind::Slots => false,
        }
    }

    /// True if any scoped limit takes note of a call that was sent ungated at that time.
    pub(super) fn still_counts(&self, caller: &Caller, at: u64) -> bool {
        self.accounts(caller).iter().any(|(limit, account)| {
            limit.kind != ScopedKind::Slots && (is_paced(limit) || !self.is_over(account.0, at))
        })
    }

    /// Counts the start of a grant in all its accounts.
    pub(super) fn count(
        &mut self,
        id: GrantId,
        is_ungated: bool,
        units: impl Fn(&Counts<'_>) -> u64,
    ) {
        let Grant {
            caller,
            start: at,
            open,
            ..
        } = self.grants[&id].clone();
        for (limit, account) in self.accounts(&caller) {
            let (resets, units) = (&self.resets[account.0], units(&Counts::of(&limit, 0)));
            let counts =
                !self.is_over(account.0, at) && (!is_ungated || open.is_some() || units > 0);
            // A reported call drains a bucket from now on.
            let is_late = limit.kind == ScopedKind::Bucket && !is_paced(&limit);
            let window = resets.past;
            let start = Start {
                grant: Some(id),
                is_ungated,
                at: if is_late { at.max(self.now) } else { at },
                refills_from: if is_late { at.max(self.now) } else { at },
                beyond: None,
                charged: units,
                reported: units,
                is_reset: false,
                units,
                peak: units,
                cap: self.cap(&limit, &caller),
                windows: window..=window + usize::from(resets.due().is_some_and(|due| at >= due)),
                account,
            };
            self.starts.extend(counts.then_some(start));
        }
    }

    /// Ends a grant whose call counts for nothing.
    pub(super) fn refund(&mut self, id: GrantId) {
        let grant = self.grants.get_mut(&id).unwrap();
        (grant.expires, grant.lapses) = (None, None);
        self.correct(id, |_| Some(0));
    }

    /// Lets a grant count for other `units`, in each limit for which there are any.
    pub(super) fn correct(&mut self, id: GrantId, units: impl Fn(&Counts<'_>) -> Option<u64>) {
        let caller = self.grants[&id].caller.clone();
        for place in 0..self.starts.len() {
            let start = self.starts[place].clone();
            let limit = &self.policy.scoped_limits[start.account.0];
            if start.grant != Some(id) {
                continue;
            }
            let Some(units) = units(&Counts::of(limit, start.charged)) else {
                continue;
            };
            self.starts[place].reported = units;
            // A reset ends a window for the calls that it has counted. One that had used nothing counts from now.
            if start.is_reset && limit.kind != ScopedKind::Bucket {
                if start.reported == 0 {
                    self.starts[place].is_reset = units == 0;
                } else if limit.each.is_some() {
                    continue;
                }
            }
            let (more, mut less) = (
                units.saturating_sub(start.reported),
                start.reported.saturating_sub(units),
            );
            let is_its =
                |it: &&mut Start| it.account == start.account && it.grant.or(it.beyond) == Some(id);
            for part in self.starts.iter_mut().rev().filter(is_its) {
                let back = less.min(part.units) * u64::from(!start.is_reset);
                (part.units, less) = (part.units - back, less - back);
            }
            let is_late = limit.kind == ScopedKind::Bucket && !is_paced(limit);
            if is_late && units < start.reported {
                for other in (self.starts.iter_mut()).filter(|it| it.account == start.account) {
                    other.refills_from = other.refills_from.min(self.now);
                }
            }
            let beyond = Start {
                grant: None,
                beyond: Some(id),
                at: if is_late { self.now } else { start.at },
                refills_from: if is_late { self.now } else { start.at },
                charged: more,
                units: more,
                peak: more,
                cap: self.cap(limit, &caller),
                ..start
            };
            self.starts.extend((more > 0).then_some(beyond));
        }
    }
}
