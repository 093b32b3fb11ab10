//! Starts and ends the calls of one key, and says what to send.

use super::asks::Asks;
use super::demand::Demand;
use super::grants::{Grants, Lack};
use super::waiters::Waiters;
use super::{Ask, AskId, CallBill, Costs, End, Granted, Permit, PrepaidKey, Refusal, WaiterId};
use crate::Outcome;
use crate::limits::{PREPAID_IDLE_US, PREPAID_PAUSE_US, PREPAID_WAITERS_MAX};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_admission::Micros;
use weir_proto::v1::{self, ReleaseRequest};

/// Why a call has not started on the cache. It may always ask singly instead.
#[derive(Debug)]
pub enum Miss {
    /// No grant is coming for the call.
    Single,
    /// A grant is coming, for which it may [wait](GrantCache::wait).
    Dry,
    /// It is not known yet whether the call's key is prepaid. The call should send this ask, which has its costs, in
    /// place of its own. If the answer is an ordinary grant, that is the call's. If it is prepaid, the call
    /// [takes](GrantCache::take) its part.
    First(Box<Ask>),
}

/// What the owner of a cache has to do.
#[derive(Debug)]
pub enum Action<W> {
    /// Send this ask.
    Ask(Ask),
    /// Give up the place or grant of this ask. The cache expects no answer.
    Cancel(AskId),
    /// Send this step. It is safe to repeat.
    Step(ReleaseRequest),
    /// This waiter's call has started.
    Start(W, Permit),
    /// This waiter's call has to ask by itself.
    AskSingly(W),
}

/// The prepaid grants of one key, the asks for more, and the calls that wait for them, each of which has a `W`.
///
/// Call [`GrantCache::poll`] at the time that it last returned, and whenever [`GrantCache::wants_poll`] says so after another method.
pub struct GrantCache<W> {
    key: Arc<PrepaidKey>,
    demand: Demand,
    asks: Asks,
    grants: Grants,
    waiters: Waiters<W>,
    cancelled: Vec<AskId>,
    /// The calls that can start before another ask may be due.
    spare: u64,
    has_news: bool,
    /// True once no further grants are asked for.
    is_closed: bool,
}

impl<W> GrantCache<W> {
    /// Begins without grants, for a key that has just become hot by a call with the costs `first`. `margin` is the time
    /// that a call may take from its start until it is sent; ask for a reply window that includes it.
    pub fn new(key: Arc<PrepaidKey>, first: &Costs, margin: Micros, now: Micros) -> GrantCache<W> {
        GrantCache {
            key,
            demand: Demand::new(first, now),
            asks: Asks::default(),
            grants: Grants::new(margin),
            waiters: Waiters::new(),
            cancelled: Vec::new(),
            spare: 0,
            has_news: false,
            is_closed: false,
        }
    }

    /// Starts a call, and counts it as demand.
    ///
    /// # Errors
    /// If there is no cached grant for it, or others wait.
    #[inline]
    pub fn start(&mut self, costs: &Costs, now: Micros) -> Result<Permit, Miss> {
        let lack = match self.try_take(costs, now) {
            Ok(permit) => return Ok(permit),
            Err(lack) => lack,
        };
        self.demand.arrived(costs, now);
        let is_busy = self.demand.is_busy(now) || !self.waiters.is_empty();
        if self.is_closed || !is_busy || lack == Lack::TooLarge {
            return Err(Miss::Single);
        }
        if !self.asks.is_proven {
            if !self.asks.is_empty() || now < self.asks.not_before {
                return Err(Miss::Single);
            }
            let ask = self.asks.send(&self.key, self.demand.calls, costs, now);
            return Err(Miss::First(Box::new(ask)));
        }
        self.demand.ran_dry();
        self.has_news |= self.asks.has_room();
        if self.waiters.len() >= PREPAID_WAITERS_MAX {
            return Err(Miss::Single);
        }
        Err(Miss::Dry)
    }

    /// Like [`GrantCache::start`], but a call that finds no cached grant leaves no trace.
    pub fn take(&mut self, costs: &Costs, now: Micros) -> Option<Permit> {
        self.try_take(costs, now).ok()
    }

    #[inline(always)]
    fn try_take(&mut self, costs: &Costs, now: Micros) -> Result<Permit, Lack> {
        // Until the first grant, the mean may be that of a single call.
        if self.asks.is_proven && self.demand.is_outsize(costs) {
            return Err(Lack::TooLarge);
        }
        if !self.waiters.is_empty() {
            return Err(Lack::Empty);
        }
        let permit = self.grants.start(costs, now)?;
        self.demand.arrived(costs, now);
        self.has_news |= self.spare == 1;
        self.spare = self.spare.saturating_sub(1);
        Ok(permit)
    }

