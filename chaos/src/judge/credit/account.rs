//! What one account must hold after each step of its customer. Money is in micro-USD.

use crate::credit::record::{CreditCall, Event, Step};
use crate::credit::{BUDGETS, Budget, MEMBERS};
use std::fmt;

/// An account at one time, without reservations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Balance {
    /// With its additions.
    pub(super) cap: u64,
    pub(super) used: u64,
}

impl Balance {
    /// Negative in debt.
    pub(super) fn left(self) -> i128 {
        i128::from(self.cap) - i128::from(self.used)
    }

    pub(super) fn has_room_for(self, amount: u64) -> bool {
        self.left() >= i128::from(amount)
    }
}

/// One budget of a tenant or of a member.
pub(super) struct Account<'a> {
    pub(super) budget: Budget,
    pub(super) tenant: &'static str,
    pub(super) member: Option<&'static str>,
    /// All of the tenant's.
    pub(super) steps: &'a [Step],
    /// Before the step with the same index, and then after the last.
    pub(super) balances: Vec<Balance>,
}

/// By how much a step raises the use of the accounts that count it.
pub(super) fn use_of(event: Event) -> i64 {
    match event {
        Event::Call(call) => call.billed.unwrap_or(0).cast_signed(),
        Event::Charge(amount) => amount.cast_signed(),
        Event::Refund(amount) => -amount.cast_signed(),
        Event::Add(..) | Event::MemberCap(_) | Event::BillingDay(_) => 0,
    }
}

impl<'a> Account<'a> {
    pub(super) fn all_of(tenant: &'static str, steps: &'a [Step]) -> Vec<Account<'a>> {
        let mut accounts = Vec::new();
        for budget in BUDGETS {
            let members = match budget.is_for_members {
                true => MEMBERS.map(Some).to_vec(),
                false => vec![None],
            };
            for member in members {
                let mut account = Account {
                    budget,
                    tenant,
                    member,
                    steps,
                    balances: Vec::new(),
                };
                account.balances = account.add_up();
                accounts.push(account);
            }
        }
        accounts
    }

    fn add_up(&self) -> Vec<Balance> {
        let (mut cap, mut added, mut used) = (self.budget.cap, 0_i64, 0_u64);
        let mut balances = vec![Balance { cap, used }];
        for step in self.steps {
            if self.counts(step) {
                used = used.saturating_add_signed(use_of(step.event));
                if let Event::Add(limit, amount) = step.event
                    && limit == self.budget.name
                {
                    added += amount;
                }
                if let (Event::MemberCap(own), Some(_)) = (step.event, self.member) {
                    cap = own;
                }
            }
            balances.push(Balance {
                cap: cap.saturating_add_signed(added),
                used,
            });
        }
        balances
    }

    /// False for the steps of another member.
    pub(super) fn counts(&self, step: &Step) -> bool {
        self.member.is_none_or(|it| it == step.member)
    }

    /// The calls that it counts, each with the index of its step and the balance before that.
    pub(super) fn calls(&self) -> Vec<(usize, CreditCall, Balance)> {
        let mut calls = Vec::new();
        for (index, (step, before)) in self.steps.iter().zip(&self.balances).enumerate() {
            if let (Event::Call(call), true) = (step.event, self.counts(step)) {
                calls.push((index, call, *before));
            }
        }
        calls
    }

    /// The balances that it may have had by this time.
    pub(super) fn balances_until(&self, at_us: u64) -> &[Balance] {
        let begun = self.steps.partition_point(|it| it.began_us <= at_us);
        self.balances.get(..=begun).unwrap_or_default()
    }
}

impl fmt::Display for Account<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.budget.name, self.tenant)?;
        self.member.map_or(Ok(()), |it| write!(f, "'s {it}"))
    }
}
