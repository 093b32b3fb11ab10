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
use crate::types::units::{DimensionSet, Known, Share, Units};
use crate::{Policy, Priority, PriorityName, PriorityUse, Rules, TenantName};
use priority::PriorityQueue;
use returns::Returns;
use std::collections::BTreeMap;
use tag::Weight;

pub(crate) use priority::{Among, Event, Rank};
pub(crate) use tag::Tag;
pub(crate) use tenant::{QueueKey, TenantQueue};

/// The fair queue of one target.
#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    rules: Rules,
    /// One per priority of the policy, highest first.
    priorities: Vec<PriorityQueue>,
    /// Tenants, separately for each priority.
    tenants: DigestMap<TenantQueue>,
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

stored_fields!(FairQueue {
    priorities,
    tenants,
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
impl FairQueue {
    /// `None` if the policy does not name the priority.
    pub(crate) fn rank_of(&self, name: &PriorityName) -> Option<Rank> {
        self.priorities
            .iter()
            .position(|priority| priority.name == *name)
            .map(Rank)
    }

    pub(crate) fn tenant(&self, key: QueueKey) -> Option<&TenantQueue> {
        self.tenants.get(key)
    }

    pub(crate) fn returns(&self) -> &Returns {
        &self.returns
    }

    /// Number of tenants with state, counted per priority.
    pub(crate) fn tenant_count(&self) -> usize {
        self.tenants.len()
    }

    /// What a tenant's calls have used, if it is known.
    pub(crate) fn usage(&self, key: QueueKey) -> Option<&Usage> {
        self.tenants.get(key).map(|queue| &queue.usage)
    }

    /// What the calls of all tenants have used.
    pub(crate) fn usage_of_all(&self) -> &Usage {
        &self.usage
    }

    /// True if any ticket in the queue is of a caller that sleeps.
    pub(crate) fn is_anyone_sleeping(&self) -> bool {
        self.priorities
            .iter()
            .any(|priority| priority.active().len() < priority.tickets.len())
    }

    /// True if any ticket is in the queue.
    pub(crate) fn is_anyone_waiting(&self) -> bool {
        self.priorities
            .iter()
            .any(|priority| !priority.tickets.is_empty())
    }

    /// True if others have to leave room for any ticket.
    pub(crate) fn is_anyone_active(&self) -> bool {
        self.priorities
            .iter()
            .any(|priority| !priority.active().is_empty())
    }

    /// True if a priority was served less than its share.
    pub(crate) fn is_behind(&self, rank: Rank) -> bool {
        self.priority(rank)
            .is_some_and(|priority| priority.tag < self.virtual_time)
    }

    /// True if a priority above `rank` has just asked, and is far behind its share.
    pub(crate) fn is_underserved_above(&self, now: Time, rank: Rank) -> bool {
        self.priorities.iter().take(rank.0).any(|priority| {
            let asks = priority
                .last_ask
                .is_some_and(|(asked, _)| now.since(asked) < UNDERSERVED_MEMORY);
            asks && priority.tag.within(UNDERSERVED_NS, self.virtual_time) != priority.tag
        })
    }

    /// Time and cost of the last ask of each priority above `rank` that does not wait, highest first.
    pub(crate) fn absent_above(&self, rank: Rank) -> impl Iterator<Item = &(Time, Units)> {
        let absent = self
            .priorities
            .iter()
            .take(rank.0)
            .filter(|priority| priority.tickets.is_empty());
        absent.filter_map(|priority| priority.last_ask.as_ref())
    }

    /// The place that a new call would get, behind its tenant's others.
    pub(crate) fn next_place(&self, member: Member<'_>) -> Place {
        let queue = self.tenants.get(member.queue);
        let finish = queue.map_or(Tag::NEVER, |queue| queue.finish);
        let waits = queue.is_some_and(|queue| queue.tickets > 0) && self.rules.credits_waiting();
        let priority = self.priority(member.rank);
        Place {
            tag: priority.map_or(finish, |priority| priority.tenant_tag(finish, waits)),
            serial: self.next_serial,
        }
    }

    pub(crate) fn view(&self) -> Vec<PriorityUse> {
        self.priorities.iter().map(PriorityQueue::view).collect()
    }

    /// Reads the first `count` tickets of each queue, to prefetch them.
    pub(crate) fn touch(&self, count: usize) {
        for priority in &self.priorities {
            priority.tickets.touch(count);
        }
    }

    fn priority(&self, rank: Rank) -> Option<&PriorityQueue> {
        self.priorities
            .get(rank.0)
            .certain("ranks come from the policy")
    }

    /// Checks the queues against the policy's priorities, and against all tickets and live grants with their queues.
    pub(crate) fn check<'a>(
        &self,
        of_policy: &[Priority],
        tickets: impl Iterator<Item = (QueueKey, &'a Ticket)>,
        grants: impl Iterator<Item = QueueKey>,
    ) -> Checked {
        self.returns.check()?;
        let queued = self
            .priorities
            .iter()
            .map(|priority| (&priority.name, priority.weight));
        let named = of_policy.iter().map(|it| (&it.name, it.weight));
        ensure(queued.eq(named), "one class for each priority")?;
        let ranked = |_, queue: &TenantQueue| queue.rank() == self.rank_of(&queue.priority);
        ensure(self.tenants.all(ranked), "queues point to their priority")?;
        let mut counts = BTreeMap::<QueueKey, (u32, u32)>::new();
        let (mut queued, mut active) = (0u64, 0u64);
        for (key, ticket) in tickets {
            ensure(
                ticket.place.serial < self.next_serial,
                "places were given out",
            )?;
            queued = queued.saturating_add(u64::from(ticket.presence != Presence::Lapsed));
            active = active.saturating_add(u64::from(ticket.presence == Presence::Active));
            let (tickets, _) = counts.entry(key).or_default();
            *tickets = tickets.saturating_add(1);
        }
        for key in grants {
            let (_, grants) = counts.entry(key).or_default();
            *grants = grants.saturating_add(1);
        }
        let lengths = self
            .priorities
            .iter()
            .map(|priority| priority.tickets.len());
        ensure(
            lengths.sum::<u64>() == queued,
            "lines hold the tickets in line",
        )?;
        let lengths = self
            .priorities
            .iter()
            .map(|priority| priority.active().len());
        ensure(lengths.sum::<u64>() == active, "lines know who is here")?;
        let counted = |key, queue: &TenantQueue| {
            (queue.tickets, queue.grants) == counts.remove(&key).unwrap_or_default()
        };
        ensure(
            self.tenants.all(counted),
            "queues count their tickets and grants",
        )?;
        ensure(counts.is_empty(), HAVE_A_QUEUE)
    }
}

const HAVE_A_QUEUE: &str = "tickets and grants have a queue";

/// The way of a call: it takes a place, may wait there, is served or gives up, and ends.
impl FairQueue {
    /// Gives out the [next place](FairQueue::next_place) to a call of this share.
    pub(crate) fn take_place(
        &mut self,
        member: Member<'_>,
        place: Place,
        share: Share,
        policy: &Policy,
    ) {
        if self.rules.credits_waiting()
            && let Some(tag) = self
                .priority(member.rank)
                .map(|priority| self.start_tag(priority))
            && let Some(priority) = self.priorities.get_mut(member.rank.0)
        {
            // Time that it has idled must not turn into the claim of a priority that waits.
            priority.tag = tag;
        }
        self.next_serial = self.next_serial.saturating_add(1);
        let queue = self
            .tenants
            .get_or_insert_with(member.queue, || TenantQueue::new(member, policy));
        if queue.tickets == 0 {
            queue.tag = place.tag;
        }
        queue.finish = place
            .tag
            .after(share, queue.weight_among(self.usual_weight));
    }

    /// Takes back what an unserved place has added to its tenant's finish tag. Its other calls keep their places.
    pub(crate) fn give_up_place(&mut self, key: QueueKey, share: Share) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.finish = queue
                .finish
                .after(share.refunded(), queue.weight_among(self.usual_weight));
        }
    }

    /// Adds a ticket.
    pub(crate) fn enter(&mut self, key: QueueKey, ticket: &Ticket) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.tickets = queue.tickets.saturating_add(1);
            if let Some(priority) = self.priorities.get_mut(queue.rank.0) {
                priority.shift(ticket, Presence::Lapsed, ticket.presence);
            }
        }
    }

    /// Removes a ticket.
    pub(crate) fn leave(&mut self, key: QueueKey, ticket: &Ticket) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.tickets = queue.tickets.saturating_sub(1);
            if let Some(priority) = self.priorities.get_mut(queue.rank.0) {
                priority.shift(ticket, ticket.presence, Presence::Lapsed);
            }
        }
    }

    /// Follows a ticket whose presence `was` another.
    pub(crate) fn update(&mut self, key: QueueKey, ticket: &Ticket, was: Presence) {
        if was != ticket.presence
            && let Some(queue) = self.tenants.get(key)
            && let Some(priority) = self.priorities.get_mut(queue.rank.0)
        {
            priority.shift(ticket, was, ticket.presence);
        }
    }

    /// Advances the tags for a call that is granted.
    pub(crate) fn serve(&mut self, member: Member<'_>, place: Place, share: Share) {
        let mut tag = place.tag;
        if let Some(queue) = self.tenants.get_mut(member.queue).certain(HAVE_A_QUEUE) {
            queue.grants = queue.grants.saturating_add(1);
            if let Some(priority) = self.priorities.get(member.rank.0)
                && self.rules.credits_waiting()
            {
                // A call may be served long before its place: what counts is how much its tenant has got.
                tag = priority.tenant_tag(queue.tag, true);
                queue.tag = tag.after(share, queue.weight_among(self.usual_weight));
            }
        }
        self.serve_priority(member.rank, tag, share);
    }

    /// Advances the tags for a call that started without a place.
    pub(crate) fn serve_ungated(&mut self, member: Member<'_>, share: Share) {
        if let Some(queue) = self.tenants.get_mut(member.queue) {
            queue.correct(share, self.usual_weight, Ending::Over);
        }
        self.serve_priority(member.rank, Tag::NEVER, share);
    }

    fn serve_priority(&mut self, rank: Rank, tenant_tag: Tag, share: Share) {
        let Some(start) = self.priority(rank).map(|priority| self.start_tag(priority)) else {
            return;
        };
        self.virtual_time = self.virtual_time.max(start);
        if let Some(priority) = self.priorities.get_mut(rank.0) {
            priority.tag = start;
            priority.virtual_time = priority.virtual_time.max(tenant_tag);
            priority.advance(share, self.total_weight);
        }
    }

    /// Ends a grant, and moves the tags by the `change` of its share.
    pub(crate) fn end_grant(&mut self, now: Time, key: QueueKey, change: Share, ending: Ending) {
        let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) else {
            return;
        };
        queue.grants = queue.grants.saturating_sub(1);
        queue.correct(change, self.usual_weight, ending);
        if let Some(priority) = self.priorities.get_mut(queue.rank.0) {
            priority.advance(change, self.total_weight);
        }
        if queue.rest(now) {
            self.idle.push_back((now, key));
        }
    }

    /// Learns what a call with an estimated cost has used.
    pub(crate) fn learn(&mut self, key: QueueKey, uncertain: &Uncertain, known: &Known) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.usage.learn(uncertain, known);
        }
        if self.rules.learns_from_all_tenants() {
            self.usage.learn(uncertain, known);
        }
    }

    pub(crate) fn returns_mut(&mut self) -> &mut Returns {
        &mut self.returns
    }

    /// Remembers a priority's last ask, for which lower ones may leave headroom.
    pub(crate) fn note_ask(&mut self, now: Time, rank: Rank, units: &Units) {
        if let Some(priority) = self.priorities.get_mut(rank.0) {
            priority.last_ask = Some((now, *units));
        }
    }

    pub(crate) fn count(&mut self, rank: Rank, event: Event) {
        if let Some(priority) = self.priorities.get_mut(rank.0) {
            priority.count(event);
        }
    }
}

