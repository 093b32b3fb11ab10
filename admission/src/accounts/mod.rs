//! The scoped limits of a target: whose account counts a call, what each account has used, and who waits for one.
//!
//! A limit's *scope* is its `each` and its `only`. Limits with the same scope count in the same *accounts*: one for
//! each tenant or label value, or a single *shared* one. A call's [`AccountRoute`] lists the accounts that count it,
//! narrowest first: by label, by tenant, shared by some calls, the provider's, shared by all. Each account on a route
//! is a *stop*.
//!
//! # Waiting without delaying others
//!
//! A call that its account cannot take must stay out of the target's queue, where it would take the turns of others.
//! So it waits in an *account queue* (`queues/`), which is a [`FairQueue`](crate::queue::FairQueue) of its own. The
//! calls at its front are *eligible* as far as they fit into the account together. Only they have a place at the next
//! stop of their route, and in the end in the target's queue. The others are *blocked*. Eligibility reserves nothing
//! for good: a call that enters ahead, or a correction, blocks the last eligible call again, and every grant checks
//! each account itself.
//!
//! The rest of a fixed window does not grow by waiting. So first calls that are too large for it are passed by those that fit, as
//! in a scheduler's *backfilling*. They keep their places for the reset or the top-up, but the rest is not saved for them.
//!
//! Calls share a queue only if all their later accounts are the same too. Otherwise calls for a model that is used up
//! would fill their tenant's quota, and keep it from other models. The queues of one account take turns by leaving room
//! for the oldest of their first calls.
//!
//! Which call that is changes whenever callers sleep or are blocked further on, so the turn could pass back and forth
//! without a grant. A call that is eligible therefore stays so while nothing is used of the contested limits. After one
//! grant it gives way again, or the small calls of several queues could together take the room of a large one.
//! A caller that falls asleep does not pass the turn on either, while the limits are unused or only their last room is left.
//!
//! # Parts
//!
//! Imports point one way. The types and tables below know nothing of [`Accounts`], which owns them:
//!
//! | folder | what it has |
//! |---|---|
//! | `records/` | limits, counters, routes, charges, leases and tenants' terms |
//! | `table/` | the use of each account |
//! | `queues/` | who waits, and in which order |
//!
//! The other files have the steps of [`Accounts`] that join them:
//!
//! | file | what it decides |
//! |---|---|
//! | `scope.rs`, `upstreams.rs` | which accounts count a call, also one that may go to several upstreams |
//! | `tenants/` | which cap an account has, and what operators set, add and reset for single tenants |
//! | `balance.rs`, `notices.rs` | what an account has left, and which thresholds it has passed |
//! | `wait.rs`, `wait/` | when a call fits, who goes before it, and what its limits say about its cost |
//! | `places.rs` | which places a call takes in the queues |
//! | `debit.rs`, `slots.rs` | what a grant is charged, and when its slots lapse |
//! | `prepaid.rs` | how many calls one grant may have, and what its steps correct |
//! | `provider.rs` | the stop for the limits that [follow the provider](crate::providers) |
//! | `change/`, `view.rs` | new policies, and what operators see |
//!
//! # Invariants
//!
//! - Use belongs to a scope and a dimension, not to a name, a cap or a tier. No change of these frees any.
//! - Credit is lost only if an operator says that it may be.
//! - Only an account without use or additions is forgotten, and a queue exists only while calls have places in it.
//! - An account of a tenant never grants a start in the future, which would delay the starts of other tenants.

mod balance;
mod change;
mod debit;
mod notices;
mod places;
mod prepaid;
mod provider;
mod queues;
mod records;
mod scope;
mod slots;
mod table;
mod tenants;
mod upstreams;
mod view;
pub(crate) mod wait;

use crate::encoding::codec::Field;
use crate::estimate::BilledDimensions;
use crate::invariant::{Checked, ensure};
use crate::meters::Dimensions;
use crate::providers::Providers;
use crate::types::time::Time;
use crate::{Policy, Rules};
use queues::Queues;
use records::{AllLeases, Scope, Setup, TermsTable};
use table::Table;

pub(crate) use queues::{Head, Listed, Standing, Walk};
pub(crate) use records::{
    AccountPlace, AccountPositions, AccountRoute, Basis, Caller, Debits, Granted, QueueId,
    ReplyWindows, Routed, Stop, Waiter,
};

/// A target's scoped limits, which count calls by tenant or label, in fixed windows or in slots. It has the accounts in
/// which they count, the accounts that follow the provider's limits, and the calls that wait for any of these.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    setup: Setup,
    table: Table,
    /// What operators have set for single tenants outside the policy.
    terms: TermsTable,
    queues: Queues,
    leases: AllLeases,
    providers: Providers,
    /// How late after its start a call may be sent under the policy's limits, by default and at most. `None` if the
    /// policy has neither scoped limits nor a provider.
    reply_windows: Option<ReplyWindows>,
    /// The version of the rules and the policy's dimensions of money and tokens. Not stored.
    rules: Rules,
    billed: BilledDimensions,
}

