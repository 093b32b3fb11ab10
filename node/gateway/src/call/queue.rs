//! Waits for a call's turn in the cluster's queue, and makes its request for the upstream that is granted.

use super::failover::{Ask, Candidate, Home, Outcome, Tries};
use super::{Outline, off_thread};
use crate::config::{Api, Route};
use crate::keys::{Digest, Identity};
use crate::limits::{
    ASK_WITHIN_MIN, BUSY_RETRY_AFTER, HANG_PROBE_EVERY, INSPECT_INLINE_BYTES_MAX, JUDGE_AGAIN_AFTER,
};
use crate::refusal::{Cause, Refusal};
use crate::request::{Prepared, Routing};
use crate::shared::Worker;
use crate::telemetry::Record;
use crate::upstream::{Awaited, Kind};
use std::sync::Arc;
use std::time::SystemTime;
use tokio::time::{Instant, sleep, sleep_until};
use weir_admission::LabelName;
use weir_client::{Call, Error, Guard};

/// What all tries of a call ask for.
pub(super) struct Admission<'a> {
    pub(super) worker: &'a Worker,
    pub(super) route: &'a Arc<Route>,
    pub(super) outline: Arc<Outline>,
    /// The target, the tenant and the priority.
    pub(super) call: Call,
    pub(super) prepared: Prepared,
    /// When the last try must have been sent.
    pub(super) deadline: Instant,
    pub(super) digest: Digest,
    pub(super) identity: Identity,
    /// When the key was last found to permit the call.
    pub(super) judged_at: Instant,
    /// See [`Cluster::guards_credit`](crate::config::Cluster::guards_credit).
    pub(super) guards_credit: bool,
}

/// The grant of a call that has not been sent. Dropping it refunds the call.
struct Unsent(Option<Guard>);

impl Drop for Unsent {
    fn drop(&mut self) {
        if let Some(guard) = self.0.take() {
            guard.not_sent_later();
        }
    }
}

/// Tells the caller why no other upstream has helped, if the call is pinned and one could have.
pub(super) fn with_pin(mut refusal: Refusal, tries: &Tries) -> Refusal {
    let is_of_upstream = matches!(
        refusal.cause,
        Cause::Spent(_)
            | Cause::NoRoom(_)
            | Cause::NeverFits
            | Cause::WaitOver
            | Cause::UpstreamUnreachable
            | Cause::UpstreamRefusedKey
            | Cause::UpstreamRefusedAccount
    );
    if let Some(upstream) = tries.pinned_to().filter(|_| is_of_upstream) {
        refusal.message = format!(
            "{}. The call is pinned to the upstream {upstream:?} and has no fallback, because it uses or makes state there, such \
             as a stored response or a file",
            refusal.message.trim_end_matches('.')
        );
    }
    refusal
}

async fn unless_closing(
    worker: &Worker,
    admitted: impl Future<Output = Result<Guard, Refusal>>,
) -> Result<Guard, Refusal> {
    tokio::select! {
        biased;
        () = worker.closing.cancelled() => {
            let refusal = Refusal::new(Cause::Draining, "the gateway is stopping; send the call again");
            Err(refusal.retry_after(BUSY_RETRY_AFTER))
        }
        admitted = admitted => admitted,
    }
}

