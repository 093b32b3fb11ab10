//! The table of a target's accounts, and the sweep that removes an account once nothing counts in it.

use super::Setup;
use super::counter::Counter;
use super::debit::Debit;
use super::limit::Tracked;
use super::scope::AccountKey;
use crate::Micros;
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::{canonical, stored_fields};
use crate::invariant::{Checked, ensure};
use crate::limits::{ACCOUNTS_MAX, TENANT_MEMORY, TTL_MIN};
use crate::types::time::Time;

/// All accounts of a target's scoped limits, by their keys, with the schedule for removing those that have no use left.
#[derive(Debug, Default)]
pub(super) struct Table {
    accounts: DigestMap<Account>,
    /// When to check each account for whether it still has use or can be removed: one entry for each, in FIFO order.
    checks: PagedQueue<(Time, AccountKey)>,
}

stored_fields!(Table { accounts, checks });

/// What one tenant or label value, or all calls together, have used of the limits of one scope.
#[derive(Debug, Default)]
pub(super) struct Account {
    counters: Vec<Kept>,
    epoch: Epoch,
}

/// One account's counter of its use of one limit, with the limit's id and the counter's creation time.
#[derive(Debug)]
struct Kept {
    /// The id of the limit that the counter belongs to.
    limit: u64,
    /// When the counter was created, plus one microsecond for each reset by an operator. Each charge records this
    /// value. If it has changed since, the counter does not contain that charge, and a refund would free the use of
    /// other calls.
    since: Time,
    counter: Counter,
}

canonical!(Account { counters, epoch });
canonical!(Kept {
    limit,
    since,
    counter
});

impl Record for Account {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl Account {
    pub(super) fn counter(&self, limit: u64) -> Option<&Counter> {
        self.counters
            .iter()
            .find(|kept| kept.limit == limit)
            .map(|kept| &kept.counter)
    }

    /// The account's counter for a limit, which is created empty if it is missing. The result is never `None`.
    pub(super) fn counter_mut(&mut self, now: Time, limit: &Tracked) -> Option<&mut Counter> {
        self.kept_mut(now, limit).map(|kept| &mut kept.counter)
    }

    fn kept_mut(&mut self, now: Time, limit: &Tracked) -> Option<&mut Kept> {
        if self.counter(limit.id).is_none() {
            self.counters.reserve_exact(1);
            self.counters.push(Kept {
                limit: limit.id,
                since: now,
                counter: Counter::empty(limit.shape.kind),
            });
        }
        self.counters.iter_mut().find(|kept| kept.limit == limit.id)
    }
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.accounts.len()
    }

    pub(super) fn get(&self, key: AccountKey) -> Option<&Account> {
        self.accounts.get(key)
    }

    /// The account with this key, which is created if it is missing. `None` if it is missing and the table has
    /// [`ACCOUNTS_MAX`] accounts, unless `limit` counts all tenants together: its one account is always created.
    pub(super) fn open(
        &mut self,
        now: Time,
        key: AccountKey,
        limit: &Tracked,
    ) -> Option<&mut Account> {
        if self.accounts.len() >= ACCOUNTS_MAX && !limit.is_shared && self.get(key).is_none() {
            return None;
        }
        Some(self.reopen(now, key, limit))
    }

    /// The account with this key, which is created if it is missing, even if the table is full: the slots of a running
    /// call must always count. The bound on grants bounds the number of such accounts.
    pub(super) fn reopen(&mut self, now: Time, key: AccountKey, limit: &Tracked) -> &mut Account {
        self.accounts.get_or_insert_with(key, || {
            self.checks
                .push_back((now.after(check_every(limit.shape.per)), key));
            Account::default()
        })
    }

    /// Charges `units` to a limit's counter in the account `key`, whose cap is `cap`. `start` is the call's start and
    /// the latest time at which it may reach the provider.
    ///
    /// Returns the mark by which a correction finds the charge again, or `None` if the account is new and the table is
    /// full.
    pub(super) fn charge(
        &mut self,
        now: Time,
        (limit, cap): (&mut Tracked, u64),
        key: AccountKey,
        start: (Time, Time),
        units: u64,
    ) -> Option<(Time, u64)> {
        limit.roll(now);
        let kept = self.open(now, key, limit)?.kept_mut(now, limit)?;
        Some((
            kept.since,
            kept.counter.charge(&limit.gauge(now, cap), start, units),
        ))
    }

