//! Learns a provider's limits from its responses, so that nobody has to type them into a policy.
//!
//! A target with a `provider` has a *provider account* ([`ProviderAccountState`]) for each pair of provider and model
//! that it has seen. To the rest of the rules that is one more shared [account](crate::accounts) on a call's route:
//! calls queue for it without delaying calls for other models, and a grant is charged to it. Its limits are ordinary
//! sliding meters, except that their caps change with the responses.
//!
//! | file | what it decides |
//! |---|---|
//! | `setup.rs` | what the policy says, and which account a call belongs to |
//! | `account.rs`, `respond.rs` | when a call fits an account, and what a response changes in it |
//! | `prepaid.rs` | how many calls one grant may have, and what its steps correct |
//! | `reading.rs` | which limit a reading is about |
//! | `lengthening.rs` | what a limit counts when its period turns out to be longer |
//! | `reporters.rs` | what is believed: no single worker can stop or flood a fleet |
//! | `limit.rs` | the cap and the pace of one limit, from the three sources below |
//! | `reported.rs`, `history.rs` | the limit that the provider reports, and how much of it others use |
//! | `search.rs` | the cap where it reports none or a wrong one: slow start, and a cut after a 429 |
//! | `backoff.rs` | the pace while it is overloaded |
//! | `hold.rs` | the pause after a Retry-After, a spent quota or a billing error |
//! | `upstreams/` | whether an upstream is down, and how large and how full it is |
//!
//! There are no timers. Instead, the sweep before each operation [advances](Providers::advance) whatever depends on
//! time.

mod account;
mod backoff;
mod history;
mod hold;
mod lengthening;
mod limit;
mod prepaid;
mod reading;
mod reported;
mod reporters;
mod respond;
mod search;
mod setup;
mod upstreams;
mod view;

use crate::collections::by_tenant::Capacity;
use crate::encoding::codec::{canonical, transient};
use crate::invariant::{Checked, ensure};
use crate::lean::LeanSort as _;
use crate::limits::{PROVIDER_ACCOUNTS_MAX, PROVIDER_ADVANCE_EVERY};
use crate::meters::Dimensions;
use crate::types::time::Time;
use crate::{Labels, Micros, Policy, Rules};
use setup::Setup;
use std::cmp::Reverse;

pub(crate) use account::{Obstacle, ProviderAccountState};
pub(crate) use respond::Sent;
pub(crate) use upstreams::{Circuit, Fullness, Party};

/// Identifies a provider account. It is a keyed digest of the provider's and the model's names.
pub(crate) type AccountKey = u128;

/// The provider accounts of one target. Each tracks the provider's rate limits, and their use, for one model or for a
/// group of models that share limits.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    /// The accounts. There are at most [`PROVIDER_ACCOUNTS_MAX`] and a reserve, so few that a linear search is faster than
    /// an index.
    accounts: Vec<ProviderAccountState>,
    /// The id that the next new provider account gets. Ids are never used again.
    next_id: u64,
    next_advance: Time,
    /// If the policy has no provider any more, the time until which the accounts of the earlier policy are kept. A
    /// policy that brings the provider back before then continues with their use.
    retired_until: Time,
    following: Following,
}

/// The policy's settings for its provider; `None` if it has no provider. They are not stored, but rebuilt from the
/// policy.
#[derive(Debug, Default)]
struct Following(Option<Setup>);

transient!(Following);
canonical!(Providers {
    accounts,
    next_id,
    next_advance,
    retired_until,
    following
});

/// Records which provider account, and which of its limits, a grant was charged to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Debit {
    /// The id of the provider account that was charged.
    account: u64,
    /// The grant was charged to the account's limits with ids below this one. Limits with this id or a higher one were
    /// added later.
    limits_end: u64,
}

canonical!(Debit {
    account,
    limits_end
});

/// Methods that read the provider accounts.
impl Providers {
    pub(crate) fn is_following(&self) -> bool {
        self.following.0.is_some()
    }

    /// If the policy has lost its provider, the time until which the earlier provider accounts are kept, because their
    /// use would still count if it came back.
    pub(crate) fn retired_until(&self) -> Time {
        self.retired_until
    }

    pub(crate) fn len(&self) -> usize {
        self.accounts.len()
    }

    /// The key of the provider account that counts calls with these labels. The account need not exist yet. `None` if
    /// the policy has no provider.
    pub(crate) fn key_of(&self, labels: &Labels) -> Option<AccountKey> {
        let setup = self.following.0.as_ref()?;
        Some(setup.key(&setup.name_of(labels)))
    }

