//! Merges the lines of all priorities into one order: by start tag, and of equal ones the higher priority first.

use super::{Class, Lines, Rank, Tag};
use crate::PriorityAhead;
use crate::limits::PRIORITY_CREDIT_NS;
use crate::order::Sums;
use crate::ticket::Place;
use crate::units::Share;

impl Lines {
    /// Sums over the tickets that are served before a place.
    pub(crate) fn ahead(&self, rank: Rank, place: Place) -> Sums {
        let mut ahead = Sums::default();
        self.visit_ahead(rank, place, |_, sums| ahead.add(sums));
        ahead
    }

    /// The same for each priority.
    pub(crate) fn explain(&self, rank: Rank, place: Place) -> Vec<PriorityAhead> {
        let explain = |(index, class): (usize, &Class)| {
            let mut ahead = Sums::default();
            self.visit_ahead(rank, place, |of, sums| {
                if of == Rank(index) {
                    ahead = *sums;
                }
            });
            PriorityAhead {
                name: class.name.clone(),
                waiting: class.line.len(),
                here: 0,
                ahead: ahead.count,
                ahead_here: 0,
                share_ns: u64::try_from(ahead.share).unwrap_or(u64::MAX),
            }
        };
        self.classes.iter().enumerate().map(explain).collect()
    }

    /// Visits what is ahead of a place in its own line, and in the others if they have anything.
    fn visit_ahead(&self, rank: Rank, place: Place, mut visit: impl FnMut(Rank, &Sums)) {
        let Some(own) = self.class(rank) else { return };
        let before = own.line.before(place.into());
        visit(rank, &before);
        let start = self.tag_after(own, before.share);
        for (index, other) in self.classes.iter().enumerate() {
            let line = &other.line;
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

    /// The tickets in order of turn, each with its own sums.
    pub(crate) fn in_turn(&self) -> impl Iterator<Item = (Rank, Place, Sums)> {
        let classes = self.classes.iter().enumerate();
        let lines =
            classes.map(|(index, class)| (Rank(index), class, class.line.iter().peekable(), 0i128));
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

    /// Start tag of a priority's next call. Idling saves it no more than a fixed credit.
    pub(super) fn start_tag(&self, class: &Class) -> Tag {
        class.tag.within(PRIORITY_CREDIT_NS, self.virtual_time)
    }

    /// The same after tickets with this sum of shares were served.
    fn tag_after(&self, class: &Class, share_ns: i128) -> Tag {
        let weight = class.weight_among(self.total_weight);
        self.start_tag(class)
            .after(Share::from_nanos(share_ns), weight)
    }
}
