//! What follows an admission: releases, extensions, cancels and reports.

use super::identity::{Identity, Naming, asks_of, attempt_of};
use super::outage::is_silence;
use super::seal::{Grant, Sealed, Ticket, check_owner};
use super::{Delegate, micros};
use crate::access::Caller;
use crate::error::malformed;
use crate::limits::{ASK_PAUSE_MAX, SETTLE_LATER_FOR, SETTLE_WITHIN};
use crate::request::Context;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use weir_admission::lean::Tree as _;
use weir_admission::{CancelOutcome, ExtendOutcome, TargetName};
use weir_proto::call::{
    Cancel, Ending, Extend, ProviderResponse, Receipt, Release, Reported, UngatedCall,
};
use weir_proto::error::{Reason, Retry, WireError};
use weir_proto::limits::REPORT_CALLS_MAX;
use weir_proto::v1;

impl Grant {
    /// How late the call was sent, given the caller's part of that. One that does not say has used all that it was given.
    fn sent_late_us(&self, of_caller: Option<Duration>) -> u64 {
        let of_caller = of_caller.map_or(self.send_within_us, micros);
        // Both parts were rounded down.
        self.late_us.saturating_add(of_caller).saturating_add(2)
    }
}

impl Delegate {
    /// Ends a grant. The target, the grant and the lateness of `release` are filled in here. Without an outcome or a response,
    /// the call counts as served.
    pub(crate) async fn release(
        self: &Arc<Self>,
        caller: &Caller,
        grant: &str,
        mut release: Release,
        sent_late: Option<Duration>,
    ) -> Result<Receipt, WireError> {
        let grant: Grant = self.unseal(grant)?;
        if release.response.is_none() {
            release.outcome.get_or_insert(Ending::Ok);
        }
        release.sent_late_us = grant.sent_late_us(sent_late);
        (release.target, release.grant) = (grant.target, grant.id.map(Into::into));
        if let Some(ungated) = grant.ungated {
            return Box::pin(self.release_ungated(caller, *ungated, release)).await;
        }
        if let Some(call) = grant.prepaid {
            return self.release_prepaid(caller, *call, release).await;
        }
        let context = self.context(caller, self.settle_within(&release.target));
        self.handler.release_with_price(&context, release).await
    }

    /// Keeps a grant alive.
    pub(crate) async fn extend(
        &self,
        caller: &Caller,
        grant: &str,
        sent_late: Option<Duration>,
    ) -> Result<ExtendOutcome, WireError> {
        let grant: Grant = self.unseal(grant)?;
        if let Some(ungated) = grant.ungated {
            check_owner(&ungated.owner, caller)?;
            // An ungated call holds nothing that could expire.
            return Ok(ExtendOutcome::Unknown);
        }
        let mut extend = Extend::default();
        extend.sent_late_us = grant.sent_late_us(sent_late);
        (extend.target, extend.grant) = (grant.target, grant.id.map(Into::into));
        if let Some(call) = grant.prepaid {
            return self.extend_prepaid(caller, *call, extend).await;
        }
        let context = self.context(caller, self.settle_within(&extend.target));
        self.handler.extend(&context, extend).await
    }

    /// Gives up the place or the unused grant of the call that `naming` names. With a ticket, `names` may be `None`; they are its
    /// target and tenant.
    pub(crate) async fn cancel(
        &self,
        caller: &Caller,
        names: Option<(String, String)>,
        naming: Naming,
    ) -> Result<CancelOutcome, WireError> {
        let ticket = naming.ticket.as_deref();
        let ticket: Option<Ticket> = ticket.map(|it| self.unseal(it)).transpose()?;
        let unnamed = || malformed("ticket", "is required, or else target and id".into());
        let of_ticket = ticket
            .as_ref()
            .map(|it| (it.target.clone(), it.tenant.clone()));
        let (target, tenant) = names.or(of_ticket).ok_or_else(unnamed)?;
        let tenant = caller.tenant_for(tenant);
        // The request that the caller means, and none that came after it.
        let last_ask = match (naming.sequence, &ticket) {
            (Some(sequence), _) => Some(*asks_of(sequence)?.end()),
            (None, ticket) => ticket.as_ref().map(|it| it.ask),
        };
        let identity = Identity::named((&target, &tenant), naming, ticket, self.wall())?;
        let mut identity = identity.ok_or_else(unnamed)?;
        let mut cancel = Cancel::default();
        (cancel.target, cancel.tenant) = (target, tenant);
        (cancel.admission_id, cancel.attempt) = (identity.id.clone(), identity.attempt);
        let context = self.context(caller, self.settle_within(&cancel.target));
        loop {
            cancel.ask = last_ask.unwrap_or_else(|| identity.next_ask());
            let outcome = self.handler.cancel(&context, cancel.clone()).await?;
            let is_final = outcome != CancelOutcome::Stale || last_ask.is_some();
            if is_final || !identity.leap(self.wall()) {
                return Ok(outcome);
            }
        }
    }

