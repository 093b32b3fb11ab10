//! Runs both replays side by side.

use crate::limits::STEPS_MAX;
use crate::run::Run;
use crate::summary::Scope;
use crate::{Demand, Present, Summary, notes, start};
use std::fmt;
use weir_admission::{Micros, Policy};

/// What happened to a target's recent calls, and what would have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// The version of the policy in force.
    pub version: u64,
    /// The calls that are compared. Without any, the summaries are empty.
    pub calls: u64,
    /// The time over which the calls are compared.
    pub span: Micros,
    /// The summary of what really happened.
    pub observed: Summary,
    /// The replay under the policy in force.
    pub current: Summary,
    /// The replay under the other policy.
    pub proposed: Summary,
    /// Sentences on what limits the comparison.
    pub notes: Vec<String>,
}

/// Why there is no comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplayError {
    /// The replay had to stop before any call was compared.
    Stopped,
    /// The rules did not accept a step, such as an invalid policy.
    Broken(String),
}

impl ReplayError {
    pub(crate) fn broken(cause: impl fmt::Debug) -> ReplayError {
        ReplayError::Broken(format!("{cause:?}"))
    }
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReplayError::Stopped => write!(f, "the replay ran out of time before its first call"),
            ReplayError::Broken(cause) => write!(f, "the replay failed: {cause}"),
        }
    }
}

impl std::error::Error for ReplayError {}

/// Replays a demand under the policy in force and under a `proposed` one.
///
/// After [`STEPS_MAX`] steps, or once `must_stop` says so, both replays end at the time that they have reached, and the
/// comparison covers only the calls before it.
///
/// # Errors
/// It had to stop before the first call, or the policy is invalid.
pub fn compare(
    demand: &Demand,
    present: &Present,
    proposed: &Policy,
    must_stop: &dyn Fn() -> bool,
) -> Result<Comparison, ReplayError> {
    let without_calls = || Comparison {
        version: present.version,
        notes: vec![notes::without_calls(demand)],
        ..Comparison::default()
    };
    if demand.calls.is_empty() {
        return Ok(without_calls());
    }
    let start = start::build(demand, present, must_stop)?;
    let lost_credit = start.world.state.lost_credit(&present.target, proposed);
    let run = |world, policy| Run::new(demand, &start.provider, world, policy);
    let mut runs = [
        run(start.world.copy()?, &present.policy),
        run(start.world, proposed),
    ];
    let end = run_together(&mut runs, must_stop)?.unwrap_or(demand.end);
    let scope = Scope::new(demand, end);
    if end < demand.compared_from || (scope.calls.is_empty() && end < demand.end) {
        return Err(ReplayError::Stopped);
    }
    if scope.calls.is_empty() {
        return Ok(without_calls());
    }
    let [old, new] = runs;
    let tenants = scope.most_changed(&old.fates, &new.fates);
    let mut comparison = Comparison {
        version: present.version,
        calls: scope
            .calls
            .iter()
            .map(|it| u64::from(demand.calls[*it].count()))
            .sum(),
        span: end - demand.compared_from,
        observed: scope.summary((&demand.observed, None), &present.policy, &tenants),
        current: scope.summary((&old.fates, Some(old.peaks)), &present.policy, &tenants),
        proposed: scope.summary((&new.fates, Some(new.peaks)), proposed, &tenants),
        notes: Vec::new(),
    };
    let is_compared = |it: &&(usize, _)| scope.calls.binary_search(&it.0).is_ok();
    let refusals = new.refused.iter().filter(is_compared);
    let refusals = refusals.map(|(call, refusal)| (refusal, demand.calls[*call].count()));
    comparison.notes = [
        Vec::from_iter(lost_credit.as_ref().map(notes::of_lost_credit)),
        notes::of_refusals(refusals),
        notes::of_upstreams(&new.upstreams, present),
        notes::of_unnamed(demand, proposed),
        notes::of_recording(demand, present, end, &start.unknown),
        notes::of_callers(demand, &comparison),
        notes::of_provider(demand, present, proposed),
    ]
    .concat();
    Ok(comparison)
}

/// Runs two replays side by side, always taking the earlier step next. Returns the time up to which both are complete,
/// if they have stopped before the end.
fn run_together(
    runs: &mut [Run<'_>; 2],
    must_stop: &dyn Fn() -> bool,
) -> Result<Option<Micros>, ReplayError> {
    let mut steps = 0;
    loop {
        let next = runs.iter_mut().filter_map(|it| Some((it.next_at()?, it)));
        let Some((at, run)) = next.min_by_key(|it| it.0) else {
            return Ok(None);
        };
        if steps == STEPS_MAX || must_stop() {
            return Ok(Some(at - 1));
        }
        run.step()?;
        steps += 1;
    }
}
