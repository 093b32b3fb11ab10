//! What operators do to a target with existing use, tickets and grants.

use super::Target;
use crate::calls::AdmissionKey;
use crate::ledger::Keying;
use crate::queue::TenantQueue;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use crate::{Calendar, Micros, Policy, Principal, Rules};

impl Target {
    /// Puts a valid policy of the author `by` in force. Use, tags and places are kept, later charges follow
    /// the new caps, and a hold after a Retry-After ends. `calendar` is the shard's last one with its time, if that is recent.
    /// A policy that only renames limits leaves the queues as they are.
    pub(crate) fn put(
        &mut self,
        now: Time,
        secret: u128,
        policy: Policy,
        by: &Principal,
        calendar: Option<(Time, &Calendar)>,
    ) {
        if self.rules.keeps_turns_through_renaming()
            && (self.policies.in_force()).is_some_and(|old| policy.only_renames(old))
        {
            return self.rename(now, policy, by);
        }
        let mut positions_by_call = self.leave_accounts(now);
        let crossings = self.crossings(now, &policy);
        let freed = self.dimensions.assign(&policy);
        self.meters
            .put(now, &policy, &self.dimensions, &self.traffic, self.rules);
        if self.rules.has_accounts() {
            let policies = (self.policies.settings(), &policy);
            self.accounts.put(
                now,
                secret,
                policies,
                &self.dimensions,
                &self.traffic,
                calendar,
            );
        }
        if !freed.is_empty() {
            self.traffic.clear_dimensions(freed);
            self.grants.clear_dimensions(freed);
            self.calls.clear_dimensions(freed);
            self.fair_queue.clear_dimensions(freed);
            let positions = positions_by_call.values_mut();
            for routed in positions.filter_map(|it| it.routed.as_mut()) {
                freed.clear(&mut routed.stated.lower);
                freed.clear(&mut routed.stated.upper);
            }
        }
        self.fair_queue.put(&policy);
        self.fair_queue
            .reset(Some(&policy), self.dimensions.width());
        self.policies.replace(now, policy, by);
        if self.rules.remembers_dimensions() {
            self.policies.remember_dimensions();
        }
        self.cross(now, &crossings);
        self.count_loans(now);
        self.resume(now);
        for key in self.calls.all_waiting() {
            self.requeue(now, key);
        }
        self.enter_accounts(now, &positions_by_call);
        self.accounts.review_changed(now, self.policies.settings());
        if let Some((at, calendar)) = calendar {
            self.set_calendar(now, at, calendar);
        }
    }

    /// Puts a policy in force that only gives the limits other names. Each call then waits for the same accounts as before.
    fn rename(&mut self, now: Time, policy: Policy, by: &Principal) {
        self.meters.rename(policy.limits.iter().map(|it| &it.name));
        let policies = (self.policies.settings(), &policy);
        self.accounts.rename(now, policies, &self.dimensions);
        self.policies.replace(now, policy, by);
        self.count_loans(now);
        self.resume(now);
        self.accounts.review_changed(now, self.policies.settings());
    }

    /// Puts a ticket back in the queue with its share of the new caps, or drops it if its priority is gone. One that
    /// can no longer fit lapses, so that it does not block the queue until its caller returns and is rejected.
    fn requeue(&mut self, now: Time, key: AdmissionKey) {
        if self.lost_its_priority(key) {
            return self.drop_ticket(now, key);
        }
        let (lapse, kept_for) = (self.timing().lapse(), self.timing().kept_for());
        self.calls.change_ticket(key, |queue, ticket| {
            let was = ticket.presence;
            ticket.share = self.meters.share(&ticket.units);
            if !self.meters.fits(&ticket.units) {
                ticket.presence = Presence::Lapsed;
            }
            if self.rules.tracks_presence()
                && was != Presence::Lapsed
                && ticket.presence != Presence::Sleeping
            {
                // The horizon may have changed.
                ticket.check_at = ticket.due.after(lapse);
                if ticket.presence == Presence::Lapsed && self.rules.dates_lapses() {
                    ticket.check_at = ticket.check_at.after(kept_for);
                }
            }
            self.fair_queue.update(queue, ticket, Presence::Lapsed);
        });
    }

    /// True if the policy no longer names the priority in which a call asked.
    pub(super) fn lost_its_priority(&self, key: AdmissionKey) -> bool {
        let queue = self
            .calls
            .get(key)
            .and_then(|admission| self.fair_queue.tenant(admission.queue));
        queue.map(TenantQueue::rank) == Some(None)
    }

    /// Removes the policy and drops all tickets. Grants can still be released.
    pub(crate) fn delete(&mut self, now: Time) {
        for key in self.calls.all_waiting() {
            self.drop_ticket(now, key);
        }
        self.policies.retire();
        self.meters.delete(now, &self.dimensions, &self.traffic);
        self.accounts.delete(now, &self.dimensions, &self.traffic);
        self.fair_queue.delete();
    }

    /// Ends a hold after a Retry-After, and returns what was left of it.
    pub(crate) fn resume(&mut self, now: Time) -> Micros {
        let held_for = self.traffic.held_for(now).max(self.accounts.resume(now));
        self.traffic.resume(now);
        self.waits.clear();
        if self.calls.waiting() > 0 {
            self.fair_queue.returns_mut().starts_changed();
        }
        held_for
    }

    /// See [`State::assume_spent`](crate::State::assume_spent).
    pub(crate) fn assume_spent(&mut self, now: Time, per_max: Micros) {
        self.meters.assume_spent(now, per_max, &mut self.traffic);
        self.accounts.assume_spent(now, per_max);
    }

    /// Goes on under newer rules, and gives the state that they add its first value.
    pub(crate) fn upgrade(&mut self, now: Time, secret: u128, rules: Rules) {
        self.upgrade_accounts(now, rules);
        self.fair_queue.upgrade(rules);
        let old = std::mem::replace(&mut self.rules, rules);
        let gains = |behaviour: fn(Rules) -> bool| behaviour(rules) && !behaviour(old);
        if gains(Rules::remembers_dimensions) {
            self.policies.remember_dimensions();
        }
        if gains(Rules::tracks_presence) {
            self.begin_tracking_presence();
        }
        if gains(Rules::gives_all_targets_the_secret) {
            let secret = self.accounts.adopt_secret(secret);
            self.books.ledger.rekey(secret);
            self.books.adjustments.rekey(Keying { secret, rules });
        }
    }

    /// With patterns, more limits may count a call that waits, so all of them take their places anew.
    fn upgrade_accounts(&mut self, now: Time, rules: Rules) {
        let mut limits = self.policies.settings().scoped_limits.iter();
        let gains_patterns = rules.matches_patterns() && !self.rules.matches_patterns();
        if !gains_patterns || limits.all(|limit| limit.only.is_empty()) {
            return self.accounts.upgrade(rules, None);
        }
        let positions_by_call = self.leave_accounts(now);
        let rerouted = (self.policies.settings(), &self.dimensions);
        self.accounts.upgrade(rules, Some(rerouted));
        self.enter_accounts(now, &positions_by_call);
    }

    /// All tickets are active or lapsed so far. Each is checked next when its caller would be late.
    fn begin_tracking_presence(&mut self) {
        let lapse = self.timing().lapse();
        for key in self.calls.all_waiting() {
            // No presence changes, so no queue needs the time.
            self.change_ticket(Time::ZERO, key, |ticket| {
                (ticket.check_at, ticket.active_from) = (ticket.due.after(lapse), Time::ZERO)
            });
        }
    }
}
