//! Finds tickets whose earliest start is near, to wake their callers.

use super::Target;
use crate::estimate::Charge;
use crate::lean::IntoTree as _;
use crate::limits::{DIMENSIONS_MAX, NEAR_PASSES_MAX, NEAR_SKIPS_MAX, SWEEP_PER_OPERATION_MAX};
use crate::queue::order::Sums;
use crate::queue::ticket::{Presence, QueuePlace, Ticket};
use crate::types::time::Time;
use crate::types::units::Units;
use std::collections::BTreeSet;

/// The tickets that a search for callers to wake has skipped.
#[derive(Default)]
struct Skips {
    /// Delayed tickets, by the index of the dimension that delays them.
    delayed: [usize; DIMENSIONS_MAX],
    /// Tickets passed over.
    passed: usize,
}

impl Skips {
    fn add(&mut self, index: usize) {
        if let Some(delayed) = self.delayed.get_mut(index) {
            *delayed = delayed.saturating_add(1);
        }
    }

    /// True if a ticket uses a dimension that delays enough others. It is then counted as passed over.
    fn pass(&mut self, units: &Units) -> bool {
        let mut used = self.delayed.iter().zip(units);
        let pass = used.any(|(delayed, units)| *delayed > NEAR_SKIPS_MAX && *units > 0);
        self.passed = self.passed.saturating_add(usize::from(pass));
        pass
    }
}

impl Target {
    /// Serial numbers of the tickets that the next operation will let lapse. If their callers have died, there may be no
    /// operation until somebody behind them is woken.
    fn gone(&self, now: Time) -> BTreeSet<u64> {
        let due = self.calls.due(now).take(SWEEP_PER_OPERATION_MAX);
        let is_late = |ticket: &&Ticket| {
            ticket.presence != Presence::Lapsed && ticket.due.after(self.timing().lapse()) <= now
        };
        let late = due.filter_map(|key| self.calls.ticket(key)).filter(is_late);
        late.map(|ticket| ticket.place.serial).into_tree()
    }

    /// Serial numbers of up to `most` tickets that would be granted now, in queue order. After them come as many
    /// that have moved to another upstream, and those that were just shed, whose callers should learn that too.
    pub(crate) fn near(&self, now: Time, most: usize) -> Vec<u64> {
        let mut near = Vec::new();
        let mut ahead = Sums::default();
        let mut skips = Skips::default();
        let anyone_sleeping = self.fair_queue.is_anyone_sleeping();
        let (gone, timing) = (self.gone(now), self.timing());
        let is_here = |(_, place, _): &(_, QueuePlace, _)| !gone.contains(&place.serial);
        for (rank, place, own) in self.fair_queue.in_order().filter(is_here) {
            if near.len() >= most || skips.passed > NEAR_PASSES_MAX {
                break;
            }
            if !skips.pass(&own.units) {
                let charge = Charge::exact(own.units);
                let earliest = timing.earliest(now, rank, &charge, &ahead);
                let wait = earliest.start.since(now);
                let starts = if anyone_sleeping {
                    // Once somebody has stayed away, nobody waits for sleepers.
                    (wait == 0 && !gone.is_empty())
                        || timing.may_start(&timing.wait(now, rank, place, &charge), None)
                } else {
                    wait <= timing.reach(now, rank)
                };
                match self.meters.binding(earliest) {
                    _ if starts => near.push(place.serial),
                    // The ticket waits only to leave room for sleepers, or for a higher priority.
                    _ if wait <= timing.farthest_reach() => {
                        skips.passed = skips.passed.saturating_add(1)
                    }
                    Some((_, index)) => skips.add(index),
                    None => break,
                }
            }
            ahead.add(&own);
        }
        let queues = self.accounts.queues();
        let moved = queues.moved().take(most).filter(|it| !near.contains(it));
        near.extend(Vec::from_iter(moved));
        near.extend(queues.just_shed(now));
        near
    }
}
