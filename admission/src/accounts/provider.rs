//! Connects the [provider accounts](crate::providers) to routes: a call waits for its provider account at one stop, as
//! it does for any other account.

use super::wait::{AccountWait, Delay};
use super::{AccountRoute, Accounts, Caller, Debits, Stop, Waiter};
use crate::estimate::{Bounds, Charge};
use crate::limits::{RISING_ASKS_PER_SECOND, RISING_SLEEP};
use crate::meters::Start;
use crate::providers::{Debit, Party, ProviderAccountState, Sent};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::types::units::Units;
use crate::{LimitName, Micros, ProviderAccount, Response, Rules};

/// Methods that read provider accounts.
impl Accounts {
    /// The provider account (what is known of the provider's limits for one model) that `stop` refers to. `None` if
    /// `stop` refers to another kind of account, or the provider account has not been created yet.
    pub(super) fn provider_at(&self, stop: Stop) -> Option<&ProviderAccountState> {
        stop.is_providers()
            .then(|| self.providers.get(stop.account))?
    }

    /// Returns the result of `question` for the provider account that counts the calls of `route`, or for a temporary
    /// new one if that does not exist yet. `None` if the target does not follow a provider's limits.
    pub(super) fn ask_provider<T>(
        &self,
        route: &AccountRoute,
        question: impl FnOnce(&ProviderAccountState) -> T,
    ) -> Option<T> {
        let stop = route.provider_stop()?;
        self.providers
            .ask(stop.account, &route.labels, self.rules, question)
    }

    /// How long the provider's limits, as known in the account `stop.account`, delay a call with this `charge` behind
    /// the calls `ahead`. An account that does not exist yet causes no delay.
    pub(super) fn provider_delay(
        &self,
        now: Time,
        caller: Caller<'_>,
        stop: Stop,
        charge: &Charge,
        ahead: &Sums,
    ) -> Delay {
        let Some(account) = self.provider_at(stop) else {
            return Delay::default();
        };
        let (start, obstacle) = account.earliest(now, caller.policy, charge, ahead);
        let time = start.since(now);
        Delay {
            time,
            until_grant: time.saturating_sub(caller.policy.horizon),
            obstacle,
            ..Delay::default()
        }
    }

    /// The part of a grant's `charge` that its provider counts as reservations; `None` if it has no provider account.
    pub(crate) fn reserved_at_provider(&self, debits: &Debits, charge: &Units) -> Option<Units> {
        let mut bounds = Bounds {
            lower: Units::default(),
            upper: *charge,
        };
        self.providers
            .of_debit(debits.provider?)?
            .reserve(&mut bounds);
        Some(bounds.lower)
    }

    /// The present cap of the provider account that a grant is charged to, in the dimension at `index`; `None` without one.
    pub(crate) fn cap_at_provider(&self, debits: &Debits, index: usize) -> Option<u64> {
        Some(
            self.providers
                .of_debit(debits.provider?)?
                .present_cap(index),
        )
    }

    /// The name of the provider's limit or pause that causes this `wait`, for the answer to the deferred call. `None`
    /// if the wait is not for a provider account.
    pub(crate) fn obstacle_name(&self, now: Time, wait: &AccountWait) -> Option<LimitName> {
        self.provider_at(wait.stop)?
            .name_of(now, wait.longest.obstacle?)
    }

    /// The longest time that a deferred caller should sleep if it waits for a provider's limit whose assumed cap still
    /// doubles each second; otherwise `None`. A computed wait of n seconds then takes only about log2(n) seconds.
    /// Callers far back in the queue sleep longer, so that they do not all ask at once.
    pub(crate) fn sleep_while_rising(&self, wait: &AccountWait) -> Option<Micros> {
        let is_rising = self
            .provider_at(wait.stop)?
            .is_rising(wait.longest.obstacle?);
        let doublings = (wait.longest.time / RISING_SLEEP)
            .checked_ilog2()
            .unwrap_or(0);
        let spread = wait.ahead / RISING_ASKS_PER_SECOND;
        is_rising.then(|| RISING_SLEEP.saturating_mul(spread.max(doublings.into()).max(1)))
    }

