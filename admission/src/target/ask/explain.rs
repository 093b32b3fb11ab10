//! Explains the answer that an ask would get.

use super::{AdmissionState, Ask, Bounds, Charge, GrantRecord, Target};
use crate::meter::Meter;
use crate::order::Sums;
use crate::{Explanation, Holds, KnownAdmission, LimitAhead, PriorityAhead};

impl Target {
    /// The answer to a dry run, and what is ahead of the ask. A call that waits is explained with the cost it was
    /// queued with. Changes nothing.
    pub(crate) fn explain(&self, now: u64, ask: &Ask<'_>) -> Explanation {
        let waiting = self.waiting_ticket(ask.key);
        let bounds = waiting.as_ref().map_or(ask.bounds, |ticket| Bounds {
            lower: ticket.units,
            upper: ticket.units,
        });
        let ask = &Ask { bounds, ..*ask };
        let waits = waiting.is_some();
        let ticket = waiting.unwrap_or_else(|| self.ticket_at_end(ask));
        let charge = self.estimate(ask.queue, &ask.bounds);
        let priorities = self.ahead_by_class(ask.class, ticket.key());
        let mut ahead = Sums::default();
        for sums in &priorities {
            ahead.add(sums);
        }
        let limits = self.limits_ahead(now, ask.class, &charge, &ahead);
        let priorities = self.classes.iter().zip(&priorities);
        Explanation {
            outcome: self.ask_dry(now, ask),
            waits,
            known: self.known(ask),
            held_for: self.held_until.saturating_sub(now),
            limits,
            priorities: priorities
                .map(|(class, sums)| PriorityAhead {
                    name: class.name.clone(),
                    waiting: class.line.len(),
                    ahead: sums.count,
                    share_ns: u64::try_from(sums.share).unwrap_or(u64::MAX),
                    here: 0,
                    ahead_here: 0,
                })
                .collect(),
            returns_percent: 0,
        }
    }

    /// What is remembered of the admission. The caller has been verified as its owner.
    fn known(&self, ask: &Ask<'_>) -> Option<KnownAdmission> {
        let admission = self.admissions.get(ask.key)?;
        Some(KnownAdmission {
            attempt: admission.attempt,
            ask: admission.ask,
            holds: match admission.state {
                AdmissionState::Inactive => Holds::Nothing,
                AdmissionState::Waiting(_) => Holds::Place,
                AdmissionState::Granted(id) => match self.grants.get(id) {
                    Some(GrantRecord::Live(_)) => Holds::Grant(id),
                    Some(GrantRecord::Ended { .. }) | None => Holds::EndedGrant(id),
                },
                AdmissionState::Reported => Holds::Charge,
            },
        })
    }

    /// The effect of each limit on its own, as in [`Target::earliest`].
    fn limits_ahead(
        &self,
        now: u64,
        class: usize,
        charge: &Charge,
        ahead: &Sums,
    ) -> Vec<LimitAhead> {
        let terms = self.terms(now, class, charge, ahead);
        let limit_ahead = |meter: &Meter| {
            let need = terms.need(meter);
            LimitAhead {
                name: meter.limit.name.clone(),
                dimension: meter.limit.dimension.clone(),
                cap: meter.limit.cap,
                used: meter.used(now),
                ahead: need.ahead,
                cost: need.cost,
                earliest_in: meter.earliest(now, need).saturating_sub(now),
            }
        };
        self.meters.iter().map(limit_ahead).collect()
    }
}