    pub(crate) fn get(&self, key: AccountKey) -> Option<&ProviderAccountState> {
        self.accounts.iter().find(|account| account.key == key)
    }

    /// `None` if the provider account with this key exists, or can be created for a `user`. Otherwise the time until
    /// there may be room.
    pub(crate) fn lacks_room(
        &self,
        now: Time,
        key: AccountKey,
        user: Option<u128>,
    ) -> Option<Micros> {
        let held = |most| user.map_or(most, |_| self.held_by(user));
        let has_room = Capacity(PROVIDER_ACCOUNTS_MAX).has_room(self.len(), held)
            || self.get(key).is_some()
            || self.accounts.iter().any(|it| it.is_evictable(now));
        let waits = self.accounts.iter().map(|it| it.removable_in(now));
        (!has_room).then(|| waits.min().unwrap_or(0))
    }

    /// The number of accounts that only this user has used.
    fn held_by(&self, user: Option<u128>) -> usize {
        self.accounts
            .iter()
            .filter(|it| it.sole_user == user)
            .count()
    }

    /// Returns the result of `question` for the provider account with this key. If that does not exist yet, `question`
    /// gets a new account for a call with these labels, which is not stored. `None` if no account exists and the policy
    /// has no provider.
    pub(crate) fn ask<T>(
        &self,
        key: AccountKey,
        labels: &Labels,
        rules: Rules,
        question: impl FnOnce(&ProviderAccountState) -> T,
    ) -> Option<T> {
        if let Some(account) = self.get(key) {
            return Some(question(account));
        }
        let setup = self.following.0.as_ref()?;
        let new = ProviderAccountState::new(Time::ZERO, 0, setup.name_of(labels), setup, rules);
        Some(question(&new))
    }

    pub(crate) fn check(&self, dimensions: &Dimensions) -> Checked {
        ensure(
            self.len() <= Capacity(PROVIDER_ACCOUNTS_MAX).with_reserve(),
            "provider accounts are bounded",
        )?;
        if !self.is_following() {
            // Skip the accounts of an earlier policy. They are adapted only when a policy with a provider brings them
            // back.
            return Ok(());
        }
        self.accounts.iter().try_for_each(|account| {
            let key = self.following.0.as_ref().map(|it| it.key(&account.name));
            let twins = self.accounts.iter();
            let twins = twins.filter(|it| it.id == account.id || it.key == account.key);
            let is_own = key == Some(account.key) && account.id < self.next_id;
            ensure(
                is_own && twins.count() == 1,
                "a provider account has its own key and id",
            )?;
            account.check(dimensions)
        })
    }
}

/// Methods that change the provider accounts.
impl Providers {
    pub(crate) fn get_mut(&mut self, key: AccountKey) -> Option<&mut ProviderAccountState> {
        self.accounts.iter_mut().find(|account| account.key == key)
    }

    /// The provider account with this key. If it is missing, it is created for the provider and model in a call's
    /// `labels`. `user` is the digest of the call's tenant. `None` if there is no room, or the policy has no provider.
    pub(crate) fn open(
        &mut self,
        now: Time,
        key: AccountKey,
        labels: &Labels,
        user: Option<u128>,
        rules: Rules,
    ) -> Option<&mut ProviderAccountState> {
        let setup = self.following.0.as_ref()?;
        if self.get(key).is_none() && self.lacks_room(now, key, user).is_none() {
            let mut account =
                ProviderAccountState::new(now, self.next_id, setup.name_of(labels), setup, rules);
            account.sole_user = user;
            if self.len() >= PROVIDER_ACCOUNTS_MAX {
                self.evict(now);
            }
            self.next_id = self.next_id.saturating_add(1);
            self.accounts.push(account);
        }
        let account = self.get_mut(key)?;
        account.sole_user.take_if(|it| Some(*it) != user);
        Some(account)
    }

    /// Removes the least recently used of the accounts that may be evicted, from the tenant that has the most.
    fn evict(&mut self, now: Time) {
        let evictable = self.accounts.iter().filter(|it| it.is_evictable(now));
        let evicted =
            evictable.max_by_key(|it| (self.held_by(it.sole_user), Reverse(it.last_used)));
        let id = evicted.map(|it| it.id);
        self.accounts.retain(|it| Some(it.id) != id);
    }

    /// The account that a grant was charged to. `None` if it has been removed since, or the policy has no provider any
    /// more.
    pub(crate) fn debited(&mut self, debit: Debit) -> Option<&mut ProviderAccountState> {
        self.following.0.as_ref()?;
        self.accounts.iter_mut().find(|it| it.id == debit.account)
    }

