//! Plans the reports that give each account the use that it had at the start of the recording.
//!
//! What an account has now, less what the recording charged, is use from before the start that *stays* throughout. A sliding
//! limit also had use that *expired* meanwhile. That is assumed to have gone when the recorded calls came, as it does in a full
//! limit, and at no higher rate than the use that stays was made. So no account gets more than it has now.
//!
//! A report counts in every limit of its dimension. The narrowest accounts are therefore filled first, with reports that are
//! too old for shorter limits, and wider ones get only what they still lack, from a caller that no real call shares an
//! account with.

use super::balances::Balance;
use super::counter::Counter;
use crate::ReplayError;
use crate::demand::{Demand, priced};
use crate::limits::{LEAD_IN_MAX, SECOND};
use crate::present::AccountKey;
use crate::record::event::Caller;
use crate::world::World;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{LeanSort as _, Tree as _};
use weir_admission::limits::{LABELS_MAX, UNITS_MAX};
use weir_admission::{
    Amounts, LabelName, LabelValue, Labels, LimitName, Micros, Policy, PriorityName, ScopedKind,
    TenantName,
};

/// Steps in which use expires during a recording. The step with this number has the use that stays.
const STEPS: u64 = 64;
/// Reports over which the use that stays in a sliding limit is spread, so that a shorter one does not inherit all of it.
const SPREAD: u64 = 8;
/// A tenant, and a value of a label, that no call has.
const STRANGER: &str = "\u{a0}earlier use";

pub(super) struct Report {
    pub(super) at: Micros,
    pub(super) caller: Caller,
    pub(super) units: Amounts,
}

pub(super) struct Plan {
    /// The reports to make, in the order of their times.
    pub(super) reports: Vec<Report>,
    pub(super) unknown: Vec<LimitName>,
    /// What the accounts of fixed windows should have at the start.
    pub(super) balances: Vec<Balance>,
}

/// Units by account and step.
type Steps = BTreeMap<(AccountKey, u64), u64>;

struct Planner<'a> {
    demand: &'a Demand,
    policy: &'a Policy,
    counters: &'a [Counter<'a>],
    /// The use that each counter still lacks.
    lacks: Vec<Steps>,
    reports: Vec<Report>,
}

pub(super) fn plan(
    world: &World<'_>,
    demand: &Demand,
    must_stop: &dyn Fn() -> bool,
) -> Result<Plan, ReplayError> {
    let (policy, counters) = (&world.present.policy, Counter::all(world, demand));
    let go_on = || (!must_stop()).then_some(()).ok_or(ReplayError::Stopped);
    let charges = charges(demand, policy);
    let mut planner = Planner {
        demand,
        policy,
        counters: &counters,
        lacks: Vec::new(),
        reports: Vec::new(),
    };
    for counter in &counters {
        go_on()?;
        planner
            .lacks
            .push(use_at_start(world, demand, counter, &charges));
    }
    let balances = planner.balances(world);
    for position in 0..counters.len() {
        while let Some(((account, step), units)) = planner.lacks[position].pop_first() {
            go_on()?;
            planner.fill(position, &account, step, units);
        }
    }
    planner.reports.lean_sort_by_key(|it| it.at);
    // The present tells nothing about these, and the lead-in is too short for them.
    let is_unknown = |it: &&Counter<'_>| {
        let lasts_until = match it.kind {
            ScopedKind::Fixed => it.from + it.per,
            ScopedKind::Sliding | ScopedKind::Bucket | ScopedKind::Slots => demand.start + it.per,
        };
        // A recording that begins in a pause says nothing of the earlier part of a long period, such as a day that ends in it.
        let is_long = !demand.is_new && it.per > LEAD_IN_MAX && it.from < demand.recorded_from;
        (demand.cut.is_some() || is_long)
            && it.from_at_end > demand.start
            && lasts_until > demand.compared_from
    };
    let unknown = counters.iter().filter(is_unknown);
    Ok(Plan {
        unknown: unknown.map(|it| it.name.clone()).collect(),
        reports: planner.reports,
        balances,
    })
}

/// The charges in the recording: the start, the caller and the units of each call.
fn charges(demand: &Demand, policy: &Policy) -> Vec<(Micros, usize, Amounts)> {
    let calls = demand.calls.iter().zip(&demand.observed);
    let granted = calls.filter_map(|(call, fate)| {
        let of = (call, &demand.callers[call.caller]);
        Some((
            fate.start()?,
            call.charged_as,
            fate.units(demand.end, of, policy),
        ))
    });
    let ungated = demand.ungated.iter().map(|it| {
        let units = priced(it.known_use(), &demand.callers[it.caller], policy);
        (it.at, it.caller, units)
    });
    granted.chain(ungated).collect()
}

