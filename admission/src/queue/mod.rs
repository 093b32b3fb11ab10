//! Who waits, and in which order. Nothing here knows the limits or the ids of calls.
//!
//! While calls wait, each priority should get its weight's part of the cap, and each tenant its part of that, however
//! many calls they send and however large those are. This is start-time fair queueing (P. Goyal, H. Vin, H. Cheng,
//! "Start-time Fair Queuing", 1996) on two levels. The length of a call is its *dominant share*: the largest fraction
//! of any cap that it takes, expressed as that part of the limit's period.
//!
//! # Parts
//!
//! A target's [`FairQueue`] has one [`PriorityQueue`] for each priority of the policy, and one [`TenantQueue`] for each
//! tenant in each priority. Order is kept in *virtual time* ([`Tag`]), and smaller tags go first.
//!
//! - A tenant's queue has only tags and counts. A new call gets the tag at which the tenant's previous one finishes,
//!   and moves that on by its share over the tenant's weight. A tenant with a large backlog thus queues behind itself.
//! - A priority's queue has the tickets of all its tenants, sorted by these tags in a tree with prefix sums (`order/`).
//! - Serving a call advances its priority's tag by the share over the priority's part of the total weight. So when the
//!   cap is fully used, the tags of all busy priorities advance in real time.
//!
//! Nothing is ever taken from the front, because a call starts only when its own caller asks. The question is instead
//! how much is ahead of a given place. `ahead.rs` answers it with one descent into each priority's tree, and `serve.rs`
//! moves the tags when a call takes a place, is granted or ends.
//!
//! # Strict priorities
//!
//! These come first, and take no part in the priorities' virtual time. Each goes before all that is below it, except for
//! the turns that its starvation limit leaves (`strict.rs`). Its tenants share it by tags, like those of any priority.
//!
//! # Callers that sleep
//!
//! A deferred caller keeps its place, but may sleep through its start or never return. A ticket's
//! [`Presence`](ticket::Presence) says whether its caller is *active* or *sleeping*, and others may use capacity that
//! no active caller ahead of them needs. [`Returns`] measures how reliably sleepers come back; while they are punctual,
//! the order is kept strictly. A call that is admitted ahead of sleepers still counts against its own fair share. Those
//! that it has passed keep a credit of up to two seconds of the cap, which they spend when they ask again.
//! The queues of provider accounts and of slots [widen](FairQueue::widen_credit) that credit.
//!
//! # Invariants
//!
//! - Idling saves only a small credit: no tag counts as further behind the virtual time than that. Otherwise a tenant
//!   that had paused for an hour would own the target for an hour.
//! - A place that is given up costs its tenant nothing, and a corrected cost corrects the tags.
//! - The trees have exactly the tickets that have not lapsed. They are not stored, but rebuilt from the calls' tickets.
//! - An idle tenant is forgotten only when a new one would get the same tag, unless there are too many (`change.rs`).

mod ahead;
mod change;
mod check;
pub(crate) mod order;
mod priority;
mod returns;
mod serve;
mod strict;
mod tag;
mod tenant;
pub(crate) mod ticket;

use crate::collections::by_tenant::ByTenant;
use crate::collections::digest_map::DigestMap;
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer, stored_fields};
use crate::estimate::{Experience, Usage};
use crate::invariant::Certain;
use crate::limits::{QUEUES_SEARCHED_MAX, TENANT_MEMORY, UNDERSERVED_MEMORY, UNDERSERVED_NS};
use crate::queue::ticket::QueuePlace;
use crate::types::time::Time;
use crate::types::units::{Share, Units};
use crate::{Policy, PriorityName, PriorityUse, Rules, TenantCalls, TenantName};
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
    /// An account's queue is not upgraded with its target, so this tells only what version 4 has. Methods that depend on a
    /// later version take the target's rules as an argument.
    rules: Rules,
    /// One per priority of the policy, highest first.
    priorities: Vec<PriorityQueue>,
    /// Tenants, separately for each priority.
    tenants: DigestMap<TenantQueue>,
    /// The keys of these queues. Not stored.
    by_tenant: ByTenant,
    /// Idle queues by when they became idle. One that has been busy since is queued again or dropped.
    idle: PagedQueue<(Time, QueueKey)>,
    /// Largest start tag of a priority that was served.
    virtual_time: Tag,
    /// Serial number of the next place.
    next_serial: u64,
    /// The learned use of the calls of all tenants.
    usage: Usage,
    returns: Returns,
    /// The number of strict priorities in the policy.
    strict_count: usize,
    /// The sum of the weights of the priorities that are not strict.
    total_weight: u64,
    /// The weight of tenants that the policy does not name.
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

/// The encoding of a queue that is stored whole. [`FairQueue::reset`] has to follow its decoding.
impl Canonical for FairQueue {
    fn put(&self, out: &mut Writer) {
        self.fields().all().for_each(|field| field.write(out));
    }

    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut queue = FairQueue::new(from.format());
        queue
            .fields_mut()
            .all()
            .try_for_each(|field| field.read(from))?;
        queue.restore();
        Ok(queue)
    }
}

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
    /// The call is over.
    Over,
    /// The call waits again at its old place, so its tenant's later calls keep theirs.
    Undone,
}

