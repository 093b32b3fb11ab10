//! The gate's steps under a policy with scoped limits, prices, a bounded queue or a provider.
//!
//! A call then passes the [accounts](crate::accounts) of its route before it reaches the target's queue, and its grant
//! is charged to all of them in the same operation. A target without these keys takes none of the steps here.
//!
//! - `ask.rs` decides an ask. It first makes a plan, which changes nothing and serves dry runs too.
//! - `routing/` chooses the upstream of a routed call before that, and moves it while it waits.
//! - `reservations.rs` says in which dimensions a call is charged its upper bound.
//! - `bounds.rs` says whether one more call may wait, and sheds another for it.
//! - `retry.rs` says when a blocked caller should return.
//! - `places.rs` moves a ticket along its route: when its caller asks, and when the sweep finds that a blocked call
//!   fits or an eligible one no longer does. `requeue.rs` does so when the policy changes.
//! - `ends.rs` frees a grant's slots and turns when it ends, `bookings.rs` books its price, and `corrections.rs`
//!   replaces an estimate when the truth comes late.
//! - `confined.rs` bounds what a caller that is not trusted can claim of shared limits.
//! - `response.rs` passes the provider's response on to the limits that follow it.
//! - `crossing.rs` keeps the use of a limit that a new policy makes a scoped one, or a plain one.
//! - `admin.rs` has what operators and leaders read and set.

mod admin;
mod ask;
mod bookings;
mod bounds;
mod confined;
mod corrections;
mod crossing;
mod ends;
mod places;
mod requeue;
mod reservations;
mod response;
mod retry;
mod routing;

pub(super) use self::confined::{Ceiling, Claimed};

use super::ask::{Ask, Claim};
use super::{Planner, Target};
use crate::accounts::{AccountRoute, Listed, Waiter};
use crate::calls::{AdmissionKey, Calls};
use crate::estimate::{Bounds, Holding};
use crate::grants::{Grant, Grants};
use crate::invariant::{Checked, ensure};
use crate::ledger::{Bill, Keying};
use crate::limits::SWEEP_PER_OPERATION_MAX;
use crate::queue::ticket::{Presence, Ticket};
use crate::queue::{FairQueue, Member, QueueKey, TenantQueue};
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{GrantId, Policy};

/// The accounts and the prices of a call.
pub(crate) struct Scoped {
    pub(crate) route: AccountRoute,
    /// The call's bill; `None` under a policy without prices.
    pub(crate) bill: Option<Bill>,
    /// The units that the call uses at least, whatever is reserved for it; `None` if it names no upper bounds.
    pub(crate) least: Option<Units>,
    /// The bounds that its caller has given, before any reservation; zeros for a reported call.
    pub(crate) stated: Bounds,
}

/// A call on its route.
struct ScopedCall<'a> {
    key: AdmissionKey,
    member: Member<'a>,
    route: &'a AccountRoute,
    claim: &'a Claim,
    /// The mean time for which calls of this tenant keep their slots.
    holding: Holding,
}

impl<'a> ScopedCall<'a> {
    fn waiter(&self, policy: &'a Policy) -> Waiter<'a> {
        Waiter {
            caller: self.route.caller(policy, self.member.tenant),
            member: self.member,
            serial: self.claim.place.serial,
            charge: &self.claim.charge,
            share: self.claim.share,
            holding: self.holding,
        }
    }
}

/// A ticket as account queues list it; `None` under a policy without accounts.
pub(super) fn listed<'a>(
    queue: &FairQueue,
    key: AdmissionKey,
    tenant: QueueKey,
    ticket: &'a Ticket,
) -> Option<Listed<'a>> {
    let positions = ticket.positions.as_deref()?;
    Some(Listed {
        key,
        tenant,
        rank: queue.tenant(tenant)?.rank()?,
        ticket,
        positions,
    })
}

impl Planner<'_> {
    fn call<'a>(&self, ask: &Ask<'a>, route: &'a AccountRoute, claim: &'a Claim) -> ScopedCall<'a> {
        let tenant = self.fair_queue.tenant(ask.member.queue);
        ScopedCall {
            key: ask.id.key,
            member: ask.member,
            route,
            claim,
            holding: tenant.map(TenantQueue::holding).unwrap_or_default(),
        }
    }
}

impl Target {
    /// The part of the sweep that concerns accounts. True if nothing more is due.
    pub(super) fn sweep_accounts(&mut self, now: Time) -> bool {
        if self.accounts.advance_providers(now) {
            self.fair_queue.returns_mut().starts_changed();
        }
        let done = [
            self.lapse_slots(now),
            self.end_silent_grants(now),
            self.accounts.sweep(now),
            self.sweep_bookings(now),
            (0..SWEEP_PER_OPERATION_MAX).any(|_| !self.books.adjustments.forget_next(now)),
            self.accounts.continue_review(now, self.policies.settings()),
            self.balance(now),
        ];
        done == [true; 7]
    }

    /// Rebuilds what is not stored.
    pub(super) fn restore_accounts(&mut self) {
        self.accounts
            .restore(self.policies.settings(), &self.dimensions);
        self.books
            .restore(replaced_grants(&self.grants, &self.calls));
        for (key, queue, ticket) in self.calls.keyed_tickets() {
            if let Some(listed) = listed(&self.fair_queue, key, queue, ticket) {
                self.accounts.queues_mut().restore_ticket(listed);
            }
        }
        for debits in self.grants.all_debits() {
            self.accounts.restore_grant(debits);
        }
    }

    pub(super) fn check_accounts(&self) -> Checked {
        let policy = self.policies.settings();
        let debits = self.grants.all_debits();
        self.accounts.check(policy, &self.dimensions, debits)?;
        let (secret, rules) = (self.accounts.secret(), self.rules);
        let replaced = replaced_grants(&self.grants, &self.calls);
        self.books.check(Keying { secret, rules }, replaced)?;
        let owns_its_lease = |id| {
            self.grants
                .live(id)
                .and_then(|it| it.debits.as_ref())
                .is_none_or(|it| it.is_leased_only_to(id))
        };
        ensure(
            self.grants.live_ids().into_iter().all(owns_its_lease),
            "a lease is that of its grant",
        )?;
        let listed = |(key, queue, ticket)| listed(&self.fair_queue, key, queue, ticket);
        let is_sound =
            |it: Listed<'_>| !it.positions.is_shed || it.ticket.presence == Presence::Lapsed;
        let mut tickets = self.calls.keyed_tickets().map(listed);
        ensure(
            tickets.all(|it| it.is_some() == policy.has_accounts() && it.is_none_or(is_sound)),
            "tickets have account positions exactly under a policy with accounts",
        )?;
        self.accounts
            .queues()
            .check(policy, self.calls.keyed_tickets().filter_map(listed))
    }
}

/// The live grants with a forecast whose calls have gone on to other attempts.
fn replaced_grants<'a>(
    grants: &'a Grants,
    calls: &'a Calls,
) -> impl Iterator<Item = (GrantId, &'a Grant)> {
    grants.live_ids().into_iter().filter_map(|id| {
        let grant = grants.live(id).filter(|it| it.basis().is_some())?;
        let newest = calls.get(grant.admission).and_then(|it| it.grant());
        (newest != Some(id)).then_some((id, grant))
    })
}