impl Admission<'_> {
    /// The call's upstreams, before its first try.
    pub(super) fn tries(&self) -> Tries {
        let (prepared, policy) = (&self.prepared, &self.outline.upstreams);
        let (all, model) = (prepared.upstreams(), prepared.model.as_deref());
        let candidates = all.iter().enumerate().map(|(at, upstream)| {
            let mut earlier = all.iter().take(at);
            let family = earlier.position(|it| policy.are_twins(it, upstream, model));
            Candidate {
                name: upstream.name.clone(),
                family: family.unwrap_or(at),
            }
        });
        let number = |name: &str| all.iter().position(|it| it.name == name);
        let pinned = prepared.pinned_to().and_then(number).map(Home::Pinned);
        let preferred = || (prepared.last_sealed_at().or_else(|| self.signer())).and_then(number);
        Tries {
            upstreams: candidates.collect(),
            home: pinned
                .or_else(|| preferred().map(Home::Preferred))
                .unwrap_or(Home::None),
            deadline: self.deadline,
            past: Vec::new(),
        }
    }

    /// Finds the call's upstreams anew, under a policy that has changed.
    pub(super) fn choose_again(&mut self) -> Result<Tries, Refusal> {
        let routing = Routing {
            tenant: &self.identity.tenant,
            priority: self.outline.priority(&self.identity.priority),
            policy: &self.outline.upstreams,
            is_priced: self.outline.is_priced(),
            has_budget: self.outline.has_budget,
        };
        self.prepared.choose_again(self.route, routing)?;
        Ok(self.tries())
    }

    /// The upstream that has signed the reasoning which the call sends back, if this gateway remembers it.
    fn signer(&self) -> Option<&str> {
        let conversation = (self.prepared.conversation).filter(|_| self.prepared.is_signed())?;
        let mut names = self.prepared.upstreams().iter().map(|it| it.name.as_str());
        names.find(|it| self.worker.shared.owners.owns(conversation, it))
    }

    /// What the failover asks for now.
    pub(super) fn next_ask(&self, tries: &Tries) -> Option<Ask> {
        let has_failed = tries.past.iter().any(|it| it.1 != Outcome::PassedOver);
        let hanging = if has_failed {
            self.hanging()
        } else {
            Vec::new()
        };
        tries.next(&hanging, Instant::now())
    }

    /// The grant at another upstream for a call that has had no output. It comes once the call is `late_at` its upstream's
    /// timeout, or is `overdue_at` an upstream that hangs.
    pub(super) async fn instead_of_silent(
        &mut self,
        tries: &Tries,
        overdue_at: Option<Instant>,
        late_at: Option<Instant>,
    ) -> Guard {
        let silent = self.prepared.upstream.name.clone();
        let mut look_at = overdue_at
            .into_iter()
            .chain(late_at)
            .min()
            .unwrap_or_else(Instant::now);
        loop {
            sleep_until(look_at).await;
            let (hanging, is_late) = (self.hanging(), late_at.is_some_and(|it| it <= look_at));
            if (is_late || hanging.contains(&silent))
                && !self.worker.closing.is_cancelled()
                && let Some(ask) = tries.beside(&silent, &hanging)
                && let Ok(guard) = self.current_grant(&ask).await
            {
                return guard;
            }
            let next = Instant::now() + HANG_PROBE_EVERY;
            look_at = late_at.filter(|_| !is_late).map_or(next, |it| it.min(next));
        }
    }

    /// Notes that the call is sent now. `None` if it has only one upstream, so that a hang would change nothing.
    pub(super) fn note_send(&self) -> Option<Awaited> {
        let (shared, upstream) = (&self.worker.shared, &self.prepared.upstream.name);
        let (call, tokens) = (
            (self.kind()?, &self.identity),
            self.prepared.output_tokens_max(),
        );
        let awaited = shared.hangs.send(call, upstream, tokens, Instant::now());
        if awaited.probe_ends_at().is_some()
            && self.hanging().contains(upstream)
            && let Some(missed) = shared.warnings.due("hangs")
        {
            tracing::warn!(
                upstream,
                missed,
                "an upstream has stopped answering, so calls prefer the others"
            );
        }
        Some(awaited)
    }

    fn kind(&self) -> Option<Kind<'_>> {
        // The paths of a plain API, and those of files and batches, have ids in them.
        let has_ids = self.route.api == Api::Http
            || (self.prepared.model.is_none() && !self.prepared.is_model_list());
        (self.prepared.upstreams().len() > 1).then_some(Kind {
            prefix: &self.route.prefix,
            path: if has_ids { "" } else { self.prepared.path() },
            model: self.prepared.model.as_deref(),
            is_stream: self.prepared.is_stream,
        })
    }

    fn hanging(&self) -> Vec<String> {
        let hangs = &self.worker.shared.hangs;
        let hanging = self
            .kind()
            .map(|it| hangs.hanging(it, &self.identity, Instant::now()));
        hanging.unwrap_or_default()
    }

    /// The upstreams that an ask avoids because they hang. A call that has failed somewhere is no probe.
    fn avoided(&self, ask: &Ask) -> Vec<String> {
        let (hangs, caller) = (&self.worker.shared.hangs, &self.identity);
        let mut avoided = match self.kind() {
            Some(kind) if ask.avoid.is_empty() => hangs.avoided(kind, caller, Instant::now()),
            Some(_) | None => self.hanging(),
        };
        avoided.retain(|it| ask.upstreams.contains(it));
        avoided
    }

    /// Pauses, and then waits for a grant on which the call may be sent at once. Dropping the future gives up place and grant.
    pub(super) async fn wait(&mut self, ask: &Ask, record: &mut Record) -> Result<Guard, Refusal> {
        let worker = self.worker;
        record.begin_wait();
        let admitted = self.fitted_grant(ask, record.traceparent.as_deref());
        let admitted = unless_closing(worker, admitted).await;
        record.end_wait();
        admitted
    }

    /// Replaces a grant that has become too late while its connection was made. The call keeps its place in the queue,
    /// unless its deadline has passed. Then it gets one more ask if this `is_first`, since the time to connect is no wait.
    pub(super) async fn renew(
        &mut self,
        late: Guard,
        is_first: bool,
        record: &mut Record,
    ) -> Result<Guard, Refusal> {
        let worker = self.worker;
        let renewed = async {
            let renewed = match late.renew().await {
                Err(Error::DeadlinePassed) if is_first => {
                    let upstreams = vec![self.prepared.upstream.name.clone()];
                    self.grant(&Ask {
                        upstreams,
                        ..Ask::default()
                    })
                    .await
                }
                renewed => renewed,
            };
            let guard = renewed.map_err(|it| self.refusal(&it))?;
            self.made_current(guard).await
        };
        record.begin_wait();
        let renewed = unless_closing(worker, renewed).await;
        record.end_wait();
        renewed
    }

    /// An ask that is refused as malformed may have been made from a missing or stale outline. So that refusal stands only if the
    /// policy is as the ask has assumed. It also does if the upstreams of a first try have changed, since the call then begins anew.
    async fn fitted_grant(
        &mut self,
        ask: &Ask,
        traceparent: Option<&str>,
    ) -> Result<Guard, Refusal> {
        if !ask.pause.is_zero() {
            sleep(ask.pause).await;
        }
        loop {
            let refusal = match self.current_grant(ask).await {
                // Without the policy, a call has no failover and reserves too little. A cluster that grants can also tell that.
                Ok(guard) if self.outline.is_unanswered && !guard.is_ungated() => {
                    guard.not_sent_later();
                    Refusal::malformed("the call was made without the policy of its target")
                }
                Err(refusal) if refusal.cause == Cause::Malformed => refusal,
                admitted => return admitted,
            };
            let (shared, target) = (&self.worker.shared, &*self.route.target);
            let read = shared.outlines.fresh(target, &shared.client, self.deadline);
            let Some(outline) = Box::pin(read).await else {
                let message =
                    "the gateway cannot read the policy of the call's target; send the call again";
                return Err(Refusal::new(Cause::ClusterSilent, message));
            };
            if outline.is_like(&self.outline) {
                return Err(refusal);
            }
            if outline.has_budget {
                self.prepared.check_job(self.route)?;
            }
            let begins_anew = ask.avoid.is_empty() && outline.upstreams != self.outline.upstreams;
            self.call = outline.call(target, &self.identity, traceparent);
            self.outline = outline;
            if begins_anew {
                return Err(refusal);
            }
        }
    }

    async fn current_grant(&mut self, ask: &Ask) -> Result<Guard, Refusal> {
        let guard = self.grant(ask).await.map_err(|it| self.refusal(&it))?;
        self.made_current(guard).await
    }

    /// Does what has to precede the send, and replaces the grant if that has taken too long.
    async fn made_current(&mut self, mut guard: Guard) -> Result<Guard, Refusal> {
        loop {
            let granted = guard.upstream().filter(|_| self.prepared.is_routed());
            let name = granted.unwrap_or(&self.prepared.upstream.name);
            let other = (!self.prepared.is_aimed_at(name)).then(|| name.to_owned());
            let mut unsent = Unsent(Some(guard));
            if self.judged_at.elapsed() > JUDGE_AGAIN_AFTER {
                self.judge_again().await?;
            }
            if let Some(name) = other {
                Box::pin(self.aim_at(&name)).await?;
            }
            let lost = || Refusal::new(Cause::Internal, "the gateway has lost the call's grant");
            guard = unsent.0.take().ok_or_else(lost)?;
            if guard.is_current() {
                return Ok(guard);
            }
            // Boxed, because few calls get here.
            guard = Box::pin(guard.renew())
                .await
                .map_err(|it| self.refusal(&it))?;
        }
    }

    /// Makes the request for the upstream of this name, on another thread unless that is quick.
    async fn aim_at(&mut self, name: &str) -> Result<(), Refusal> {
        let upstream = self.prepared.upstreams().iter().find(|it| it.name == name);
        let unasked = || {
            Refusal::new(
                Cause::Internal,
                "the cluster has granted an upstream that the call has not listed",
            )
        };
        let upstream = upstream.cloned().ok_or_else(unasked)?;
        if self.prepared.body_bytes() <= INSPECT_INLINE_BYTES_MAX {
            return self.prepared.aim_at(self.route, upstream);
        }
        let (mut prepared, route) = (self.prepared.clone(), self.route.clone());
        let aim = move || {
            prepared.aim_at(&route, upstream)?;
            Ok(prepared)
        };
        self.prepared = off_thread(self.worker, aim).await?;
        Ok(())
    }

    /// The call as one try asks for it.
    fn call(&self, ask: &Ask) -> Call {
        let (call, counts) = (self.call.clone(), |it: &str| self.outline.counts(it));
        let call = match self.outline.overdraft {
            Some(overdraft) => {
                self.prepared
                    .bounded_call(call, &counts, (overdraft, self.route.api))
            }
            None => self.prepared.call(call, &counts),
        };
        // Only a budget has reservations that a dead gateway would keep from others for long.
        let call = if self.outline.has_budget {
            call.sends_heartbeats()
        } else {
            call
        };
        // A prepaid call has no booking of its own, and so could not be billed for its prompt if its caller leaves.
        let call = match self.guards_credit && self.outline.has_credit {
            true => call.singly().only_gated(),
            false => call.singly(),
        };
        match self.prepared.is_routed() {
            true => call
                .upstreams(ask.upstreams.clone())
                .avoid(ask.avoid.clone())
                .avoid(self.avoided(ask)),
            false => call,
        }
    }

    async fn grant(&self, ask: &Ask) -> Result<Guard, Error> {
        let deadline = ask
            .patience
            .map_or(self.deadline, |it| self.deadline.min(Instant::now() + it));
        let left = || deadline.saturating_duration_since(Instant::now());
        loop {
            let call = self.call(ask).deadline(left().max(ASK_WITHIN_MIN));
            let admitted = self.worker.shared.client.admit_wait(&call).await;
            if let Err(Error::Rejected(rejection)) = &admitted
                && let Some(pause) = rejection.ask_again_in().filter(|it| *it < left())
            {
                sleep(pause).await;
            } else {
                return admitted;
            }
        }
    }

    /// The key may have been revoked or narrowed, or have expired, while the call waited.
    async fn judge_again(&mut self) -> Result<(), Refusal> {
        let key = self.worker.shared.keys.find(self.digest, false).await?;
        key.check_expiry(SystemTime::now())?;
        key.check(self.call.target(), &self.identity)?;
        if let Some(model) = self
            .prepared
            .model
            .as_deref()
            .filter(|it| !key.permits_model(it))
        {
            return Err(Refusal::forbidden(format!(
                "this key may no longer call the model {model:?}"
            )));
        }
        self.judged_at = Instant::now();
        Ok(())
    }

    /// What a refusal has to add if its limit has an account for each member, and the call names none.
    fn lack_of_label(&self, limit: &str) -> Option<String> {
        let label = self.outline.member_label(limit)?;
        if label == LabelName::GATEWAY_KEY || self.prepared.has_label(label) {
            return None;
        }
        let remedy = if self.route.caller_labels.iter().any(|it| it == label) {
            format!("Send it in the header x-weir-label-{label}")
        } else {
            "The route does not accept it, so the gateway's operator has to change the route or the limit".to_owned()
        };
        Some(format!(
            "The call has no label {label:?}, and all such calls of a tenant share one account in this limit. {remedy}"
        ))
    }

    /// The refusal for a failed admission, with a warning if only the operator can help.
    fn refusal(&self, error: &Error) -> Refusal {
        let (target, warnings) = (self.call.target(), &self.worker.shared.warnings);
        let mut refusal = Refusal::of_client(error, target);
        if let Some(why) = refusal
            .limit
            .as_deref()
            .and_then(|it| self.lack_of_label(it))
        {
            refusal.message = format!("{}. {why}", refusal.message.trim_end_matches('.'));
        }
        if refusal.cause.status().is_server_error()
            && let Some(missed) = warnings.due(refusal.cause.as_str())
        {
            tracing::warn!(target_name = target, %error, missed, "a call was not admitted");
        }
        refusal
    }
}
