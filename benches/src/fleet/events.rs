//! The queue that drives a simulation in virtual time.

use std::collections::BTreeMap;
use weir_admission::Micros;

/// What is yet to happen. Events of the same time keep the order in which they were scheduled, so a run repeats exactly.
pub(super) struct Events<E> {
    pending: BTreeMap<(Micros, u64), E>,
    serial: u64,
    end: Micros,
}

impl<E> Events<E> {
    /// For a run that ends at this time.
    pub(super) fn until(end: Micros) -> Events<E> {
        Events {
            pending: BTreeMap::new(),
            serial: 0,
            end,
        }
    }

    /// A number that is larger than all before it.
    pub(super) fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn schedule(&mut self, at: Micros, event: E) {
        let serial = self.serial();
        self.pending.insert((at, serial), event);
    }

    /// The time of the next event.
    pub(super) fn next_at(&self) -> Option<Micros> {
        self.pending.first_key_value().map(|((at, _), _)| *at)
    }

    /// The next event and its time; `None` when the run is over.
    pub(super) fn pop(&mut self) -> Option<(Micros, E)> {
        let ((at, _), event) = self.pending.pop_first()?;
        (at < self.end).then_some((at, event))
    }
}
