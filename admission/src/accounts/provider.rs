//! The stop of a route at which a call waits for the limits that [follow the provider](crate::providers).

use super::wait::Delay;
use super::{AccountRoute, AccountWait, Accounts, Caller, Debits, Stop, Waiter};
use crate::estimate::Charge;
use crate::limits::{RISING_ASKS_PER_SECOND, RISING_SLEEP};
use crate::meters::Start;
use crate::providers::{Debit, ProviderAccountState, Sent};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::{LimitName, Micros, ProviderAccount, Response};

/// Stands for the position of a scope in such a stop. No policy has as many.
pub(super) const PROVIDER_SCOPE: usize = u16::MAX as usize;

impl Stop {
    pub(super) fn is_providers(self) -> bool {
        self.scope == PROVIDER_SCOPE
    }
}

impl AccountRoute {
    pub(super) fn provider_stop(&self) -> Option<Stop> {
        self.stops.iter().copied().find(|stop| stop.is_providers())
    }
}

/// Questions.
impl Accounts {
    /// The provider account of a stop, if it has one and that is open.
    pub(super) fn provider_at(&self, stop: Stop) -> Option<&ProviderAccountState> {
        stop.is_providers()
            .then(|| self.providers.get(stop.account))?
    }

    /// Runs a question on the provider account of a route, which need not be open yet.
    pub(super) fn ask_provider<T>(
        &self,
        route: &AccountRoute,
        question: impl FnOnce(&ProviderAccountState) -> T,
    ) -> Option<T> {
        let stop = route.provider_stop()?;
        self.providers.ask(stop.account, &route.labels, question)
    }

    /// The first possible start in a provider account. The first call of a new one need not wait.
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

    /// The name of what a call waits for in a provider account.
    pub(crate) fn obstacle_name(&self, now: Time, wait: &AccountWait) -> Option<LimitName> {
        self.provider_at(wait.stop)?
            .name_of(now, wait.longest.obstacle?)
    }

    /// The longest that a caller should sleep while the cap that it waits for doubles. That takes as many seconds to get
    /// to its call as its wait has binary digits.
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

    /// Time left of the hold of a route's provider account.
    pub(crate) fn provider_held_for(&self, now: Time, route: &AccountRoute) -> Micros {
        let account = route.provider_stop().and_then(|it| self.provider_at(it));
        account.map_or(0, |account| account.held_for(now))
    }

    pub(crate) fn provider_view(&self, now: Time) -> Vec<ProviderAccount> {
        self.providers.view(now, |key| self.queues.blocked_on(key))
    }
}

/// Changes.
impl Accounts {
    /// Charges a granted start to the provider account of a stop.
    pub(super) fn charge_provider(
        &mut self,
        now: Time,
        Waiter { caller, charge, .. }: &Waiter<'_>,
        stop: Stop,
        start: Start,
    ) -> Option<Debit> {
        // After a pause all who wait are eligible, and would use up the credit of an idle limit at once.
        let is_wanted = self.queues.has_any_of(stop.account);
        let account = self.providers.open(now, stop.account, caller.labels)?;
        Some(account.charge(now, caller.policy, (start, charge), is_wanted))
    }

    /// Notes that a call is blocked at a stop, so that the search raises the cap which it waits for.
    pub(crate) fn note_blocked(&mut self, now: Time, waiter: &Waiter<'_>, stop: Stop) {
        if stop.is_providers()
            && let Some(account) = self.providers.get_mut(stop.account)
        {
            account.note_binding(now, waiter.caller.policy, waiter.charge);
        }
    }

    /// See [`Providers::respond`](crate::providers::Providers::respond).
    pub(crate) fn respond(&mut self, now: Time, sent: Sent<'_>, response: &Response, counts: bool) {
        for key in self.providers.respond(now, sent, response, counts) {
            self.queues.account_changed(now, key);
        }
    }

    /// Takes back what a grant has charged to a provider account, unless a response has settled that.
    pub(super) fn refund_provider(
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

    /// Lets time pass in the provider accounts. True if a cap has changed for calls that wait.
    #[inline]
    pub(crate) fn advance_providers(&mut self, now: Time) -> bool {
        let mut is_noticed = false;
        for key in self.providers.advance(now, |it| self.queues.blocked_on(it)) {
            is_noticed |= self.queues.blocked_on(key) > 0;
            self.queues.account_changed(now, key);
        }
        is_noticed
    }
}

impl Debits {
    /// Takes out the charge in a provider account, to settle it. `late` is how late the call was sent, if known.
    pub(crate) fn take_sent<'a>(
        &mut self,
        start: Start,
        charge: &'a Charge,
        late: Option<Micros>,
    ) -> Option<Sent<'a>> {
        Some(Sent {
            debit: self.provider.take()?,
            start,
            charge,
            late,
            stands_for: 1,
        })
    }
}