impl Counter<'_> {
    /// The time over which the limit's use from before the start expires during the recording.
    fn expires_over(&self, demand: &Demand) -> Micros {
        match self.kind {
            ScopedKind::Sliding => self.per.min(demand.end - demand.start),
            ScopedKind::Fixed | ScopedKind::Bucket | ScopedKind::Slots => 0,
        }
    }

    /// The step of use that expires this long after the start.
    fn step_of(&self, after: Micros, demand: &Demand) -> u64 {
        let step = (after * STEPS).checked_div(self.expires_over(demand));
        step.unwrap_or(STEPS).min(STEPS)
    }
}

fn use_at_start(
    world: &World<'_>,
    demand: &Demand,
    counter: &Counter<'_>,
    charges: &[(Micros, usize, Amounts)],
) -> Steps {
    let is_told_by_present = counter.from_at_end <= demand.start;
    let is_sliding = counter.kind == ScopedKind::Sliding;
    if !(is_told_by_present || is_sliding && demand.cut.is_some()) {
        return Steps::new();
    }
    let (mut charged, mut sums) = (Steps::new(), BTreeMap::<AccountKey, u64>::new());
    for (start, caller, units) in charges {
        let account = counter.account(&demand.callers[*caller]);
        if let Some((account, units)) = account.zip(units.get(counter.dimension)) {
            let step = counter.step_of(start.saturating_sub(demand.start), demand);
            *charged.entry((account.clone(), step)).or_default() += units;
            *sums.entry(account).or_default() += units;
        }
    }
    charged.retain(|(_, step), _| *step < STEPS);
    if !is_told_by_present {
        // The period before is taken to have been like the first one.
        return charged;
    }
    let (span, mut steps) = (demand.end - demand.start, Steps::new());
    for (account, now) in world
        .present
        .accounts
        .get(counter.name)
        .into_iter()
        .flatten()
    {
        let sum = sums.get(account).copied().unwrap_or(0);
        let refill = scaled(now.cap, span, counter.per);
        // A bucket that lacks less than its refill may have been full in between, which has wiped out its past.
        let is_refilled = counter.kind == ScopedKind::Bucket && now.used > refill;
        let used = now
            .used
            .saturating_add(if is_refilled { refill } else { 0 });
        // Reports can raise a use without bound, but no cap is higher than this.
        let stays = used.saturating_sub(sum).min(UNITS_MAX);
        steps.insert((account.clone(), STEPS), stays);
        let expired = scaled(stays, span, counter.per.saturating_sub(span)).min(sum);
        let own = charged.range((account.clone(), 0)..(account.clone(), STEPS));
        steps.extend(own.map(|(key, units)| (key.clone(), scaled(*units, expired, sum))));
    }
    steps.retain(|_, units| *units > 0);
    steps
}

fn scaled(units: u64, times: u64, over: u64) -> u64 {
    let scaled = u128::from(units) * u128::from(times) / u128::from(over.max(1));
    scaled.min(UNITS_MAX.into()) as u64
}

