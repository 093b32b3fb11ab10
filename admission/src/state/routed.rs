//! Resolves a routed ask, and hands it to its target with the upstream that the target chooses.

use super::resolve::{Digests, ask_of, least_of, rank_of, refuse_money, unpriced_bounds};
use crate::gate::{Journal, Scoped, Target};
use crate::types::time::Time;
use crate::{Admit, AdmitOutcome, Explanation, GrantId, Labels, Refusal, Routing};

/// A routed ask, and what is needed to resolve its names.
pub(super) struct RoutedAsk<'a> {
    pub(super) admit: &'a Admit,
    pub(super) routing: &'a Routing,
    pub(super) secret: u128,
    pub(super) digests: Digests,
}

impl RoutedAsk<'_> {
    /// Answers the ask. A grant gets the id `id`.
    #[inline(never)]
    pub(super) fn answer(
        &self,
        target: &mut Target,
        (now, id): (Time, GrantId),
        needs_answer: bool,
        journal: Journal<'_>,
    ) -> Result<AdmitOutcome, Refusal> {
        let admit = self.admit;
        let stem = self.stem(target, &admit.labels)?;
        let mut ask = ask_of(target, self.secret, self.digests, admit, Some(&stem))?;
        ask.needs_answer = needs_answer;
        let router = target.router();
        let mut choice = router.choose(now, &router.request(now, (&ask, &stem), self.routing)?)?;
        let scoped = &mut choice.chosen.scoped;
        scoped.least = least_of(target, admit, scoped.bill.as_ref());
        if admit.dry_run {
            return Ok(router.ask_dry_routed(now, &ask, &choice));
        }
        let instead = |target: &Target| {
            let router = target.router();
            let request = router.request(now, (&ask, &stem), self.routing).ok()?;
            let mut other = router.choose_if_too_late(now, request, &choice)?;
            let scoped = &mut other.chosen.scoped;
            scoped.least = least_of(target, admit, scoped.bill.as_ref());
            Some(other)
        };
        Ok(target.ask_routed(now, id, (&ask, &choice), instead, journal))
    }

    /// Explains the ask as if it had these labels.
    pub(super) fn explain(
        &self,
        target: &Target,
        now: Time,
        labels: &Labels,
    ) -> Result<Explanation, Refusal> {
        let mut stem = self.stem(target, labels)?;
        if let Some(routed) = target.calls().routed_of(self.digests.admission) {
            stem.stated = routed.stated;
        }
        let mut ask = ask_of(target, self.secret, self.digests, self.admit, Some(&stem))?;
        // The numbers of an ask that is explained mean nothing, so it must not pass for a duplicate.
        ask.id.ask = u32::MAX;
        let router = target.router();
        router.explain_routed(now, router.request(now, (&ask, &stem), self.routing)?)
    }

    /// What the call has at every upstream: no stops, no bill, and the bounds that it names.
    fn stem(&self, target: &Target, labels: &Labels) -> Result<Scoped, Refusal> {
        let admit = self.admit;
        if !target.rules().routes_calls() {
            return Err(Refusal::RulesTooOld);
        }
        rank_of(target, &admit.priority)?;
        let stated = unpriced_bounds(target, admit)?;
        if target.policies().settings().has_prices() {
            refuse_money(admit)?;
        }
        Ok(Scoped {
            route: (target.accounts()).stem(&admit.tenant, &admit.priority, labels),
            bill: None,
            least: None,
            stated,
        })
    }
}