    /// Lets a call wait after [`Miss::Dry`]. One whose permit came too late for it returns to its `place`. `None` if the
    /// cache is closed.
    ///
    /// The cache does not watch the deadline. It only sends the call away if the cluster expects no grant until then.
    pub fn wait(
        &mut self,
        place: Option<WaiterId>,
        costs: Costs,
        deadline_at: Option<Micros>,
        caller: W,
    ) -> Option<WaiterId> {
        self.has_news |= place.is_some() || deadline_at.is_some() || self.waiters.is_empty();
        (!self.is_closed).then(|| self.waiters.join(place, costs, deadline_at, caller))
    }

    /// How many calls wait.
    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// Removes a waiter. `None` if an [`Action`] has it already.
    pub fn leave(&mut self, place: WaiterId) -> Option<W> {
        let caller = self.waiters.leave(place)?;
        self.has_news |= self.waiters.is_empty();
        Some(caller)
    }

    /// True if the call may still be sent. The cluster will count it as sent at its last check.
    pub fn check(&mut self, permit: &Permit, now: Micros) -> bool {
        self.grants.check(permit, now)
    }

    /// The call's part of its grant's charge.
    pub fn charged(&self, permit: &Permit) -> BTreeMap<String, u64> {
        self.grants.charge_of(&self.key, permit)
    }

    /// Notes that a call which has just started may be sent as late as `sent_by`. Its grant then counts until that time, or
    /// for its whole reply window if that ends sooner.
    pub fn note_sent_by(&mut self, permit: &Permit, sent_by: Micros) {
        self.grants.note_sent_by(permit, sent_by);
    }

    /// The grant on which the call runs.
    pub fn grant_of(&self, permit: &Permit) -> Option<v1::Grant> {
        self.grants.id_of(permit)
    }

    /// Ends a call. After a 429, or a response that is an error, this returns a step to send at once. If the cluster reads
    /// a refusal in a response that did not look like one, call [`GrantCache::throttled`].
    ///
    /// It also returns what the call is billed for. That is `None` if its grant has no biller, and may be if it has neither a
    /// price nor ignored names.
    ///
    /// Most ends need no time, so they do not call `now`.
    #[must_use = "the step has to be sent"]
    #[inline]
    pub fn end_with_bill(
        &mut self,
        permit: Permit,
        end: End,
        now: impl FnOnce() -> Micros,
    ) -> (Option<ReleaseRequest>, Option<CallBill>) {
        let (is_throttled, is_urgent) = match end.outcome {
            Outcome::Throttled { .. } => (true, true),
            Outcome::Failed => (false, end.response.as_ref().is_some_and(|it| it.status > 0)),
            Outcome::Ok | Outcome::NotSent => (false, false),
        };
        let (serial, bill) = self.grants.end(&self.key, permit, end);
        if !is_urgent {
            return (None, bill);
        }
        self.has_news = true;
        let now = now();
        let step = self.grants.step(&self.key, serial, now);
        if is_throttled {
            self.throttled(now);
        }
        (step, bill)
    }

    /// The provider refuses calls: nothing more is sent on what was granted or asked for before the cluster knew.
    pub fn throttled(&mut self, now: Micros) {
        self.grants.seal_all(now);
        self.demand.throttled();
        self.cancel_asks();
        // The next ask should not overtake the report.
        self.asks.delay(now + self.asks.lead());
    }

    /// The cluster has deferred an ask.
    pub fn deferred(&mut self, ask: AskId, earliest_in_us: Micros, now: Micros) {
        self.asks.deferred(ask, now.saturating_add(earliest_in_us));
        self.has_news = true;
    }

    /// A node has refused an ask for overload. No further ask is made within `pause_us`, and then only one until one is decided.
    /// The key stays prepaid, since single asks would cost the node more. Repeat the refused ask after the pause, or
    /// [withdraw](GrantCache::withdraw) it.
    pub fn back_off(&mut self, pause_us: Micros, now: Micros) {
        self.asks.back_off(now.saturating_add(pause_us));
        self.has_news = true;
    }

    /// An ask has had no effect, and will not be repeated. It says nothing about whether the key is prepaid.
    pub fn withdraw(&mut self, ask: AskId) {
        self.asks.withdraw(ask);
        self.has_news = true;
    }

    /// An ask has brought a prepaid grant. Read `now` before the grant's lateness.
    ///
    /// # Errors
    /// Returns the grant if the ask was cancelled. Release it as not sent.
    pub fn granted(&mut self, ask: AskId, granted: Granted, now: Micros) -> Result<(), v1::Grant> {
        let ask = self.asks.granted(ask, granted.calls, now);
        let ask = ask.ok_or(granted.grant)?;
        self.demand
            .granted(granted.calls, granted.validity_us.max(1));
        if ask.expected_at.is_some() {
            self.demand.was_held_back(now);
        }
        self.has_news = true;
        if !self.grants.add(&self.key, granted, &ask.costs, now) {
            self.pause(PREPAID_PAUSE_US, now);
        }
        Ok(())
    }

