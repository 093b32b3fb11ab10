//! What a fleet has sent, and what the rules have answered.

use crate::units::SECOND;
use std::fmt;
use weir_admission::{Booking, Micros, Operation, Outcome, Rules, Stamp, State, SystemOperation};

pub(crate) struct Log {
    /// The rules under which the log begins.
    pub(crate) rules: Rules,
    pub(crate) entries: Vec<Entry>,
}

pub(crate) struct Entry {
    /// Indexes leave gaps, so that a law can put entries of its own in between.
    pub(crate) index: u64,
    pub(crate) now: Micros,
    pub(crate) batch: Vec<Operation>,
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) bookings: Vec<Booking>,
}

impl Entry {
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::from_micros(self.now)
    }

    pub(crate) fn apply_to(&self, state: &mut State) -> Vec<Outcome> {
        state.apply(self.index, self.stamp(), &self.batch)
    }

    pub(crate) fn answered(&self) -> impl Iterator<Item = (&Operation, &Outcome)> {
        self.batch.iter().zip(&self.outcomes)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_told = |(it, _): &(&Operation, _)| **it != Operation::System(SystemOperation::Tick);
        for (operation, outcome) in self.answered().filter(is_told) {
            let (now, operation, outcome) = (seconds(self.now), brief(operation), brief(outcome));
            writeln!(f, "{now} #{} {operation}\n    -> {outcome}", self.index)?;
        }
        (self.bookings.iter()).try_for_each(|booking| writeln!(f, "    {}", brief(booking)))
    }
}

pub(crate) fn seconds(time: Micros) -> String {
    format!("{}.{:06} s", time / SECOND, time % SECOND)
}

/// The `Debug` text of a value without its empty fields, which are most of them.
pub(crate) fn brief(value: &impl fmt::Debug) -> String {
    const EMPTY: [&str; 5] = [": None", ": {}", ": []", ": 0", ": false"];
    let is_empty = |field: &&str| {
        field.matches(' ').count() == 1 && EMPTY.iter().any(|it| field.ends_with(it))
    };
    let text = format!("{value:?}");
    Vec::from_iter(text.split(", ").filter(|it| !is_empty(it))).join(", ")
}
