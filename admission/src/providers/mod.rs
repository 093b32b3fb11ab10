//! Follows what a provider's responses say, so that nobody has to type its limits.
//!
//! A target with a `provider` has an [`ProviderAccountState`] for each pair of provider and model that it has seen. To the rest of
//! the rules that is one more shared [account](crate::accounts) on a call's route: calls queue for it without delaying
//! those for other models, and a grant is charged to it. Its limits are ordinary sliding meters. All that is new is
//! that their caps move.
//!
//! | file | what it decides |
//! |---|---|
//! | `setup.rs` | what the policy says, and which account a call belongs to |
//! | `account.rs`, `respond.rs` | when a call fits an account, and what a response changes in it |
//! | `prepaid.rs` | how many calls one grant may have, and what its steps correct |
//! | `reading.rs` | which limit a reading is about |
//! | `reporters.rs` | what is believed: no single worker can stop or flood a fleet |
//! | `limit.rs` | the cap and the pace of one limit, from the three sources below |
//! | `reported.rs`, `history.rs` | the limit that the provider reports, and how much of it others use |
//! | `search.rs` | the cap where it reports none or a wrong one: slow start, and a cut after a 429 |
//! | `backoff.rs` | the pace while it is overloaded |
//! | `hold.rs` | a circuit breaker for Retry-After, spent quotas and billing errors |
//!
//! There are no timers. The sweep before an operation [advances](Providers::advance) what depends on time.

mod account;
mod backoff;
mod history;
mod hold;
mod limit;
mod prepaid;
mod reading;
mod reported;
mod reporters;
mod respond;
mod search;
mod setup;
mod view;

use crate::encoding::codec::{canonical, transient};
use crate::invariant::{Checked, ensure};
use crate::limits::{PROVIDER_ACCOUNTS_MAX, PROVIDER_ADVANCE_EVERY};
use crate::meters::Dimensions;
use crate::types::time::Time;
use crate::{Labels, Micros, Policy};
use setup::Setup;
use std::cmp::Reverse;

pub(crate) use account::{Obstacle, ProviderAccountState};
pub(crate) use respond::Sent;

/// Stands for a provider and a model, as a keyed digest.
pub(crate) type AccountKey = u128;

/// The provider accounts of one target.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    /// At most [`PROVIDER_ACCOUNTS_MAX`], so few that a search is faster than an index.
    accounts: Vec<ProviderAccountState>,
    /// The id of the next account.
    next_id: u64,
    next_advance: Time,
    /// Without a provider, the accounts of an earlier policy are kept until then, in case it returns.
    retired_until: Time,
    following: Following,
}

/// What the policy determines; `None` unless it has a provider.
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

/// The charge of a grant in a provider account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Debit {
    /// The account's id.
    account: u64,
    /// Limits from this id on were added later, and have not counted the call.
    limits_end: u64,
}

canonical!(Debit {
    account,
    limits_end
});

/// Questions.
impl Providers {
    pub(crate) fn is_following(&self) -> bool {
        self.following.0.is_some()
    }

    /// When the use of an earlier policy's accounts has expired.
    pub(crate) fn retired_until(&self) -> Time {
        self.retired_until
    }

    pub(crate) fn len(&self) -> usize {
        self.accounts.len()
    }

    /// The account of the calls with these labels, which need not exist yet; `None` without a provider.
    pub(crate) fn key_of(&self, labels: &Labels) -> Option<AccountKey> {
        let setup = self.following.0.as_ref()?;
        Some(setup.key(&setup.name_of(labels)))
    }

    pub(crate) fn get(&self, key: AccountKey) -> Option<&ProviderAccountState> {
        self.accounts.iter().find(|account| account.key == key)
    }

    /// True if the account exists, or can be opened.
    pub(crate) fn has_room_for(&self, key: AccountKey) -> bool {
        self.len() < PROVIDER_ACCOUNTS_MAX || self.get(key).is_some()
    }

    /// Runs a question on an account, or on a new one if calls with these labels have none yet.
    pub(crate) fn ask<T>(
        &self,
        key: AccountKey,
        labels: &Labels,
        question: impl FnOnce(&ProviderAccountState) -> T,
    ) -> Option<T> {
        if let Some(account) = self.get(key) {
            return Some(question(account));
        }
        let setup = self.following.0.as_ref()?;
        let new = ProviderAccountState::new(Time::ZERO, 0, setup.name_of(labels), setup);
        Some(question(&new))
    }

