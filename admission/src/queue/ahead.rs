//! Merges the queues of all priorities into one order: by start tag, and of equal ones the higher priority first.
//! Strict priorities go before those, each as far as its starvation limit allows.

use super::strict::Strict;
use super::{Among, FairQueue, PriorityQueue, Rank, Tag};
use crate::PriorityAhead;
use crate::limits::{OVERSLEPT_MUCH, PASSED_MAX, PRIORITY_CREDIT_NS, STARVATION_TURNS_MAX};
use crate::queue::order::Sums;
use crate::queue::ticket::QueuePlace;
use crate::types::units::{Share, Units};
use std::iter::Peekable;

/// How far a priority has come in a walk through the queue.
struct Cursor<'a, I: Iterator> {
    rank: Rank,
    priority: &'a PriorityQueue,
    /// The priority's tickets that the walk has not passed yet.
    tickets: Peekable<I>,
    /// Sum of the shares of the others.
    passed: i128,
    strict: Option<Strict>,
}

impl FairQueue {
    /// Sums over the tickets that are served before a place.
    #[inline]
    pub(crate) fn ahead(&self, rank: Rank, place: QueuePlace, among: Among) -> Sums {
        let mut ahead = Sums::default();
        if self.is_anyone_waiting() {
            self.visit_ahead(rank, place, among, |_, sums| ahead.add(sums));
        }
        ahead
    }

    /// For each priority, how many of its tickets wait, and how many of them are served before a place.
    pub(crate) fn explain(&self, rank: Rank, place: QueuePlace) -> Vec<PriorityAhead> {
        let explain = |(index, priority): (usize, &PriorityQueue)| {
            let [ahead, active] = [Among::All, Among::Active].map(|among| {
                let mut ahead = Sums::default();
                self.visit_ahead(rank, place, among, |of, sums| {
                    if of == Rank(index) {
                        ahead.add(sums);
                    }
                });
                ahead
            });
            PriorityAhead {
                name: priority.name.clone(),
                waiting: priority.tickets.len(),
                here: priority.active().len(),
                ahead: ahead.count,
                ahead_here: active.count,
                share_ns: u64::try_from(ahead.share).unwrap_or(u64::MAX),
            }
        };
        self.priorities.iter().enumerate().map(explain).collect()
    }

    /// Visits what is ahead of a place in its own queue, and in the others if they have anything.
    fn visit_ahead(
        &self,
        rank: Rank,
        place: QueuePlace,
        among: Among,
        mut visit: impl FnMut(Rank, &Sums),
    ) {
        let Some(own) = self.priority(rank) else {
            return;
        };
        let before = own.tickets(among).before(place.into());
        visit(rank, &before);
        if self.strict_count == 0 {
            self.visit_weighted(rank, own, &before, among, visit);
        } else {
            self.visit_with_strict(rank, own, &before, among, &mut visit);
        }
    }

    /// Visits what the other weighted priorities have ahead of a place that has these tickets `before` it in its `own`.
    fn visit_weighted(
        &self,
        rank: Rank,
        own: &PriorityQueue,
        before: &Sums,
        among: Among,
        mut visit: impl FnMut(Rank, &Sums),
    ) {
        let start = self.tag_after(own, before.share);
        for (index, other) in self.priorities.iter().enumerate() {
            let tree = other.tickets(among);
            if index == rank.0 || tree.is_empty() || other.strict.is_some() {
                continue;
            }
            let weight = other.weight_among(self.total_weight);
            if let Some((share, rounded)) = self.start_tag(other).share_until(start, weight) {
                visit(
                    Rank(index),
                    &tree.starting_before(share, rounded || index < rank.0),
                );
            }
        }
    }

    /// Visits what the other priorities have ahead of a place, under a policy with strict priorities. The place's
    /// position among the calls below each strict priority says how many of that priority's calls go first.
    fn visit_with_strict(
        &self,
        rank: Rank,
        own: &PriorityQueue,
        before: &Sums,
        among: Among,
        visit: &mut dyn FnMut(Rank, &Sums),
    ) {
        let mut position = before.count;
        if let Some(strict) = own.strict {
            let below = rank.0.saturating_add(1);
            let lower = strict.lower_before(position);
            let lower = lower.min(self.count_from(below, among));
            self.visit_first(below, lower, among, visit);
            position = position.saturating_add(lower);
        } else {
            self.visit_weighted(rank, own, before, among, |of, sums| {
                position = position.saturating_add(sums.count);
                visit(of, sums);
            });
        }
        for (index, higher) in self.priorities.iter().enumerate().take(rank.0).rev() {
            if let Some(strict) = higher.strict {
                let sums = higher.tickets(among).first(strict.own_before(position));
                position = position.saturating_add(sums.count);
                visit(Rank(index), &sums);
            }
        }
    }

