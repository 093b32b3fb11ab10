//! Builds the state that a target had when its recording began.
//!
//! The leader keeps no copy of that state, which may have a million accounts. So a new one is given a past, with ordinary
//! operations:
//!
//! 1. Months before the start, some of the recorded calls teach the estimates. Their use has long expired by then.
//! 2. Reports bring each account to the use that it had (`earlier_use`), by what it has now.
//! 3. Additions give fixed windows their top-ups, and make up for what reports miss (`balances`).
//! 4. A call for each model learns the limits that the target now follows (`provider`).
//!
//! What this cannot know, such as the queue and the calls that were running, the lead-in of a replay makes up for.

mod balances;
mod counter;
mod earlier_use;
mod provider;

pub(crate) use self::provider::{Provider, is_open};

use crate::demand::Demand;
use crate::limits::{DAY, SECOND, WARM_UP_CALLS};
use crate::record::event::{Caller, Ending, Wish};
use crate::world::World;
use crate::{Present, ReplayError};
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::{DIMENSIONS_MAX, LIMITS_MAX, SHARE_MAX, UNITS_MAX};
use weir_admission::{
    AdmitOutcome, CallOutcome, DimensionName, EnforcedBy, InitialUse, Limit, LimitName, Micros,
    Outcome, Policy, Response, WorkerOutcome,
};

/// Time between two calls of the warm-up: enough for most limits to have room again.
const WARM_UP_PAUSE: Micros = 300 * SECOND;
/// The time before the start in which a followed cap doubles each second, until it is what the provider reports.
const PROVIDER_LEAD: Micros = 20 * SECOND;

const _: () = assert!(WARM_UP_CALLS as u64 * 3 * WARM_UP_PAUSE < 2 * DAY);

pub(crate) struct Start<'a> {
    pub(crate) world: World<'a>,
    pub(crate) provider: Provider,
    /// The limits whose use at the start is unknown, and matters after the lead-in.
    pub(crate) unknown: Vec<LimitName>,
}

/// The state just before the first call, under the policy in force.
pub(crate) fn build<'a>(
    demand: &Demand,
    present: &'a Present,
    must_stop: &dyn Fn() -> bool,
) -> Result<Start<'a>, ReplayError> {
    let mut world = World::new(present, demand.end)?;
    let (policy, provider) = (&present.policy, Provider::of(demand, present));
    world.advance(demand.start - 100 * DAY);
    remember_dimensions(&mut world, demand)?;
    world.put(policy.clone())?;
    world.set_terms(policy);
    let mut unknown = Vec::new();
    let lead = if policy.provider.is_some() {
        PROVIDER_LEAD
    } else {
        1
    };
    let plan = earlier_use::plan(&world, demand, must_stop)?;
    if !demand.is_new {
        warm_up(&mut world, demand, &provider);
        world.advance(demand.start - 64 * DAY);
        world.put(for_reports(policy))?;
        for report in plan.reports {
            if must_stop() {
                return Err(ReplayError::Stopped);
            }
            world.advance(report.at.min(demand.start - lead));
            world.report(&report.caller, report.units);
        }
        unknown = plan.unknown;
    }
    world.advance(demand.start - lead);
    world.put(policy.clone())?;
    for balance in &plan.balances {
        if must_stop() {
            return Err(ReplayError::Stopped);
        }
        balance.establish(&mut world);
    }
    provider.introduce(&mut world, demand);
    Ok(Start {
        world,
        provider,
        unknown,
    })
}

/// Lets a call start and takes it back. A policy that is put afterwards then finds a target in use, as a real one would, and
/// its new limits assume their `initial_use`.
pub(crate) fn touch(world: &mut World<'_>, demand: &Demand) {
    let mut calls = demand.calls.iter().zip(&demand.observed);
    if let Some((call, _)) = calls.find(|(_, fate)| fate.start().is_some()) {
        let (id, caller) = ((world.unused_id(), 1), &demand.callers[call.caller]);
        world.apply(world.ask_of(id, caller, &call.wish));
        world.cancel(id, caller);
    }
}

