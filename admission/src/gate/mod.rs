//! The gate of one target: it answers asks, ends grants, and keeps the parts of the target in step.
//!
//! # Parts
//!
//! A [`Target`] is made of parts that own their data and know nothing of each other's insides. Only the code in this
//! folder sees more than one.
//!
//! | part | answers |
//! |---|---|
//! | [`Policies`] | which policy is in force |
//! | [`Calls`] | whether a message is new, repeated or stale, and what its call has |
//! | [`FairQueue`] | who is ahead of a call |
//! | [`MeterSet`], [`Traffic`], [`Dimensions`] | when a cost fits behind those ahead |
//! | [`Accounts`] | when a cost fits under the scoped limits, and who waits for those |
//! | [`Books`] | what tenants have spent, and which estimates can be corrected |
//! | [`Grants`] | what was charged for a call that may be running |
//! | [`Loans`] | what branches may start without asking |
//!
//! [`Target`] has the steps that change several parts. Three read-only views, each built on the one before, prepare its decisions:
//! [`Timing`] says when a call can start, [`Planner`] what an ask would get, and `Router` at which upstream.
//!
//! # What happens to a call
//!
//! An ask ([`ask`]) ends in a grant, a ticket or a rejection. A ticket ([`waiting`]) keeps the call's place until its
//! caller returns, and [`near`] finds the tickets whose callers are worth waking. A grant is ended by a release or a
//! cancel ([`settle`]), or by a [`report`], which corrects the meters and the queue alike. Whatever nobody ends, [`sweep`]
//! does. Operators change the policy under all this ([`put`]), and branches extend their loans ([`lend`]). Under a
//! policy with scoped limits, prices or a bounded queue, [`scoped`] adds its steps to each of these. An ask for many calls is
//! sized first, and its grant is released in steps ([`prepaid`]).
//!
//! # Invariants
//!
//! - Only a grant or a report charges the meters. Waiting is free, so a call that gives up or dies has cost nothing.
//! - A call has at most one ticket or one grant. Its record owns the ticket, and the queue counts it. Both change only
//!   together, in `waiting.rs`.
//! - There are no timers. Before each operation the sweep does what has become due, and a bounded amount of it, so that
//!   no operation pays for a long time without traffic.
//! - Dry runs, views and prefetching change nothing, so it does not matter which replica does them, or how often.
//!
//! Each part checks its own invariants, and [`Target::check`] that they agree. Tests call it after every step, and
//! decoding before it trusts a snapshot.

mod ask;
mod checkpoint;
mod journal;
mod lend;
mod near;
mod prefetch;
mod prepaid;
mod put;
mod report;
mod scoped;
mod settle;
mod stored;
mod sweep;
mod v1;
mod view;
mod waiting;
mod waits;

use crate::accounts::Accounts;
use crate::calls::Calls;
use crate::grants::Grants;
use crate::invariant::Checked;
use crate::ledger::Books;
use crate::loans::Loans;
use crate::meters::{Dimensions, MeterSet, Traffic};
use crate::policy::versions::Policies;
use crate::queue::FairQueue;
use crate::types::time::Time;
use crate::{Policy, Rules};
use checkpoint::Stage;
use waits::Waits;

pub(crate) use ask::Ask;
pub(crate) use checkpoint::TargetCopy;
pub(crate) use journal::Journal;
pub(crate) use prefetch::Prefetch;
pub(crate) use report::Ungated;
pub(crate) use scoped::Scoped;
pub(crate) use settle::CallEnd;

/// A target.
#[derive(Debug)]
pub(crate) struct Target {
    /// The version of the rules, copied from the shard's state.
    rules: Rules,
    /// The policy in force, and earlier ones.
    policies: Policies,
    /// The index of each dimension in costs.
    dimensions: Dimensions,
    /// Limits and their use.
    meters: MeterSet,
    /// The latest start, the largest costs, and the hold after a 429.
    traffic: Traffic,
    /// The deferred calls in their fair order, and how punctually their callers return.
    fair_queue: FairQueue,
    /// Ids and attempts, and what each call has.
    calls: Calls,
    /// The live grants with their expiries, and the ended ones that are still remembered.
    grants: Grants,
    /// The blocks that branches may start without waiting for the leader.
    loans: Loans,
    /// Scoped limits, their use, and who waits for them.
    accounts: Accounts,
    /// The money that tenants have spent, and the bookings that can still be corrected.
    books: Books,
    /// Who has reported the waits that end last.
    waits: Waits,
    /// Calls that were shed from a full queue.
    shed: u64,
    checkpoint: Stage,
}

