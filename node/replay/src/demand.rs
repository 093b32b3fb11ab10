//! The calls of a recording. All times here are those of a replay: cluster time plus `ORIGIN`.

use crate::limits::{CALLERS_READ_MAX, ORIGIN};
use crate::record::event::{Caller, Ending, Wish};
use crate::record::{Cut, Marks};
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{Amounts, CallOutcome, DimensionName, LabelValue, LimitName, Micros, Policy};

/// What a target's callers wanted during a recording, and what became of it.
#[derive(Debug)]
pub struct Demand {
    /// The time from which on the recording has every call.
    pub(crate) recorded_from: Micros,
    /// The first arrival.
    pub(crate) start: Micros,
    /// The end of the lead-in, or `start` if none is needed.
    pub(crate) compared_from: Micros,
    pub(crate) end: Micros,
    /// Why the recording lacks earlier calls, if there are signs of any.
    pub(crate) cut: Option<Cut>,
    /// True if the target has had no other calls.
    pub(crate) is_new: bool,
    pub(crate) marks: Marks,
    pub(crate) callers: Vec<Caller>,
    /// Positions in `callers`, the busiest first.
    pub(crate) busiest: Vec<usize>,
    pub(crate) calls: Vec<ReplayedCall>,
    /// What became of each call.
    pub(crate) observed: Vec<Fate>,
    pub(crate) ungated: Vec<Ungated>,
    /// Calls that waited before the start and never started, so that their costs are unknown.
    pub(crate) left_out: usize,
}

impl Demand {
    /// The number of callers to pass to [`Present::read_accounts`](crate::Present::read_accounts).
    pub fn callers_to_read(&self) -> usize {
        self.callers.len().min(CALLERS_READ_MAX)
    }

    /// True if a mark of the recording lies within the replayed time.
    pub(crate) fn spans(&self, mark: Option<Micros>) -> bool {
        mark.is_some_and(|stamp| stamp + ORIGIN > self.start)
    }

    pub(crate) fn has_throttled(&self) -> bool {
        let mut endings = self.calls.iter().filter_map(|it| it.ending.as_ref());
        endings.any(|it| matches!(it.outcome, CallOutcome::Throttled { .. }))
    }
}

/// A call, or those of a prepaid grant, which are all taken to be like their mean.
#[derive(Debug)]
pub(crate) struct ReplayedCall {
    /// The number of prepaid calls: those that started, as far as that is known. `None` for a single one.
    pub(crate) prepaid: Option<u32>,
    /// The use of all prepaid calls together, since their mean is rounded.
    pub(crate) total: Option<Amounts>,
    pub(crate) arrival: Micros,
    /// A position in [`Demand::callers`].
    pub(crate) caller: usize,
    /// The position of the caller that was really charged. For a routed call that has started, it has the label `provider`.
    pub(crate) charged_as: usize,
    pub(crate) wish: Wish,
    pub(crate) deadline: Option<Micros>,
    /// When and how the caller stops waiting.
    pub(crate) leaves: Option<(Micros, Leaving)>,
    /// The time from the call's start to its release, or to its last heartbeat.
    pub(crate) lasts: Micros,
    /// How the call ends; `None` if it is never released.
    pub(crate) ending: Option<Ending>,
    /// True if the call was refused, and so may name dimensions that no policy had.
    pub(crate) is_refused: bool,
    /// True if the call really arrived before the recording began.
    pub(crate) is_early: bool,
}

impl ReplayedCall {
    /// The number of calls that this record stands for.
    pub(crate) fn count(&self) -> u32 {
        self.prepaid.unwrap_or(1)
    }

    /// The units that this many of the calls use, if `ending` is how they end.
    pub(crate) fn use_of(&self, calls: u32, ending: &Ending) -> Amounts {
        match &self.total {
            Some(total) => scaled(total, calls, self.count()),
            None => scaled(&ending.actual, calls, 1),
        }
    }
}