    /// Like [`Providers::debited`], for reading.
    pub(crate) fn of_debit(&self, debit: Debit) -> Option<&ProviderAccountState> {
        self.following.0.as_ref()?;
        self.accounts.iter().find(|it| it.id == debit.account)
    }

    /// Applies what depends on time to all accounts, at most once in [`PROVIDER_ADVANCE_EVERY`], and removes idle ones.
    /// Without a provider in the policy, it only drops all accounts once their use has expired. `waiting` gives the
    /// number of calls that wait for an account. Returns the keys of the accounts whose limits have changed.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        now: Time,
        rules: Rules,
        waiting: impl Fn(AccountKey) -> u64,
    ) -> Vec<AccountKey> {
        let mut changed = Vec::new();
        let following = self.following.0.as_ref();
        if let Some(setup) = following.filter(|_| now >= self.next_advance) {
            self.next_advance = now.after(PROVIDER_ADVANCE_EVERY);
            self.accounts.retain_mut(|account| {
                let is_wanted = waiting(account.key) > 0;
                if account.advance(now, is_wanted, setup, rules) {
                    changed.push(account.key);
                }
                is_wanted || !account.is_forgettable(now)
            });
        } else if following.is_none() && now >= self.retired_until {
            self.accounts.clear();
        }
        changed
    }

    /// Rebuilds the provider's settings, which are not stored, from the policy, and leaves the accounts as they are.
    /// `secret` keys the digests that identify accounts. `reply_window` is how late after its start a call may be sent,
    /// unless its caller asks for another window.
    pub(crate) fn restore(
        &mut self,
        secret: u128,
        policy: &Policy,
        dimensions: &Dimensions,
        reply_window: Micros,
    ) {
        self.following = Following(Setup::of(secret, policy, dimensions, reply_window));
    }

    /// Adapts each account to a new policy, keeping its use and what it has learned. Call [`Providers::restore`] with
    /// that policy first. If it has no provider, the accounts are only kept until their use has expired.
    ///
    /// If the new policy makes several models share their limits, their accounts are merged: the one that was used last
    /// stays, and gets the use of the others.
    pub(crate) fn follow_policy(&mut self, now: Time, rules: Rules) {
        let Some(setup) = &self.following.0 else {
            let counted = self.accounts.iter().map(ProviderAccountState::counts_until);
            self.retired_until = counted.max().unwrap_or(Time::ZERO);
            return;
        };
        let mut old = std::mem::take(&mut self.accounts);
        old.lean_sort_by_key(|account| Reverse(account.last_used));
        for mut account in old {
            account.name = setup.rename(account.name);
            account.key = setup.key(&account.name);
            account.follow_policy(now, setup, rules);
            match self.accounts.iter_mut().find(|it| it.key == account.key) {
                Some(kept) => kept.absorb(now, &account),
                None => self.accounts.push(account),
            }
        }
    }

    /// Like [`Providers::follow_policy`], for a policy whose limits have only got other names.
    pub(crate) fn follow_names(&mut self) {
        if let Some(setup) = &self.following.0 {
            (self.accounts.iter_mut()).for_each(|account| account.follow_names(setup));
        }
    }

    /// On an operator's request, ends the holds (pauses) of all accounts, and forgets the used-up limits that are known
    /// only from responses. Returns the key of each account that has changed, with the time that was left of its hold.
    pub(crate) fn resume(&mut self, now: Time) -> Vec<(AccountKey, Micros)> {
        let held = self.accounts.iter_mut().filter_map(|account| {
            let left = account.hold.left(now);
            (account.resume(now) || left > 0).then_some((account.key, left))
        });
        held.collect()
    }

    /// After a restore from a backup, treats every limit with a period of at most `per_max` as used up, as
    /// [`State::assume_spent`](crate::State::assume_spent) describes.
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        let limits = self.accounts.iter_mut().flat_map(|it| &mut it.limits);
        limits.for_each(|limit| limit.assume_spent(now, per_max));
    }
}

/// Computes `value * times / parts` without overflow, rounded down and saturated at `u64::MAX`. It is 0 if `parts` is
/// 0.
fn scaled(value: u64, times: u64, parts: u64) -> u64 {
    let product = u128::from(value).saturating_mul(times.into());
    let quotient = product.checked_div(parts.into()).unwrap_or(0);
    u64::try_from(quotient).unwrap_or(u64::MAX)
}
