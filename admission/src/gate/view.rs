//! Views of a target for operators.

use super::{Ask, Planner, Target};
use crate::calls::{Admission, AdmissionState};
use crate::estimate::Bounds;
use crate::queue::Among;
use crate::types::time::Time;
use crate::{AccountsView, Explanation, Holds, KnownAdmission, Policy, TargetName, TargetView};

impl Target {
    /// The use at `now`, with what `keep` makes of the policy; `None` without a policy.
    pub(crate) fn view<'a, P>(
        &'a self,
        name: &TargetName,
        now: Time,
        keep: impl FnOnce(&'a Policy) -> P,
    ) -> Option<TargetView<P>> {
        let priorities = self.fair_queue.view();
        let limits: Vec<_> = self.meters.metered().collect();
        Some(TargetView {
            name: name.clone(),
            version: self.policies.version(),
            policy: keep(self.policies.in_force()?),
            limits: self.meters.view(now, |of| self.loans.lent(now, of)),
            loans: self.loans.view(now, &limits),
            accounts: self.books.view(AccountsView {
                shed: self.shed,
                ..self.accounts.view(now, self.policies.settings())
            }),
            provider_accounts: self.accounts.provider_view(now),
            waits: self.waits.view(now),
            upstreams: (self.accounts).upstreams_view(now, self.policies.settings()),
            tenants: self.fair_queue.tenant_count() as u64,
            grants: self.grants.live_count(),
            waiting: priorities.iter().map(|priority| priority.waiting).sum(),
            priorities,
            held_for: self.traffic.held_for(now),
            returns_percent: self.fair_queue.returns().percent(),
            reply_window: self.timing().reply_window(),
            reply_window_max: self.timing().reply_window_max(),
        })
    }
}

impl Planner<'_> {
    /// The answer to a dry run, and what is ahead of the ask. A call that waits is explained with the cost it was
    /// queued with.
    pub(crate) fn explain(&self, now: Time, ask: &Ask<'_>) -> Explanation {
        let ticket = self.calls.ticket(ask.id.key);
        let bounds = ticket.map_or(ask.bounds, |ticket| Bounds {
            lower: ticket.units,
            upper: ticket.units,
        });
        let ask = &Ask { bounds, ..*ask };
        let (rank, claim) = (ask.member.rank, self.claim(ask));
        let ahead = self.fair_queue.ahead(rank, claim.place, Among::All);
        let of_provider = ask
            .scoped
            .map(|it| self.accounts.provider_held_for(now, &it.route));
        Explanation {
            outcome: self.ask_dry(now, ask),
            scoped_limits: ask.scoped.map_or_else(Vec::new, |scoped| {
                self.explain_scoped(now, ask, scoped, &claim)
            }),
            waits: claim.waited,
            known: self
                .calls
                .get(ask.id.key)
                .map(|admission| self.known(admission)),
            held_for: self.traffic.held_for(now).max(of_provider.unwrap_or(0)),
            limits: self
                .meters
                .explain(now, &self.timing().demand(now, rank, &claim.charge, &ahead)),
            priorities: self.fair_queue.explain(rank, claim.place),
            upstreams: Vec::new(),
            returns_percent: self.fair_queue.returns().percent(),
        }
    }

    fn known(&self, admission: &Admission) -> KnownAdmission {
        KnownAdmission {
            attempt: admission.attempt,
            ask: admission.ask,
            holds: match admission.state {
                AdmissionState::Inactive => Holds::Nothing,
                AdmissionState::Waiting(_) => Holds::Place,
                AdmissionState::Granted(id) if self.grants.live(id).is_some() => Holds::Grant(id),
                AdmissionState::Granted(id) => Holds::EndedGrant(id),
                AdmissionState::Reported => Holds::Charge,
            },
        }
    }
}