/// A read-only view of a target that says when a call can start, and when its caller should return.
pub(crate) struct Timing<'a> {
    rules: Rules,
    policy: &'a Policy,
    version: u64,
    meters: &'a MeterSet,
    traffic: &'a Traffic,
    fair_queue: &'a FairQueue,
    accounts: &'a Accounts,
}

/// A read-only view of a target that says what an ask would be charged, how far it would get, and what it would be told.
pub(crate) struct Planner<'a> {
    rules: Rules,
    policy: &'a Policy,
    version: u64,
    dimensions: &'a Dimensions,
    meters: &'a MeterSet,
    traffic: &'a Traffic,
    fair_queue: &'a FairQueue,
    accounts: &'a Accounts,
    calls: &'a Calls,
    grants: &'a Grants,
}

impl<'a> Planner<'a> {
    #[inline]
    fn timing(&self) -> Timing<'a> {
        Timing {
            rules: self.rules,
            policy: self.policy,
            version: self.version,
            meters: self.meters,
            traffic: self.traffic,
            fair_queue: self.fair_queue,
            accounts: self.accounts,
        }
    }
}

impl Target {
    /// A target without a policy.
    pub(crate) fn new(rules: Rules) -> Target {
        Target {
            rules,
            policies: Policies::default(),
            dimensions: Dimensions::default(),
            meters: MeterSet::default(),
            traffic: Traffic::default(),
            fair_queue: FairQueue::new(rules),
            calls: Calls::default(),
            grants: Grants::default(),
            loans: Loans::default(),
            accounts: Accounts::new(rules),
            books: Books::default(),
            waits: Waits::default(),
            shed: 0,
            checkpoint: Stage::Idle,
        }
    }

    #[inline(always)]
    pub(crate) fn planner(&self) -> Planner<'_> {
        Planner {
            rules: self.rules,
            policy: self.policies.settings(),
            version: self.policies.version(),
            dimensions: &self.dimensions,
            meters: &self.meters,
            traffic: &self.traffic,
            fair_queue: &self.fair_queue,
            accounts: &self.accounts,
            calls: &self.calls,
            grants: &self.grants,
        }
    }

    // A view that is built by a call is copied whole, though most users read only a field or two.
    #[inline(always)]
    pub(crate) fn timing(&self) -> Timing<'_> {
        self.planner().timing()
    }

    pub(crate) fn rules(&self) -> Rules {
        self.rules
    }

    pub(crate) fn policies(&self) -> &Policies {
        &self.policies
    }

    pub(crate) fn dimensions(&self) -> &Dimensions {
        &self.dimensions
    }

    pub(crate) fn meters(&self) -> &MeterSet {
        &self.meters
    }

    pub(crate) fn fair_queue(&self) -> &FairQueue {
        &self.fair_queue
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub(crate) fn books(&self) -> &Books {
        &self.books
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    /// False once the target is deleted, while its use is still remembered.
    pub(crate) fn has_policy(&self) -> bool {
        self.policies.in_force().is_some()
    }

    /// When the use and the loans of a deleted target have expired.
    pub(crate) fn counts_until(&self) -> Time {
        let used = self
            .meters
            .retired_until()
            .max(self.accounts.retired_until());
        used.max(self.loans.until()).max(self.books.kept_until)
    }

    /// Number of tenants, calls, grants, accounts and rows of the ledger that are remembered.
    pub(crate) fn record_count(&self) -> usize {
        let calls = self.calls.len().saturating_add(self.grants.len());
        let others = [
            self.fair_queue.tenant_count(),
            self.accounts.record_count(),
            self.books.len(),
        ];
        others.into_iter().fold(calls, usize::saturating_add)
    }

    /// Checks each part, and that they agree. Linear in the target's size: for tests and for untrusted bytes.
    pub(crate) fn check(&self) -> Checked {
        let policy = self.policies.settings();
        self.policies.check()?;
        self.meters.check(&policy.limits, &self.dimensions)?;
        self.grants.check()?;
        self.loans.check()?;
        self.calls
            .check(|id, key, queue| self.grants.is_for(id, key, queue))?;
        let grants = self.grants.all_live().map(|grant| grant.queue);
        self.fair_queue
            .check(&policy.priorities, self.calls.tickets(), grants)?;
        self.check_accounts()
    }
}
