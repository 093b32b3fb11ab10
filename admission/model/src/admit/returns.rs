//! When the caller of a deferred ask is to return, and what it is told.

use super::Ask;
use crate::ends::may_act;
use crate::meter::Meter;
use crate::order::Outlook;
use crate::{CallName, Charge, Has, SECOND, Target, of};
use weir_admission::{AskName, Deferred, EnforcedBy, Extent, Rules};

impl Target {
    /// Makes the caller of an ask return by timer, not by wake.
    pub(crate) fn unwake(&mut self, unwake: &AskName) {
        let name = (unwake.tenant.clone(), unwake.admission_id.clone());
        let Some(call) = self.calls.get(&name) else {
            return;
        };
        let is_its_ask = may_act(&unwake.principal, &call.owner)
            && (call.attempt, call.ask) == (unwake.attempt, unwake.ask);
        if is_its_ask {
            self.return_by_timer(&name);
        }
    }

    /// The same for all who have been active since `until` and are not due, oldest first.
    pub(crate) fn unwake_inherited(&mut self, until: u64) {
        let mut inherited = Vec::new();
        for (name, call) in &self.calls {
            if let Some(ticket) = call.ticket()
                && ticket.sleeps_until.is_none()
                && ticket.active_from <= until
                && ticket.due > self.now
            {
                inherited.push((ticket.serial, name.clone()));
            }
        }
        inherited.sort();
        for (_, name) in &inherited {
            self.return_by_timer(name);
        }
    }

    fn return_by_timer(&mut self, name: &CallName) {
        let call = &self.calls[name];
        let (Some(ticket), Some(queue)) = (call.ticket(), call.queue.clone()) else {
            return;
        };
        let Some(class) = self.class(&queue.1) else {
            return;
        };
        if ticket.lapsed.is_some() {
            return;
        }
        let charge = Charge::exact(ticket.units.clone());
        let outlook = self.outlook(class, ticket, &charge);
        let due = self.now + self.sleep(&outlook, &charge);
        let unexpected = self.unexpected_for(&outlook, &charge);
        if let Some(call) = self.calls.get_mut(name)
            && let Has::Ticket(ticket) = &mut call.has
        {
            ticket.due = ticket.due.min(due);
            ticket.active_from = ticket.due + unexpected;
            ticket.sleeps_until = Some(ticket.active_from).filter(|due| *due > self.now);
        }
    }

    /// How long before it is due a caller that has returned counts as active: the time of its certain cost, less a
    /// lapse.
    pub(super) fn head_start(&self, charge: &Charge) -> u64 {
        let certain = charge
            .guess
            .as_ref()
            .map_or(&charge.units, |(lower, _)| lower);
        let times = self
            .meters
            .iter()
            .map(|meter| meter.cap_time(of(certain, meter.dimension())) / 1_000);
        (times.max().unwrap() as u64).saturating_sub(self.lapse())
    }

    /// When a caller with wakes returns unprompted: after twice the wait plus 1 s, at most 60 s. `None` if
    /// its earliest start is too near for a wake.
    pub(super) fn wake_patience(
        &self,
        ask: &Ask<'_>,
        outlook: &Outlook,
        charge: &Charge,
    ) -> Option<u64> {
        let wait = outlook.longest;
        let told = ask.admit.wake && wait > self.policy().horizon.max(outlook.reach) + 20_000;
        told.then(|| (2 * wait + SECOND).min(self.longest_absence(outlook, charge)))
    }

    /// A minute; less behind sleepers that are suspected, and with a guess of more than 1/16 of a cap.
    fn longest_absence(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let mut most = 60 * SECOND;
        if outlook.suspected && outlook.shortest < outlook.longest {
            most = most.min(SECOND.max(outlook.shortest * 3 / 2));
        }
        let is_large = |it: &Meter| 16 * of(&charge.units, it.dimension()) > it.limit.cap;
        if self.is_guess(charge) && self.meters.iter().any(is_large) {
            most = most.min((16 + outlook.ahead) * SECOND / 16);
        }
        most
    }

    /// A sleeper that has to return before its start is not expected while it is due.
    pub(super) fn unexpected_for(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let is_early = self.expected(outlook, charge) > self.longest_absence(outlook, charge);
        u64::from(is_early && self.rules >= Rules::V4) * self.lapse()
    }

    /// A sleeper allows for the average lateness.
    pub(super) fn sleep(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let sleep = self.expected(outlook, charge).saturating_sub(self.lateness);
        sleep.clamp(1_000, self.longest_absence(outlook, charge))
    }

    /// It expects the usual share of the others to return.
    fn expected(&self, outlook: &Outlook, charge: &Charge) -> u64 {
        let sleeping = outlook.longest.saturating_sub(outlook.shortest);
        let mut sleep = outlook.shortest + sleeping * outlook.returning.min(896) / 896;
        if self.is_guess(charge) {
            sleep = sleep.min((16 + outlook.ahead) * SECOND / 16);
        }
        sleep
    }

    pub(super) fn deferred(
        &self,
        outlook: Outlook,
        retry_in: u64,
        ticket: Option<u64>,
    ) -> Deferred {
        let is_ours = |it: &Meter| {
            Some(&it.limit.name) == outlook.limit.as_ref() && it.limit.enforced_by == EnforcedBy::Us
        };
        Deferred {
            own_limit: self.meters.iter().any(is_ours).then(Extent::default),
            retry_in,
            earliest_in: outlook.longest,
            place: outlook.ahead,
            limit: outlook.limit,
            place_until: retry_in + self.lapse() + self.expire(),
            ticket,
            policy_version: self.version,
        }
    }
}
