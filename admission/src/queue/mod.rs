//! Who waits, and in which order. Knows nothing of limits or of the ids of calls.
//!
//! Two-level start-time fair queueing (P. Goyal, H. Vin, H. Cheng, "Start-time Fair Queuing", 1996) with a
//! call's dominant share as its length. Serving a call advances its priority's tag by the call's share, divided by
//! the priority's part of the total weight. So when the cap is fully used, the tags of all busy priorities advance in
//! real time. The tenants of a priority are ordered likewise.

mod ahead;
pub(crate) mod order;
mod priority;
mod returns;
mod tag;
mod tenant;
pub(crate) mod ticket;

use crate::collections::digest_map::DigestMap;
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::stored_fields;
use crate::estimate::{Uncertain, Usage};
use crate::invariant::{Certain, Checked, ensure};
use crate::limits::{IDLE_TENANTS_MAX, TENANT_MEMORY, UNDERSERVED_MEMORY, UNDERSERVED_NS};
use crate::queue::ticket::{Place, Presence, Ticket};
use crate::types::time::Time;
use crate::types::units::{Known, Share, Slots, Units};
use crate::{Policy, Priority, PriorityName, PriorityUse, Rules, TenantName};
use priority::Class;
use returns::Returns;
use std::collections::BTreeMap;
use tag::Weight;

pub(crate) use priority::{Among, Event, Rank};
pub(crate) use tag::Tag;
pub(crate) use tenant::{Queue, QueueKey};

/// The lines of one target.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    rules: Rules,
    /// One per priority of the policy, highest first.
    classes: Vec<Class>,
    /// Tenants, separately for each priority.
    queues: DigestMap<Queue>,
    /// Idle queues by when they became idle. One that has been busy since is queued again or dropped.
    idle: PagedQueue<(Time, QueueKey)>,
    /// Largest start tag of a priority that was served.
    virtual_time: Tag,
    /// Serial number of the next place.
    next_serial: u64,
    /// What the calls of all tenants have used.
    usage: Usage,
    returns: Returns,
    /// From the policy: the sum of the priorities' weights.
    total_weight: u64,
    /// From the policy: the weight of tenants that it does not name.
    usual_weight: u64,
}

stored_fields!(Lines {
    classes,
    queues,
    idle,
    virtual_time,
    next_serial,
    usage,
    returns
});

/// A tenant in a priority of the policy.
#[derive(Clone, Copy)]
pub(crate) struct Member<'a> {
    pub(crate) queue: QueueKey,
    pub(crate) rank: Rank,
    pub(crate) tenant: &'a TenantName,
    pub(crate) priority: &'a PriorityName,
}

/// What becomes of a call whose grant ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It is over.
    Over,
    /// It waits again at its old place, so its tenant's later calls keep theirs.
    Undone,
}

/// Questions.
impl Lines {
    /// `None` if the policy does not name the priority.
    pub(crate) fn rank_of(&self, priority: &PriorityName) -> Option<Rank> {
        self.classes
            .iter()
            .position(|class| class.name == *priority)
            .map(Rank)
    }

    pub(crate) fn queue(&self, key: QueueKey) -> Option<&Queue> {
        self.queues.get(key)
    }

    pub(crate) fn returns(&self) -> &Returns {
        &self.returns
    }

    /// Number of tenants with state, counted per priority.
    pub(crate) fn tenants(&self) -> usize {
        self.queues.len()
    }

    /// What a tenant's calls have used, if it is known.
    pub(crate) fn usage(&self, key: QueueKey) -> Option<&Usage> {
        self.queues.get(key).map(|queue| &queue.usage)
    }

    /// What the calls of all tenants have used.
    pub(crate) fn usage_of_all(&self) -> &Usage {
        &self.usage
    }

    /// True if any ticket in line is of a caller that sleeps.
    pub(crate) fn is_anyone_away(&self) -> bool {
        self.classes
            .iter()
            .any(|class| class.here().len() < class.line.len())
    }

    /// True if any ticket is in line.
    pub(crate) fn is_anyone_waiting(&self) -> bool {
        self.classes.iter().any(|class| !class.line.is_empty())
    }

    /// True if others have to leave room for any ticket.
    pub(crate) fn is_anyone_here(&self) -> bool {
        self.classes.iter().any(|class| !class.here().is_empty())
    }

    /// True if a priority was served less than its share.
    pub(crate) fn is_behind(&self, rank: Rank) -> bool {
        self.class(rank)
            .is_some_and(|class| class.tag < self.virtual_time)
    }