    pub(crate) fn check(&self, dimensions: &Dimensions) -> Checked {
        ensure(
            self.len() <= PROVIDER_ACCOUNTS_MAX,
            "provider accounts are bounded",
        )?;
        if !self.is_following() {
            // They are fitted to the policy that brings them back.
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

/// Changes.
impl Providers {
    pub(crate) fn get_mut(&mut self, key: AccountKey) -> Option<&mut ProviderAccountState> {
        self.accounts.iter_mut().find(|account| account.key == key)
    }

    /// The account of the calls with these labels, for writing; `None` if there is no room for it.
    pub(crate) fn open(
        &mut self,
        now: Time,
        key: AccountKey,
        labels: &Labels,
    ) -> Option<&mut ProviderAccountState> {
        let setup = self.following.0.as_ref()?;
        if self.get(key).is_none() && self.has_room_for(key) {
            let account =
                ProviderAccountState::new(now, self.next_id, setup.name_of(labels), setup);
            self.next_id = self.next_id.saturating_add(1);
            self.accounts.push(account);
        }
        self.get_mut(key)
    }

    /// The account that a grant was charged to, unless it has gone.
    pub(crate) fn debited(&mut self, debit: Debit) -> Option<&mut ProviderAccountState> {
        self.following.0.as_ref()?;
        self.accounts.iter_mut().find(|it| it.id == debit.account)
    }

    /// Does what has become due, and forgets idle accounts. `waiting` counts the calls that wait for an account.
    /// Returns those whose caps have changed.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        now: Time,
        waiting: impl Fn(AccountKey) -> u64,
    ) -> Vec<AccountKey> {
        let mut changed = Vec::new();
        let following = self.following.0.as_ref();
        if let Some(setup) = following.filter(|_| now >= self.next_advance) {
            self.next_advance = now.after(PROVIDER_ADVANCE_EVERY);
            self.accounts.retain_mut(|account| {
                let is_wanted = waiting(account.key) > 0;
                if account.advance(now, is_wanted, setup) {
                    changed.push(account.key);
                }
                is_wanted || !account.is_forgettable(now)
            });
        } else if following.is_none() && now >= self.retired_until {
            self.accounts.clear();
        }
        changed
    }

    /// Rebuilds what the policy determines. `reply_window` is that of callers who name none.
    pub(crate) fn restore(
        &mut self,
        secret: u128,
        policy: &Policy,
        dimensions: &Dimensions,
        reply_window: Micros,
    ) {
        self.following = Following(Setup::of(secret, policy, dimensions, reply_window));
    }

    /// After a [restore](Self::restore) for a new policy: lets each account go on under it, with its use and what it has
    /// learned. Of those whose models now share their limits, the one that was used last stays, with the use of all.
    pub(crate) fn follow_policy(&mut self, now: Time) {
        let Some(setup) = &self.following.0 else {
            let counted = self.accounts.iter().map(ProviderAccountState::counts_until);
            self.retired_until = counted.max().unwrap_or(Time::ZERO);
            return;
        };
        let mut old = std::mem::take(&mut self.accounts);
        old.sort_by_key(|account| Reverse(account.last_used));
        for mut account in old {
            account.name = setup.rename(account.name);
            account.key = setup.key(&account.name);
            account.follow_policy(now, setup);
            match self.accounts.iter_mut().find(|it| it.key == account.key) {
                Some(kept) => kept.absorb(now, &account),
                None => self.accounts.push(account),
            }
        }
    }

    /// Ends all holds. Returns the accounts that have changed, each with what was left of its hold.
    pub(crate) fn resume(&mut self, now: Time) -> Vec<(AccountKey, Micros)> {
        let held = self.accounts.iter_mut().filter_map(|account| {
            let left = account.hold.left(now);
            (account.resume(now) || left > 0).then_some((account.key, left))
        });
        held.collect()
    }

    /// See [`State::assume_spent`](crate::State::assume_spent).
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        let limits = self.accounts.iter_mut().flat_map(|it| &mut it.limits);
        limits.for_each(|limit| limit.assume_spent(now, per_max));
    }
}

/// `value * times / parts`, rounded down.
fn scaled(value: u64, times: u64, parts: u64) -> u64 {
    let product = u128::from(value).saturating_mul(times.into());
    let quotient = product.checked_div(parts.into()).unwrap_or(0);
    u64::try_from(quotient).unwrap_or(u64::MAX)
}
