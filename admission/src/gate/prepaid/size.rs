//! Which asks are prepaid, for how many calls, and for how long.

use crate::estimate::{Bounds, Charge};
use crate::gate::{Ask, Planner, Scoped};
use crate::grants::Prepaid;
use crate::limits::{
    PREPAID_CALLS_MAX, PREPAID_UNITS_MAX, PREPAID_VALIDITY_MAX, PREPAID_VALIDITY_MIN,
    PREPAID_VALIDITY_PART, PROVIDER_USUAL_PERIOD,
};
use crate::meters::Sizing;
use crate::types::time::Time;
use crate::{Admit, AdmitOutcome, LabelName, LabelValue, Micros, Rejected, ScopedLimit};

impl Planner<'_> {
    /// The most calls that an ask for several can have prepaid, whatever the limits have left; 0 if it gets an ordinary
    /// grant.
    ///
    /// A slot belongs to one call until that ends. Below a strict priority, calls that were prepaid would start while
    /// strict ones wait.
    #[inline(never)]
    pub(crate) fn calls_to_prepay(
        &self,
        admit: &Admit,
        bounds: &Bounds,
        scoped: Option<&Scoped>,
    ) -> u32 {
        let policy = self.policy;
        let first = policy.priorities.first();
        let is_below_strict = first.is_some_and(|it| it.strict && it.name != admit.priority);
        let takes_slots =
            scoped.is_some_and(|it| self.accounts.takes_slots(policy, &it.route, &bounds.upper));
        if !self.rules.prepays()
            || !policy.prepaid
            || admit.dry_run
            || admit.routing.is_some()
            || is_below_strict
            || takes_slots
            || self.is_priced_by_response(admit)
        {
            return 0;
        }
        // Dimensions whose limits were removed are in the caller's sums too.
        let named = admit.cost.iter().chain(admit.cost_max.iter());
        let largest = named.map(|it| it.1).chain(bounds.upper).max();
        let most = largest.and_then(|units| PREPAID_UNITS_MAX.checked_div(units));
        at_most(admit.calls.min(PREPAID_CALLS_MAX), most)
    }

    /// True if a call has only the default price, so that the model which its response names may have a better one. The holder
    /// of a prepaid grant has only one entry.
    fn is_priced_by_response(&self, admit: &Admit) -> bool {
        let policy = self.policy;
        let tables = policy.price_tables().flat_map(|it| it.prices);
        let by_model = tables.filter(|(it, _)| it.as_str() == LabelName::MODEL);
        let upstream = policy.upstream_of(&admit.labels);
        let model = admit.labels.named(LabelName::MODEL).map(LabelValue::as_str);
        self.rules.matches_patterns()
            && by_model.flat_map(|(_, entries)| entries).nth(1).is_some()
            && model.is_some()
            && policy
                .price_entry_at(upstream, model)
                .is_some_and(|it| it.is_default())
    }

    fn validity(&self) -> Micros {
        let policy = self.policy;
        let plain = policy.limits.iter().map(|limit| limit.per);
        let scoped = policy
            .scoped_limits
            .iter()
            .filter_map(ScopedLimit::nominal_period);
        let followed = policy.followed_limits().map(|limit| limit.per);
        let usual = policy.provider.as_ref().map(|_| PROVIDER_USUAL_PERIOD);
        let shortest = plain.chain(scoped).chain(followed).chain(usual).min();
        (shortest.unwrap_or(Micros::MAX) / PREPAID_VALIDITY_PART)
            .clamp(PREPAID_VALIDITY_MIN, PREPAID_VALIDITY_MAX)
    }

    /// The reply window of a grant for this many prepaid calls, whose answer takes up to `window`.
    pub(in crate::gate) fn with_validity(&self, window: Micros, calls: u32) -> Micros {
        match calls {
            0 => window,
            1.. => window
                .saturating_add(self.validity())
                .min(self.timing().reply_window_max()),
        }
    }

    #[inline(never)]
    pub(in crate::gate) fn new_prepaid(&self) -> Box<Prepaid> {
        Box::new(Prepaid {
            validity: self.validity(),
            last: None,
        })
    }

    /// The ask with the number of calls and the window that it is decided for now. An ordinary one stays as it is.
    #[inline(never)]
    pub(in crate::gate) fn sized<'a>(&self, now: Time, ask: &Ask<'a>) -> Ask<'a> {
        if ask.calls == 0 {
            return Ask { ..*ask };
        }
        let window = ask.window.unwrap_or_else(|| self.timing().reply_window());
        let window = Some(self.with_validity(window, ask.calls));
        let of = |calls| Ask {
            calls,
            window,
            ..*ask
        };
        let one = self.claim(&of(0)).charge;
        let sizing = Sizing {
            now,
            horizon: self.timing().horizon(),
            one: &one,
            is_contended: self.fair_queue.is_anyone_waiting(),
        };
        let mut calls = at_most(ask.calls, self.calls_in_queue(ask, &one));
        calls = at_most(calls, self.portion(ask, sizing));
        if !sizing.is_contended {
            match self.ask_dry(now, &of(calls)) {
                AdmitOutcome::Admitted(it) if it.start_in == 0 => return of(calls),
                AdmitOutcome::Admitted(_)
                | AdmitOutcome::Deferred(_)
                | AdmitOutcome::Rejected(_) => {
                    calls = at_most(calls, self.portion(ask, sizing.contended_if(true)));
                }
            }
        }
        let has_to_start = ask.deadline.is_some() || ask.scoped.is_some();
        while has_to_start && calls > 1 && cannot_wait(&self.ask_dry(now, &of(calls))) {
            calls /= 2;
        }
        of(calls)
    }

    /// The calls that an ask's ticket has room for, unless it may grow. Its tenant's later tickets keep their places, so
    /// many small ones that all grew would pass everybody else.
    fn calls_in_queue(&self, ask: &Ask<'_>, one: &Charge) -> Option<u64> {
        let ticket = self.calls.ticket(ask.id.key)?;
        self.fair_queue
            .tenant(ask.member.queue)
            .filter(|it| it.tickets() > 1)?;
        let dimensions = ticket.units.iter().zip(one.units);
        dimensions
            .filter_map(|(all, one)| all.checked_div(one))
            .min()
    }

    /// The most calls that all limits of an ask allow one grant.
    fn portion(&self, ask: &Ask<'_>, sizing: Sizing<'_>) -> Option<u64> {
        let of_accounts = ask.scoped.and_then(|Scoped { route, .. }| {
            let caller = route.caller(self.policy, ask.member.tenant);
            self.accounts.portion(caller, route, sizing)
        });
        let of_target = self.meters.portion(sizing);
        of_target.into_iter().chain(of_accounts).min()
    }
}

/// The `calls`, or fewer if there is a `most`, but at least one.
fn at_most(calls: u32, most: Option<u64>) -> u32 {
    let most = most.and_then(|most| u32::try_from(most).ok());
    calls.min(most.unwrap_or(calls)).max(1)
}

/// True for a rejection that fewer calls might not get.
fn cannot_wait(answer: &AdmitOutcome) -> bool {
    matches!(
        answer,
        AdmitOutcome::Rejected(Rejected::Deadline { .. } | Rejected::QueueMax { .. })
    )
}