/// Calls may go on naming a dimension whose limits were removed.
fn remember_dimensions(world: &mut World<'_>, demand: &Demand) -> Result<(), ReplayError> {
    let policy = &world.present.policy;
    let known = policy.dimensions();
    let calls = demand.calls.iter().filter(|it| !it.is_refused);
    let named = calls.flat_map(|it| it.wish.cost.iter().chain(it.wish.cost_max.iter()));
    let former: BTreeSet<_> = named
        .map(|it| it.0)
        .filter(|it| !known.contains(it))
        .into_tree();
    for some in Vec::from_iter(former).chunks(DIMENSIONS_MAX) {
        let limits = boundless(some.iter().copied()).collect();
        world.put(Policy::new(limits, policy.priorities.clone()))?;
    }
    Ok(())
}

/// Limits that only make their dimensions known.
fn boundless<'a>(of: impl Iterator<Item = &'a DimensionName>) -> impl Iterator<Item = Limit> {
    of.enumerate().filter_map(|(number, dimension)| {
        let name = LimitName::new(&format!("\u{a0}boundless {number}")).ok()?;
        Some(Limit {
            enforced_by: EnforcedBy::Us,
            initial_use: InitialUse::Empty,
            ..Limit::new(name, dimension.clone(), UNITS_MAX, SECOND)
        })
    })
}

/// A copy of a policy without prices and provider, so that a report can name money, and counts for nothing that it does
/// not name.
fn for_reports(policy: &Policy) -> Policy {
    let mut plain = Policy {
        prices: Default::default(),
        price_details: Default::default(),
        price_aliases: Default::default(),
        use_stated_cost: false,
        ledger_label: None,
        provider: None,
        provider_limits: Vec::new(),
        upstreams: Vec::new(),
        affinity_wait: weir_admission::limits::AFFINITY_WAIT_DEFAULT,
        share: SHARE_MAX,
        slow_after: None,
        ..policy.clone()
    };
    // What was learned of a dimension is forgotten when a policy lacks it.
    let lacking = &policy.dimensions() - &plain.dimensions();
    plain.limits.extend(boundless(lacking.iter()));
    plain.limits.truncate(LIMITS_MAX);
    plain
}

fn warm_up(world: &mut World<'_>, demand: &Demand, provider: &Provider) {
    let calls = demand.calls.iter().zip(&demand.observed);
    let served = calls.filter_map(|(call, fate)| {
        let ending = call.ending.as_ref().filter(|_| fate.released.is_some())?;
        (ending.outcome == CallOutcome::Ok).then_some((call, ending, &fate.upstream))
    });
    let served = Vec::from_iter(served);
    for (call, ending, upstream) in served
        .iter()
        .step_by(served.len().div_ceil(WARM_UP_CALLS).max(1))
    {
        world.advance(world.now + WARM_UP_PAUSE);
        let mut wish = call.wish.clone();
        if let Some(routing) = &mut wish.routing {
            // The response is that of the upstream which has really served the call.
            routing.upstreams = upstream.iter().cloned().collect();
        }
        let end = (
            call.lasts,
            *ending,
            provider.response(call.charged_as, ending),
        );
        serve(world, &demand.callers[call.caller], &wish, end);
    }
}

/// Makes a call outside the recording, if it can start at once, and ends it after its duration.
fn serve(
    world: &mut World<'_>,
    caller: &Caller,
    wish: &Wish,
    (lasts, ending, response): (Micros, &Ending, Option<Response>),
) {
    let id = (world.unused_id(), 1);
    let outcome = world.apply(world.ask_of(id, caller, wish));
    if let Some(Outcome::Worker(WorkerOutcome::Admit(AdmitOutcome::Admitted(admitted)))) = outcome
        && let Some(grant) = admitted.grant
    {
        world.advance(world.now + lasts.min(WARM_UP_PAUSE));
        world.release(grant, ending, response);
    } else {
        world.cancel(id, caller);
    }
}
