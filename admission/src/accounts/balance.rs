//! Reads what one account has used and has left of one limit.

use super::records::{AccountTerms, Counter, Cycle, Gauge, Need, Tracked, product};
use super::table::Account;
use crate::ScopedKind;
use crate::limits::UNITS_MAX;
use crate::types::time::Time;
use std::borrow::Cow;

/// One limit in one account at one time. A limit with a shared meter has its use there instead.
pub(super) struct Balance<'a> {
    pub(super) gauge: Gauge,
    counter: Cow<'a, Counter>,
}

impl Balance<'_> {
    pub(super) fn used(&self) -> u64 {
        self.counter.used(&self.gauge)
    }

    /// Like [`Counter::correct`], but changes only this copy of the counter.
    pub(super) fn suppose(&mut self, charge: (Time, u64), old: u64, new: u64) {
        (self.counter.to_mut()).correct(&self.gauge, charge, old, new);
    }

    /// The use without what running calls may get refunded.
    pub(super) fn certain(&self) -> u64 {
        (self.used()).saturating_sub(self.counter.refundable(&self.gauge))
    }

    /// The same, with the units by which additions have taken the cap below 0.
    pub(super) fn certain_with_debt(&self) -> u64 {
        let debt = self.after(0).min(0).unsigned_abs();
        self.certain().saturating_add(debt)
    }

    /// The cap with its additions, less these `used` units. It is negative in debt.
    pub(super) fn after(&self, used: u64) -> i64 {
        let cap = self.gauge.added.saturating_add_unsigned(self.gauge.cap);
        cap.saturating_sub_unsigned(used)
    }

    /// See [`Counter::earliest`].
    pub(super) fn earliest(&self, need: Need) -> Time {
        self.counter.earliest(&self.gauge, need)
    }

    /// See [`Counter::fits_beside_overdraft`].
    pub(super) fn fits_beside_overdraft(&self, need: Need) -> bool {
        self.counter.fits_beside_overdraft(&self.gauge, need)
    }

    /// See [`Counter::resets_at`].
    pub(super) fn resets_at(&self) -> Option<Time> {
        self.counter.resets_at(&self.gauge)
    }
}

impl Tracked {
    /// This limit in an `account`, which is `None` if it does not exist yet.
    pub(super) fn balance<'a>(
        &self,
        now: Time,
        terms: AccountTerms,
        account: Option<&'a Account>,
    ) -> Balance<'a> {
        let kept = account.and_then(|it| it.kept(self.id));
        let of_new = || self.gauge_in(now, terms.cap, Cycle::of(terms.billing_day));
        let empty = || Cow::Owned(Counter::empty(self.shape.kind));
        Balance {
            gauge: kept.map_or_else(of_new, |it| it.gauge(now, self, terms)),
            counter: (kept.filter(|it| it.is_current(self)))
                .map_or_else(empty, |it| Cow::Borrowed(&it.counter)),
        }
    }

    /// The units that count against this limit at `now` in one `account`. A limit with a shared meter ignores `account` and
    /// returns the meter's use.
    pub(super) fn used(&self, now: Time, account: Option<&Account>) -> u64 {
        match &self.meter {
            Some(shared) => shared.used(now),
            None => self.balance(now, AccountTerms::with_cap(0), account).used(),
        }
    }

    /// The most units that can count in an account at `now`: the cap with its additions, or what a token bucket holds
    /// when it is full.
    pub(super) fn capacity(
        &self,
        now: Time,
        terms: AccountTerms,
        account: Option<&Account>,
    ) -> u64 {
        match self.shape.kind {
            ScopedKind::Fixed => self.balance(now, terms, account).gauge.raised_cap(),
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => {
                self.largest_fitting(terms, account)
            }
        }
    }

    /// The largest cost for which a call may wait in an account. Credit has no such bound, since it can be topped up.
    pub(super) fn largest_fitting(&self, terms: AccountTerms, account: Option<&Account>) -> u64 {
        match self.shape.kind {
            _ if terms.is_suspended => 0,
            ScopedKind::Fixed if self.shape.is_credit() => UNITS_MAX,
            ScopedKind::Fixed => {
                let added = account.and_then(|it| it.kept(self.id)?.last_added().try_into().ok());
                match terms.cap.saturating_add(added.unwrap_or(0)) {
                    1.. if self.has_overdraft => UNITS_MAX,
                    cap => cap,
                }
            }
            ScopedKind::Bucket if self.depth != self.shape.per => {
                let depth = product(terms.cap, self.depth).checked_div(self.shape.per.into());
                (depth.and_then(|depth| u64::try_from(depth).ok())).unwrap_or(terms.cap)
            }
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => terms.cap,
        }
    }
}
