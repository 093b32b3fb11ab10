//! When a caller that an account blocks is told to ask again.

use super::ScopedCall;
use crate::Micros;
use crate::accounts::Stop;
use crate::accounts::wait::AccountWait;
use crate::gate::Planner;
use crate::gate::ask::Ask;
use crate::limits::{AWAITED_SLEEP_MAX, HOLDING_START, RETRY_IN_MIN, WAKE_GRACE};
use crate::types::time::Time;

impl Planner<'_> {
    /// When a blocked caller should return. Only an operation makes its call eligible, and there may be no other than its
    /// own ask. So even one that can be woken comes in time, unless it waits for a release. True if that is
    /// [early](crate::gate::waiting::Return::is_early). `later` is the longest wait anywhere on its route.
    pub(super) fn retry_blocked(
        &self,
        wait: &AccountWait,
        later: Micros,
        backoff_max: Micros,
        ask: &Ask<'_>,
    ) -> (Micros, bool) {
        let (longest, shortest) = (wait.longest, wait.shortest);
        let is_woken = ask.wake && longest.is_for_slots;
        let sleep = if is_woken {
            longest.time.saturating_mul(2).saturating_add(WAKE_GRACE)
        } else {
            let expected = self.timing().expected(shortest.time, longest.time);
            // A meter grants ahead, so its callers can allow for their usual lateness. Others would come too early.
            let is_paced = longest.until_grant < longest.time;
            expected.saturating_sub(if is_paced {
                self.fair_queue.returns().lateness()
            } else {
                0
            })
        };
        // Slots may be kept for calls that wait further on, or held far longer than those of calls that have just failed
        // at once. Polling for them all that time would flood the log.
        let backoff = RETRY_IN_MIN
            .saturating_mul(ask.id.ask.into())
            .min(HOLDING_START);
        let least = if longest.is_for_slots {
            backoff.max(later / 2)
        } else {
            backoff.min(backoff_max)
        };
        let sleep = sleep.max(least);
        let most = self.timing().return_within(shortest.time, longest.time);
        let most = most.min(self.accounts.sleep_while_rising(wait).unwrap_or(most));
        // Half of the time that is left leaves room for another try, unless the call cannot start that soon.
        let deadline =
            (ask.deadline).filter(|_| !is_woken && self.rules.backs_off_within_deadlines());
        let most = deadline.map_or(most, |left| most.min(shortest.time.max(left / 2)));
        (sleep.min(most).max(RETRY_IN_MIN), sleep > most)
    }

    /// How far a caller backs off that is blocked behind others. Its `wait` assumes that they start on time, and gets no
    /// shorter while they do not. `later` is the longest wait anywhere on its route.
    pub(super) fn backoff_max(
        &self,
        now: Time,
        call: &ScopedCall<'_>,
        wait: &AccountWait,
        later: Micros,
    ) -> Micros {
        if wait.ahead == 0 || !self.rules.backs_off_behind_held_calls() {
            return 0;
        }
        // The caller has to return well before its start, since it has yet to take its later places.
        let held = if later > wait.longest.time {
            later / 2
        } else {
            0
        };
        let positions = self.calls.positions(call.key);
        let waiter = call.waiter(self.policy);
        if self
            .accounts
            .waits_for_a_grant(now, &waiter, wait.stop, positions)
        {
            // The callers ahead may come at any moment, so this one stays within the lateness that they are allowed.
            return held.max(self.timing().lapse());
        }
        held
    }

    /// For how long before a sleeper is due the account that blocks it keeps room for it.
    pub(super) fn awaited_for(
        &self,
        now: Time,
        call: &ScopedCall<'_>,
        wait: &AccountWait,
    ) -> Micros {
        let positions = self.calls.positions(call.key);
        let waiter = call.waiter(self.policy);
        (self.accounts).awaited_for(now, &waiter, wait.stop, positions)
    }

    /// Cuts a `sleep` to [`AWAITED_SLEEP_MAX`] if an account could lose more of its capacity by keeping room for the call.
    pub(super) fn shorten_if_awaited(
        &self,
        now: Time,
        call: &ScopedCall<'_>,
        wait: &AccountWait,
        sleep: Micros,
    ) -> Micros {
        if sleep <= AWAITED_SLEEP_MAX || !self.rules.bounds_awaited_sleep() {
            return sleep;
        }
        let building = self.awaited_for(now, call, wait);
        let is_near = wait.shortest.time.saturating_sub(building) < sleep;
        // The accounts that the call has passed keep room for it too, unless it stands aside.
        let stands_aside = wait.is_too_large || self.calls.aside_at(call.key) == Some(wait.stop);
        let passed = (call.route.stops.iter()).take_while(|it| **it != wait.stop && !stands_aside);
        let loses = |stop: &Stop| self.accounts.loses_kept_room(self.policy, *stop, is_near);
        if building > AWAITED_SLEEP_MAX && passed.chain([&wait.stop]).any(loses) {
            AWAITED_SLEEP_MAX
        } else {
            sleep
        }
    }
}
