//! The table of a target's accounts, and the sweep that removes an account once nothing counts in it.

mod kept;

pub(super) use kept::Kept;

use super::records::{
    AccountKey, AccountTerms, Counter, Debit, Gauge, Setup, Tracked, is_shared_account,
};
use crate::collections::by_tenant::{ByTenant, Capacity};
use crate::collections::digest_map::{DigestMap, Epoch, Record};
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::codec::{canonical, stored_fields};
use crate::invariant::{Checked, ensure};
use crate::limits::{ACCOUNTS_MAX, TENANT_MEMORY, TTL_MIN};
use crate::types::time::Time;
use crate::{LabelValue, Micros, Rules, ScopedKind, TenantName};
use std::collections::BTreeSet;

/// All accounts of a target's scoped limits, by their keys, with the schedule for removing those that have no use left.
#[derive(Debug, Default)]
pub(super) struct Table {
    accounts: DigestMap<Account>,
    /// When to check each account for whether it still has use or can be removed: one entry for each, in FIFO order.
    checks: PagedQueue<(Time, AccountKey)>,
    /// The accounts that have names. Not stored.
    by_tenant: ByTenant,
    /// The number of accounts that [lack their names](Account::lacks_names). Not stored.
    unnamed: usize,
    /// The accounts with a notice that is due, and some whose notices have ceased to be true. Not stored.
    due: BTreeSet<AccountKey>,
    /// The accounts that the present operation has changed; `None` if no limit gives notices. Not stored.
    changed: Option<Vec<AccountKey>>,
}

stored_fields!(Table { accounts, checks });

/// What one tenant or label value, or all calls together, have used of the limits of one scope.
#[derive(Debug, Default)]
pub(super) struct Account {
    counters: Box<[Kept]>,
    /// `None` for an account of all tenants, and for one from rules without names that nothing has named since.
    names: Option<Box<Names>>,
    epoch: Epoch,
}

/// Whose account it is.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) tenant: TenantName,
    /// The value of the label in the limit's `each`; `None` for a tenant's own account, and for its calls without that label.
    pub(super) value: Option<LabelValue>,
}

/// An account that is to be changed, with all that the table needs to create it.
#[derive(Clone, Copy)]
pub(super) struct Holder<'a> {
    pub(super) key: AccountKey,
    pub(super) terms: AccountTerms,
    /// The tenant and the value, if the account is to have [`Names`].
    pub(super) names: Option<(&'a TenantName, Option<&'a LabelValue>)>,
}

canonical!(Account { counters, epoch; V5: names });
canonical!(Names { tenant, value });

impl Record for Account {
    fn epoch(&mut self) -> &mut Epoch {
        &mut self.epoch
    }
}

impl Holder<'_> {
    /// An account whose tenant is unknown, or which counts all of them.
    pub(super) fn unnamed(key: AccountKey, cap: u64) -> Holder<'static> {
        Holder {
            key,
            terms: AccountTerms::with_cap(cap),
            names: None,
        }
    }
}

impl Account {
    pub(super) fn names(&self) -> Option<&Names> {
        self.names.as_deref()
    }

    /// True if the account with this key has a tenant's use from rules without names. One with only slots does not count, since
    /// a deleted tenant leaves such accounts too, and they end with their calls.
    fn lacks_names(&self, key: AccountKey) -> bool {
        let has_use = |kept: &Kept| kept.counter.kind() != ScopedKind::Slots;
        self.names.is_none() && !is_shared_account(key) && self.counters.iter().any(has_use)
    }

    pub(super) fn all_kept(&self) -> &[Kept] {
        &self.counters
    }

    pub(super) fn kept(&self, limit: u64) -> Option<&Kept> {
        self.counters.iter().find(|kept| kept.limit == limit)
    }

    /// The account's counter for a limit, which is created empty if it is missing. The result is never `None`.
    pub(super) fn counter_mut(&mut self, now: Time, limit: &Tracked) -> Option<&mut Counter> {
        self.kept_mut(now, limit).map(|kept| &mut kept.counter)
    }

    fn kept_mut(&mut self, now: Time, limit: &Tracked) -> Option<&mut Kept> {
        if self.kept(limit.id).is_none() {
            let known = std::mem::take(&mut self.counters).into_iter();
            self.counters = known.chain([Kept::new(now, limit)]).collect();
        }
        self.counters.iter_mut().find(|kept| kept.limit == limit.id)
    }