    /// True if a priority above `rank` has just asked, and is far behind its share.
    pub(crate) fn is_underserved_above(&self, now: Time, rank: Rank) -> bool {
        self.classes.iter().take(rank.0).any(|class| {
            let asks = class
                .last_ask
                .is_some_and(|(asked, _)| now.since(asked) < UNDERSERVED_MEMORY);
            asks && class.tag.within(UNDERSERVED_NS, self.virtual_time) != class.tag
        })
    }

    /// Time and cost of the last ask of each priority above `rank` that does not wait, highest first.
    pub(crate) fn absent_above(&self, rank: Rank) -> impl Iterator<Item = &(Time, Units)> {
        let absent = self
            .classes
            .iter()
            .take(rank.0)
            .filter(|class| class.line.is_empty());
        absent.filter_map(|class| class.last_ask.as_ref())
    }

    /// The place that a new call would get, behind its tenant's others.
    pub(crate) fn next_place(&self, member: Member<'_>) -> Place {
        let queue = self.queues.get(member.queue);
        let finish = queue.map_or(Tag::NEVER, |queue| queue.finish);
        let waits = queue.is_some_and(|queue| queue.tickets > 0) && self.rules >= Rules::V2;
        let class = self.class(member.rank);
        Place {
            tag: class.map_or(finish, |class| class.tenant_tag(finish, waits)),
            serial: self.next_serial,
        }
    }

    pub(crate) fn view(&self) -> Vec<PriorityUse> {
        self.classes.iter().map(Class::view).collect()
    }

    /// Reads the first `count` tickets of each line, to prefetch them.
    pub(crate) fn touch(&self, count: usize) {
        for class in &self.classes {
            class.line.touch(count);
        }
    }

    fn class(&self, rank: Rank) -> Option<&Class> {
        self.classes
            .get(rank.0)
            .certain("ranks come from the policy")
    }

    /// Checks the lines against the policy's priorities, and against all tickets and live grants with their queues.
    pub(crate) fn check<'a>(
        &self,
        priorities: &[Priority],
        tickets: impl Iterator<Item = (QueueKey, &'a Ticket)>,
        grants: impl Iterator<Item = QueueKey>,
    ) -> Checked {
        self.returns.check()?;
        let classes = self.classes.iter().map(|class| (&class.name, class.weight));
        let priorities = priorities.iter().map(|it| (&it.name, it.weight));
        ensure(classes.eq(priorities), "one class for each priority")?;
        let ranked = |_, queue: &Queue| queue.rank() == self.rank_of(&queue.priority);
        ensure(self.queues.all(ranked), "queues point to their priority")?;
        let mut held = BTreeMap::<QueueKey, (u32, u32)>::new();
        let (mut in_line, mut here) = (0u64, 0u64);
        for (key, ticket) in tickets {
            ensure(
                ticket.place.serial < self.next_serial,
                "places were given out",
            )?;
            in_line = in_line.saturating_add(u64::from(ticket.presence != Presence::Lapsed));
            here = here.saturating_add(u64::from(ticket.presence == Presence::Here));
            let (tickets, _) = held.entry(key).or_default();
            *tickets = tickets.saturating_add(1);
        }
        for key in grants {
            let (_, grants) = held.entry(key).or_default();
            *grants = grants.saturating_add(1);
        }
        let lengths = self.classes.iter().map(|class| class.line.len());
        ensure(
            lengths.sum::<u64>() == in_line,
            "lines hold the tickets in line",
        )?;
        let lengths = self.classes.iter().map(|class| class.here().len());
        ensure(lengths.sum::<u64>() == here, "lines know who is here")?;
        let counted = |key, queue: &Queue| {
            (queue.tickets, queue.grants) == held.remove(&key).unwrap_or_default()
        };
        ensure(
            self.queues.all(counted),
            "queues count their tickets and grants",
        )?;
        ensure(held.is_empty(), HAVE_A_QUEUE)
    }
}

const HAVE_A_QUEUE: &str = "tickets and grants have a queue";

