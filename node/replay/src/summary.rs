//! Counts what became of calls, in the same way for a replay and for what was observed.

use crate::LimitResult;
use crate::demand::{Decision, Demand, Fate};
use crate::limits::TENANTS_MAX;
use crate::peaks::Peaks;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{LeanSort as _, Tree as _};
use weir_admission::{DimensionName, LabelName, LabelValue, LimitName, Micros, Policy, TenantName};

/// What became of the calls under one policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// All calls.
    pub all: Calls,
    /// The priorities of the policy in its order, and then others that calls named.
    pub priorities: Vec<Calls>,
    /// Up to [`TENANTS_MAX`] tenants, those for which the proposed policy changes most first.
    pub tenants: Vec<Calls>,
    /// What each limit did in the replay; empty in the summary of what was observed.
    pub limits: Vec<LimitResult>,
    /// The units of the admitted calls.
    pub used: BTreeMap<DimensionName, u64>,
    /// What each upstream of the policy has served, in the policy's order.
    pub upstreams: Vec<UpstreamResult>,
}

/// The calls that have got a grant for one upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpstreamResult {
    /// Their number and their waits, under the upstream's name.
    pub calls: Calls,
    /// Their units.
    pub used: BTreeMap<DimensionName, u64>,
}

/// What became of some calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Calls {
    /// The priority, the tenant or the upstream of these calls; empty for all calls.
    pub name: String,
    /// The number of calls: the sum of `admitted`, `rejected`, `given_up` and `waiting`.
    pub calls: u64,
    /// Calls that got a grant.
    pub admitted: u64,
    /// Calls that were rejected or refused.
    pub rejected: u64,
    /// Calls whose callers stopped waiting.
    pub given_up: u64,
    /// Calls that still waited at the end.
    pub waiting: u64,
    /// Calls that were deferred at least once.
    pub deferred: u64,
    /// The median time from the first ask to the start, over admitted and waiting calls.
    pub wait_p50: Micros,
    /// The 95th percentile of the time from the first ask to the start, over admitted and waiting calls.
    pub wait_p95: Micros,
    /// The limit that deferred or rejected most of these calls.
    pub limit: Option<LimitName>,
}