    /// Visits the first `count` tickets of the priorities from this rank down. Of several weighted ones it visits at
    /// most [`STARVATION_TURNS_MAX`].
    fn visit_first(
        &self,
        from: usize,
        mut count: u64,
        among: Among,
        visit: &mut dyn FnMut(Rank, &Sums),
    ) {
        for (index, priority) in self.priorities.iter().enumerate().skip(from) {
            if count == 0 {
                return;
            }
            let tree = priority.tickets(among);
            let lower = self.count_from(index.saturating_add(1), among);
            let own = match priority.strict {
                Some(strict) => strict.own_among(count, tree.len(), lower),
                None if tree.is_empty() || lower == 0 => count.min(tree.len()),
                None => {
                    let turns = count.min(STARVATION_TURNS_MAX) as usize;
                    let first = self.merged(index, among).take(turns);
                    return first.for_each(|(rank, _, own)| visit(rank, &own));
                }
            };
            visit(Rank(index), &tree.first(own));
            count = count.saturating_sub(own);
        }
    }

    /// Number of tickets of the priorities from this rank down.
    fn count_from(&self, from: usize, among: Among) -> u64 {
        let priorities = self.priorities.iter().skip(from);
        priorities.map(|it| it.tickets(among).len()).sum()
    }

    /// The tickets whose callers are active, in queue order, each with its own sums.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (Rank, QueuePlace, Sums)> {
        self.merged(0, Among::Active)
    }

    /// The sums of what is `ahead` of a place without the first tickets, as long as each has a cost that the place `may_pass`.
    pub(crate) fn without_first(
        &self,
        mut ahead: Sums,
        among: Among,
        may_pass: impl Fn(&Units) -> bool,
    ) -> Sums {
        let first = self
            .merged(0, among)
            .take(ahead.count.min(PASSED_MAX) as usize);
        for (.., passed) in first.take_while(|(.., it)| may_pass(&it.units)) {
            for (sum, units) in ahead.units.iter_mut().zip(passed.units) {
                *sum = sum.saturating_sub(units);
            }
            ahead.share = ahead.share.saturating_sub(passed.share).max(0);
            ahead.count = ahead.count.saturating_sub(1);
        }
        // The order among priorities is an estimate, so the tickets that were passed may not be the ones that were summed.
        if ahead.count == 0 {
            Sums::default()
        } else {
            ahead
        }
    }

    /// The tickets of the priorities from this rank down, as they would be served one by one.
    fn merged(&self, from: usize, among: Among) -> impl Iterator<Item = (Rank, QueuePlace, Sums)> {
        let priorities = self.priorities.iter().enumerate().skip(from);
        let cursors = priorities.map(|(index, priority)| Cursor {
            rank: Rank(index),
            priority,
            tickets: priority.tickets(among).iter().peekable(),
            passed: 0,
            strict: priority.strict,
        });
        let mut cursors: Vec<_> = cursors.collect();
        std::iter::from_fn(move || {
            cursors.retain_mut(|cursor| cursor.tickets.peek().is_some());
            let next = self.next_turn(&mut cursors)?;
            let (key, own) = next.tickets.next()?;
            next.passed = next.passed.saturating_add(own.share);
            let place = QueuePlace {
                tag: Tag::from_key(key.tag),
                serial: key.serial,
            };
            Some((next.rank, place, own))
        })
    }

    /// The priority that is served next, of those that have tickets left.
    fn next_turn<'a, 'b, I: Iterator>(
        &self,
        mut cursors: &'a mut [Cursor<'b, I>],
    ) -> Option<&'a mut Cursor<'b, I>> {
        while cursors.first()?.strict.is_some() {
            let (first, lower) = cursors.split_first_mut()?;
            let strict = first.strict.as_mut()?;
            if !strict.yields() || lower.is_empty() {
                strict.served(!lower.is_empty());
                return Some(first);
            }
            strict.yielded();
            cursors = lower;
        }
        let weighted = cursors.iter_mut();
        weighted.min_by_key(|cursor| self.tag_after(cursor.priority, cursor.passed))
    }

    /// Start tag of a priority's next call. Idling saves it a small credit; while it waits, it keeps a larger claim.
    pub(super) fn start_tag(&self, priority: &PriorityQueue) -> Tag {
        // Where callers oversleep, an empty queue does not show that nobody wants to call.
        let waits = || !priority.tickets.is_empty() || self.returns.overslept() >= OVERSLEPT_MUCH;
        let credit = if self.rules.credits_waiting() && waits() {
            priority.waiting_credit_ns()
        } else {
            PRIORITY_CREDIT_NS
        };
        priority.tag.within(credit, self.virtual_time)
    }

    /// The start tag of a priority after it has served tickets whose shares sum to `share_ns`.
    fn tag_after(&self, priority: &PriorityQueue, share_ns: i128) -> Tag {
        let weight = priority.weight_among(self.total_weight);
        self.start_tag(priority)
            .after(Share::from_nanos(share_ns), weight)
    }
}