/// The units times a fraction, rounded to the nearest.
pub(crate) fn scaled(amounts: &Amounts, times: u32, parts: u32) -> Amounts {
    let parts = u128::from(parts.max(1));
    let list = amounts.iter().map(|(name, units)| {
        let units = (u128::from(units) * u128::from(times) + parts / 2) / parts;
        (name.clone(), units.min(UNITS_MAX.into()) as u64)
    });
    Amounts::new(list.collect()).unwrap_or_default()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaving {
    Cancels,
    /// The caller just does not ask again.
    Vanishes,
}

/// A call that was reported after it was sent without a decision.
#[derive(Debug)]
pub(crate) struct Ungated {
    pub(crate) at: Micros,
    pub(crate) caller: usize,
    /// Its `cost` and `cost_max`.
    pub(crate) costs: (Amounts, Amounts),
    pub(crate) ending: Ending,
    pub(crate) age: Micros,
}

impl Ungated {
    /// What it has used, or else its cost.
    pub(crate) fn known_use(&self) -> Amounts {
        let actual = &self.ending.actual;
        if self.ending.outcome == CallOutcome::NotSent {
            return Amounts::default();
        }
        let unknown = self
            .costs
            .0
            .iter()
            .filter(|(it, _)| actual.get(it).is_none());
        let all = actual.iter().chain(unknown);
        let all = all.map(|(name, units)| (name.clone(), units));
        Amounts::new(all.collect()).unwrap_or_else(|_| actual.clone())
    }
}

/// What became of a call, in reality or in a replay.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fate {
    pub(crate) was_deferred: bool,
    /// The limits that the call's first and last deferral or rejection named.
    first_limit: Option<LimitName>,
    last_limit: Option<LimitName>,
    /// When and how the call's wait ended.
    pub(crate) decided: Option<(Micros, Decision)>,
    pub(crate) released: Option<Micros>,
    /// The upstream that a routed call has got.
    pub(crate) upstream: Option<LabelValue>,
    /// In a replay, the prepaid calls that have got grants so far. They may need several.
    pub(crate) granted: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum Decision {
    Admitted { start: Micros, charged: Amounts },
    Rejected,
    GivenUp,
}

impl Fate {
    pub(crate) fn hold(&mut self, limit: Option<&LimitName>) {
        if let Some(limit) = limit {
            self.first_limit.get_or_insert_with(|| limit.clone());
            self.last_limit = Some(limit.clone());
        }
    }

    /// The limit that has held it. The last deferral before a grant often names only the pace of another one.
    pub(crate) fn limit(&self) -> Option<&LimitName> {
        match self.start() {
            Some(_) => self.first_limit.as_ref(),
            None => self.last_limit.as_ref(),
        }
    }

    pub(crate) fn start(&self) -> Option<Micros> {
        match self.decided {
            Some((_, Decision::Admitted { start, .. })) => Some(start),
            Some((_, Decision::Rejected | Decision::GivenUp)) | None => None,
        }
    }

    /// The units that the call counts for at a time: its charge, and after its release its use.
    pub(crate) fn units(
        &self,
        at: Micros,
        (call, caller): (&ReplayedCall, &Caller),
        policy: &Policy,
    ) -> Amounts {
        let Some((_, Decision::Admitted { charged, .. })) = &self.decided else {
            return Amounts::default();
        };
        let is_released = self.released.is_some_and(|released| released <= at);
        let Some(ending) = call.ending.as_ref().filter(|_| is_released) else {
            return charged.clone();
        };
        // The outcome of prepaid calls is that of one among them.
        let is_throttled =
            call.prepaid.is_none() && matches!(ending.outcome, CallOutcome::Throttled { .. });
        if ending.outcome == CallOutcome::NotSent || (is_throttled && !policy.rejected_counts) {
            return Amounts::default();
        }
        if is_throttled && policy.provider.is_none() {
            return charged.clone();
        }
        let actual = call.use_of(call.count(), ending);
        let units: BTreeMap<_, _> = charged.iter().chain(actual.iter()).into_tree();
        let units = units.into_iter().map(|(name, units)| (name.clone(), units));
        let units = Amounts::new(units.collect()).unwrap_or_else(|_| charged.clone());
        priced(units, &caller.at(self.upstream.as_ref()), policy)
    }
}

/// Adds the price of `units` to them as `micro_usd`, under a policy that has prices.
pub(crate) fn priced(units: Amounts, caller: &Caller, policy: &Policy) -> Amounts {
    let price = policy.reported_micro_usd(&caller.labels, &units);
    let money = price.and_then(|it| Some((DimensionName::new(DimensionName::MICRO_USD).ok()?, it)));
    let Some(money) = money else {
        return units;
    };
    let others = units.iter().filter(|(name, _)| **name != money.0);
    let mut list = Vec::from_iter(others.map(|(name, units)| (name.clone(), units)));
    list.push(money);
    Amounts::new(list).unwrap_or(units)
}