    fn retain(&mut self, mut keep: impl FnMut(&Kept) -> bool) {
        let mut counters = std::mem::take(&mut self.counters).into_vec();
        counters.retain(|kept| keep(kept));
        self.counters = counters.into_boxed_slice();
    }
}

/// Methods that read the table.
impl Table {
    pub(super) fn len(&self) -> usize {
        self.accounts.len()
    }

    pub(super) fn get(&self, key: AccountKey) -> Option<&Account> {
        self.accounts.get(key)
    }

    pub(super) fn by_tenant(&self) -> &ByTenant {
        &self.by_tenant
    }

    /// The number of accounts that [lack their names](Account::lacks_names).
    pub(super) fn unnamed(&self) -> usize {
        self.unnamed
    }

    /// Finds that number by visiting all accounts.
    fn count_unnamed(&self) -> usize {
        let mut count = 0usize;
        self.accounts.all(|key, account| {
            count = count.saturating_add(account.lacks_names(key).into());
            true
        });
        count
    }

    /// The accounts that may have a notice that is due.
    pub(super) fn due(&self) -> &BTreeSet<AccountKey> {
        &self.due
    }

    /// True if the table has room for `count` more accounts. Only those that get the name of their `tenant` can use
    /// the reserve.
    pub(super) fn has_room(&self, count: usize, tenant: Option<&TenantName>) -> bool {
        let held = |most| tenant.map_or(most, |it| self.by_tenant.count(it, most));
        let len = self.len().saturating_add(count);
        count == 0 || Capacity(ACCOUNTS_MAX).has_room(len.saturating_sub(1), held)
    }

    /// Every counter, with the key of its account. This sorts all accounts, so it is too slow to run in every operation.
    pub(super) fn counters(&self) -> impl Iterator<Item = (AccountKey, &Account, &Kept)> {
        let accounts = self.accounts.sorted();
        accounts.flat_map(|(key, it)| it.counters.iter().map(move |kept| (key, it, kept)))
    }

    pub(super) fn check(&self, setup: &Setup) -> Checked {
        ensure(
            self.checks.len() == self.len(),
            "each account is checked in time",
        )?;
        let suits = |kept: &Kept| {
            (setup.limit(kept.limit)).is_none_or(|it| it.shape.kind == kept.counter.kind())
        };
        ensure(
            self.accounts
                .all(|_, account| account.counters.iter().all(suits)),
            "counters have their limits' kinds",
        )?;
        ensure(
            self.unnamed == self.count_unnamed(),
            "accounts without names are counted",
        )?;
        let mut named = 0usize;
        let is_indexed = self.accounts.all(|key, account| {
            named = named.saturating_add(account.names.is_some().into());
            (account.names()).is_none_or(|it| self.by_tenant.contains(&it.tenant, key))
                && (self.due.contains(&key) || !account.counters.iter().any(Kept::has_due_mark))
        });
        ensure(
            is_indexed && named == self.by_tenant.len(),
            "accounts are indexed",
        )
    }
}

/// Methods that change the use.
impl Table {
    /// A limit's counter in an account, ready to be changed with the gauge that comes with it. Both are created if they are
    /// missing. `None` if the table has no room for that, unless `limit` counts all tenants together: its one account is
    /// always created.
    pub(super) fn open(
        &mut self,
        now: Time,
        limit: &mut Tracked,
        holder: Holder<'_>,
    ) -> Option<(&mut Kept, Gauge)> {
        let has_room = || self.has_room(1, holder.names.map(|(tenant, _)| tenant));
        if !limit.is_shared && !has_room() && self.get(holder.key).is_none() {
            limit.roll(now);
            return None;
        }
        self.insist(now, limit, holder)
    }

