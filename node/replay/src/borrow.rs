//! Fills in what a recording cannot know of a call, from a similar one: one of the same caller, or else with the same priority
//! and labels, or else any.

use crate::demand::{Fate, Leaving, ReplayedCall};
use crate::record::event::{Caller, Ending, Wish};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use weir_admission::lean::LeanSort as _;
use weir_admission::limits::UNITS_MAX;
use weir_admission::{Amounts, Billing, CallOutcome, LabelName, LabelValue, Micros, PriorityName};

type Kind<'a> = (&'a PriorityName, &'a [(LabelName, LabelValue)]);

/// Values of recorded calls, which calls that lack their own can borrow.
struct Lenders<'a, T> {
    callers: &'a [Caller],
    by_caller: BTreeMap<usize, Vec<T>>,
    by_kind: BTreeMap<Kind<'a>, Vec<T>>,
    all: Vec<T>,
    turn: u32,
}

impl<'a, T: Copy> Lenders<'a, T> {
    fn new(callers: &'a [Caller]) -> Self {
        Lenders {
            callers,
            by_caller: BTreeMap::new(),
            by_kind: BTreeMap::new(),
            all: Vec::new(),
            turn: 0,
        }
    }

    fn kind_of(&self, caller: usize) -> Kind<'a> {
        let caller = &self.callers[caller];
        (&caller.priority, caller.labels.as_slice())
    }

    fn add(&mut self, caller: usize, value: T) {
        self.by_kind
            .entry(self.kind_of(caller))
            .or_default()
            .push(value);
        self.by_caller.entry(caller).or_default().push(value);
        self.all.push(value);
    }

    fn pick(&mut self, caller: usize) -> Option<T> {
        let similar = self
            .by_caller
            .get(&caller)
            .or(self.by_kind.get(&self.kind_of(caller)));
        let similar = similar.unwrap_or(&self.all);
        // Steps of the golden ratio spread evenly over a list of any length.
        self.turn = self.turn.wrapping_add(0x9e37_79b9);
        let position = (u64::from(self.turn) * similar.len() as u64) >> u32::BITS;
        similar.get(position as usize).copied()
    }
}

/// Gives each call that never started, or still runs at the `end`, the duration and the use of one that was served.
pub(crate) fn endings(calls: &mut [ReplayedCall], fates: &[Fate], callers: &[Caller], end: Micros) {
    let mut lenders = Lenders::new(callers);
    for (position, call) in calls.iter().enumerate() {
        let outcome = call.ending.as_ref().map(|it| it.outcome);
        if let Some(CallOutcome::Ok | CallOutcome::Failed) = outcome {
            lenders.add(call.caller, position);
        }
    }
    for (position, fate) in fates.iter().enumerate() {
        let call = &calls[position];
        if call.lasts == Micros::MAX
            && let Some(lender) = lenders.pick(call.caller).map(|it| &calls[it])
        {
            let so_far = fate.start().map_or(0, |start| end.saturating_sub(start));
            let ending = lender
                .ending
                .as_ref()
                .map(|it| adapted(it, &lender.wish, &call.wish));
            (calls[position].lasts, calls[position].ending) = (lender.lasts.max(so_far), ending);
        }
    }
}

/// Gives each call that was not cancelled, and has no deadline, the patience of one that waited longer. If that was not
/// cancelled either, it has borrowed before. This draws from the Kaplan-Meier estimate of how long callers wait.
pub(crate) fn patience(
    calls: &mut [ReplayedCall],
    fates: &[Fate],
    callers: &[Caller],
    end: Micros,
) {
    let known = calls
        .iter_mut()
        .zip(fates)
        .filter(|(it, _)| it.deadline.is_none() && !it.is_early);
    let mut waits = Vec::from_iter(known.map(|(call, fate)| {
        let until = fate.decided.as_ref().map_or(end, |it| it.0);
        (until.saturating_sub(call.arrival), call)
    }));
    waits.lean_sort_by_key(|it| Reverse(it.0));
    let mut lenders = Lenders::<Option<Micros>>::new(callers);
    for (waited, call) in waits {
        let patience = match call.leaves {
            Some((_, Leaving::Cancels)) => Some(waited),
            Some((_, Leaving::Vanishes)) => continue,
            None => lenders.pick(call.caller).flatten(),
        };
        call.leaves = patience.map(|it| (call.arrival + it, Leaving::Cancels));
        lenders.add(call.caller, patience);
    }
}

/// The ending of a call with the wish `from`, for one with the wish `to`. Under an upper bound it uses as much beyond its
/// lower one, and otherwise the same multiple of its cost.
fn adapted(ending: &Ending, from: &Wish, to: &Wish) -> Ending {
    let adapt = |amounts: &Amounts| {
        let list = amounts.iter().map(|(name, units)| {
            let (theirs, own) = (
                from.cost.get(name).unwrap_or(0),
                to.cost.get(name).unwrap_or(0),
            );
            let units = match to.cost_max.get(name) {
                Some(most) => (own + units).saturating_sub(theirs).min(most),
                None if theirs == 0 || own == 0 => units,
                None => {
                    let scaled = u128::from(units) * u128::from(own) / u128::from(theirs);
                    scaled.min(UNITS_MAX.into()) as u64
                }
            };
            (name.clone(), units)
        });
        Amounts::new(list.collect()).unwrap_or_default()
    };
    Ending {
        actual: adapt(&ending.actual),
        counted: ending.counted.as_ref().map(adapt),
        billing: Billing {
            price: None,
            ..ending.billing
        },
        ..ending.clone()
    }
}