    /// An ask has ended without a prepaid grant.
    pub fn refused(&mut self, ask: AskId, refusal: Refusal, now: Micros) {
        self.has_news = true;
        if let Some(pause) = self.asks.refused(ask, refusal, now) {
            self.asks.pause(now + pause);
            self.cancel_asks();
        }
    }

    /// Returns the cached grants, and has the key's calls ask singly for so long.
    pub fn pause(&mut self, pause: Micros, now: Micros) {
        self.asks.pause(now.saturating_add(pause));
        self.cancel_asks();
        self.grants.close_all(now);
    }

    /// Returns the cached grants, and reports all calls that have ended. Asks stay in the queue only for calls that wait.
    pub fn flush(&mut self, now: Micros) {
        self.grants.flush(now);
        self.has_news = true;
        if self.waiters.is_empty() {
            self.pause(0, now);
        }
    }

    /// Returns the cached grants, and never asks again. Calls that have started may still be sent, and it ends with the last of them.
    pub fn close(&mut self, now: Micros) {
        self.is_closed = true;
        self.pause(0, now);
    }

    fn cancel_asks(&mut self) {
        self.cancelled.extend(self.asks.cancel());
        self.has_news = true;
    }

    /// True if [`GrantCache::poll`] should be called now. Says so only once.
    pub fn wants_poll(&mut self) -> bool {
        std::mem::take(&mut self.has_news) | std::mem::take(&mut self.grants.has_news)
    }

    /// Appends what is due to `actions`, and returns when to call again. `None` if the cache has ended: remove its key.
    pub fn poll(&mut self, now: Micros, actions: &mut Vec<Action<W>>) -> Option<Micros> {
        self.serve_waiters(now, actions);
        while let Some(step) = self.grants.next_step(&self.key, now) {
            actions.push(Action::Step(step));
        }
        for (started, calls) in self.grants.expired.drain(..) {
            self.demand.expired(started, calls, now);
        }
        let ask_at = self.ask_ahead(now, actions);
        actions.extend(self.cancelled.drain(..).map(Action::Cancel));
        self.wants_poll();
        let idle_at = self.demand.busy_until + PREPAID_IDLE_US;
        let is_unused = self.grants.is_empty() && self.asks.is_empty() && self.waiters.is_empty();
        if is_unused && (self.is_closed || now >= idle_at) {
            self.is_closed = true;
            return None;
        }
        let idle_at = if now < idle_at {
            idle_at
        } else {
            now + PREPAID_IDLE_US
        };
        let times = [ask_at, self.grants.due_at()].into_iter().flatten();
        Some(times.fold(idle_at, Micros::min))
    }

    fn serve_waiters(&mut self, now: Micros, actions: &mut Vec<Action<W>>) {
        while let Some((place, costs)) = self.waiters.first() {
            let started = self.grants.start(&costs, now);
            if matches!(started, Err(Lack::Empty)) && self.asks.is_proven {
                break;
            }
            actions.extend(self.waiters.leave(place).map(|caller| match started {
                Ok(permit) => Action::Start(caller, permit),
                Err(_) => Action::AskSingly(caller),
            }));
        }
        // The cluster tells them at once that they are too late, and why.
        let expected_at = self.asks.expected_at().unwrap_or(0);
        while let Some(caller) = self.waiters.pop_due_before(expected_at) {
            actions.push(Action::AskSingly(caller));
        }
    }

    /// Returns when an ask may next be due by the time alone.
    fn ask_ahead(&mut self, now: Micros, actions: &mut Vec<Action<W>>) -> Option<Micros> {
        self.spare = 0;
        if !self.asks.is_proven {
            return None;
        }
        if self.waiters.is_empty() && !self.demand.is_busy(now) {
            self.cancel_asks();
            return None;
        }
        if now < self.asks.not_before {
            return Some(self.asks.not_before);
        }
        let (wanted, size) = self.asks.plan(&self.demand, self.waiters.len() as u64, now);
        let (cached, stale_at) = self.grants.available(self.asks.lead(), now);
        while cached + self.asks.expected_calls() < wanted && self.asks.has_room() {
            let ask = self.asks.send(&self.key, size, &self.demand.mean, now);
            actions.push(Action::Ask(ask));
        }
        if self.asks.has_room() {
            self.spare = (cached + self.asks.expected_calls()).saturating_sub(wanted) + 1;
        }
        let quiet_at = Some(self.demand.busy_until).filter(|at| now < *at);
        stale_at.into_iter().chain(quiet_at).min()
    }
}
