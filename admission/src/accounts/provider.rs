//! Connects the [provider accounts](crate::providers) to routes: a call waits for its provider account at one stop, as
//! it does for any other account.

use super::wait::Delay;
use super::{AccountRoute, AccountWait, Accounts, Caller, Debits, Stop, Waiter};
use crate::estimate::Charge;
use crate::limits::{RISING_ASKS_PER_SECOND, RISING_SLEEP};
use crate::meters::Start;
use crate::providers::{Debit, ProviderAccountState, Sent};
use crate::queue::order::Sums;
use crate::types::time::Time;
use crate::{LimitName, Micros, ProviderAccount, Response};

/// The value of `Stop::scope` that marks the stop of a provider account. No policy has so many scopes that this could
/// be a real index.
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

/// Methods that read provider accounts.
impl Accounts {
    /// The provider account at a stop. `None` if the stop is for another kind of account, or the provider account has
    /// not been created yet.
    pub(super) fn provider_at(&self, stop: Stop) -> Option<&ProviderAccountState> {
        stop.is_providers()
            .then(|| self.providers.get(stop.account))?
    }

    /// Calls `question` with the provider account of a route, or with a temporary new one if that does not exist yet.
    /// `None` if the target follows no provider.
    pub(super) fn ask_provider<T>(
        &self,
        route: &AccountRoute,
        question: impl FnOnce(&ProviderAccountState) -> T,
    ) -> Option<T> {
        let stop = route.provider_stop()?;
        self.providers.ask(stop.account, &route.labels, question)
    }

    /// How long the provider account of a stop delays a charge behind the calls `ahead`. An account that does not exist
    /// yet causes no delay.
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

    /// The name of the limit or hold for which a call waits in a provider account, as its deferral shows it.
    pub(crate) fn obstacle_name(&self, now: Time, wait: &AccountWait) -> Option<LimitName> {
        self.provider_at(wait.stop)?
            .name_of(now, wait.longest.obstacle?)
    }

    /// The longest time that a deferred caller should sleep while the cap that it waits for is doubling each second;
    /// `None` if the cap is not. A computed wait of n seconds then takes only about log2(n) seconds. Callers far back
    /// in the queue sleep longer, so that they do not all ask at once.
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

    /// The time left of the hold on a route's provider account; 0 if there is no hold or no such account.
    pub(crate) fn provider_held_for(&self, now: Time, route: &AccountRoute) -> Micros {
        let account = route.provider_stop().and_then(|it| self.provider_at(it));
        account.map_or(0, |account| account.held_for(now))
    }

    pub(crate) fn provider_view(&self, now: Time) -> Vec<ProviderAccount> {
        self.providers.view(now, |key| self.queues.blocked_on(key))
    }
}

/// Methods that change provider accounts.
impl Accounts {
    /// Charges a granted call to the provider account of a stop, and creates the account if needed. `None` if there is
    /// no room for a new one.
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
        let account = self.providers.open(now, stop.account, caller.labels)?;
        Some(account.charge(now, caller.policy, (start, charge), is_wanted))
    }

    /// Tells the provider account of a stop, if it has one, that a call is blocked there. The search for a cap raises
    /// only caps that calls wait for.
    pub(crate) fn note_blocked(&mut self, now: Time, waiter: &Waiter<'_>, stop: Stop) {
        if stop.is_providers()
            && let Some(account) = self.providers.get_mut(stop.account)
        {
            account.note_binding(now, waiter.caller.policy, waiter.charge);
        }
    }

    /// Settles a call by the provider's response, as [`Providers::respond`](crate::providers::Providers::respond)
    /// describes, and schedules a check of the queues of the accounts that have changed.
    pub(crate) fn respond(&mut self, now: Time, sent: Sent<'_>, response: &Response, counts: bool) {
        for key in self.providers.respond(now, sent, response, counts) {
            self.queues.account_changed(now, key);
        }
    }

    /// Refunds a grant's charge in its provider account. Does nothing if a response has already settled the charge.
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

    /// Applies to the provider accounts what depends on time, such as the steps of a search. Returns true if a cap has
    /// changed in an account for which calls are blocked.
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
    /// Removes the grant's charge in a provider account and returns it for settling, so that it is settled only once.
    /// `late` is how long after its start the call was sent, if known.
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
