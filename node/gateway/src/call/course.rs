//! Takes a call through its tries: waits for each grant that the failover asks for, sends the call, and keeps the best answer.

use super::failover::{Ask, Outcome, Tries};
use super::outline::Outline;
use super::queue::{Admission, with_pin};
use super::room::RoomPlace;
use super::send::{Tried, Try, Untried};
use super::{Answer, Exchange};
use crate::config::Api;
use crate::limits::SILENCE_BEFORE_OUTPUT_MAX;
use crate::refusal::{Cause, Refusal};
use crate::request::Prepared;
use crate::upstream::{Awaited, Symptom, Upstream};
use std::sync::Arc;
use tokio::time::Instant;
use weir_client::Guard;

/// What the caller gets if no further try helps.
struct Best {
    upstream: Option<Arc<Upstream>>,
    answer: Answer,
    outcome: Outcome,
}

impl Best {
    /// The more telling of an `earlier` failure and this one.
    fn or(self, earlier: Option<Best>) -> Best {
        let name = |it: &Best| it.upstream.as_ref().map(|it| it.name.clone());
        let is_better = |it: &Best| {
            it.outcome.outranks(self.outcome)
                && (self.outcome == Outcome::NoRoom || name(it) != name(&self))
        };
        earlier.filter(is_better).unwrap_or(self)
    }
}

impl<'a> Exchange<'a> {
    /// Makes the call's tries. Its body is needed no longer than that.
    pub(super) async fn wait_and_send(
        &mut self,
        mut admission: Admission<'_>,
        mut place: RoomPlace,
    ) -> Answer {
        let (mut tries, mut best) = (admission.tries(), None::<Best>);
        let mut symptoms: Vec<(Arc<Upstream>, Symptom)> = Vec::new();
        while let Some(ask) = admission.next_ask(&tries) {
            if best.is_none() {
                self.record.upstream =
                    (!admission.prepared.is_routed()).then(|| admission.prepared.upstream.clone());
            }
            let chosen_by = admission.outline.clone();
            let guard = match admission.wait(&ask, self.record).await {
                Ok(guard) => guard,
                Err(refusal)
                    if best.is_none()
                        && refusal.cause == Cause::Malformed
                        && chosen_by.upstreams != admission.outline.upstreams =>
                {
                    tries = admission.choose_again()?;
                    continue;
                }
                Err(refusal) => {
                    tries.note_refusal(&ask, Instant::now());
                    best = self
                        .after_refusal(refusal, &ask, best)
                        .map_err(|it| with_pin(it, &tries))?;
                    continue;
                }
            };
            let sent = self
                .send(&mut admission, &mut tries, guard, &mut place)
                .await;
            let (upstream, (answer, outcome, symptom)) = sent.map_err(|it| with_pin(it, &tries))?;
            if outcome == Outcome::Served {
                for (_, symptom) in symptoms.iter().filter(|it| it.0.name != upstream.name) {
                    self.worker.shared.evidence.confirm(*symptom);
                }
                return answer;
            }
            if outcome == Outcome::Objected {
                admission.prepared.note_objection(&upstream);
            }
            symptoms.extend(symptom.map(|it| (upstream.clone(), it)));
            tries.note(&upstream.name, outcome, Instant::now());
            place.set_waiting(true);
            best = Some(
                Best {
                    upstream: Some(upstream),
                    answer,
                    outcome,
                }
                .or(best),
            );
        }
        let best = best.ok_or_else(|| Refusal::new(Cause::Internal, "the call has no upstream"))?;
        self.record.upstream = best.upstream;
        best.answer.map_err(|it| with_pin(it, &tries))
    }

    /// The best answer after the cluster has refused an ask. The error ends the call.
    fn after_refusal(
        &self,
        refusal: Refusal,
        ask: &Ask,
        best: Option<Best>,
    ) -> Result<Option<Best>, Refusal> {
        match refusal.cause.status().as_u16() {
            401 | 403 => Err(refusal),
            // The upstream's answer would let the caller try again in vain. Elsewhere, a spent budget may be that upstream's alone.
            402 if ask.is_repeat => Err(refusal),
            _ if ask.patience.is_some() => Ok(best),
            // The cluster says so if the `only` of no further upstream lets the call in.
            _ if refusal.cause == Cause::Malformed && best.is_some() => Ok(best),
            _ => {
                let (upstream, outcome) = (self.record.upstream.clone(), Outcome::NoRoom);
                Ok(Some(
                    Best {
                        upstream,
                        answer: Err(refusal),
                        outcome,
                    }
                    .or(best),
                ))
            }
        }
    }

    /// Sends the call on this grant, or on those that replace it, until a try has a result.
    async fn send(
        &mut self,
        admission: &mut Admission<'_>,
        tries: &mut Tries,
        mut guard: Guard,
        place: &mut RoomPlace,
    ) -> Result<(Arc<Upstream>, Tried), Refusal> {
        let mut was_late = false;
        loop {
            let upstream = admission.prepared.upstream.clone();
            place.set_waiting(false);
            self.record.tries += 1;
            self.record.is_ungated = guard.is_ungated();
            self.record.upstream = Some(upstream.clone());
            let awaited = admission.note_send();
            let one_try = self.one_try(&admission.prepared, tries, &admission.outline);
            let overdue_at = awaited
                .as_ref()
                .and_then(Awaited::probe_ends_at)
                .filter(|_| one_try.may_withdraw());
            let late_at = one_try.patience().map(|it| Instant::now() + it);
            let tried = if overdue_at.or(late_at).is_none() {
                one_try.send(guard, awaited, std::future::pending()).await
            } else {
                // The search for another upstream makes the request anew, while this one may still be answered.
                let prepared = Box::new(admission.prepared.clone());
                let one_try = self.one_try(&prepared, tries, &admission.outline);
                let elsewhere = Box::pin(admission.instead_of_silent(tries, overdue_at, late_at));
                Box::pin(one_try.send(guard, awaited, elsewhere)).await
            };
            guard = match tried {
                Ok(tried) => return Ok((upstream, tried)),
                Err(Untried::Late(late)) => {
                    self.record.tries -= 1;
                    place.set_waiting(true);
                    let is_first = !std::mem::replace(&mut was_late, true);
                    Box::pin(admission.renew(late, is_first, self.record)).await?
                }
                Err(Untried::Withdrawn(other)) => {
                    tries.note(&upstream.name, Outcome::Interrupted, Instant::now());
                    other
                }
            };
        }
    }

    fn one_try<'p>(&self, prepared: &'p Prepared, tries: &Tries, outline: &Outline) -> Try<'p>
    where
        'a: 'p,
    {
        let (api, silence) = (self.route.api, self.config.bounds.upstream_silence);
        let is_repeatable = api != Api::Http || prepared.method().is_idempotent();
        let mut one_try = Try {
            worker: self.worker,
            route: self.route,
            silence,
            first_output_within: None,
            began: self.record.began,
            caller_timeout: self.caller_timeout,
            prepared,
            prospects: tries.prospects(&prepared.upstream.name, is_repeatable),
            sends_heartbeats: outline.has_budget,
        };
        // Comments end a silence, and are no output.
        let is_short = prepared.is_stream && silence <= SILENCE_BEFORE_OUTPUT_MAX;
        let short_silence = one_try.patience().filter(|_| is_short);
        let within = prepared.upstream.first_output_timeout.or(short_silence);
        one_try.first_output_within = within.filter(|_| one_try.may_withdraw());
        one_try
    }
}
