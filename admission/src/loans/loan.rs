//! One branch's loan: the most that it may be using, whichever answers have reached it.
//!
//! Units are kept by the names of their dimensions, so that they count under any later policy.

use super::ramp::{Logged, Ramp};
use super::{Metered, outlasting, stretched};
use crate::encoding::codec::canonical;
use crate::limits::{ALONE_FOR_MAX, BRANCH_SILENCE, HOME_SILENCE, HOME_SILENCE_BY_AGE, LEASE};
use crate::types::time::Time;
use crate::{Amounts, BranchId, DimensionName, Limit, LoanView, Micros, Policy, RegionName, Renew};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The leader's answer to a branch that extends its loan.
pub(crate) struct Offer {
    pub(crate) policy_version: u64,
    /// The block that the branch should have. What is not free yet is kept free, and lent at a later extension.
    pub(crate) wanted: Amounts,
    /// The part of `wanted` that is lent now.
    pub(crate) size: Amounts,
    /// See [`crate::Lent::kept`].
    pub(crate) kept: Vec<u64>,
    /// For each limit in `kept`, the branch's starts that are in the limit's log. Empty if they are unknown.
    pub(crate) logged: Vec<Logged>,
}

impl Offer {
    pub(crate) fn nothing(policy_version: u64) -> Offer {
        Offer {
            policy_version,
            wanted: Amounts::default(),
            size: Amounts::default(),
            kept: Vec::new(),
            logged: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Loan {
    region: RegionName,
    /// Numbers of the first and of the newest extension.
    first: u64,
    number: u64,
    /// The block of the newest answer, and the version of the policy under which it was lent.
    size: Amounts,
    policy_version: u64,
    /// The larger of `wanted` and `holds` counts against the limits: see [`Offer::wanted`] and [`Renew::holds`].
    wanted: Amounts,
    holds: Amounts,
    /// The promise of the newest answer.
    newest: Promise,
    /// The earliest time and the largest units of all answers on which the branch may rely.
    open: Promise,
    /// See [`Renew::alone`].
    alone: bool,
    /// The latest time at which the branch may allow a start.
    last: Time,
    /// How long after `last` the loan is remembered: as long as any limit that it has known could need it.
    memory: Micros,
}

canonical!(Loan {
    region,
    first,
    number,
    size,
    policy_version,
    wanted,
    holds,
    newest,
    open,
    alone,
    last,
    memory
});

/// The capacity that the leader keeps for a branch in case it falls silent.
#[derive(Clone, Debug)]
struct Promise {
    made: Time,
    /// By dimension and period, units that the branch does not exceed alone.
    kept: BTreeMap<(DimensionName, Micros), u64>,
    /// By dimension and period, how the kept units begin to count. Without an entry, all count at once.
    ramps: BTreeMap<(DimensionName, Micros), Ramp>,
}

canonical!(Promise { made, kept; V4: ramps });

fn key(limit: &Limit) -> (DimensionName, Micros) {
    (limit.dimension.clone(), limit.per)
}

impl Promise {
    fn new(made: Time, limits: &[Limit], kept: impl IntoIterator<Item = u64>) -> Promise {
        let mut promise = Promise {
            made,
            kept: BTreeMap::new(),
            ramps: BTreeMap::new(),
        };
        for (limit, units) in limits.iter().zip(kept) {
            let least = promise.kept.entry(key(limit)).or_insert(units);
            *least = units.min(*least);
        }
        promise
    }

    /// The promise of an answer.
    fn of(now: Time, offer: &Offer, limits: &[Limit]) -> Promise {
        let mut promise = Promise::new(now, limits, offer.kept.iter().copied());
        for (limit, logged) in limits.iter().zip(&offer.logged) {
            let ramp = Ramp::new(now, promise.within(limit), logged);
            promise.ramps.insert(key(limit), ramp);
        }
        promise
    }

    /// A promise that covers both this one and a `newer` one.
    fn or(&self, newer: &Promise, limits: &[Limit]) -> Promise {
        let either = limits
            .iter()
            .map(|it| self.within(it).max(newer.within(it)));
        let mut promise = Promise::new(self.made, limits, either);
        if !(self.ramps.is_empty() && newer.ramps.is_empty()) {
            let ramp = |it| (key(it), self.ramp(it).max(newer.made, &newer.ramp(it)));
            promise.ramps = limits.iter().map(ramp).collect();
        }
        promise
    }

    fn ramp(&self, limit: &Limit) -> Cow<'_, Ramp> {
        let flat = || Cow::Owned(Ramp::flat(self.within(limit)));
        self.ramps.get(&key(limit)).map_or_else(flat, Cow::Borrowed)
    }

    /// The most that the branch starts alone within a period of this limit, which may be newer than the promise.
    fn within(&self, limit: &Limit) -> u64 {
        let span = limit.per.min(outlasting(ALONE_FOR_MAX));
        let related = self
            .kept
            .iter()
            .filter(|((dimension, _), _)| *dimension == limit.dimension);
        let bounds =
            related.map(|((_, per), units)| units.saturating_mul(span.div_ceil((*per).max(1))));
        bounds.min().unwrap_or(0)
    }
}

impl Loan {
    /// A loan of nothing, for a branch's first extension.
    pub(crate) fn new(now: Time, renew: &Renew) -> Loan {
        let nothing = Promise::new(now, &[], []);
        Loan {
            region: renew.region.clone(),
            first: renew.number,
            number: renew.number,
            size: Amounts::default(),
            policy_version: 0,
            wanted: Amounts::default(),
            holds: Amounts::default(),
            newest: nothing.clone(),
            open: nothing,
            alone: false,
            last: now,
            memory: 0,
        }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// True if the branch has used an answer about this loan.
    pub(crate) fn is_known_to(&self, renew: &Renew) -> bool {
        renew.answered >= self.first
    }

    /// Takes note of what the branch says.
    pub(crate) fn note_extension(&mut self, renew: &Renew) {
        // A branch uses an answer only until it asks for the next, so the next extension that arrives confirms it, or
        // none does.
        if renew.answered == self.number && !renew.alone {
            self.open = self.newest.clone();
        }
        (self.number, self.alone) = (renew.number, renew.alone);
        self.holds = renew.holds.clone();
    }

    /// Takes note of the answer.
    pub(crate) fn answer(&mut self, now: Time, offer: &Offer, policy: &Policy) {
        self.policy_version = offer.policy_version;
        (self.wanted, self.size) = (offer.wanted.clone(), offer.size.clone());
        self.newest = Promise::of(now, offer, &policy.limits);
        self.open = self.open.or(&self.newest, &policy.limits);
        let term = LEASE.max(BRANCH_SILENCE.saturating_add(policy.alone_for));
        self.last = self.last.max(now.after(stretched(term)));
    }

    /// The part of the loan's block that needs no new room: it was lent under this policy, and has counted ever since.
    pub(crate) fn retained(
        &self,
        now: Time,
        policy_version: u64,
        dimension: &DimensionName,
    ) -> u64 {
        let stands = now < self.last && policy_version == self.policy_version;
        let units = self.size.get(dimension).min(self.holds.get(dimension));
        units.filter(|_| stands).unwrap_or(0)
    }

    /// True if the branch has nothing, and no answer lets it go on alone.
    pub(crate) fn is_unused(&self) -> bool {
        self.holds.is_zero() && !self.alone && self.open.kept.values().all(|units| *units == 0)
    }

    /// Units that count against a limit.
    pub(crate) fn counts(&self, now: Time, of: Metered<'_>) -> u64 {
        if !of.limit.kind.allows_blocks() || now >= self.ends(of) {
            return 0;
        }
        let dimension = &of.limit.dimension;
        let block = self.wanted.get(dimension).max(self.holds.get(dimension));
        block.unwrap_or(0).saturating_add(self.kept(now, of.limit))
    }

    /// The units that count against a limit because the branch may be starting them alone.
    pub(crate) fn kept(&self, now: Time, limit: &Limit) -> u64 {
        if self.alone || now >= self.silent_from() {
            self.open.ramp(limit).at(now)
        } else {
            0
        }
    }

    fn may_be_alone(&self, now: Time) -> bool {
        self.alone || now >= self.open.made.after(HOME_SILENCE)
    }

    /// When what is kept begins to count.
    fn silent_from(&self) -> Time {
        let is_by_age = !self.open.ramps.is_empty();
        self.open.made.after(if is_by_age {
            HOME_SILENCE_BY_AGE
        } else {
            HOME_SILENCE
        })
    }

    /// When the loan stops counting against a limit.
    pub(super) fn ends(&self, of: Metered<'_>) -> Time {
        self.last.after(outlasting(of.period))
    }

    /// When the loan is forgotten.
    pub(super) fn until(&self) -> Time {
        self.last.after(self.memory)
    }

    /// Notes that the loan's branch allows no more starts.
    pub(super) fn stop(&mut self, now: Time) {
        self.last = self.last.min(now);
    }

    pub(super) fn outlast(&mut self, limits: &[Metered<'_>]) {
        let needed = limits.iter().map(|of| outlasting(of.period));
        self.memory = needed.fold(self.memory, Micros::max);
    }

    /// Under a newer policy, all that is kept counts at once: the logs may no longer have the branch's starts.
    pub(super) fn follow(&mut self, policy_version: u64) {
        if policy_version != self.policy_version {
            self.newest.ramps.clear();
            self.open.ramps.clear();
        }
    }

    /// The times at which the units that the loan counts change without an extension.
    pub(super) fn changes(&self, now: Time, limits: &[Metered<'_>]) -> impl Iterator<Item = Time> {
        let ends = limits.iter().map(|of| self.ends(*of));
        let steps = self
            .open
            .ramps
            .values()
            .filter_map(move |it| it.next_step(now));
        ends.chain(steps).chain([self.silent_from(), self.until()])
    }

    pub(super) fn view(&self, now: Time, branch: BranchId, limits: &[Metered<'_>]) -> LoanView {
        LoanView {
            branch,
            region: self.region.clone(),
            size: if now < self.last {
                self.size.clone()
            } else {
                Amounts::default()
            },
            counts: limits.iter().map(|of| self.counts(now, *of)).collect(),
            silent_for: now.since(self.newest.made),
            alone: self.may_be_alone(now) && limits.iter().any(|of| self.open.within(of.limit) > 0),
            ends_in: self.until().since(now),
        }
    }
}
