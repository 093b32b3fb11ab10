//! What a release does with the provider's response.

use crate::gate::settle::Kept;
use crate::gate::{CallEnd, Target};
use crate::grants::Grant;
use crate::providers::Sent;
use crate::types::time::Time;
use crate::types::units::{Known, Units, is_zero};
use crate::{CallOutcome, DimensionName, Response, Verdict};

impl Target {
    /// Under a policy with a provider, lets a cost have at least one request. The provider counts it whether or not the
    /// caller names it.
    pub(crate) fn count_request(&self, units: &mut Units) {
        if self.policies.settings().provider.is_none() {
            return;
        }
        let mut dimensions = self.dimensions.iter();
        let requests = dimensions.find(|(_, name)| name.as_str() == DimensionName::REQUESTS);
        if let Some(requests) = requests.and_then(|(index, _)| units.get_mut(index)) {
            *requests = (*requests).max(1);
        }
    }

    /// The use that estimates learn from a call. If the provider has counted less, as some do of cached prompts, the full
    /// use would let running calls take room that they do not need.
    pub(in crate::gate) fn use_to_learn(
        &self,
        grant: &Grant,
        known: &Known,
        response: Option<&Response>,
    ) -> Known {
        let mut known = *known;
        for (dimension, counted) in response.iter().flat_map(|it| it.counted.iter()) {
            if grant.learns_full_use(self.policies.settings(), dimension) {
                continue;
            }
            let index = self.dimensions.index_of(dimension);
            if let Some(Some(used)) = index.and_then(|index| known.get_mut(index)) {
                *used = counted.min(*used);
            }
        }
        known
    }

    /// What a followed provider's limits lose to a call beyond its use; `None` if nothing. That is its whole charge after an
    /// error, since even a refund does not give its time back, and else its reservations.
    #[inline]
    pub(in crate::gate) fn kept_by_provider(
        &self,
        grant: &Grant,
        end: &CallEnd<'_>,
    ) -> Option<Kept> {
        let debits =
            (grant.debits.as_deref()).filter(|_| self.rules.counts_failures_for_tenants())?;
        let reserved = self
            .accounts
            .reserved_at_provider(debits, &grant.charge.units)?;
        let is_overloaded = end
            .response
            .is_some_and(|it| it.verdict == Verdict::Overloaded);
        match end.outcome {
            CallOutcome::Ok => (!is_zero(&reserved)).then_some(Kept {
                units: reserved,
                is_by_request: false,
            }),
            CallOutcome::Failed if !is_overloaded => Some(Kept {
                units: self.dimensions.with_money(&grant.charge.units, 0),
                is_by_request: end
                    .response
                    .is_some_and(|it| !it.is_fault && !it.is_partial)
                    && end.open_cause().is_none(),
            }),
            CallOutcome::Failed | CallOutcome::Throttled { .. } | CallOutcome::NotSent => None,
        }
    }

    /// Settles a call in its provider account, which then follows the response. A call that was not sent has none, and
    /// is refunded with its other charges, but the circuit breaker counts it if its connection has failed.
    #[inline]
    pub(in crate::gate) fn follow_response(
        &mut self,
        now: Time,
        grant: &mut Grant,
        end: &CallEnd<'_>,
    ) {
        let Some(debits) = &mut grant.debits else {
            return;
        };
        if end.outcome != CallOutcome::NotSent {
            if let Some(sent) = debits.take_sent(grant.start, &grant.charge, end.sent_late) {
                self.respond(now, (sent, grant.owner), end);
            }
        } else if let Some(response) = end.response.filter(|it| it.is_fault)
            && let Some(mut sent) = debits.sample(grant.start, &grant.charge, 1)
        {
            sent.is_confined = end.billing.is_confined;
            (self.accounts).note_unreachable(now, sent, response.reporter);
        }
    }

    /// Lets a provider account follow the response to a call of this owner, or what its release says instead.
    pub(in crate::gate) fn respond(
        &mut self,
        now: Time,
        (sent, owner): (Sent<'_>, u64),
        end: &CallEnd<'_>,
    ) {
        let (verdict, wait) = match end.outcome {
            CallOutcome::Ok => (Verdict::Ok, 0),
            CallOutcome::Failed => (Verdict::Failed, 0),
            CallOutcome::Throttled { retry_after } => (Verdict::Throttled, retry_after),
            CallOutcome::NotSent => return,
        };
        let counts = verdict != Verdict::Throttled || self.policies.settings().rejected_counts;
        let told;
        let response = match end.response {
            Some(response) => response,
            None => {
                told = Response {
                    reporter: owner,
                    verdict,
                    wait,
                    counted: end.actual.clone(),
                    ..Response::default()
                };
                &told
            }
        };
        let sent = Sent {
            is_confined: end.billing.is_confined,
            ..sent
        };
        self.accounts
            .respond(now, sent, response, counts, self.rules);
    }
}
