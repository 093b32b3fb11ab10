//! The highest use of each limit during a replay.

use crate::limits::SECOND;
use crate::record::event::Caller;
use crate::start::is_open;
use crate::world::World;
use std::collections::BTreeMap;
use weir_admission::{DimensionName, LimitName, Micros, Policy, Stamp};

/// The limits of a provider are looked at this often: a view of all its accounts costs as much as many asks.
const PROVIDER_EVERY: Micros = SECOND / 4;

/// What one limit did in a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitResult {
    /// The limit's name.
    pub name: LimitName,
    /// The dimension that the limit counts.
    pub dimension: DimensionName,
    /// The cap in units of the account that came nearest to its cap.
    pub cap: u64,
    /// The highest use of that account.
    pub peak: u64,
    /// Calls that the limit deferred or rejected.
    pub held: u64,
}

#[derive(Default)]
pub(crate) struct Peaks {
    /// The policy's limits in its order, and then the provider's.
    limits: Vec<LimitResult>,
    positions: BTreeMap<LimitName, usize>,
    /// The latest start so far. Use counts from its grant on, so only from then on is it that of one period.
    latest: Micros,
    provider_due: Micros,
}

impl Peaks {
    pub(crate) fn new(policy: &Policy) -> Peaks {
        let mut peaks = Peaks::default();
        let plain = policy
            .limits
            .iter()
            .map(|it| (&it.name, &it.dimension, it.cap));
        let scoped = policy
            .scoped_limits
            .iter()
            .map(|it| (&it.name, &it.dimension, it.cap));
        for (name, dimension, cap) in plain.chain(scoped) {
            peaks.note(name, dimension, (0, cap));
        }
        peaks
    }

    /// Looks at the accounts of a caller, as they will be `at` a time that is near.
    pub(crate) fn look(&mut self, world: &World<'_>, caller: &Caller, at: Micros) {
        self.latest = self.latest.max(at);
        let (state, stamp) = (&world.state, Stamp::from_micros(self.latest));
        let priority = Some(&caller.priority);
        let quota = state.quota(
            world.target(),
            &caller.tenant,
            priority,
            &caller.labels,
            stamp,
        );
        for left in quota.iter().flat_map(|it| &it.limits) {
            self.note(&left.name, &left.dimension, (left.used, left.cap));
        }
        if at < self.provider_due {
            return;
        }
        self.provider_due = at + PROVIDER_EVERY;
        let Some(view) = state.borrowed_view(world.target(), stamp) else {
            return;
        };
        let followed = view.provider_accounts.iter().flat_map(|it| &it.limits);
        for limit in followed.filter(|it| !is_open(it)) {
            self.note(&limit.name, &limit.dimension, (limit.used, limit.cap));
        }
    }

    fn note(&mut self, name: &LimitName, dimension: &DimensionName, (used, cap): (u64, u64)) {
        let Some(&position) = self.positions.get(name) else {
            self.positions.insert(name.clone(), self.limits.len());
            return self.limits.push(LimitResult {
                name: name.clone(),
                dimension: dimension.clone(),
                cap,
                peak: used,
                held: 0,
            });
        };
        let known = &mut self.limits[position];
        if u128::from(used) * u128::from(known.cap.max(1))
            > u128::from(known.peak) * u128::from(cap)
        {
            (known.peak, known.cap) = (used, cap);
        }
    }

    /// All limits, with the calls that each has `held`.
    pub(crate) fn results(mut self, held: &BTreeMap<&LimitName, u64>) -> Vec<LimitResult> {
        for limit in &mut self.limits {
            limit.held = held.get(&limit.name).copied().unwrap_or(0);
        }
        self.limits
    }
}