/// The way of a call: it takes a place, may wait there, is served or gives up, and ends.
impl Lines {
    /// Gives out the [next place](Lines::next_place) to a call of this share.
    pub(crate) fn take_place(
        &mut self,
        member: Member<'_>,
        place: Place,
        share: Share,
        policy: &Policy,
    ) {
        if self.rules >= Rules::V2
            && let Some(tag) = self.class(member.rank).map(|class| self.start_tag(class))
            && let Some(class) = self.classes.get_mut(member.rank.0)
        {
            // Time that it has idled must not turn into the claim of a priority that waits.
            class.tag = tag;
        }
        self.next_serial = self.next_serial.saturating_add(1);
        let queue = self
            .queues
            .get_or_insert_with(member.queue, || Queue::new(member, policy));
        if queue.tickets == 0 {
            queue.tag = place.tag;
        }
        queue.finish = place
            .tag
            .after(share, queue.weight_among(self.usual_weight));
    }

    /// Takes back what an unserved place has added to its tenant's finish tag. Its other calls keep their places.
    pub(crate) fn give_up_place(&mut self, key: QueueKey, share: Share) {
        if let Some(queue) = self.queues.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.finish = queue
                .finish
                .after(share.refunded(), queue.weight_among(self.usual_weight));
        }
    }

    /// Adds a ticket.
    pub(crate) fn enter(&mut self, key: QueueKey, ticket: &Ticket) {
        if let Some(queue) = self.queues.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.tickets = queue.tickets.saturating_add(1);
            if let Some(class) = self.classes.get_mut(queue.rank.0) {
                class.shift(ticket, Presence::Lapsed, ticket.presence);
            }
        }
    }

    /// Removes a ticket.
    pub(crate) fn leave(&mut self, key: QueueKey, ticket: &Ticket) {
        if let Some(queue) = self.queues.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.tickets = queue.tickets.saturating_sub(1);
            if let Some(class) = self.classes.get_mut(queue.rank.0) {
                class.shift(ticket, ticket.presence, Presence::Lapsed);
            }
        }
    }

    /// Follows a ticket whose presence `was` another.
    pub(crate) fn update(&mut self, key: QueueKey, ticket: &Ticket, was: Presence) {
        if was != ticket.presence
            && let Some(queue) = self.queues.get(key)
            && let Some(class) = self.classes.get_mut(queue.rank.0)
        {
            class.shift(ticket, was, ticket.presence);
        }
    }

    /// Advances the tags for a call that is granted.
    pub(crate) fn serve(&mut self, member: Member<'_>, place: Place, share: Share) {
        let mut tag = place.tag;
        if let Some(queue) = self.queues.get_mut(member.queue).certain(HAVE_A_QUEUE) {
            queue.grants = queue.grants.saturating_add(1);
            if let Some(class) = self.classes.get(member.rank.0)
                && self.rules >= Rules::V2
            {
                // A call may be served long before its place: what counts is how much its tenant has got.
                tag = class.tenant_tag(queue.tag, true);
                queue.tag = tag.after(share, queue.weight_among(self.usual_weight));
            }
        }
        self.serve_class(member.rank, tag, share);
    }

    /// Advances the tags for a call that started without a place.
    pub(crate) fn serve_ungated(&mut self, member: Member<'_>, share: Share) {
        if let Some(queue) = self.queues.get_mut(member.queue) {
            queue.correct(share, self.usual_weight, Ending::Over);
        }
        self.serve_class(member.rank, Tag::NEVER, share);
    }

    fn serve_class(&mut self, rank: Rank, tenant_tag: Tag, share: Share) {
        let Some(start) = self.class(rank).map(|class| self.start_tag(class)) else {
            return;
        };
        self.virtual_time = self.virtual_time.max(start);
        if let Some(class) = self.classes.get_mut(rank.0) {
            class.tag = start;
            class.virtual_time = class.virtual_time.max(tenant_tag);
            class.advance(share, self.total_weight);
        }
    }

    /// Ends a grant, and moves the tags by the `change` of its share.
    pub(crate) fn end_grant(&mut self, now: Time, key: QueueKey, change: Share, ending: Ending) {
        let Some(queue) = self.queues.get_mut(key).certain(HAVE_A_QUEUE) else {
            return;
        };
        queue.grants = queue.grants.saturating_sub(1);
        queue.correct(change, self.usual_weight, ending);
        if let Some(class) = self.classes.get_mut(queue.rank.0) {
            class.advance(change, self.total_weight);
        }
        if queue.rest(now) {
            self.idle.push_back((now, key));
        }
    }

    /// Learns what a call with an estimated cost has used.
    pub(crate) fn learn(&mut self, key: QueueKey, uncertain: &Uncertain, known: &Known) {
        if let Some(queue) = self.queues.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.usage.learn(uncertain, known);
        }
        if self.rules >= Rules::V2 {
            self.usage.learn(uncertain, known);
        }
    }

    pub(crate) fn returns_mut(&mut self) -> &mut Returns {
        &mut self.returns
    }

    /// Remembers a priority's last ask, for which lower ones may leave headroom.
    pub(crate) fn note_ask(&mut self, now: Time, rank: Rank, units: &Units) {
        if let Some(class) = self.classes.get_mut(rank.0) {
            class.last_ask = Some((now, *units));
        }
    }

    pub(crate) fn count(&mut self, rank: Rank, event: Event) {
        if let Some(class) = self.classes.get_mut(rank.0) {
            class.count(event);
        }
    }
}