/// Tenants that come and go, and policies that change.
impl FairQueue {
    /// A queue without priorities.
    pub(crate) fn new(rules: Rules) -> FairQueue {
        let mut queue = FairQueue::default();
        queue.upgrade(rules);
        queue
    }

    /// Goes on under newer rules. So far calls were served in order, so no tenant is behind the others.
    pub(crate) fn upgrade(&mut self, rules: Rules) {
        let old = std::mem::replace(&mut self.rules, rules);
        if !old.learns_from_returns() {
            self.returns.begin(rules);
        }
        if old.credits_waiting() {
            return;
        }
        self.tenants.change_each(|queue| {
            let priority = self.priorities.get(queue.rank.0);
            queue.tag = priority.map_or(Tag::NEVER, |priority| priority.virtual_time);
        });
    }

    /// Lists a queue as idle if it has neither tickets nor grants.
    pub(crate) fn rest(&mut self, now: Time, key: QueueKey) {
        if self
            .tenants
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
        let Some(queue) = self.tenants.get_mut(key) else {
            return true;
        };
        let priority = self.priorities.get(queue.rank.0);
        let is_level = priority
            .is_none_or(|priority| priority.tenant_tag(queue.finish, false) != queue.finish);
        if !queue.is_idle() {
            queue.listed = false;
        } else if surplus || (is_long_ago(queue.idle_since) && is_level) {
            self.tenants.remove(key);
        } else {
            // Queued as if idle since now, to keep the queue sorted.
            self.idle.push_back((now, key));
        }
        true
    }