/// The calls that are compared, and the time up to which they are.
pub(crate) struct Scope<'a> {
    demand: &'a Demand,
    pub(crate) end: Micros,
    /// Positions in the demand, in order.
    pub(crate) calls: Vec<usize>,
    by_tenant: BTreeMap<&'a TenantName, Vec<usize>>,
    by_priority: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Scope<'a> {
    /// The calls that arrived after the lead-in, or that really still waited then.
    pub(crate) fn new(demand: &'a Demand, end: Micros) -> Scope<'a> {
        let mut scope = Scope {
            demand,
            end,
            calls: Vec::new(),
            by_tenant: BTreeMap::new(),
            by_priority: BTreeMap::new(),
        };
        for (position, (call, fate)) in demand.calls.iter().zip(&demand.observed).enumerate() {
            let decided = fate.decided.as_ref().map_or(Micros::MAX, |it| it.0);
            if call.arrival <= end && decided >= demand.compared_from {
                let caller = &demand.callers[call.caller];
                let of_tenant = scope.by_tenant.entry(&caller.tenant).or_default();
                let of_priority = scope
                    .by_priority
                    .entry(caller.priority.as_str())
                    .or_default();
                for list in [&mut scope.calls, of_tenant, of_priority] {
                    list.push(position);
                }
            }
        }
        scope
    }

    /// The tenants that fare most differently in two replays: in their admitted calls, or else in their waits.
    pub(crate) fn most_changed(&self, current: &[Fate], proposed: &[Fate]) -> Vec<&'a TenantName> {
        let change = |calls: &[usize]| {
            let (old, new) = (
                self.count("", calls, current),
                self.count("", calls, proposed),
            );
            let waits = old.wait_p95.abs_diff(new.wait_p95);
            Reverse((old.admitted.abs_diff(new.admitted), waits, calls.len()))
        };
        let tenants = self
            .by_tenant
            .iter()
            .map(|(tenant, calls)| (change(calls), *tenant));
        let tenants = BTreeSet::of(tenants).into_iter();
        tenants.take(TENANTS_MAX).map(|it| it.1).collect()
    }

    pub(crate) fn summary(
        &self,
        (fates, peaks): (&[Fate], Option<Peaks>),
        policy: &Policy,
        tenants: &[&TenantName],
    ) -> Summary {
        let own = Vec::from_iter(policy.priorities.iter().map(|it| it.name.as_str()));
        let mut others = Vec::from_iter(self.by_priority.iter().filter(|it| !own.contains(it.0)));
        // Refused calls can name any number of priorities.
        others.lean_sort_by_key(|(_, calls)| Reverse(calls.len()));
        others.truncate(weir_admission::limits::PRIORITIES_MAX);
        let names = own.iter().copied().chain(others.iter().map(|it| *it.0));
        let of_priority = |name| {
            let calls = self.by_priority.get(name).map(Vec::as_slice);
            self.count(name, calls.unwrap_or_default(), fates)
        };
        let of_tenant =
            |it: &&TenantName| Some(self.count(it.as_str(), self.by_tenant.get(it)?, fates));
        let held = self.held(&self.calls, fates);
        Summary {
            all: self.count("", &self.calls, fates),
            priorities: names.map(of_priority).collect(),
            tenants: tenants.iter().filter_map(of_tenant).collect(),
            limits: peaks.map(|it| it.results(&held)).unwrap_or_default(),
            used: self.used(&self.calls, fates, policy),
            upstreams: self.upstreams(fates, policy),
        }
    }

    /// A call counts for the upstream of its grant, or if it is not routed, for the one that its label `provider` names.
    fn upstreams(&self, fates: &[Fate], policy: &Policy) -> Vec<UpstreamResult> {
        let mut served = BTreeMap::<&LabelValue, Vec<usize>>::new();
        for &position in &self.calls {
            let fate = &fates[position];
            let labels = &self.demand.callers[self.demand.calls[position].caller].labels;
            let name = fate.upstream.as_ref().or(labels.named(LabelName::PROVIDER));
            if let (Some(name), Some(Decision::Admitted { .. })) = (name, self.decision(fate)) {
                served.entry(name).or_default().push(position);
            }
        }
        Vec::from_iter(policy.upstreams.iter().map(|upstream| {
            let calls = served.get(&upstream.name).map(Vec::as_slice);
            let calls = calls.unwrap_or_default();
            UpstreamResult {
                calls: self.count(upstream.name.as_str(), calls, fates),
                used: self.used(calls, fates, policy),
            }
        }))
    }

    fn decision<'f>(&self, fate: &'f Fate) -> Option<&'f Decision> {
        let (at, decision) = fate.decided.as_ref()?;
        (*at <= self.end).then_some(decision)
    }

    fn count(&self, name: &str, positions: &[usize], fates: &[Fate]) -> Calls {
        let mut calls = Calls {
            name: name.to_owned(),
            ..Calls::default()
        };
        let mut waits = Vec::new();
        for &position in positions {
            let (fate, call) = (&fates[position], &self.demand.calls[position]);
            let all = u64::from(call.count());
            // Prepaid calls may have got a grant for only some of them.
            let granted = u64::from(fate.granted).min(all) * u64::from(fate.start().is_none());
            (calls.calls, calls.admitted) = (calls.calls + all, calls.admitted + granted);
            let (count, until) = match self.decision(fate) {
                Some(Decision::Admitted { start, .. }) => (&mut calls.admitted, Some(*start)),
                Some(Decision::Rejected) => (&mut calls.rejected, None),
                Some(Decision::GivenUp) => (&mut calls.given_up, None),
                None => (&mut calls.waiting, Some(self.end)),
            };
            *count += all - granted;
            calls.deferred += all * u64::from(fate.was_deferred);
            waits.extend(until.map(|it| (it.saturating_sub(call.arrival), all - granted)));
        }
        waits.sort_unstable();
        let percentile = |percent: u64| {
            let (rank, mut seen) = (
                (waits.iter().map(|it| it.1).sum::<u64>() * percent).div_ceil(100),
                0,
            );
            let found = waits.iter().find(|(_, calls)| {
                seen += calls;
                seen >= rank
            });
            found.map_or(0, |it| it.0)
        };
        let most = self
            .held(positions, fates)
            .into_iter()
            .rev()
            .max_by_key(|it| it.1);
        Calls {
            wait_p50: percentile(50),
            wait_p95: percentile(95),
            limit: most.map(|it| it.0.clone()),
            ..calls
        }
    }

    fn used(
        &self,
        positions: &[usize],
        fates: &[Fate],
        policy: &Policy,
    ) -> BTreeMap<DimensionName, u64> {
        let mut used = BTreeMap::of(policy.dimensions().into_iter().map(|it| (it, 0_u64)));
        for &position in positions
            .iter()
            .filter(|it| self.decision(&fates[**it]).is_some())
        {
            let call = &self.demand.calls[position];
            let of = (call, &self.demand.callers[call.caller]);
            for (dimension, units) in fates[position].units(self.end, of, policy).iter() {
                if let Some(sum) = used.get_mut(dimension) {
                    *sum = sum.saturating_add(units);
                }
            }
        }
        used
    }

    /// The number of these calls that each limit has held.
    fn held<'f>(&self, positions: &[usize], fates: &'f [Fate]) -> BTreeMap<&'f LimitName, u64> {
        let mut held = BTreeMap::new();
        for &position in positions {
            if let Some(limit) = fates[position].limit() {
                *held.entry(limit).or_default() += u64::from(self.demand.calls[position].count());
            }
        }
        held
    }
}
