//! Carries waiting calls from the accounts of one policy to those of the next.

use super::ScopedCall;
use crate::Labels;
use crate::accounts::{AccountPositions, Stop};
use crate::calls::AdmissionKey;
use crate::gate::Target;
use crate::queue::Member;
use crate::queue::ticket::Presence;
use crate::types::time::Time;
use std::collections::BTreeMap;

impl Target {
    /// Before a change of the policy: puts all tickets into the target's queue alone, and returns their account positions.
    pub(in crate::gate) fn leave_accounts(
        &mut self,
        now: Time,
    ) -> BTreeMap<AdmissionKey, AccountPositions> {
        let mut positions_by_call = BTreeMap::new();
        if !self.policies.settings().has_accounts() {
            return positions_by_call;
        }
        for key in self.calls.waiting_by_age() {
            let Some(positions) = self.calls.positions(key) else {
                continue;
            };
            let positions = positions.clone();
            self.with_waiting(key, &positions.labels, |target, call, appointment| {
                target.leave_places(now, call, true);
                target.add_ticket(
                    now,
                    key,
                    call.member.queue,
                    appointment.ticket(call.claim, None),
                );
            });
            positions_by_call.insert(key, positions);
        }
        positions_by_call
    }

    /// After a change of the policy, enters all tickets into the queues of their new accounts, oldest first. A ticket
    /// from a policy without accounts has no labels until its caller returns.
    pub(in crate::gate) fn enter_accounts(
        &mut self,
        now: Time,
        positions_by_call: &BTreeMap<AdmissionKey, AccountPositions>,
    ) {
        self.adopt_grants(now);
        let has_accounts = self.policies.settings().has_accounts();
        if !has_accounts && positions_by_call.is_empty() {
            return;
        }
        for key in self.calls.waiting_by_age() {
            let old = positions_by_call.get(&key);
            if has_accounts {
                let routed = old.and_then(|it| it.routed.as_deref());
                self.reroute(now, key, old.map_or(&Labels::NONE, |it| &it.labels), routed);
            }
            let (Some(old), Some(ticket)) = (old, self.calls.ticket(key)) else {
                continue;
            };
            // `leave_accounts` has turned the awaited tickets into sleeping ones.
            if let Some(stop) = old.blocked_at()
                && ticket.presence == Presence::Sleeping
                && self.rules.holds_back_blocked_sleepers()
            {
                self.hold_back(now, key, stop);
            }
            self.change_ticket(now, key, |ticket| {
                if let Some(positions) = &mut ticket.positions {
                    positions.is_shed = old.is_shed;
                }
            });
        }
    }

    /// After a change of the policy, blocks a sleeper again at the account for which it has `waited`, since others would
    /// wait for it anywhere further on. Without a place in that account, it stays where it is blocked now if it has passed no
    /// shared account to get there. Otherwise its ticket lapses.
    fn hold_back(&mut self, now: Time, key: AdmissionKey, waited: Stop) {
        let positions = self.calls.ticket(key).and_then(|it| it.positions.clone());
        let held_at = |it: &AccountPositions| it.index_of(waited).or(it.blocked_before_shared());
        let Some((at, positions)) = positions.and_then(|it| Some((held_at(&it)?, it))) else {
            return self.lapse_early(now, key);
        };
        self.with_waiting(key, &positions.labels, |target, call, appointment| {
            let Member {
                tenant, priority, ..
            } = call.member;
            let mut route = target.accounts.route(tenant, priority, &positions.labels);
            route.routed.clone_from(&positions.routed);
            if let Some(routed) = &mut route.routed {
                // Its caller's next ask chooses an upstream.
                routed.is_movable = false;
            }
            let call = ScopedCall {
                route: &route,
                ..*call
            };
            target.keep_places(now, &call, Some(at), appointment.of_blocked_sleeper(now));
        });
    }
}