impl Accounts {
    pub(crate) fn new(rules: Rules) -> Accounts {
        Accounts {
            rules,
            ..Accounts::default()
        }
    }

    /// Goes on under newer rules. If they route calls otherwise, all calls must have left their queues, which are dropped.
    pub(crate) fn upgrade(&mut self, rules: Rules, rerouted: Option<(&Policy, &Dimensions)>) {
        self.rules = rules;
        if let Some((policy, dimensions)) = rerouted {
            self.queues.clear(policy, dimensions.width());
        }
    }

    /// The secret key with which tenant names and label values are hashed to digests; 0 before the first policy.
    pub(crate) fn secret(&self) -> u128 {
        self.setup.secret.unwrap_or(0)
    }

    pub(crate) fn queues(&self) -> &Queues {
        &self.queues
    }

    pub(crate) fn queues_mut(&mut self) -> &mut Queues {
        &mut self.queues
    }

    /// The time until which the use of limits and provider accounts that a policy change has removed may still count.
    pub(crate) fn retired_until(&self) -> Time {
        let untils = self.setup.retired.iter().map(|(until, _)| *until);
        untils.fold(self.providers.retired_until(), Time::max)
    }

    /// The total number of accounts, tenants with a tier or caps of their own, account queues and provider accounts.
    pub(crate) fn record_count(&self) -> usize {
        self.table
            .len()
            .saturating_add(self.terms.len())
            .saturating_add(self.queues.len())
            .saturating_add(self.providers.len())
    }

    /// The fields that a snapshot stores, in the order in which it encodes them.
    pub(crate) fn fields(&self) -> [&dyn Field; 8] {
        let (table, queues) = (self.table.fields(), self.queues.fields());
        [
            &self.setup,
            table.accounts,
            table.checks,
            &self.terms.records,
            queues.by_id,
            queues.shed,
            &self.leases,
            &self.providers,
        ]
    }

    pub(crate) fn fields_mut(&mut self) -> [&mut dyn Field; 8] {
        let (table, queues) = (self.table.fields_mut(), self.queues.fields_mut());
        [
            &mut self.setup,
            table.accounts,
            table.checks,
            &mut self.terms.records,
            queues.by_id,
            queues.shed,
            &mut self.leases,
            &mut self.providers,
        ]
    }

    /// After a snapshot is read, rebuilds the state that it omits because that follows from the policy. The caller then
    /// has to add the stored waiting calls and grants, with [`Queues::restore_ticket`] and [`Accounts::restore_grant`].
    pub(crate) fn restore(&mut self, policy: &Policy, dimensions: &Dimensions) {
        self.derive(policy, dimensions);
        self.table.restore();
        self.terms.restore();
        self.queues.restore(policy, dimensions.width());
    }

    /// Recomputes the fields that follow from the policy and are not stored: how late calls may be sent
    /// (`reply_windows`), and the settings of the provider accounts.
    fn derive(&mut self, policy: &Policy, dimensions: &Dimensions) {
        self.reply_windows = ReplyWindows::of(policy);
        self.billed = dimensions.billed();
        (self.table).watch(policy.scoped_limits.iter().any(|it| it.gives_notices()));
        let window = self.reply_windows.map_or(0, |all| all.usual);
        self.providers
            .restore(self.secret(), policy, dimensions, window);
    }

    /// Checks that the scoped limits and their counters match `policy`, and that the slots in use are those that
    /// `debits`, the charges of all live grants, hold. Returns the first invariant that is broken.
    pub(crate) fn check<'a>(
        &self,
        policy: &Policy,
        dimensions: &Dimensions,
        debits: impl Iterator<Item = &'a Debits>,
    ) -> Checked {
        let Setup { scopes, limits, .. } = &self.setup;
        ensure(
            limits.len() == policy.scoped_limits.len(),
            "each scoped limit is tracked",
        )?;
        for (position, (tracked, limit)) in limits.iter().zip(&policy.scoped_limits).enumerate() {
            tracked.check(limit, dimensions)?;
            let mut listing = scopes
                .iter()
                .filter(|scope| scope.limits.contains(&position));
            let is_own = |scope: &Scope| scope.id == tracked.scope && scope.is_that_of(limit);
            ensure(
                listing.next().is_some_and(is_own) && listing.next().is_none(),
                "a limit is in its scope",
            )?;
        }
        let listed = scopes.iter().map(|scope| scope.limits.len());
        ensure(
            listed.fold(0, usize::saturating_add) == limits.len(),
            "scopes list only limits",
        )?;
        self.table.check(&self.setup)?;
        self.terms.check()?;
        self.providers.check(dimensions)?;
        self.check_slots(debits)
    }
}