/// Tenants that come and go, and policies that change.
impl Lines {
    /// Lines without priorities.
    pub(crate) fn new(rules: Rules) -> Lines {
        let mut lines = Lines::default();
        lines.upgrade(rules);
        lines
    }

    /// Goes on under newer rules. So far calls were served in order, so no tenant is behind the others.
    pub(crate) fn upgrade(&mut self, rules: Rules) {
        if std::mem::replace(&mut self.rules, rules) >= Rules::V2 {
            return;
        }
        self.returns.begin(rules);
        self.queues.change_each(|queue| {
            let class = self.classes.get(queue.rank.0);
            queue.tag = class.map_or(Tag::NEVER, |class| class.virtual_time);
        });
    }

    /// Lists a queue as idle if it has neither tickets nor grants.
    pub(crate) fn rest(&mut self, now: Time, key: QueueKey) {
        if self
            .queues
            .get_mut(key)
            .is_some_and(|queue| queue.rest(now))
        {
            self.idle.push_back((now, key));
        }
    }

    /// Checks one idle tenant; false if none is due. It is forgotten if a new tenant would get the same start tag.
    pub(crate) fn sweep_idle(&mut self, now: Time) -> bool {
        let surplus = self.idle.len() > IDLE_TENANTS_MAX;
        let is_long_ago = |since: Time| since.after(TENANT_MEMORY) <= now;
        let Some((_, key)) = self
            .idle
            .pop_front_if(|(since, _)| surplus || is_long_ago(*since))
        else {
            return false;
        };
        let Some(queue) = self.queues.get_mut(key) else {
            return true;
        };
        let class = self.classes.get(queue.rank.0);
        let is_level =
            class.is_none_or(|class| class.tenant_tag(queue.finish, false) != queue.finish);
        if !queue.is_idle() {
            queue.listed = false;
        } else if surplus || (is_long_ago(queue.idle_since) && is_level) {
            self.queues.remove(key);
        } else {
            // Queued as if idle since now, to keep the queue sorted.
            self.idle.push_back((now, key));
        }
        true
    }

    /// Follows a new policy. Priorities keep their tags and counters by name; new ones are level with the others.
    /// [`Lines::reset`] has to follow.
    pub(crate) fn put(&mut self, policy: &Policy) {
        let mut old = std::mem::take(&mut self.classes);
        for Priority { name, weight } in &policy.priorities {
            let mut class = match old.iter().position(|class| class.name == *name) {
                Some(index) => old.swap_remove(index),
                None => Class::new(name.clone(), self.virtual_time),
            };
            class.weight = *weight;
            self.classes.push(class);
        }
        self.queues.change_each(|queue| queue.follow(policy));
    }

    /// Removes all priorities, which must have no tickets.
    pub(crate) fn delete(&mut self) {
        self.classes.clear();
        self.queues.change_each(|queue| queue.rank = Rank::NONE);
        self.reset(None, 0);
    }

    /// Sets what is not stored: the policy's weights, and empty lines for costs in `width` slots. All tickets then
    /// count as lapsed until they are [updated](Lines::update).
    pub(crate) fn reset(&mut self, policy: Option<&Policy>, width: usize) {
        self.total_weight = self
            .classes
            .iter()
            .map(|class| u64::from(class.weight))
            .sum();
        self.usual_weight = policy.map_or(1, |policy| u64::from(policy.default_tenant_weight));
        self.classes.iter_mut().for_each(|class| class.empty(width));
    }

    /// Forgets what is known of costs in these slots.
    pub(crate) fn clear_slots(&mut self, slots: Slots) {
        self.usage.forget(slots);
        self.classes
            .iter_mut()
            .for_each(|class| class.last_ask = None);
        self.queues.change_each(|queue| queue.usage.forget(slots));
    }
}
