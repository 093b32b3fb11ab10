//! One priority: its tags, its queue and its counters.

use super::strict::Strict;
use super::{Tag, Weight};
use crate::encoding::codec::{canonical, canonical_newtype, transient};
use crate::limits::{TENANT_CREDIT_NS, WAITING_CREDIT_NS};
use crate::queue::order::{OrderKey, TicketTree};
use crate::queue::ticket::{Presence, QueuePlace, Ticket};
use crate::types::time::Time;
use crate::types::units::{Share, Units};
use crate::{PriorityName, PriorityUse, Rules};

/// The position of a priority in the policy, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(pub(super) usize);

canonical_newtype!(Rank);

impl Rank {
    /// The rank of a priority that the policy does not name. Out of range, so every lookup misses.
    pub(crate) const NONE: Rank = Rank(usize::MAX);
    pub(crate) const FIRST: Rank = Rank(0);

    /// This rank's entry in a list that is ordered by rank.
    pub(crate) fn of<T>(self, priorities: &[T]) -> Option<&T> {
        priorities.get(self.0)
    }
}

/// Which tickets count as ahead.
#[derive(Clone, Copy)]
pub(crate) enum Among {
    /// All in the queue.
    All,
    /// Only the tickets whose callers are active.
    Active,
}

/// An event that is counted for operators.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    Admitted,
    Deferred,
    Rejected,
    /// A grant was released with a 429.
    Throttled,
    /// A grant was replaced because it came too late, for a caller that has `named` a reply window or not.
    Late {
        named: bool,
    },
}

/// A priority of the policy and its state.
#[derive(Debug)]
pub(super) struct PriorityQueue {
    pub(super) name: PriorityName,
    pub(super) weight: u32,
    /// The state of a strict priority, whose weight and tag mean nothing; `None` for a weighted one.
    pub(super) strict: Option<Strict>,
    /// The start tag of the priority's next call.
    pub(super) tag: Tag,
    /// Largest start tag with which one of its tenants was served.
    pub(super) virtual_time: Tag,
    /// The priority's tickets, except lapsed ones.
    pub(super) tickets: TicketTree,
    active: Active,
    /// The time and cost of the priority's last ask.
    pub(super) last_ask: Option<(Time, Units)>,
    counts: Counts,
    /// The credit of those who wait, in nanoseconds of cap time, if that is more than [`WAITING_CREDIT_NS`].
    pub(super) credit_ns: u64,
}

/// The tickets whose callers are active. `None` until one sleeps, which saves fleets with wakes a second tree.
#[derive(Debug, Default)]
struct Active(Option<TicketTree>);

/// [`Event`]s since the policy first named a priority.
#[derive(Debug, Default)]
struct Counts {
    admitted: u64,
    deferred: u64,
    rejected: u64,
    throttled: u64,
    /// Dominant share served, in nanoseconds of cap time.
    served_ns: u64,
    late_named: u64,
    late_unnamed: u64,
}

canonical!(PriorityQueue {
    name,
    weight,
    tag,
    virtual_time,
    tickets,
    active,
    last_ask,
    counts; V4: credit_ns, strict });
canonical!(Counts {
    admitted,
    deferred,
    rejected,
    throttled, served_ns; V2: late_named, late_unnamed });
transient!(TicketTree);
transient!(Active);

impl From<QueuePlace> for OrderKey {
    fn from(place: QueuePlace) -> OrderKey {
        OrderKey {
            tag: place.tag.as_key(),
            serial: place.serial,
        }
    }
}

impl PriorityQueue {
    pub(super) fn new(name: PriorityName, tag: Tag) -> PriorityQueue {
        PriorityQueue {
            name,
            weight: 1,
            strict: None,
            tag,
            virtual_time: Tag::default(),
            tickets: TicketTree::default(),
            active: Active(None),
            last_ask: None,
            counts: Counts::default(),
            credit_ns: 0,
        }
    }

    pub(super) fn weight_among(&self, total: u64) -> Weight {
        Weight {
            own: self.weight,
            unit: total,
        }
    }

