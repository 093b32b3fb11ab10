//! What each upstream of the policy offers a routed call.

use super::request::{Request, mismatch};
use super::{Router, naming_upstream};
use crate::types::time::Time;
use crate::{Explanation, LeftOut, Refusal, Upstream, UpstreamWait};

impl Router<'_> {
    /// Explains a routed ask at the upstream that it would get. A call that waits is explained with the cost it was queued with.
    ///
    /// # Errors
    /// Those of [`Router::choose`].
    pub(crate) fn explain_routed(
        &self,
        now: Time,
        request: Request<'_>,
    ) -> Result<Explanation, Refusal> {
        let request = Request {
            ticket: self.planner.calls.ticket(request.ask.id.key),
            ..request
        };
        let choice = self.choose(now, &request)?;
        let mut explanation = self
            .planner
            .explain(now, &self.at_choice(request.ask, &choice));
        explanation.outcome = naming_upstream(explanation.outcome, &choice);
        let (policy, home) = (self.policy, self.home(&request));
        let prospects = self.prospects(now, &request);
        let prospect_of = |upstream: &Upstream| {
            let mut regular = prospects.iter().filter(|it| !it.is_probe);
            regular.find(|it| it.matching.upstream.name == upstream.name)
        };
        let is_chosen = |upstream: &Upstream| choice.chosen.upstream() == Some(&upstream.name);
        let chosen = policy.upstreams.iter().find(|it| is_chosen(it));
        let chosen = chosen
            .and_then(prospect_of)
            .filter(|_| !choice.chosen.is_probe);
        let least = chosen.map(|it| it.reluctance).unwrap_or_default();
        let call = (request.ask.member.priority, &request.stem.route.labels);
        for upstream in &policy.upstreams {
            let prospect = prospect_of(upstream);
            let candidate = prospect.and_then(|it| self.candidate(now, &request, it));
            let wait = candidate.filter(|it| it.fits).map(|it| it.wait);
            let reluctance = prospect.map(|it| it.reluctance);
            let left_out = match reluctance.filter(|it| *it > least && !is_chosen(upstream)) {
                _ if prospect.is_none() => mismatch(policy, upstream, request.routing, call),
                _ if wait.is_none() => Some(LeftOut::NeverFits),
                Some(it) if it.is_down => Some(LeftOut::Down),
                Some(_) => Some(LeftOut::Avoided),
                None => None,
            };
            explanation.upstreams.push(UpstreamWait {
                name: upstream.name.clone(),
                left_out,
                wait,
                penalty: prospect.map_or(0, |it| it.penalty),
                is_home: home == Some(&upstream.name),
                is_chosen: is_chosen(upstream) && wait.is_some(),
            });
        }
        Ok(explanation)
    }
}
