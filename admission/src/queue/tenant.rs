//! One tenant in one priority.

use super::ticket::Ticket;
use super::{Ending, Member, Rank, Tag, Weight};
use crate::collections::digest_map::{Epoch, Record};
use crate::encoding::codec::canonical;
use crate::estimate::{Holding, Usage};
use crate::types::time::Time;
use crate::types::units::Share;
use crate::{Policy, PriorityName, TenantName};
use std::hint::black_box;

/// Keyed digest of a tenant and a priority, and of the accounts that its calls share with only some others. A backlog
/// for one model must not put the tenant's calls for another last, where they would keep that model from other tenants.
pub(crate) type QueueKey = u128;

/// One tenant in one priority.
#[derive(Debug)]
pub(crate) struct TenantQueue {
    tenant: TenantName,
    pub(super) priority: PriorityName,
    pub(super) rank: Rank,
    weight: u32,
    /// The finish tag of the tenant's last place.
    pub(super) finish: Tag,
    /// The start tag of the tenant's next call, whichever of its callers gets that.
    pub(super) tag: Tag,
    /// Number of tickets, lapsed ones included.
    pub(super) tickets: u32,
    /// Number of tickets that wait for an account instead, lapsed ones included.
    pub(super) blocked: u32,
    /// The mean time for which the tenant's calls keep their slots.
    pub(super) holding: Holding,
    /// Number of live grants.
    pub(super) grants: u32,
    pub(super) usage: Usage,
    pub(super) idle_since: Time,
    /// True while this queue is in the list of idle queues.
    pub(super) listed: bool,
    epoch: Epoch,
}

canonical!(TenantQueue {
    tenant,
    priority,
    rank,
    weight,
    finish,
    tickets,
    grants,
    usage,
    idle_since,
    listed, epoch; V2: tag; V4: blocked, holding });

impl Record for TenantQueue {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl TenantQueue {
    pub(super) fn new(member: Member<'_>, policy: &Policy) -> TenantQueue {
        TenantQueue {
            tenant: member.tenant.clone(),
            priority: member.priority.clone(),
            rank: member.rank,
            weight: weight_of(member.tenant, policy),
            finish: Tag::NEVER,
            tag: Tag::NEVER,
            tickets: 0,
            blocked: 0,
            holding: Holding::default(),
            grants: 0,
            usage: Usage::default(),
            idle_since: Time::ZERO,
            listed: false,
            epoch: Epoch::default(),
        }
    }

    pub(crate) fn tenant(&self) -> &TenantName {
        &self.tenant
    }

    pub(crate) fn priority(&self) -> &PriorityName {
        &self.priority
    }

    /// The rank of the queue's priority; `None` if the policy no longer names it.
    pub(crate) fn rank(&self) -> Option<Rank> {
        Some(self.rank).filter(|rank| *rank != Rank::NONE)
    }

    /// Number of tickets, lapsed and blocked ones included.
    pub(crate) fn tickets(&self) -> u32 {
        self.tickets.saturating_add(self.blocked)
    }

    pub(crate) fn holding(&self) -> Holding {
        self.holding
    }

    /// Reads one field in each of its cache lines, to prefetch them.
    pub(crate) fn touch(&self) {
        black_box((self.finish, self.tickets, self.listed));
    }

    pub(super) fn weight_among(&self, usual: u64) -> Weight {
        Weight {
            own: self.weight,
            unit: usual,
        }
    }

    /// The number that counts a ticket.
    pub(super) fn count_of(&mut self, ticket: &Ticket) -> &mut u32 {
        if ticket.is_blocked() {
            &mut self.blocked
        } else {
            &mut self.tickets
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.tickets == 0 && self.blocked == 0 && self.grants == 0
    }

    /// Notes the time if the queue is idle. Returns true if it has to be added to the idle queues.
    pub(super) fn rest(&mut self, now: Time) -> bool {
        if !self.is_idle() {
            return false;
        }
        self.idle_since = now;
        !std::mem::replace(&mut self.listed, true)
    }

    /// Accounts for a call that took `change` more than its place was given for.
    pub(super) fn correct(&mut self, change: Share, usual_weight: u64, ending: Ending) {
        let weight = self.weight_among(usual_weight);
        self.tag = self.tag.after(change, weight);
        if ending == Ending::Over {
            self.finish = self.finish.after(change, weight);
        }
    }

    /// Takes the queue's rank and weight from a new policy.
    pub(super) fn follow(&mut self, policy: &Policy) {
        if self.rank == Rank::NONE {
            // The priority was removed in between: it starts anew, and all of its tenants start equal.
            (self.tag, self.finish) = (Tag::NEVER, Tag::NEVER);
        }
        let rank = policy
            .priorities
            .iter()
            .position(|it| it.name == self.priority);
        self.rank = rank.map_or(Rank::NONE, Rank);
        self.weight = weight_of(&self.tenant, policy);
    }
}

pub(super) fn weight_of(tenant: &TenantName, policy: &Policy) -> u32 {
    let named = policy.tenant_weights.get(tenant).copied();
    named.unwrap_or(policy.default_tenant_weight)
}
