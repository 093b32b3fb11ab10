//! The accounts that have use, and how the others are forgotten.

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

/// Accounts by their keys.
#[derive(Debug, Default)]
pub(super) struct Table {
    accounts: DigestMap<Account>,
    /// Each account once, by when to check whether it still has use.
    checks: PagedQueue<(Time, AccountKey)>,
}

stored_fields!(Table { accounts, checks });

/// The use of one scope by one tenant or value.
#[derive(Debug, Default)]
pub(super) struct Account {
    counters: Vec<Kept>,
    epoch: Epoch,
}

/// The counter of one limit in an account.
#[derive(Debug)]
struct Kept {
    /// The limit's id.
    limit: u64,
    /// When it was created, and a microsecond later for each reset. A charge from before either is not in it, so
    /// refunding that would free the use of other calls.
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

    /// The counter of a limit, for writing; created if it is missing.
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

    /// An account, for writing; created if it is missing. `None` if that is a tenant's and the table is full.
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

    /// The same for the slots of a live grant, which have to count even in a full table. Grants have their own bound.
    pub(super) fn reopen(&mut self, now: Time, key: AccountKey, limit: &Tracked) -> &mut Account {
        self.accounts.get_or_insert_with(key, || {
            self.checks
                .push_back((now.after(check_every(limit.shape.per)), key));
            Account::default()
        })
    }

    /// Charges a start to the counter of a limit with this cap. Returns the mark of the charge; `None` if there is no
    /// room for the account.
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

    /// Counts units that were not granted as started at `start`, in a limit's meter or in its counter.
    pub(super) fn assume(
        &mut self,
        now: Time,
        (limit, cap): (&mut Tracked, u64),
        key: AccountKey,
        start: Time,
        units: u64,
    ) {
        if units == 0 {
            // A meter would note that it has served a call, and a later policy would assume its `initial_use`.
            return;
        }
        let cost = std::array::from_fn(|index| if index == limit.index { units } else { 0 });
        if let Some(shared) = &mut limit.meter {
            shared.charge_ungated(now, start, &cost);
        } else {
            self.charge(now, (limit, cap), key, (start, start), units);
        }
    }

    /// Replaces the units of a debit whose call started at `start`.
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

    /// Changes what may be refunded in the counter that still has a debit.
    pub(super) fn change_refundable(&mut self, debit: &Debit, change: impl Fn(u64) -> u64) {
        let (since, mark) = debit.mark;
        let account = self.accounts.get_mut(debit.account);
        let counters = account.into_iter().flat_map(|it| &mut it.counters);
        for kept in counters.filter(|kept| kept.limit == debit.limit && kept.since == since) {
            kept.counter.change_refundable(mark, &change);
        }
    }

    /// Forgets the use of one limit in one account.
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

    /// Changes all accounts, in arbitrary order.
    pub(super) fn change_each(&mut self, change: impl FnMut(&mut Account)) {
        self.accounts.change_each(change);
    }

    /// Checks one account, and forgets it if it has no use. False if none is due.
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

    /// All counters with their accounts and limits. Sorts them, so it is too slow for every operation.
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

/// Time between two checks of an account. The schedule is a FIFO queue, so no check is later than the longest.
fn check_every(per: Micros) -> Micros {
    per.clamp(TTL_MIN, TENANT_MEMORY)
}