    /// Follows a new policy. Priorities keep their tags and counters by name; new ones are level with the others.
    /// [`FairQueue::reset`] has to follow.
    pub(crate) fn put(&mut self, policy: &Policy) {
        let mut old = std::mem::take(&mut self.priorities);
        for Priority { name, weight } in &policy.priorities {
            let mut priority = match old.iter().position(|priority| priority.name == *name) {
                Some(index) => old.swap_remove(index),
                None => PriorityQueue::new(name.clone(), self.virtual_time),
            };
            priority.weight = *weight;
            self.priorities.push(priority);
        }
        self.tenants.change_each(|queue| queue.follow(policy));
    }

    /// Removes all priorities, which must have no tickets.
    pub(crate) fn delete(&mut self) {
        self.priorities.clear();
        self.tenants.change_each(|queue| queue.rank = Rank::NONE);
        self.reset(None, 0);
    }

    /// Sets what is not stored: the policy's weights, and empty queues for costs in `width` dimensions. All tickets
    /// then count as lapsed until they are [updated](FairQueue::update).
    pub(crate) fn reset(&mut self, policy: Option<&Policy>, width: usize) {
        self.total_weight = self
            .priorities
            .iter()
            .map(|priority| u64::from(priority.weight))
            .sum();
        self.usual_weight = policy.map_or(1, |policy| u64::from(policy.default_tenant_weight));
        self.priorities
            .iter_mut()
            .for_each(|priority| priority.empty(width));
    }

    /// Forgets what is known of costs in these dimensions.
    pub(crate) fn clear_dimensions(&mut self, dimensions: DimensionSet) {
        self.usage.forget(dimensions);
        self.priorities
            .iter_mut()
            .for_each(|priority| priority.last_ask = None);
        self.tenants
            .change_each(|queue| queue.usage.forget(dimensions));
    }
}
