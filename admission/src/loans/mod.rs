//! What a target has lent to its [branches](crate::branch): the leader's side of a loan.
//!
//! A branch starts calls on a *block* of units before the leader has granted them. The leader cannot see those starts,
//! so it counts each [`Loan`] as used: a sliding limit admits a call only if its log, the loans and the call fit under
//! the cap together. The other kinds of limit lend nothing.
//!
//! About once a second a branch asks to extend its loan ([`Renew`](crate::Renew)) and says how much of it it has. The
//! gate answers with an [`Offer`] (`offer.rs` and `gate/lend.rs`). Any of these messages may be lost, so a loan counts the most that
//! its branch may be using, whichever answers have reached it. A loan that is not extended counts until its branch can
//! no longer use it, and for one period more.
//!
//! If the policy lets a branch go on *alone*, the leader also promises to keep the branch's recent use free. It begins
//! to count that promise after a shorter silence than the one after which the branch relies on it, and only as
//! far as the branch's earlier starts have left the log (`ramp.rs`).
//!
//! # Why the cap holds
//!
//! Take any window at the provider, and the last grant before its end. The calls granted until then were in the log at
//! that grant. All others started on blocks and are still owed, and no branch owes more than its loan counts: a block
//! grows only into free room, and counts less only once its branch has said that it has less.

mod loan;
mod offer;
mod ramp;

use crate::encoding::codec::canonical;
use crate::invariant::{Checked, ensure};
use crate::limits::{LOAN_DRIFT_PART, LOAN_SLACK, LOANS_MAX};
use crate::types::time::Time;
use crate::{BranchId, Kind, Limit, LoanView, Micros};
use std::collections::BTreeMap;

pub(crate) use loan::{Loan, Offer};
pub(crate) use ramp::Logged;

/// A limit, and how long it counts a start: its period plus its margin.
#[derive(Clone, Copy)]
pub(crate) struct Metered<'a> {
    pub(crate) limit: &'a Limit,
    pub(crate) period: Micros,
}

/// What each kind of limit lets a [branch](crate::branch) do.
impl Kind {
    /// True if a part of the cap can be lent as a block. That takes a log, beside which the loan can count.
    pub(crate) fn allows_blocks(self) -> bool {
        match self {
            Kind::Sliding => true,
            Kind::Bucket => false,
        }
    }

    /// True if a branch that is cut off can go on alone, by starting one call for each of its own that leaves the
    /// window.
    pub(crate) fn allows_going_alone(self) -> bool {
        match self {
            Kind::Sliding => true,
            Kind::Bucket => false,
        }
    }
}

/// All loans of one target.
#[derive(Debug, Default)]
pub(crate) struct Loans {
    by_branch: BTreeMap<BranchId, Loan>,
    /// The next time at which a loan counts differently, unless it is extended.
    changes_at: Option<Time>,
    /// Nothing is lent before this: a call waits that does not fit beside the smallest blocks.
    recalled_until: Time,
}

canonical!(BranchId { node, start });
canonical!(Loans {
    by_branch,
    changes_at,
    recalled_until
});

/// A time on one clock that is at least as long as `span` on any other.
fn stretched(span: Micros) -> Micros {
    span.saturating_add(span / LOAN_DRIFT_PART)
}

/// How long after a branch has allowed a start it may count in a limit with this period, margin included.
pub(crate) fn outlasting(period: Micros) -> Micros {
    stretched(period).saturating_add(LOAN_SLACK)
}

impl Loans {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_branch.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.by_branch.len() >= LOANS_MAX
    }

    pub(crate) fn get(&self, branch: BranchId) -> Option<&Loan> {
        self.by_branch.get(&branch)
    }

    /// Units that count against a limit.
    pub(crate) fn lent(&self, now: Time, of: Metered<'_>) -> u64 {
        let each = self.by_branch.values().map(|loan| loan.counts(now, of));
        each.fold(0, u64::saturating_add)
    }

    /// Number of loans that are not over for a limit.
    pub(crate) fn count(&self, now: Time, of: Metered<'_>) -> u64 {
        self.by_branch
            .values()
            .filter(|loan| now < loan.ends(of))
            .count() as u64
    }

    /// When the last one is forgotten.
    pub(crate) fn until(&self) -> Time {
        self.by_branch
            .values()
            .map(Loan::until)
            .max()
            .unwrap_or(Time::ZERO)
    }

    /// True if it is time to [review](Loans::review) the loans.
    pub(crate) fn have_changed(&self, now: Time) -> bool {
        self.changes_at.is_some_and(|at| at <= now)
    }

    pub(crate) fn are_recalled(&self, now: Time) -> bool {
        now < self.recalled_until
    }

    /// Lets extensions lend nothing until then.
    pub(crate) fn recall(&mut self, until: Time) {
        self.recalled_until = self.recalled_until.max(until);
    }

    /// Takes a branch's loan out for an extension, which also shows that its predecessors have stopped.
    pub(crate) fn take_out(&mut self, now: Time, branch: BranchId) -> Option<Loan> {
        let first = BranchId { start: 0, ..branch };
        for (_, earlier) in self.by_branch.range_mut(first..branch) {
            earlier.stop(now);
        }
        self.by_branch.remove(&branch)
    }

    pub(crate) fn insert(&mut self, branch: BranchId, loan: Loan) {
        self.by_branch.insert(branch, loan);
    }

    /// Forgets the loans that are over, and keeps the others as long as the limits in force need them.
    pub(crate) fn review(&mut self, now: Time, limits: &[Metered<'_>], policy_version: u64) {
        self.by_branch.retain(|_, loan| now < loan.until());
        for loan in self.by_branch.values_mut() {
            loan.outlast(limits);
            loan.follow(policy_version);
        }
        let changes = self
            .by_branch
            .values()
            .flat_map(|loan| loan.changes(now, limits));
        self.changes_at = changes.filter(|at| *at > now).min();
    }

    pub(crate) fn view(&self, now: Time, limits: &[Metered<'_>]) -> Vec<LoanView> {
        let open = self.by_branch.iter().filter(|(_, loan)| now < loan.until());
        open.map(|(branch, loan)| loan.view(now, *branch, limits))
            .collect()
    }

    pub(crate) fn check(&self) -> Checked {
        ensure(
            self.by_branch.len() <= LOANS_MAX,
            "loans are within their bound",
        )?;
        let is_watched = |loan: &Loan| self.changes_at.is_some_and(|at| at <= loan.until());
        ensure(self.by_branch.values().all(is_watched), "every loan ends")
    }
}