impl Planner<'_> {
    /// The accounts of the fixed windows that last through the recording. No report must have been planned yet.
    fn balances(&self, world: &World<'_>) -> Vec<Balance> {
        let mut balances = Vec::new();
        for (counter, lacks) in self.counters.iter().zip(&self.lacks) {
            let lasts =
                counter.kind == ScopedKind::Fixed && counter.from_at_end <= self.demand.start;
            let accounts = world.present.accounts.get(counter.name).filter(|_| lasts);
            balances.extend(accounts.into_iter().flatten().filter_map(|(account, now)| {
                Some(Balance {
                    limit: counter.name.clone(),
                    caller: self.caller(counter, account, None)?,
                    cap: now.cap,
                    used: lacks.get(&(account.clone(), STEPS)).copied().unwrap_or(0),
                })
            }));
        }
        balances
    }

    /// Gives an account of the counter at this position the units of one step.
    fn fill(&mut self, position: usize, account: &AccountKey, step: u64, mut units: u64) {
        let (counter, demand) = (&self.counters[position], self.demand);
        let over = counter.expires_over(demand);
        if step < STEPS {
            let at = counter.from + (over * step).div_ceil(STEPS);
            return self.split(position, account, at, units);
        }
        // A part of it is also the use of wider limits with shorter periods, and has to lie within those.
        let counters = self.counters;
        let is_shorter =
            |it: &Counter<'_>| it.dimension == counter.dimension && it.from > counter.from;
        let mut shorter =
            Vec::from_iter((position + 1..counters.len()).filter(|it| is_shorter(&counters[*it])));
        shorter.lean_sort_by_key(|it| Reverse(counters[*it].from));
        for other in shorter {
            let Some(caller) = self.caller(counter, account, counters[other].only) else {
                continue;
            };
            let (first, length) = self.time_to_stay(&counters[other]);
            let mut filled = counters[..position].iter().filter(|it| is_shorter(it));
            if filled.all(|it| it.from >= first + length || it.account(&caller).is_none()) {
                let lacks = self
                    .lack_of(other, &caller, first + length)
                    .map_or(0, |it| *it)
                    .min(units);
                self.spread(position, account, &counters[other], lacks);
                units -= lacks;
            }
        }
        self.spread(position, account, counter, units);
    }

    /// The beginning and the length of the time whose use stays in a counter, and counts in no shorter one.
    fn time_to_stay(&self, counter: &Counter<'_>) -> (Micros, Micros) {
        let first = counter.from + counter.expires_over(self.demand);
        let alike = self
            .counters
            .iter()
            .filter(|it| it.dimension == counter.dimension);
        let shorter = alike.map(|it| it.from.saturating_sub(SECOND));
        let shorter = shorter.filter(|it| *it > first);
        (
            first,
            shorter
                .min()
                .unwrap_or(self.demand.start)
                .saturating_sub(first),
        )
    }

    /// Gives an account units at times at which they stay in the counter `within`.
    fn spread(&mut self, position: usize, account: &AccountKey, within: &Counter<'_>, units: u64) {
        let (first, length) = self.time_to_stay(within);
        match within.kind {
            _ if units == 0 => {}
            ScopedKind::Sliding => {
                for part in 0..SPREAD {
                    let at = first + length * (2 * part + 1) / (2 * SPREAD);
                    let share = units * (part + 1) / SPREAD - units * part / SPREAD;
                    self.split(position, account, at, share);
                }
            }
            ScopedKind::Fixed => self.split(position, account, first + length / 2, units),
            ScopedKind::Bucket | ScopedKind::Slots => {
                self.split(position, account, first + length, units);
            }
        }
    }

    /// Reports units, first as calls that a later limit with `only` lacks too. Else their sum would be counted twice.
    fn split(&mut self, position: usize, account: &AccountKey, at: Micros, mut units: u64) {
        let counters = self.counters;
        let counter = &counters[position];
        for (other, lacking) in counters.iter().enumerate().skip(position + 1) {
            let is_free = |label| counter.only.is_none_or(|it| it.0 != label);
            let only = lacking
                .only
                .filter(|it| is_free(it.0) && lacking.dimension == counter.dimension);
            let caller = only.and_then(|it| self.caller(counter, account, Some(it)));
            let Some(caller) = caller else { continue };
            let lacks = self
                .lack_of(other, &caller, at)
                .map_or(0, |it| *it)
                .min(units);
            self.report(position, caller, at, lacks);
            units -= lacks;
        }
        if let Some(caller) = self.caller(counter, account, None) {
            self.report(position, caller, at, units);
        }
    }

    fn lack_of(&mut self, position: usize, caller: &Caller, at: Micros) -> Option<&mut u64> {
        let counter = &self.counters[position];
        let step = counter.step_of(at.checked_sub(counter.from)?, self.demand);
        self.lacks[position].get_mut(&(counter.account(caller)?, step))
    }

    fn report(&mut self, position: usize, caller: Caller, at: Micros, units: u64) {
        let dimension = self.counters[position].dimension;
        let amounts = Amounts::new(vec![(dimension.clone(), units.min(UNITS_MAX))]);
        let Some(amounts) = amounts.ok().filter(|_| units > 0) else {
            return;
        };
        for other in position + 1..self.counters.len() {
            if self.counters[other].dimension == dimension
                && let Some(lacks) = self.lack_of(other, &caller, at)
            {
                *lacks = lacks.saturating_sub(units);
            }
        }
        self.reports.push(Report {
            at,
            caller,
            units: amounts,
        });
    }

    /// A caller that counts in this account and is selected by `also`, and that counts in as few others as can be.
    fn caller(
        &self,
        counter: &Counter<'_>,
        (tenant, value): &AccountKey,
        also: Option<(&LabelName, &BTreeSet<LabelValue>)>,
    ) -> Option<Caller> {
        let stranger = LabelValue::new(STRANGER).ok()?;
        let others = self.counters.iter().filter_map(Counter::label);
        let mut labels = BTreeMap::of(others.take(LABELS_MAX - 3).map(|it| (it, &stranger)));
        let is_selected = |priority: &PriorityName| {
            let mut selectors = self.counters.iter().filter_map(|it| it.only);
            selectors
                .any(|it| it.0.as_str() == LabelName::PRIORITY && it.1.contains(priority.as_str()))
        };
        let priorities = self.policy.priorities.iter().map(|it| &it.name);
        let mut priority = priorities.min_by_key(|it| is_selected(it))?.clone();
        for (label, values) in also.into_iter().chain(counter.only) {
            match label.as_str() {
                LabelName::PRIORITY => {
                    priority = PriorityName::new(values.first()?.as_str()).ok()?
                }
                _ => _ = labels.insert(label, values.first()?),
            }
        }
        match (counter.label(), value) {
            (Some(label), Some(value)) => _ = labels.insert(label, value),
            (Some(label), None) => _ = labels.remove(label),
            (None, _) => {}
        }
        let labels = labels
            .into_iter()
            .map(|(name, value)| (name.clone(), value.clone()));
        Some(Caller {
            tenant: tenant.clone().or_else(|| TenantName::new(STRANGER).ok())?,
            priority,
            labels: Labels::new(labels.collect())?,
        })
    }
}