/// Questions.
impl FairQueue {
    /// The rank of a priority; `None` if the policy does not name it.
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

    /// True if any other tenant has state.
    pub(crate) fn has_other_than(&self, tenant: &TenantName) -> bool {
        self.by_tenant.count(tenant, self.tenants.len()) < self.tenants.len()
    }

    /// True if any other tenant has a call, or had one within [`TENANT_MEMORY`]. Among more than [`QUEUES_SEARCHED_MAX`]
    /// queues, every tenant counts until it is forgotten.
    pub(crate) fn has_recent_other_than(&self, tenant: &TenantName, now: Time) -> bool {
        if self.tenants.len() > QUEUES_SEARCHED_MAX {
            return self.has_other_than(tenant);
        }
        let has_left = |it: &TenantQueue| it.is_idle() && it.idle_since.after(TENANT_MEMORY) <= now;
        !(self.tenants).all(|_, queue| queue.tenant() == tenant || has_left(queue))
    }

    /// The number of a tenant's tickets in all its queues, but at most `most`.
    pub(crate) fn tickets_of(&self, tenant: &TenantName, most: usize) -> usize {
        self.sum_of(tenant, most, TenantQueue::tickets)
    }

    /// The number of a tenant's live grants, but at most `most`.
    pub(crate) fn grants_of(&self, tenant: &TenantName, most: usize) -> usize {
        self.sum_of(tenant, most, |it| it.grants)
    }

    fn sum_of(&self, tenant: &TenantName, most: usize, count: fn(&TenantQueue) -> u32) -> usize {
        let mut queues = (self.by_tenant.of(tenant, 0)).filter_map(|key| self.tenants.get(key));
        let sum = queues.try_fold(0usize, |sum, it| {
            Some(sum.saturating_add(count(it) as usize)).filter(|sum| *sum < most)
        });
        sum.unwrap_or(most)
    }

    /// See [`State::tenant_calls`](crate::State::tenant_calls).
    pub(crate) fn tenant_calls(
        &self,
        only: Option<&TenantName>,
    ) -> BTreeMap<(&TenantName, &PriorityName), TenantCalls> {
        let mut sums = BTreeMap::<_, TenantCalls>::new();
        self.tenants.visit_each(|queue| {
            if only.is_none_or(|only| only == queue.tenant()) {
                let sum = sums.entry((queue.tenant(), queue.priority())).or_default();
                sum.waiting = sum.waiting.saturating_add(queue.tickets.into());
                sum.blocked = sum.blocked.saturating_add(queue.blocked.into());
                sum.grants = sum.grants.saturating_add(queue.grants.into());
            }
        });
        sums
    }

    /// The learned use of a tenant's calls and the number that run; `None` if the tenant has no queue.
    pub(crate) fn usage(&self, key: QueueKey) -> Option<Experience<'_>> {
        self.tenants.get(key).map(|queue| Experience {
            usage: &queue.usage,
            running: u64::from(queue.grants),
        })
    }

    /// The learned use of the calls of all tenants.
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

    /// True if a priority was served less than its share. A strict one has none.
    pub(crate) fn is_behind(&self, rank: Rank) -> bool {
        self.priority(rank)
            .is_some_and(|priority| priority.tag < self.virtual_time && priority.strict.is_none())
    }

    /// True if a priority above `rank` has just asked, and is strict or far behind its share.
    pub(crate) fn is_underserved_above(&self, now: Time, rank: Rank) -> bool {
        self.priorities.iter().take(rank.0).any(|priority| {
            let asks = priority
                .last_ask
                .is_some_and(|(asked, _)| now.since(asked) < UNDERSERVED_MEMORY);
            asks && (priority.strict.is_some()
                || priority.tag.within(UNDERSERVED_NS, self.virtual_time) != priority.tag)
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
    ///
    /// With the call's share and its policy in `by_end`, the place has the tag at which its turn ends, and not that at which it begins. A large call
    /// then waits behind the small calls of tenants that have had less. At the front, it would keep them from passing a pause.
    #[inline]
    pub(crate) fn next_place(
        &self,
        member: Member<'_>,
        by_end: Option<(Share, &Policy)>,
        rules: Rules,
    ) -> QueuePlace {
        let queue = self.tenants.get(member.queue);
        let finish = queue.map_or(Tag::NEVER, |queue| queue.finish);
        let waiting = queue.filter(|queue| queue.tickets > 0 && self.rules.credits_waiting());
        let weight = waiting.map(|queue| queue.weight_among(self.usual_weight));
        let tag = |priority: &PriorityQueue| match weight {
            Some(weight) => priority.waiting_tag(finish, weight, rules),
            None => priority.idle_tag(finish),
        };
        let start = self.priority(member.rank).map_or(finish, tag);
        let end = |(share, policy)| {
            let own = tenant::weight_of(member.tenant, policy);
            start.after(
                share,
                Weight {
                    own,
                    unit: self.usual_weight,
                },
            )
        };
        QueuePlace {
            tag: by_end.map_or(start, end),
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
}

const HAVE_A_QUEUE: &str = "tickets and grants have a queue";
