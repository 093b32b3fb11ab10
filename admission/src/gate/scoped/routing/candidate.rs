//! The order in which a call's upstreams are looked at, and what each of them offers the call.

use super::Router;
use super::request::{Matching, Request};
use crate::accounts::Stop;
use crate::estimate::{Bounds, Charge};
use crate::gate::ask::Claim;
use crate::gate::{Ask, Scoped};
use crate::ledger::Bill;
use crate::providers::{Circuit, Fullness, Party};
use crate::types::time::Time;
use crate::{LabelName, LabelValue, Micros};

/// Whether a call would rather not go to an upstream. It does only if none with a lower value can ever serve it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reluctance {
    pub(super) is_down: bool,
    pub(super) is_avoided: bool,
}

/// What is known of an upstream without building the call's route there.
#[derive(Clone, Copy)]
pub(super) struct Prospect<'a> {
    pub(super) matching: Matching<'a>,
    pub(super) reluctance: Reluctance,
    /// What is left of its `spill_after`, plus `affinity_wait` if the call has another home.
    pub(super) penalty: Micros,
    /// True if it is down, and counts as up for this call if that can start at once.
    pub(super) is_probe: bool,
}

/// A call at one upstream.
pub(crate) struct Candidate {
    pub(crate) scoped: Scoped,
    /// The bounds by which the call is charged there.
    pub(super) bounds: Bounds,
    pub(super) claim: Claim,
    /// False if no wait would help.
    pub(super) fits: bool,
    /// True if the call would be rejected, because a `queue_max` there lets no more calls wait.
    pub(super) is_full: bool,
    pub(super) is_probe: bool,
    /// The first stop that has no room for the call.
    pub(super) blocked_at: Option<Stop>,
    /// The time until the call could start; 0 within the horizon.
    pub(super) wait: Micros,
    pub(super) penalty: Micros,
    /// How full the upstream would be with the call.
    fullness: Fullness,
    /// The call's dominant share there.
    share: Micros,
}

impl Candidate {
    pub(super) fn upstream(&self) -> Option<&LabelValue> {
        self.scoped.route.labels.named(LabelName::PROVIDER)
    }

    /// What orders candidates with different penalties.
    pub(super) fn cost(&self) -> Micros {
        self.wait.saturating_add(self.penalty)
    }

    /// What orders candidates with equal penalties: a probe, then the least full of those that have room, then the earliest
    /// finish. That sends large calls to where tokens are plentiful.
    pub(super) fn rank(&self) -> (bool, Micros, Fullness) {
        let finish = match self.blocked_at {
            Some(_) => self.wait.saturating_add(self.share),
            None => 0,
        };
        (!self.is_probe, finish, self.fullness)
    }
}

impl Router<'_> {
    /// The matching upstreams by reluctance, then by penalty, then in the policy's order.
    pub(super) fn prospects<'a>(&self, now: Time, request: &Request<'a>) -> Vec<Prospect<'a>> {
        let (home, avoid) = (self.home(request), &request.routing.avoid);
        let (waited, route) = (now.since(request.asked_at), &request.stem.route);
        let party = Party::of(route.digest, &route.labels);
        // A probe will probably fail, so it has to be a call that can try again elsewhere, and starts right now.
        let can_probe = avoid.is_empty() && request.matching.len() > 1 && request.ticket.is_none();
        let mut prospects = Vec::with_capacity(request.matching.len());
        for &matching in &request.matching {
            let name = &matching.upstream.name;
            let circuit = self.accounts.circuit(now, matching.key, party);
            let away = match home {
                Some(home) if home != name => self.policy.affinity_wait,
                Some(_) | None => 0,
            };
            let prospect = Prospect {
                matching,
                reluctance: Reluctance {
                    is_down: circuit != Circuit::Closed,
                    is_avoided: avoid.contains(name),
                },
                penalty: (matching.upstream.spill_after.saturating_sub(waited))
                    .saturating_add(away),
                is_probe: false,
            };
            prospects.push(prospect);
            if can_probe && circuit == Circuit::HalfOpen {
                prospects.push(Prospect {
                    reluctance: Reluctance::default(),
                    is_probe: true,
                    ..prospect
                });
            }
        }
        prospects.sort_by_key(|it| (it.reluctance, it.penalty));
        prospects
    }

    /// Builds the call's route at an upstream, and finds its wait at the place that it has there or would get. `None` for a
    /// probe that could not start at once.
    pub(super) fn candidate(
        &self,
        now: Time,
        request: &Request<'_>,
        prospect: &Prospect<'_>,
    ) -> Option<Candidate> {
        let (policy, member) = (self.policy, request.ask.member);
        let scoped = self.scoped_at(request, prospect.matching)?;
        let queued = request.ticket.filter(|ticket| {
            let labels = ticket.positions.as_ref().map(|it| &it.labels);
            labels == Some(&scoped.route.labels)
        });
        let bounds = match queued {
            Some(ticket) => Bounds {
                lower: ticket.units,
                upper: ticket.units,
            },
            None => self
                .planner
                .reserve((member.queue, member.tenant), &scoped, &scoped.stated),
        };
        let ask = Ask {
            bounds,
            scoped: Some(&scoped),
            ..*request.ask
        };
        let mut claim = self.planner.claim(&ask);
        if request.ticket.is_some() {
            claim.charge = Charge::exact(claim.charge.units);
        }
        let call = self.planner.call(&ask, &scoped.route, &claim);
        let fits = self.planner.impossible(now, &ask).is_none();
        let progress = self.planner.progress(now, &call);
        if prospect.is_probe && !(fits && progress.blocked.is_none()) {
            return None;
        }
        let mut wait = progress.longest.map_or(0, |it| it.longest.time);
        if !policy.limits.is_empty() {
            // No upstream saves a call the wait for the limits of the whole target.
            let of_target = self.planner.timing().wait_for(now, &ask, &claim).longest;
            wait = wait.max(if of_target > policy.horizon {
                of_target
            } else {
                0
            });
        }
        let is_there =
            (request.anchor).is_some_and(|it| *it.name == prospect.matching.upstream.name);
        let (fullness, share) = (self.accounts).load(now, &call.waiter(policy), &scoped.route);
        Some(Candidate {
            fits,
            is_full: (progress.full).is_some_and(|(max, _)| max.calls == 0 || !is_there),
            is_probe: prospect.is_probe,
            blocked_at: progress.blocked.map(|(_, wait)| wait.stop),
            wait,
            penalty: prospect.penalty,
            fullness,
            share: share.as_nanos().unsigned_abs() / 1_000,
            scoped,
            bounds,
            claim,
        })
    }

    /// The accounts and the prices of a call at an upstream; `None` without a price, which a matching one has.
    fn scoped_at(&self, request: &Request<'_>, matching: Matching<'_>) -> Option<Scoped> {
        let (member, stem) = (request.ask.member, request.stem);
        let labels = request.labels_at(matching.upstream);
        let bill = Bill::of(self.policy, &labels, self.planner.rules).ok()?;
        let (names, via) = ((member.tenant, member.priority), (labels, matching.key));
        let is_exact = stem.stated.lower == stem.stated.upper;
        Some(Scoped {
            route: (self.accounts).route_via(&stem.route, names, via, request.bits),
            stated: (bill.as_ref()).map_or(stem.stated, |it| {
                it.priced(&stem.stated, self.planner.dimensions, is_exact)
            }),
            least: None,
            bill,
        })
    }
}
