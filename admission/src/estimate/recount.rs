//! Which use each limit counts once a call has ended: that which its provider has counted, or that which it is billed for.
//!
//! The two differ where a call was refused or its use is unknown. A provider's limit then errs on the high side, or the
//! provider would answer 429. A customer's quota must not, or the customer would pay for nothing.

use super::{Charge, Counted};
use crate::limits::PACED_PERIOD_MAX;
use crate::types::units::{DimensionSet, Units, at};
use crate::{EnforcedBy, Limit, Micros, ProviderCounts, ScopedKind, ScopedLimit};

/// The dimensions of a target in which it depends on the limit whether the billed use counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BilledDimensions {
    pub(crate) money: DimensionSet,
    pub(crate) tokens: DimensionSet,
}

/// How one limit counts an ended call.
#[derive(Clone, Copy)]
pub(crate) struct Counting {
    /// The index of its dimension.
    pub(crate) index: usize,
    /// True if it counts the use that the call is billed for.
    pub(crate) is_own: bool,
    /// True if it has an account for each tenant or label value.
    pub(crate) is_of_tenant: bool,
    /// True if it counts at least the charge.
    pub(crate) reserves: bool,
    /// The period of a sliding limit or a bucket; `None` for a fixed window, which knows the charges that it has.
    per: Option<Micros>,
}

impl Counting {
    /// The same for one meter of a shared limit, which may be left from a policy that counted otherwise.
    pub(crate) fn in_meter(self, limit: &Limit, index: usize) -> Counting {
        Counting {
            index,
            reserves: limit.provider_counts == ProviderCounts::Reservation,
            ..self
        }
    }

    /// True for a tenant's own limit over a period that is short enough to be paced.
    fn is_own_rate(self) -> bool {
        self.is_of_tenant && self.per.is_some_and(|per| per <= PACED_PERIOD_MAX)
    }

    /// True if a rate would still count a call of this age.
    pub(crate) fn counts_after(self, age: Micros) -> bool {
        self.per.is_none_or(|per| age < per)
    }

    /// True if the limit follows what becomes known of a call this long after its start, once its grant has ended. After its
    /// period, a rate would hold or speed up the calls of today for one that it no longer counts.
    pub(crate) fn follows_after(self, age: Micros) -> bool {
        self.is_own && self.counts_after(age)
    }

    /// The least that the limit counts for a call that has `reserved` these units.
    pub(crate) fn least(self, reserved: &Units) -> u64 {
        if self.reserves {
            at(reserved, self.index)
        } else {
            0
        }
    }
}

impl BilledDimensions {
    /// A budget always counts the bill, and so does a limit that we enforce. But a rate for all tenants goes on counting
    /// requests that were refused, since nothing else would keep a fleet from sending them again at once.
    fn counting(
        self,
        index: usize,
        is_ours: bool,
        counts: ProviderCounts,
        per: Option<Micros>,
    ) -> Counting {
        Counting {
            index,
            is_own: is_ours || self.money.contains(index),
            is_of_tenant: false,
            reserves: counts == ProviderCounts::Reservation,
            per,
        }
    }

    /// How a limit of the whole target counts, whose dimension has this index.
    pub(crate) fn of_rate(self, limit: &Limit, index: usize) -> Counting {
        let is_ours = limit.enforced_by == EnforcedBy::Us && self.tokens.contains(index);
        self.counting(index, is_ours, limit.provider_counts, Some(limit.per))
    }

    /// How a scoped limit counts, whose dimension has this index.
    pub(crate) fn of_scoped(self, limit: &ScopedLimit, index: usize) -> Counting {
        let is_ours = limit.is_quota()
            || (limit.enforced_by == EnforcedBy::Us && self.tokens.contains(index));
        let per = limit.per.filter(|_| limit.kind != ScopedKind::Fixed);
        Counting {
            is_of_tenant: limit.each.is_some(),
            ..self.counting(index, is_ours, limit.provider_counts, per)
        }
    }
}

/// What the limits count for a call that had no charge.
#[derive(Clone, Copy)]
pub(crate) struct Uses<'a> {
    /// The use as the provider has counted it.
    pub(crate) of_provider: &'a Units,
    /// The use that the call is billed for, as far as shared limits take it.
    pub(crate) own: &'a Units,
    /// All of that use.
    pub(crate) of_tenant: &'a Units,
}

impl Uses<'_> {
    pub(crate) fn counted_by(self, counting: Counting) -> u64 {
        let units = match (counting.is_of_tenant, counting.is_own) {
            (true, _) => self.of_tenant,
            (false, true) => self.own,
            (false, false) => self.of_provider,
        };
        at(units, counting.index)
    }
}

/// What the limits count for a call in place of its charge.
#[derive(Clone, Copy)]
pub(crate) struct Recount<'a> {
    /// The charge so far.
    pub(crate) charge: &'a Charge,
    /// The use as the provider has counted it; `None` if the charge stays in its limits.
    pub(crate) of_provider: Option<&'a Units>,
    /// The use that the call is billed for; `None` if it is the same.
    pub(crate) own: Option<&'a Units>,
    /// The same with what shared limits do not take; `None` if they take all.
    pub(crate) of_tenant: Option<&'a Units>,
    /// The least that a tenant's own rates count, whatever it is billed for.
    pub(crate) in_own_rates: Option<&'a Units>,
    /// True if a correction may replace `own`. It then counts as an exact cost, which is all that an open booking records.
    pub(crate) is_open: bool,
    /// False if shared limits that count reservations are to count only the use.
    pub(crate) keeps_reservations: bool,
}

impl Recount<'_> {
    /// What a limit has counted so far and counts from now on; `None` if that stays.
    pub(crate) fn change(&self, counting: Counting) -> Option<(Counted, Counted)> {
        let of_tenant = self.of_tenant.filter(|_| counting.is_of_tenant);
        let own = of_tenant.or(self.own).filter(|_| counting.is_own);
        let old = self.charge.at(counting.index);
        let reserves = counting.reserves && (self.keeps_reservations || counting.is_of_tenant);
        let kept = self.in_own_rates.filter(|_| counting.is_own_rate());
        let least = match reserves {
            true => old.paced,
            false => kept.map_or(0, |it| at(it, counting.index)),
        };
        let used = at(own.or(self.of_provider)?, counting.index).max(least);
        let new = if own.is_some() && self.is_open {
            Counted::exact(used)
        } else {
            self.charge.settled(counting.index, used)
        };
        Some((old, new))
    }
}
