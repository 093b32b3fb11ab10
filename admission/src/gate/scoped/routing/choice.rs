//! Which candidate a call goes to.
//!
//! 1. Only the upstreams count that the call is least reluctant to use, among those that it can ever fit.
//! 2. Of each group with equal penalties, the one with the best [rank](Candidate::rank) wins.
//! 3. Of these winners, the one with the least sum of wait and penalty is chosen. A group whose penalty alone is more than the
//!    best sum so far cannot win, and its routes are never built.
//! 4. If the call would not be [in time](Router::is_in_time) there, it goes to the shortest wait that is, or else to the shortest of all.
//!
//! A call that already waits at an upstream leaves only for one that is [worth the move](Router::is_worth_moving).

use super::Router;
use super::candidate::{Candidate, Prospect};
use super::request::{Anchor, Request};
use crate::accounts::Routed;
use crate::limits::MOVE_GAIN_MIN;
use crate::types::time::Time;
use crate::{LabelName, Refusal};

/// Where a call goes.
pub(crate) struct Choice {
    pub(crate) chosen: Candidate,
    /// The other candidates that were looked at.
    pub(super) others: Vec<Candidate>,
}

impl Router<'_> {
    /// Chooses a call's upstream. If the call fits none, it gets one at which it will be rejected as any other call is.
    ///
    /// # Errors
    /// None for a request that [`Router::request`] has made, which has a matching upstream.
    pub(crate) fn choose(&self, now: Time, request: &Request<'_>) -> Result<Choice, Refusal> {
        let prospects = self.prospects(now, request);
        let mut others = Vec::with_capacity(prospects.len());
        let mut groups = prospects.chunk_by(|one, next| one.reluctance == next.reluctance);
        let best = groups.find_map(|group| self.choose_among(now, request, group, &mut others));
        let positions = request.ticket.and_then(|it| it.positions.as_ref());
        let present = positions.and_then(|it| it.labels.named(LabelName::PROVIDER));
        let stays = || others.iter().position(|it| it.upstream() == present);
        let position = best.or_else(stays).unwrap_or(0);
        if position >= others.len() {
            return Err(Refusal::Malformed {
                field: "upstreams",
                rule: "must name an upstream that can serve the call",
            });
        }
        let mut chosen = others.swap_remove(position);
        chosen.scoped.route.routed = Some(Box::new(Routed {
            routing: request.routing.clone(),
            stated: request.stem.stated,
            asked_at: request.asked_at,
            moved_at: None,
            is_movable: request.matching.len() > 1 && self.waits_for_upstream(&chosen),
        }));
        Ok(Choice { chosen, others })
    }

    /// A new choice that meets a call's deadline. `None` if the upstream of the `old` one does too, or if no other does.
    pub(crate) fn choose_if_too_late<'a>(
        &self,
        now: Time,
        mut request: Request<'a>,
        old: &'a Choice,
    ) -> Option<Choice> {
        let (name, deadline) = (old.chosen.upstream()?, request.ask.deadline?);
        request.anchor = Some(Anchor {
            name,
            is_fixed: true,
        });
        let anchored = self.choose(now, &request).ok()?.chosen;
        if anchored.upstream() == Some(name) && self.is_in_time(now, &request, &anchored) {
            return None;
        }
        request.anchor = None;
        let other = self.choose(now, &request).ok();
        other.filter(|it| it.chosen.fits && !it.chosen.is_full && it.chosen.wait <= deadline)
    }

    /// Adds to `seen` the candidates that could win among some prospects, and returns the position there of the winner. `None`
    /// if the call can never fit any of them.
    fn choose_among(
        &self,
        now: Time,
        request: &Request<'_>,
        prospects: &[Prospect<'_>],
        seen: &mut Vec<Candidate>,
    ) -> Option<usize> {
        let is_anchor = |it: &&Prospect<'_>| {
            (request.anchor).is_some_and(|anchor| *anchor.name == it.matching.upstream.name)
        };
        let is_in_time = |it: &Candidate| self.is_in_time(now, request, it);
        let is_new = request.anchor.is_none() && request.ticket.is_none();
        let first = seen.len();
        let anchor = prospects.iter().find(is_anchor);
        seen.extend(anchor.and_then(|it| self.candidate(now, request, it)));
        if let Some(it) = seen.get(first).filter(|it| it.fits)
            && (request.anchor.is_some_and(|it| it.is_fixed) || !self.waits_for_upstream(it))
        {
            return Some(first);
        }
        let present = seen
            .get(first)
            .filter(|it| it.fits && !it.is_full)
            .map(|_| first);
        let mut best = present;
        for group in prospects.chunk_by(|one, next| one.penalty == next.penalty) {
            let penalty = group.first().map_or(0, |it| it.penalty);
            let leader = best.and_then(|it| seen.get(it));
            if leader.is_some_and(|it| it.cost() <= penalty && is_in_time(it)) {
                break;
            }
            let from = seen.len();
            if is_new && group.len() > 1 {
                self.shortlist(now, request, group, seen);
            } else {
                let others = group.iter().filter(|it| !is_anchor(it));
                seen.extend(others.filter_map(|it| self.candidate(now, request, it)));
            }
            let present = present.and_then(|it| seen.get(it));
            let open = seen.iter().enumerate().skip(from).filter(|(_, it)| {
                it.fits
                    && !it.is_full
                    && present.is_none_or(|from| self.is_worth_moving(now, from, it))
            });
            let winner = open.min_by_key(|(_, it)| it.rank());
            let leader = best.and_then(|it| Some((it, seen.get(it)?)));
            let both = leader.into_iter().chain(winner);
            best = both.min_by_key(|(_, it)| it.cost()).map(|(at, _)| at);
        }
        if best.and_then(|it| seen.get(it)).is_some_and(is_in_time) {
            return best;
        }
        // No preference is worth a rejection. Waits count now, and not ranks, so a shortlist is not enough.
        if is_new && seen.len().saturating_sub(first) < prospects.len() {
            seen.truncate(first);
            seen.extend((prospects.iter()).filter_map(|it| self.candidate(now, request, it)));
        }
        let fitting = seen
            .iter()
            .enumerate()
            .skip(first)
            .filter(|(_, it)| it.fits);
        let shortest = fitting.min_by_key(|(_, it)| (it.is_full, !is_in_time(it), it.wait));
        shortest.map(|(at, _)| at)
    }

    /// True if a call can expect to be served within its deadline. It cannot if it would wait to be the probe of a hold that lasts
    /// longer, since a probe will probably fail.
    fn is_in_time(&self, now: Time, request: &Request<'_>, candidate: &Candidate) -> bool {
        let mut wait = candidate.wait;
        if wait > 0 && self.planner.rules.keeps_deadlines_elsewhere() {
            wait = wait.max((self.accounts).provider_held_for(now, &candidate.scoped.route));
        }
        request.ask.deadline.is_none_or(|most| wait <= most)
    }

    fn waits_for_upstream(&self, candidate: &Candidate) -> bool {
        (candidate.blocked_at).is_some_and(|stop| self.accounts.is_upstreams(stop))
    }

    /// True if a call would start sooner after a move, with and without the penalties, and the move disturbs little.
    ///
    /// Calls that hopped between busy queues for small gains would lose their turns and their caches. So a call joins others
    /// only if its upstream is held, or if that more than halves a long wait, as when a budget there is spent.
    fn is_worth_moving(&self, now: Time, from: &Candidate, to: &Candidate) -> bool {
        let horizon = self.planner.timing().horizon();
        let is_sooner = to.wait.saturating_add(horizon) < from.wait
            && to.cost().saturating_add(horizon) < from.cost();
        is_sooner
            && (self.accounts.is_queue_empty(&to.scoped.route)
                || self.accounts.provider_held_for(now, &from.scoped.route) > 0
                || to.cost().saturating_mul(2).saturating_add(MOVE_GAIN_MIN) < from.cost())
    }
}