    /// The time left of a pause, as after a Retry-After, of the provider account that counts the calls of `route`; 0 if
    /// there is no pause or no such account.
    pub(crate) fn provider_held_for(&self, now: Time, route: &AccountRoute) -> Micros {
        let account = route.provider_stop().and_then(|it| self.provider_at(it));
        account.map_or(0, |account| account.held_for(now))
    }

    pub(crate) fn provider_view(&self, now: Time) -> Vec<ProviderAccount> {
        self.providers.view(now, |key| self.queues.blocked_on(key))
    }

    /// The digest of a caller's tenant, under rules whose provider accounts know who uses them.
    pub(super) fn user(&self, caller: Caller<'_>) -> Option<u128> {
        self.rules.isolates_tenants().then_some(caller.digest)
    }
}

/// Methods that change provider accounts.
impl Accounts {
    /// Charges a granted call to the provider account `stop.account`, which is created if needed. Returns the record by
    /// which the charge is settled later, or `None` if there is no room for a new account.
    pub(super) fn charge_provider(
        &mut self,
        now: Time,
        Waiter { caller, charge, .. }: &Waiter<'_>,
        stop: Stop,
        start: Start,
    ) -> Option<Debit> {
        // Count eligible calls as waiting too, and not only blocked ones. After a pause all waiting calls are eligible,
        // and they would otherwise spend an idle limit's saved credit at once.
        let is_wanted = self.queues.has_any_of(stop.account);
        let account = (self.providers).open(
            now,
            stop.account,
            caller.labels,
            self.user(*caller),
            self.rules,
        )?;
        if charge.calls == 0 {
            account.await_answer(Party::of(caller.digest, caller.labels), start.at);
        }
        Some(account.charge(now, caller.policy, (start, charge), (is_wanted, self.rules)))
    }

    /// If `stop` refers to an existing provider account, tells it that a call has to wait for it. Weir finds a
    /// provider's caps by trying higher ones, and raises only those that calls wait for.
    pub(crate) fn note_blocked(&mut self, now: Time, waiter: &Waiter<'_>, stop: Stop) {
        if stop.is_providers()
            && let Some(account) = self.providers.get_mut(stop.account)
        {
            account.note_binding(now, waiter.caller.policy, waiter.charge);
        }
    }

    /// Corrects a call's charge and the provider's known limits by the provider's `response`, and schedules a check of
    /// the queues of the changed accounts. If `counts` is false, the provider has not counted the call, and it is
    /// refunded. See [`Providers::respond`](crate::providers::Providers::respond).
    pub(crate) fn respond(
        &mut self,
        now: Time,
        sent: Sent<'_>,
        response: &Response,
        counts: bool,
        rules: Rules,
    ) {
        for key in self.providers.respond(now, sent, response, counts, rules) {
            self.queues.account_changed(now, key);
        }
    }

    /// Refunds a grant's charge in its provider account. Does nothing if a response has already settled the charge.
    pub(crate) fn refund_provider(
        &mut self,
        now: Time,
        debits: &mut Debits,
        start: Start,
        charge: &Charge,
    ) {
        if let Some(sent) = debits.take_sent(start, charge, None)
            && let Some(account) = self.providers.debited(sent.debit)
        {
            let key = account.refund(now, sent);
            self.queues.account_changed(now, key);
        }
    }

    /// Advances the provider accounts to `now`, which may change the caps that Weir finds by trying, and removes idle
    /// accounts. Returns true if the limits or the pace have changed in an account for which calls are blocked.
    #[inline]
    pub(crate) fn advance_providers(&mut self, now: Time) -> bool {
        let mut is_noticed = false;
        for key in self
            .providers
            .advance(now, self.rules, |it| self.queues.blocked_on(it))
        {
            is_noticed |= self.queues.blocked_on(key) > 0;
            self.queues.account_changed(now, key);
        }
        is_noticed
    }
}