    pub(super) fn active(&self) -> &TicketTree {
        self.active.0.as_ref().unwrap_or(&self.tickets)
    }

    pub(super) fn tickets(&self, among: Among) -> &TicketTree {
        match among {
            Among::All => &self.tickets,
            Among::Active => self.active(),
        }
    }

    /// How far the priority, or one of its tenants, can fall behind while waiting and still catch up, in nanoseconds of
    /// cap time.
    pub(super) fn waiting_credit_ns(&self) -> i128 {
        WAITING_CREDIT_NS.max(self.credit_ns.into())
    }

    /// The tag of a tenant that does not wait. Idling saves it a small credit, which counts at the default tenant weight.
    pub(super) fn idle_tag(&self, tag: Tag) -> Tag {
        tag.within(TENANT_CREDIT_NS, self.virtual_time)
    }

    /// The tag of a waiting tenant with this `weight`, which keeps a larger claim than an idle one. The credit counts at the
    /// default tenant weight, or at the tenant's own if that is less, so that every tenant can catch up all of it.
    pub(super) fn waiting_tag(&self, tag: Tag, weight: Weight, rules: Rules) -> Tag {
        let mut credit = self.waiting_credit_ns();
        if u64::from(weight.own) < weight.unit && rules.credits_at_own_weight() {
            let scaled = credit.saturating_mul(weight.unit.into());
            credit = scaled.checked_div(weight.own.into()).unwrap_or(credit);
        }
        tag.within(credit, self.virtual_time)
    }

    /// Accounts for a share that is served, or corrected.
    pub(super) fn advance(&mut self, share: Share, total_weight: u64) {
        self.tag = self.tag.after(share, self.weight_among(total_weight));
        self.counts.served_ns = self
            .counts
            .served_ns
            .saturating_add_signed(share.as_nanos());
    }

    /// Drops all tickets, and prepares for costs in `width` dimensions.
    pub(super) fn empty(&mut self, width: usize) {
        (self.tickets, self.active) = (TicketTree::new(width), Active(None));
    }

    /// Moves a ticket from where one presence puts it to where the other does.
    pub(super) fn shift(&mut self, ticket: &Ticket, from: Presence, to: Presence) {
        let shift = |tree: &mut TicketTree, was_in: bool, is_in: bool| {
            if is_in && !was_in {
                tree.insert(ticket.place.into(), &ticket.units, ticket.share.as_nanos());
            } else if was_in && !is_in {
                tree.remove(ticket.place.into());
            }
        };
        if to == Presence::Sleeping {
            self.active.0.get_or_insert_with(|| self.tickets.clone());
        }
        shift(
            &mut self.tickets,
            from != Presence::Lapsed,
            to != Presence::Lapsed,
        );
        if let Some(active) = &mut self.active.0 {
            shift(active, from == Presence::Active, to == Presence::Active);
        }
        // No sooner, so that no ticket is copied twice.
        if self.tickets.is_empty() {
            self.active.0 = None;
        }
    }

    pub(super) fn count(&mut self, event: Event, calls: u64) {
        let count = match event {
            Event::Admitted => &mut self.counts.admitted,
            Event::Deferred => &mut self.counts.deferred,
            Event::Rejected => &mut self.counts.rejected,
            Event::Throttled => &mut self.counts.throttled,
            Event::Late { named: true } => &mut self.counts.late_named,
            Event::Late { named: false } => &mut self.counts.late_unnamed,
        };
        *count = count.saturating_add(calls);
    }

    pub(super) fn view(&self) -> PriorityUse {
        PriorityUse {
            name: self.name.clone(),
            waiting: self.tickets.len(),
            here: self.active().len(),
            admitted: self.counts.admitted,
            deferred: self.counts.deferred,
            rejected: self.counts.rejected,
            throttled: self.counts.throttled,
            late: self
                .counts
                .late_named
                .saturating_add(self.counts.late_unnamed),
            late_unnamed: self.counts.late_unnamed,
            served_ns: self.counts.served_ns,
        }
    }
}