    /// Like [`Table::open`], for a caller that has checked the room. The result is never `None`.
    pub(super) fn insist(
        &mut self,
        now: Time,
        limit: &mut Tracked,
        Holder { key, terms, names }: Holder<'_>,
    ) -> Option<(&mut Kept, Gauge)> {
        limit.roll(now);
        self.note_change(key);
        let account = self.accounts.get_or_insert_with(key, || {
            (self.checks).push_back((now.after(check_every(limit.shape.per)), key));
            Account::default()
        });
        if account.names.is_none() && !limit.is_shared {
            let lacked = account.lacks_names(key);
            if let Some((tenant, value)) = names {
                let (tenant, value) = (self.by_tenant.insert(tenant, key), value.cloned());
                account.names = Some(Box::new(Names { tenant, value }));
            }
            account.kept_mut(now, limit)?;
            self.unnamed = recounted(self.unnamed, lacked, account.lacks_names(key));
        }
        let kept = account.kept_mut(now, limit)?;
        let gauge = kept.advance(now, limit, terms);
        Some((kept, gauge))
    }

    /// Gives an account its tenant and its value, if it exists and [lacks them](Account::lacks_names). It is then compared with
    /// its thresholds at the end of the operation.
    pub(super) fn name(
        &mut self,
        key: AccountKey,
        tenant: &TenantName,
        value: Option<&LabelValue>,
    ) {
        // Reading first keeps an account that does not change out of the next checkpoint.
        if self.get(key).is_some_and(|it| it.lacks_names(key))
            && let Some(account) = self.accounts.get_mut(key)
        {
            let (tenant, value) = (self.by_tenant.insert(tenant, key), value.cloned());
            account.names = Some(Box::new(Names { tenant, value }));
            self.unnamed = recounted(self.unnamed, true, false);
            self.note_change(key);
        }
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

    /// Charges `units` to a limit's counter in an account. `start` is the call's start and the latest time at which it may
    /// reach the provider.
    ///
    /// Returns the mark by which a correction finds the charge again, or `None` if the account is new and the table is
    /// full.
    pub(super) fn charge(
        &mut self,
        now: Time,
        (limit, holder): (&mut Tracked, Holder<'_>),
        start: (Time, Time),
        units: u64,
    ) -> Option<(Time, u64)> {
        let (kept, gauge) = self.open(now, limit, holder)?;
        Some((kept.since, kept.counter.charge(&gauge, start, units)))
    }

    /// Counts `units` for which no grant was made, such as calls sent in an outage or use inherited from an older
    /// limit, as if they had started at `start`. They go to the limit's shared meter if it has one, and otherwise to
    /// the account. They are lost if that is new and the table is full.
    pub(super) fn assume(
        &mut self,
        now: Time,
        (limit, holder): (&mut Tracked, Holder<'_>),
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
            self.charge(now, (limit, holder), (start, start), units);
        }
    }

    /// Changes an earlier charge, `debit`, to `units`, for a call that started at `start`.
    ///
    /// If the account's counter was reset or created anew since the charge, only an increase is applied, provided that the
    /// table has room for the account. In a window of a named account not even that: the call belongs to the time before a
    /// reset or the deletion of its tenant.
    pub(super) fn correct(
        &mut self,
        (now, rules): (Time, Rules),
        (limit, holder): (&mut Tracked, Holder<'_>),
        debit: &mut Debit,
        (start, units): (Time, u64),
    ) {
        let (since, mark) = debit.mark;
        // A window keeps its counter for as long as that contains any charge.
        let is_window = matches!(limit.shape.kind, ScopedKind::Fixed | ScopedKind::Sliding);
        let is_past = || {
            let kept = self.get(holder.key).and_then(|it| it.kept(limit.id));
            kept.is_none_or(|it| it.since != since || !it.is_current(limit))
        };
        if is_window && holder.names.is_some() && debit.units > 0 && is_past() {
            return;
        }
        if let Some((kept, gauge)) = self.open(now, limit, holder)
            && (kept.since == since || units > debit.units)
        {
            kept.correct(&gauge, (start, mark), debit.units, units);
            // All of the call's use is now in this counter, where a later correction has to find it.
            if is_window && debit.units == 0 && rules.corrects_bookings() {
                debit.mark = (kept.since, mark);
            }
        }
    }

    /// The counter that `debit` was charged to, with the mark of that charge. `None` if it has been reset or created anew since.
    pub(super) fn debited(&mut self, debit: &Debit) -> Option<(&mut Counter, u64)> {
        let (since, mark) = debit.mark;
        self.note_change(debit.account);
        let kept = self.kept_mut(debit.account, debit.limit)?;
        (kept.since == since).then_some((&mut kept.counter, mark))
    }

    /// A limit's counter in an account, if there is one.
    pub(super) fn kept_mut(&mut self, key: AccountKey, limit: u64) -> Option<&mut Kept> {
        let mut counters = self.accounts.get_mut(key)?.counters.iter_mut();
        counters.find(|kept| kept.limit == limit)
    }

    /// Sets the use of the limit with the id `limit` back to zero in the account `key`. Earlier charges there can no
    /// longer be refunded.
    pub(super) fn reset(&mut self, key: AccountKey, limit: u64) {
        self.kept_mut(key, limit).map(Kept::reset);
    }

    /// Removes an account's names, and all its counters but those of slots, which running calls hold. The sweep does the rest.
    pub(super) fn close(&mut self, key: AccountKey) {
        if let Some(account) = self.accounts.get_mut(key) {
            self.unnamed = recounted(self.unnamed, account.lacks_names(key), false);
            account.retain(|kept| kept.counter.kind() == ScopedKind::Slots);
            if let Some(names) = account.names.take() {
                self.by_tenant.remove(&names.tenant, key);
            }
        }
        self.list_if_due(key);
    }

    /// Applies `change` to every account, in arbitrary order.
    pub(super) fn change_each(&mut self, change: impl FnMut(&mut Account)) {
        self.accounts.change_each(change);
        self.unnamed = self.count_unnamed();
    }

    /// Cleans up the next account in the schedule of checks, if its time has come: drops its counters that have no use,
    /// and removes the account if none is left, or else schedules it again. Returns false if that time has not come.
    pub(super) fn sweep_next(&mut self, now: Time, setup: &Setup) -> bool {
        let Some((_, key)) = self.checks.pop_front_if(|(at, _)| *at <= now) else {
            return false;
        };
        let mut longest = None;
        if let Some(account) = self.accounts.get_mut(key) {
            let lacked = account.lacks_names(key);
            account.retain(|kept| {
                let counting = (setup.limit(kept.limit)).filter(|limit| kept.is_needed(now, limit));
                longest = longest.max(counting.map(|limit| limit.shape.per));
                counting.is_some()
            });
            self.unnamed = recounted(self.unnamed, lacked, account.lacks_names(key));
        }
        match longest {
            Some(per) => self.checks.push_back((now.after(check_every(per)), key)),
            None => {
                self.close(key);
                self.accounts.remove(key);
            }
        }
        self.list_if_due(key);
        true
    }
}

/// Methods for what is not stored.
impl Table {
    pub(super) fn restore(&mut self) {
        self.unnamed = self.count_unnamed();
        for (key, account) in self.accounts.sorted() {
            if let Some(names) = account.names() {
                self.by_tenant.insert(&names.tenant, key);
            }
            if account.counters.iter().any(Kept::has_due_mark) {
                self.due.insert(key);
            }
        }
    }

    /// Begins or ends noting which accounts change.
    pub(super) fn watch(&mut self, is_wanted: bool) {
        self.changed = is_wanted.then(Vec::new);
    }

    pub(super) fn is_watched(&self) -> bool {
        self.changed.is_some()
    }

    fn note_change(&mut self, key: AccountKey) {
        if let Some(changed) = self.changed.as_mut().filter(|it| it.last() != Some(&key)) {
            changed.push(key);
        }
    }

    /// One of the accounts that have changed since this method last returned `None`.
    #[inline]
    pub(super) fn next_changed(&mut self) -> Option<AccountKey> {
        self.changed.as_mut()?.pop()
    }

    /// Brings the list of [due](Table::due) accounts up to date after the marks of this one have changed.
    pub(super) fn list_if_due(&mut self, key: AccountKey) {
        let mut counters = self.get(key).into_iter().flat_map(|it| &it.counters);
        if counters.any(Kept::has_due_mark) {
            self.due.insert(key);
        } else {
            self.due.remove(&key);
        }
    }
}

/// A `count` of accounts after a change of one, which `was` among them before and `is` afterwards.
fn recounted(count: usize, was: bool, is: bool) -> usize {
    count.saturating_add(is.into()).saturating_sub(was.into())
}

/// The time between two checks of whether an account is still in use: its limit's period `per`, clamped to between
/// [`TTL_MIN`] and [`TENANT_MEMORY`]. The checks are a FIFO queue, in which a late entry would delay those behind it.
fn check_every(per: Micros) -> Micros {
    per.clamp(TTL_MIN, TENANT_MEMORY)
}
