//! What the leader's latest answer allows a branch, and until when.

use super::Sent;
use super::debts::Debts;
use crate::lean::IntoTree as _;
use crate::limits::{BRANCH_SILENCE, LEASE, LOWER_PRIORITY_THIRDS, RENEW_EVERY, RENEWAL_WINDOW};
use crate::loans::outlasting;
use crate::meters::MeterSet;
use crate::types::time::Time;
use crate::{
    Admit, Amounts, DimensionName, Estimate, Lent, Micros, Policy, PriorityName, ProviderCounts,
};
use std::collections::BTreeSet;
use std::ops::Range;

/// An answer to an extension. Its times count from when that was sent, which is before the leader counts them from.
#[derive(Debug)]
pub(super) struct Terms {
    request: Sent,
    size: Amounts,
    kept: Vec<u64>,
    known: Known,
}

/// A policy, and what follows from its margins.
#[derive(Debug)]
struct Known {
    policy: Policy,
    version: u64,
    reply_window: Micros,
    longest_period: Micros,
}

impl Known {
    fn new(policy: Policy, version: u64) -> Known {
        let meters = MeterSet::unused(&policy);
        Known {
            policy,
            version,
            reply_window: meters.reply_window(),
            longest_period: meters.longest_period(),
        }
    }
}

impl Terms {
    /// The terms that the leader's answer to `request` sets; `None` if neither the answer nor the earlier terms have a
    /// policy.
    pub(super) fn new(request: Sent, lent: Lent, earlier: Option<Terms>) -> Option<Terms> {
        let known = match lent.policy {
            Some(policy) => Known::new(policy, lent.policy_version),
            None => earlier?.known,
        };
        Some(Terms {
            request,
            size: lent.size,
            kept: lent.kept,
            known,
        })
    }

    pub(super) fn request(&self) -> Sent {
        self.request
    }

    pub(super) fn policy(&self) -> &Policy {
        &self.known.policy
    }

    pub(super) fn policy_version(&self) -> u64 {
        self.known.version
    }

    /// The reply window of callers that name none.
    pub(super) fn reply_window(&self) -> Micros {
        self.known.reply_window
    }

    /// See [`Lent::kept`].
    pub(super) fn kept(&self) -> &[u64] {
        &self.kept
    }

    /// The time after which no limit counts a start any more.
    pub(super) fn owed_for(&self) -> Micros {
        outlasting(self.known.longest_period)
    }

    /// True until the answer to the next extension is overdue.
    pub(super) fn is_fresh(&self, now: Time) -> bool {
        now < self.request.at.after(RENEW_EVERY).after(RENEWAL_WINDOW)
    }

    /// True while the block may be used.
    pub(super) fn is_block_usable(&self, now: Time) -> bool {
        now < self.request.at.after(LEASE)
    }

    /// When the branch decides alone if the leader stays silent; `None` if nothing is kept for it.
    pub(super) fn alone_during(&self) -> Option<Range<Time>> {
        let from = self.request.at.after(BRANCH_SILENCE);
        let is_kept = self.kept.iter().any(|units| *units > 0);
        is_kept.then(|| from..from.after(self.policy().alone_for))
    }

    /// How much may be owed once a call of this priority has started.
    pub(super) fn usable(
        &self,
        now: Time,
        priority: &PriorityName,
        dimension: &DimensionName,
    ) -> u64 {
        let size = self.size(now, dimension);
        match self
            .policy()
            .priorities
            .iter()
            .position(|it| it.name == *priority)
        {
            Some(0) => size,
            Some(1..) => size.saturating_mul(LOWER_PRIORITY_THIRDS) / 3,
            None => 0,
        }
    }

    /// See [`crate::Renew::holds`].
    pub(super) fn holds(&self, now: Time, debts: &Debts) -> Amounts {
        limited(self.policy(), |dimension| {
            self.size(now, dimension).max(debts.owed(dimension))
        })
    }

    fn size(&self, now: Time, dimension: &DimensionName) -> u64 {
        let size = self.size.get(dimension);
        size.filter(|_| self.is_block_usable(now)).unwrap_or(0)
    }

    /// The units that the leader will probably charge for a call, given the `last` charge of its tenant and priority.
    /// `None` if only the leader can tell, or if it would refuse the call.
    pub(super) fn charge(&self, admit: &Admit, last: Option<&Amounts>) -> Option<Amounts> {
        let policy = self.policy();
        let only_bounded = admit
            .cost_max
            .iter()
            .filter(|(it, _)| admit.cost.get(it).is_none());
        let mut charge = Vec::new();
        for (dimension, _) in admit.cost.iter().chain(only_bounded) {
            let mut limits = policy
                .limits
                .iter()
                .filter(|it| it.dimension == *dimension)
                .peekable();
            limits.peek()?;
            let lower = admit.cost.get(dimension).unwrap_or(0);
            let upper = admit.cost_max.get(dimension).unwrap_or(lower);
            let is_certain = upper.checked_sub(lower)? == 0
                || policy.estimate == Estimate::Reserve
                || limits.any(|it| it.provider_counts == ProviderCounts::Reservation);
            let units = if is_certain {
                upper
            } else {
                last?.get(dimension)?.clamp(lower, upper)
            };
            charge.push((dimension, units));
        }
        Some(Amounts::without_zeros(charge))
    }

    pub(super) fn give_up_block(&mut self) {
        self.size = Amounts::default();
    }

    /// Gives up the block, and going on alone.
    pub(super) fn give_up(&mut self) {
        self.give_up_block();
        self.kept.clear();
    }
}

/// Amounts in the dimensions that a policy limits.
pub(super) fn limited(policy: &Policy, units: impl Fn(&DimensionName) -> u64) -> Amounts {
    let dimensions: BTreeSet<_> = policy
        .limits
        .iter()
        .map(|limit| &limit.dimension)
        .into_tree();
    Amounts::without_zeros(dimensions.into_iter().map(|it| (it, units(it))))
}