    /// Charges calls that were sent without a grant, each with the name of its run. Their attempts are filled in here. Returns
    /// an answer for each. After an error, some may have been charged.
    pub(crate) async fn report(
        &self,
        caller: &Caller,
        calls: Vec<(UngatedCall, Option<String>)>,
    ) -> Result<Vec<Reported>, WireError> {
        let count = calls.len();
        if !(1..=REPORT_CALLS_MAX).contains(&count) {
            let rule = format!("must have 1 to {REPORT_CALLS_MAX} calls, has {count}");
            return Err(malformed("calls", rule));
        }
        let mut by_target = BTreeMap::<String, (Vec<usize>, Vec<UngatedCall>)>::new();
        for (position, (mut call, run)) in calls.into_iter().enumerate() {
            call.tenant = caller.tenant_for(call.tenant);
            let names = [&*call.target, &*call.tenant, &*call.admission_id];
            call.attempt = attempt_of(names, run.as_deref(), self.wall());
            self.handler
                .vet_report(caller, &call)
                .inspect_err(|error| self.count_refusal(error))
                .map_err(|it| within(position, it))?;
            let (positions, calls) = by_target.entry(call.target.clone()).or_default();
            positions.push(position);
            calls.push(call);
        }
        let context = &self.context(caller, SETTLE_WITHIN);
        let reports = by_target
            .into_values()
            .map(|(positions, calls)| async move {
                let outcomes = self.handler.report(context, calls).await?;
                Ok::<_, WireError>(positions.into_iter().zip(outcomes))
            });
        let in_order = BTreeMap::of(try_join_all(reports).await?.into_iter().flatten());
        Ok(in_order.into_values().collect())
    }

    /// How long a caller waits for the answer to a request that settles a call of this target.
    fn settle_within(&self, target: &str) -> Duration {
        let watch = TargetName::new(target)
            .ok()
            .and_then(|it| self.watch_of(&it).ok());
        watch.map_or(SETTLE_WITHIN, |it| it.slow_commit().max(SETTLE_WITHIN))
    }

    /// Reads a grant or a ticket, and counts one that is refused.
    fn unseal<T: Sealed>(&self, text: &str) -> Result<T, WireError> {
        let read = self.seal.read(text);
        read.inspect_err(|error| self.count_refusal(error))
    }

    /// Cancels in the background.
    pub(super) fn cancel_later(self: &Arc<Self>, caller: &Caller, cancel: Cancel) {
        self.later(caller, move |delegate, context| {
            let cancel = cancel.clone();
            async move { delegate.handler.cancel(&context, cancel).await.map(drop) }
        });
    }

    /// Repeats an idempotent request in the background, until it is answered or [`SETTLE_LATER_FOR`] is over.
    pub(crate) fn later<F: Future<Output = Result<(), WireError>> + Send>(
        self: &Arc<Self>,
        caller: &Caller,
        request: impl Fn(Arc<Delegate>, Context) -> F + Send + 'static,
    ) {
        let share = self.later_shares.take(caller.holder(), 1).ok();
        let Some(room) = share.zip(self.later.clone().try_acquire_owned().ok()) else {
            let principal = caller.name().as_str();
            tracing::warn!(
                principal,
                "too many releases and cancels are under way; one is dropped"
            );
            return;
        };
        let (delegate, mut caller) = (self.clone(), caller.clone());
        let until = Instant::now() + SETTLE_LATER_FOR;
        self.spawn(async move {
            let _room = room;
            loop {
                let context = delegate.context(&caller, SETTLE_WITHIN);
                let Err(error) = request(delegate.clone(), context).await else {
                    return;
                };
                let next = delegate.caller_for_retry(&caller, &error);
                let Some(next) = next.filter(|_| Instant::now() < until) else {
                    tracing::debug!(%error, "a release or cancel in the background has failed");
                    return;
                };
                caller = next;
                sleep(delegate.pause_after(&error, ASK_PAUSE_MAX)).await;
            }
        });
    }

    /// The caller in whose name the node repeats a request that it sends in the background; `None` if that would be in vain.
    ///
    /// The caller was authenticated when the node took the request on. If the leader refuses its token since then, the principal's
    /// present credential takes over, so that replacing a token leaves no call at its estimate.
    pub(super) fn caller_for_retry(&self, caller: &Caller, error: &WireError) -> Option<Caller> {
        if error.reason != Reason::Unauthenticated {
            return may_succeed_later(error).then(|| caller.clone());
        }
        self.shards.access().worker_named(caller.name().as_str())
    }
}

/// True if the same request may succeed when it is repeated.
pub(super) fn may_succeed_later(error: &WireError) -> bool {
    is_silence(error) || error.reason.retry() != Retry::Never
}

/// A response as a message, within the bounds of one, since it may be kept.
pub(super) fn response_of(response: &ProviderResponse) -> v1::ProviderResponse {
    let mut message = v1::ProviderResponse {
        status: response.status,
        headers_after_us: response.headers_after_us,
        headers: response.headers.clone(),
        error: response.error.clone(),
        usage: response.usage.clone(),
        partial: response.partial,
        model: response.model.clone(),
        service_tier: response.service_tier.clone(),
        output_bytes: response.output_bytes,
        background: response.background,
        request: response.request,
    };
    message.trim();
    message
}

/// The release of one call as a message.
pub(super) fn message_of(release: &Release, grant: Option<v1::Grant>) -> v1::ReleaseRequest {
    let outcome = match release.outcome {
        Some(Ending::Ok) => v1::CallOutcome::Ok,
        Some(Ending::Throttled) => v1::CallOutcome::Throttled,
        Some(Ending::NotSent) => v1::CallOutcome::NotSent,
        Some(_) => v1::CallOutcome::Failed,
        None => v1::CallOutcome::Unspecified,
    };
    v1::ReleaseRequest {
        target: release.target.clone(),
        grant,
        actual: release.actual.clone(),
        outcome: outcome.into(),
        retry_after_us: release.retry_after_us,
        throttled_dimension: release.throttled_dimension.clone(),
        response: release.response.as_deref().map(response_of),
        connection_failed: release.connection_failed,
        ..v1::ReleaseRequest::default()
    }
}

/// The error of one call of a report.
fn within(position: usize, mut error: WireError) -> WireError {
    if error.reason == Reason::Malformed {
        error.message = format!("calls[{position}]: {}", error.message);
    }
    for violation in &mut error.violations {
        violation.field = format!("calls[{position}].{}", violation.field);
    }
    error
}
