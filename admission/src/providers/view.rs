//! Builds the read-only views of provider accounts that operators and callers get.

use super::account::{Obstacle, ProviderAccountState};
use super::limit::{Context, Followed};
use super::setup::Setup;
use super::{AccountKey, Providers};
use crate::estimate::Charge;
use crate::lean::LeanSort as _;
use crate::meters::Spacing;
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::at;
use crate::{FollowedLimit, HoldCause, LimitAhead, LimitName, Micros, Policy, ProviderAccount};

impl Providers {
    /// Describes each provider account for operators, with its limits, use and hold, sorted by provider and model.
    /// `waiting` gives the number of calls that wait for an account. It is empty if the policy has no provider.
    pub(crate) fn view(
        &self,
        now: Time,
        waiting: impl Fn(AccountKey) -> u64,
    ) -> Vec<ProviderAccount> {
        let mut accounts: Vec<_> = self.accounts.iter().collect();
        accounts.lean_sort_by_key(|account| &account.name);
        let view = |it: &ProviderAccountState| {
            Some(it.view(now, waiting(it.key), self.following.0.as_ref()?))
        };
        accounts.into_iter().filter_map(view).collect()
    }
}

impl ProviderAccountState {
    fn view(&self, now: Time, waiting: u64, setup: &Setup) -> ProviderAccount {
        // Apply the recovery to a copy of the backoff. An idle target has no operations that advance it, so the stored
        // pace may be out of date.
        let mut backoff = self.backoff.clone();
        backoff.recover_when_quiet(now);
        let context = Context {
            backoff: &backoff,
            ..self.context(setup)
        };
        let hold = self.hold.cause(now);
        let binding = self.binding();
        ProviderAccount {
            provider: self.name.provider.clone(),
            models: setup.models_of(&self.name),
            limits: self.bounded().map(|it| it.view(now, context)).collect(),
            binding: binding
                .filter(|_| waiting > 0 && hold.is_none())
                .map(|limit| limit.known.name.clone()),
            waiting,
            pace_percent: u32::try_from(backoff.apply(100)).unwrap_or(100),
            hold,
            held_for: self.held_for(now),
            probe_in: (self.hold.earliest(now, 0).since(now)).max(self.breaker.probe_in(now)),
            reporters: u32::try_from(self.reporters.len()).unwrap_or(u32::MAX),
            outvoted_for: self.reporters.outvoted_for(now),
            silent_for: self.last_response.map(|at| now.since(at)),
            health: self.breaker.health(self.sole_user),
            failures: self.breaker.failures(),
        }
    }

    /// The time until the account's hold ends, which is a pause after a Retry-After, a spent quota or a billing error;
    /// 0 if it is not on hold.
    pub(crate) fn held_for(&self, now: Time) -> Micros {
        self.hold.left(now)
    }

    /// The name by which a waiting caller is told what delays it: the limit's name, or one like `provider:retry-after`
    /// for a hold. `None` if the limit or the hold is gone.
    pub(crate) fn name_of(&self, now: Time, obstacle: Obstacle) -> Option<LimitName> {
        let name = match obstacle {
            Obstacle::Limit(id) => {
                let limit = self.limits.iter().find(|limit| limit.id == id)?;
                return Some(limit.known.name.clone());
            }
            Obstacle::Hold => match self.hold.cause(now)? {
                HoldCause::RetryAfter => "provider:retry-after",
                HoldCause::Exhausted => "provider:exhausted",
                HoldCause::Unpaid => "provider:unpaid",
            },
        };
        LimitName::new(name).ok()
    }

    /// Explains the wait of a call with this charge: for each limit that has a cap, its cap and use, the units of the
    /// waiting calls `ahead`, and how long that limit alone would delay the call.
    pub(crate) fn explain(
        &self,
        now: Time,
        policy: &Policy,
        charge: &Charge,
        ahead: &Sums,
    ) -> Vec<LimitAhead> {
        let explain = |limit: &Followed| {
            let earliest =
                (limit.meter).earliest(now, policy, charge, &ahead.units, Spacing::Refill);
            LimitAhead {
                name: limit.known.name.clone(),
                dimension: limit.known.dimension.clone(),
                cap: limit.meter.rates().0,
                used: limit.meter.used(now),
                lent: 0,
                ahead: at(&ahead.units, limit.index),
                cost: at(&charge.units, limit.index),
                earliest_in: earliest.since(now),
            }
        };
        self.bounded().map(explain).collect()
    }
}

impl Followed {
    fn view(&self, now: Time, context: Context<'_>) -> FollowedLimit {
        let (cap, pace, bound) = self.rates(context);
        FollowedLimit {
            name: self.known.name.clone(),
            dimension: self.known.dimension.clone(),
            per: self.known.per,
            window: self.known.window.unwrap_or(self.read_as.0),
            reported: self.reported.limit,
            outside: self.reported.outside,
            found: self.search.found,
            cap,
            pace,
            used: self.meter.used(now),
            bound,
        }
    }
}
