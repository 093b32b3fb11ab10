//! The way of a call through the queue: it takes a place, may wait there, is served or gives up, and ends.

use super::returns::Returns;
use super::ticket::{Presence, QueuePlace, Ticket};
use super::{
    Ending, Event, FairQueue, HAVE_A_QUEUE, Member, QueueKey, Rank, Tag, TenantQueue, Weight,
};
use crate::estimate::{Holding, Uncertain, Usage, Weights};
use crate::invariant::Certain;
use crate::limits::TENANT_CREDIT_NS;
use crate::types::time::Time;
use crate::types::units::{Known, Share, Units};
use crate::{Policy, Rules};

impl FairQueue {
    /// Gives out the [next place](FairQueue::next_place) to a call of this share.
    // Scoped limits call this too. Unless it stays inline, an ask without any takes more instructions.
    #[inline(always)]
    pub(crate) fn take_place(
        &mut self,
        member: Member<'_>,
        place: QueuePlace,
        share: Share,
        (policy, rules): (&Policy, Rules),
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
        let mut start = place.tag;
        if rules.confines_pauses() && policy.provider.is_some() {
            // The place may be by the call's end.
            start = start.min(self.next_place(member, None, rules).tag);
        }
        // A call that was blocked keeps its number.
        self.next_serial = self.next_serial.max(place.serial.saturating_add(1));
        let queue = self.tenants.get_or_insert_with(member.queue, || {
            self.by_tenant.insert(member.tenant, member.queue);
            TenantQueue::new(member, policy)
        });
        if queue.tickets == 0 {
            queue.tag = start;
        }
        queue.finish = start.after(share, queue.weight_among(self.usual_weight));
    }

