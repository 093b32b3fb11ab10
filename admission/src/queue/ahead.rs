//! Merges the lines of all priorities into one order: by start tag, and of equal ones the higher priority first.

use super::{Among, Class, Lines, Rank, Tag};
use crate::limits::{OVERSLEPT_MUCH, PRIORITY_CREDIT_NS, WAITING_CREDIT_NS};
use crate::queue::order::Sums;
use crate::queue::ticket::Place;
use crate::types::units::Share;
use crate::{PriorityAhead, Rules};

impl Lines {
    /// Sums over the tickets that are served before a place.
    pub(crate) fn ahead(&self, rank: Rank, place: Place, among: Among) -> Sums {
        let mut ahead = Sums::default();
        self.visit_ahead(rank, place, among, |_, sums| ahead.add(sums));
        ahead
    }

    /// The same for each priority.
    pub(crate) fn explain(&self, rank: Rank, place: Place) -> Vec<PriorityAhead> {
        let explain = |(index, class): (usize, &Class)| {
            let [ahead, here] = [Among::All, Among::Here].map(|among| {
                let mut ahead = Sums::default();
                self.visit_ahead(rank, place, among, |of, sums| {
                    if of == Rank(index) {
                        ahead = *sums;
                    }
                });
                ahead
            });
            PriorityAhead {
                name: class.name.clone(),
                waiting: class.line.len(),
                here: class.here().len(),
                ahead: ahead.count,
                ahead_here: here.count,
                share_ns: u64::try_from(ahead.share).unwrap_or(u64::MAX),
            }
        };
        self.classes.iter().enumerate().map(explain).collect()
    }

    /// Visits what is ahead of a place in its own line, and in the others if they have anything.
    fn visit_ahead(
        &self,
        rank: Rank,
        place: Place,
        among: Among,
        mut visit: impl FnMut(Rank, &Sums),
    ) {
        let Some(own) = self.class(rank) else { return };
        let before = own.line(among).before(place.into());
        visit(rank, &before);
        let start = self.tag_after(own, before.share);
        for (index, other) in self.classes.iter().enumerate() {
            let line = other.line(among);
            if index == rank.0 || line.is_empty() {
                continue;
            }
            let weight = other.weight_among(self.total_weight);
            if let Some((share, rounded)) = self.start_tag(other).share_until(start, weight) {
                visit(
                    Rank(index),
                    &line.starting_before(share, rounded || index < rank.0),
                );
            }
        }
    }

    /// The tickets whose callers are here, in order of turn, each with its own sums.
    pub(crate) fn in_turn(&self) -> impl Iterator<Item = (Rank, Place, Sums)> {
        let classes = self.classes.iter().enumerate();
        let lines = classes
            .map(|(index, class)| (Rank(index), class, class.here().iter().peekable(), 0i128));
        let mut lines: Vec<_> = lines.collect();
        std::iter::from_fn(move || {
            lines.retain_mut(|(_, _, tickets, _)| tickets.peek().is_some());
            let next = lines
                .iter_mut()
                .min_by_key(|(_, class, _, passed)| self.tag_after(class, *passed));
            let (rank, _, tickets, passed) = next?;
            let (key, own) = tickets.next()?;
            *passed = passed.saturating_add(own.share);
            let place = Place {
                tag: Tag::from_key(key.tag),
                serial: key.serial,
            };
            Some((*rank, place, own))
        })
    }

    /// Start tag of a priority's next call. Idling saves it a small credit; while it waits, it keeps a larger claim.
    pub(super) fn start_tag(&self, class: &Class) -> Tag {
        let credit = match self.rules {
            Rules::V1 => PRIORITY_CREDIT_NS,
            // Where callers oversleep, an empty line does not show that nobody wants to call.
            Rules::V2 | Rules::V3
                if class.line.is_empty() && self.returns.overslept() < OVERSLEPT_MUCH =>
            {
                PRIORITY_CREDIT_NS
            }
            Rules::V2 | Rules::V3 => WAITING_CREDIT_NS,
        };
        class.tag.within(credit, self.virtual_time)
    }

    /// The same after tickets with this sum of shares were served.
    fn tag_after(&self, class: &Class, share_ns: i128) -> Tag {
        let weight = class.weight_among(self.total_weight);
        self.start_tag(class)
            .after(Share::from_nanos(share_ns), weight)
    }
}