    /// Counts `units` for which no grant was made, such as calls sent in an outage or use inherited from an older
    /// limit, as if they had started at `start`. They go to the limit's shared meter if it has one, and otherwise to
    /// the account `key`, whose cap is `cap`. They are lost if that account is new and the table is full.
    pub(super) fn assume(
        &mut self,
        now: Time,
        (limit, cap): (&mut Tracked, u64),
        key: AccountKey,
        start: Time,
        units: u64,
    ) {
        if units == 0 {
            // Charging nothing would still mark a meter as having served a call, and a later policy would then assume
            // its `initial_use`.
            return;
        }
        let cost = std::array::from_fn(|index| if index == limit.index { units } else { 0 });
        if let Some(shared) = &mut limit.meter {
            shared.charge_ungated(now, start, &cost);
        } else {
            self.charge(now, (limit, cap), key, (start, start), units);
        }
    }

    /// Changes an earlier charge, `debit`, to `units`, for a call that started at `start` in an account with this
    /// `cap`. If the account's counter was reset or created anew since the charge, only an increase is applied. Even that
    /// is dropped if the account is gone and the table has no room for it.
    pub(super) fn correct(
        &mut self,
        now: Time,
        (limit, cap): (&mut Tracked, u64),
        debit: &Debit,
        start: Time,
        units: u64,
    ) {
        limit.roll(now);
        let (since, mark) = debit.mark;
        if let Some(kept) = self
            .open(now, debit.account, limit)
            .and_then(|it| it.kept_mut(now, limit))
            && (kept.since == since || units > debit.units)
        {
            kept.counter
                .correct(&limit.gauge(now, cap), (start, mark), debit.units, units);
        }
    }

    /// Applies `change` to the sum of units that running calls may get refunded, in the fixed window's counter that
    /// `debit` was charged to. Does nothing if that counter has been reset or created anew since, or is of another
    /// kind.
    pub(super) fn change_refundable(&mut self, debit: &Debit, change: impl Fn(u64) -> u64) {
        let (since, mark) = debit.mark;
        let account = self.accounts.get_mut(debit.account);
        let counters = account.into_iter().flat_map(|it| &mut it.counters);
        for kept in counters.filter(|kept| kept.limit == debit.limit && kept.since == since) {
            kept.counter.change_refundable(mark, &change);
        }
    }

    /// Sets the use of the limit with the id `limit` back to zero in the account `key`. Earlier charges there can no
    /// longer be refunded.
    pub(super) fn reset(&mut self, key: AccountKey, limit: u64) {
        let counters = self
            .accounts
            .get_mut(key)
            .into_iter()
            .flat_map(|it| &mut it.counters);
        for kept in counters.filter(|kept| kept.limit == limit) {
            (kept.since, kept.counter) = (kept.since.after(1), Counter::empty(kept.counter.kind()));
        }
    }

    /// Applies `change` to every account, in arbitrary order.
    pub(super) fn change_each(&mut self, change: impl FnMut(&mut Account)) {
        self.accounts.change_each(change);
    }

    /// Cleans up the next account in the schedule of checks, if its time has come: drops its counters that have no use,
    /// and removes the account if none is left, or else schedules it again. Returns false if that time has not come.
    pub(super) fn sweep_next(&mut self, now: Time, setup: &Setup) -> bool {
        let Some((_, key)) = self.checks.pop_front_if(|(at, _)| *at <= now) else {
            return false;
        };
        let mut longest = None;
        if let Some(account) = self.accounts.get_mut(key) {
            account.counters.retain(|Kept { limit, counter, .. }| {
                let counting = setup
                    .limit(*limit)
                    .filter(|limit| counter.used(&limit.gauge(now, 0)) > 0);
                longest = longest.max(counting.map(|limit| limit.shape.per));
                counting.is_some()
            });
        }
        match longest {
            Some(per) => self.checks.push_back((now.after(check_every(per)), key)),
            None => self.accounts.remove(key),
        }
        true
    }

    /// Every counter, with the key of its account and the id of its limit. This sorts all accounts, so it is too slow
    /// to run in every operation.
    pub(super) fn counters(&self) -> impl Iterator<Item = (AccountKey, u64, &Counter)> {
        let accounts = self.accounts.sorted();
        accounts.flat_map(|(key, account)| {
            account
                .counters
                .iter()
                .map(move |kept| (key, kept.limit, &kept.counter))
        })
    }

    pub(super) fn check(&self, setup: &Setup) -> Checked {
        ensure(
            self.checks.len() == self.len(),
            "each account is checked in time",
        )?;
        let suits = |Kept { limit, counter, .. }: &Kept| {
            setup
                .limit(*limit)
                .is_none_or(|it| it.shape.kind == counter.kind())
        };
        ensure(
            self.accounts
                .all(|_, account| account.counters.iter().all(suits)),
            "counters have their limits' kinds",
        )
    }
}

/// The time between two checks of whether an account is still in use: its limit's period `per`, clamped to between
/// [`TTL_MIN`] and [`TENANT_MEMORY`]. The checks are a FIFO queue, in which a late entry would delay those behind it.
fn check_every(per: Micros) -> Micros {
    per.clamp(TTL_MIN, TENANT_MEMORY)
}