    /// Takes back what an unserved place has added to its tenant's finish tag. Its other calls keep their places.
    pub(crate) fn give_up_place(&mut self, key: QueueKey, share: Share) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.finish = queue
                .finish
                .after(share.refunded(), queue.weight_among(self.usual_weight));
        }
    }

    /// The tag of a priority, which [taking a place](FairQueue::take_place) may move.
    pub(crate) fn tag_of(&self, rank: Rank) -> Option<Tag> {
        self.priority(rank).map(|priority| priority.tag)
    }

    /// Gives a priority the `tag` back that it had before a place was taken and at once given up.
    pub(crate) fn restore_tag(&mut self, rank: Rank, tag: Tag) {
        if let Some(priority) = self.priorities.get_mut(rank.0) {
            priority.tag = tag;
        }
    }

    /// Adds a ticket. A blocked one only keeps its tenant from being forgotten.
    pub(crate) fn enter(&mut self, key: QueueKey, ticket: &Ticket) {
        // A call whose grant is undone may return to an account queue that older calls have begun anew.
        self.next_serial = self.next_serial.max(ticket.place.serial.saturating_add(1));
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            *queue.count_of(ticket) = queue.count_of(ticket).saturating_add(1);
            if let Some(priority) = self.priorities.get_mut(queue.rank.0)
                && !ticket.is_blocked()
            {
                priority.shift(ticket, Presence::Lapsed, ticket.presence);
            }
        }
    }

    /// Removes a ticket.
    pub(crate) fn leave(&mut self, key: QueueKey, ticket: &Ticket) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            *queue.count_of(ticket) = queue.count_of(ticket).saturating_sub(1);
            if let Some(priority) = self.priorities.get_mut(queue.rank.0)
                && !ticket.is_blocked()
            {
                priority.shift(ticket, ticket.presence, Presence::Lapsed);
            }
        }
    }

    /// Follows a ticket whose presence `was` another.
    pub(crate) fn update(&mut self, key: QueueKey, ticket: &Ticket, was: Presence) {
        if was != ticket.presence
            && !ticket.is_blocked()
            && let Some(queue) = self.tenants.get(key)
            && let Some(priority) = self.priorities.get_mut(queue.rank.0)
        {
            priority.shift(ticket, was, ticket.presence);
        }
    }

    /// Advances the tags for a call that is granted. `is_by_end` says that its place is [by its end](FairQueue::next_place).
    #[inline(always)]
    pub(crate) fn serve(
        &mut self,
        member: Member<'_>,
        (place, is_by_end): (QueuePlace, bool),
        share: Share,
        rules: Rules,
    ) {
        let mut tag = place.tag;
        if let Some(queue) = self.tenants.get_mut(member.queue).certain(HAVE_A_QUEUE) {
            queue.grants = queue.grants.saturating_add(1);
            if let Some(priority) = self.priorities.get(member.rank.0)
                && self.rules.credits_waiting()
            {
                // A call may be served long before its place: what counts is how much its tenant has got.
                let weight = queue.weight_among(self.usual_weight);
                tag = priority.waiting_tag(queue.tag, weight, rules);
                queue.tag = tag.after(share, weight);
                if is_by_end {
                    // Calls that cost more than their estimates must not bring their tenant's next places to the front.
                    tag = tag.min(place.tag.after(share.refunded(), weight));
                }
            }
        }
        self.serve_priority(member.rank, tag, share);
        if is_by_end {
            self.age_waiting(member.rank, share);
        }
    }

    /// Lets the waiting calls of a queue that is [ordered by their ends](FairQueue::next_place) gain half of a `share` that was
    /// just served. Tenants that call only once do not move the virtual time, and would go before a large call for ever.
    ///
    /// A call that is larger than the first waiting one has not passed it. It would only bring its tenant's next call to the front.
    fn age_waiting(&mut self, rank: Rank, share: Share) {
        let Some(priority) = self.priorities.get_mut(rank.0) else {
            return;
        };
        let first = priority.tickets.iter().next();
        let Some((first, _)) = first.filter(|(_, it)| it.share >= share.as_nanos().into()) else {
            return;
        };
        // No further than puts newcomers behind the first call, since waiting tenants lose what they fall behind.
        let enough = Tag::from_key(first.tag).after(
            Share::from_nanos(TENANT_CREDIT_NS.saturating_mul(2)),
            Weight { own: 1, unit: 1 },
        );
        let aged = priority
            .virtual_time
            .after(share, Weight { own: 2, unit: 1 });
        priority.virtual_time = aged.min(enough).max(priority.virtual_time);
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
        if rank.0 >= self.strict_count {
            self.virtual_time = self.virtual_time.max(start);
        }
        if self.strict_count > 0 {
            self.count_turn(rank);
        }
        if let Some(priority) = self.priorities.get_mut(rank.0) {
            priority.tag = start;
            priority.virtual_time = priority.virtual_time.max(tenant_tag);
            priority.advance(share, self.total_weight);
        }
    }

    /// Counts a start for the starvation limits of its priority and of those above it.
    fn count_turn(&mut self, rank: Rank) {
        let mut lower = self.priorities.iter().skip(rank.0.saturating_add(1));
        let lower_calls_wait = lower.any(|priority| !priority.tickets.is_empty());
        for (index, priority) in self.priorities.iter_mut().enumerate() {
            match &mut priority.strict {
                Some(strict) if index < rank.0 => strict.yielded(),
                Some(strict) if index == rank.0 => strict.served(lower_calls_wait),
                Some(_) | None => {}
            }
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

    /// Forfeits what a waiting tenant is behind beyond its credit, from its finish tag as well as from its start tag.
    ///
    /// Queues for slots call this before each place and each grant, so that the two tags stay exactly the tenant's waiting
    /// shares apart. Their shares are estimates of time, which can be off tenfold. Otherwise a backlog that was
    /// overestimated once would put all its tenant's later places in front of the others. The queues of provider accounts
    /// do the same, since their shares change with the caps.
    pub(crate) fn forfeit(&mut self, member: Member<'_>, rules: Rules) {
        if let Some(queue) = self
            .tenants
            .get_mut(member.queue)
            .filter(|queue| !queue.is_idle())
            && let Some(priority) = self.priorities.get(member.rank.0)
        {
            let weight = queue.weight_among(self.usual_weight);
            let tag = priority.waiting_tag(queue.tag, weight, rules);
            (queue.tag, queue.finish) = (tag, queue.finish.moved(queue.tag, tag));
        }
    }

    /// Moves the tags by the `change` of the share of a call that is not among the grants, if its tenant is still known.
    pub(crate) fn correct(&mut self, key: QueueKey, change: Share, ending: Ending) {
        if let Some(queue) = self.tenants.get_mut(key) {
            queue.correct(change, self.usual_weight, ending);
            if let Some(priority) = self.priorities.get_mut(queue.rank.0) {
                priority.advance(change, self.total_weight);
            }
        }
    }

    /// Lets those who wait fall this far behind and still catch up, if that is more than usual.
    pub(crate) fn widen_credit(&mut self, credit_ns: u64) {
        for priority in &mut self.priorities {
            priority.credit_ns = credit_ns;
        }
    }

    /// Learns how long a call has kept its slots.
    pub(crate) fn learn_holding(&mut self, key: QueueKey, held: Holding) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.holding.learn(held);
        }
    }

    /// Learns what a call with an estimated cost has used, for its tenant and, if it `teaches_all`, for all tenants.
    pub(crate) fn learn(
        &mut self,
        (key, teaches_all): (QueueKey, bool),
        uncertain: &Uncertain,
        known: &Known,
        weights: &Weights,
    ) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            queue.usage.learn(uncertain, known, weights);
        }
        if teaches_all && self.rules.learns_from_all_tenants() {
            self.usage.learn(uncertain, known, weights);
        }
    }

    /// Lets a tenant's estimates, and those of all tenants, `learn` from a step of a prepaid grant.
    pub(crate) fn learn_with(&mut self, key: QueueKey, learn: impl Fn(&mut Usage)) {
        if let Some(queue) = self.tenants.get_mut(key).certain(HAVE_A_QUEUE) {
            learn(&mut queue.usage);
        }
        learn(&mut self.usage);
    }

    /// Lets a place that was taken for an `old` share stand for a `new` one.
    pub(crate) fn resize_place(&mut self, key: QueueKey, old: Share, new: Share) {
        self.give_up_place(key, old.minus(new));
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
            priority.count(event, 1);
        }
    }

    /// Counts an event for some calls of a tenant, unless its priority is gone.
    pub(crate) fn count_calls(&mut self, key: QueueKey, event: Event, calls: u32) {
        let rank = self.tenant(key).and_then(TenantQueue::rank);
        if let Some(priority) = rank.and_then(|rank| self.priorities.get_mut(rank.0)) {
            priority.count(event, calls.into());
        }
    }
}
