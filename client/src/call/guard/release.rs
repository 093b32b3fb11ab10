//! Ending a guard: with an outcome, with the provider's response, or by dropping it.

use super::{Guard, Outcome, Parts, Receipt, ResponseReceipt, Right, Settlement, prepaid};
use crate::Error;
use crate::background::BackgroundJobKind;
use crate::call::check_amounts;
use crate::call::lateness::given_us;
use crate::clock::micros;
use crate::lock::lock;
use crate::outage::ungated::{UngatedCall, UngatedEnd};
use crate::prepaid::Used;
use crate::provider::{Response, local, usage};
use crate::shared::{Destination, Shared};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::limits::{RESPONSE_NAME_BYTES_MAX, RESPONSE_USAGE_BYTES_V4_MAX};
use weir_proto::v1::{self, CallOutcome, ReleaseRequest};

/// A release that says neither which call it is for nor when that was sent. With a response, `outcome` is only this client's guess.
pub(crate) fn release_of(
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
    response: Option<Box<v1::ProviderResponse>>,
) -> ReleaseRequest {
    let told = outcome_to_send(&outcome, response.as_deref());
    let (retry_after, throttled_dimension) = if told == CallOutcome::Throttled
        && let Outcome::Throttled {
            retry_after,
            dimension,
        } = outcome
    {
        (retry_after, dimension.unwrap_or_default())
    } else {
        (Duration::ZERO, String::new())
    };
    ReleaseRequest {
        actual,
        outcome: told.into(),
        retry_after_us: micros(retry_after).min(CALLER_DURATION_MAX),
        throttled_dimension,
        response: response.map(|it| *it),
        ..ReleaseRequest::default()
    }
}

/// An outcome would win over the node's verdict on a response, so only a certain one is sent.
fn outcome_to_send(outcome: &Outcome, response: Option<&v1::ProviderResponse>) -> CallOutcome {
    match outcome {
        Outcome::Ok => CallOutcome::Ok,
        // Only the caller can have said so.
        Outcome::Failed if response.is_some_and(|it| local::outcome(it) == Outcome::Ok) => {
            CallOutcome::Failed
        }
        _ if response.is_some_and(|it| it.status != 0) => CallOutcome::Unspecified,
        Outcome::Throttled { .. } => CallOutcome::Throttled,
        Outcome::Failed => CallOutcome::Failed,
        Outcome::NotSent => CallOutcome::NotSent,
    }
}

/// The response as the cluster can read it, without a caller's service tier if that is invalid, and its obvious outcome.
pub(super) fn sendable(
    response: Response,
    shared: &Shared,
) -> (v1::ProviderResponse, Outcome, Result<(), Error>) {
    if response.needs_billing() {
        shared.warn_if_before_billing();
    }
    let has_failed = response.has_failed;
    let is_declared = response.is_background;
    let mut response = v1::ProviderResponse::from(response);
    let has_warned = &shared.has_warned_of_background;
    if response.background && !is_declared && !has_warned.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            "a call has started a batch or other background work, whose use is not billed until you report it: keep the \
             call's name (`http.grant_of(response)` in Python, the response's `Handle` in Rust), and within 48 hours pass \
             it with the usage to `Client.release` in Python or `Client::settle_response` in Rust"
        );
    }
    let mut outcome = local::outcome(&response);
    if has_failed && outcome == Outcome::Ok {
        outcome = Outcome::Failed;
    }
    if shared.is_before_billing() {
        usage::shorten(&mut response.usage, RESPONSE_USAGE_BYTES_V4_MAX);
    }
    let tier = &mut response.service_tier;
    if tier.len() <= RESPONSE_NAME_BYTES_MAX && !tier.contains(char::is_control) {
        return (response, outcome, Ok(()));
    }
    tier.clear();
    let message = format!(
        "service_tier must have at most {RESPONSE_NAME_BYTES_MAX} bytes, and no control characters"
    );
    (response, outcome, Err(Error::invalid(message)))
}

/// Queues the end of an ungated call for its report.
fn end_ungated(shared: &Shared, call: &Arc<UngatedCall>, end: ReleaseRequest) -> Settlement {
    let outcome = end.outcome();
    let mut of_older_cluster = end.actual.clone();
    if let Some(response) = end.response.as_ref().filter(|_| !shared.bills_calls()) {
        local::add_usage(response, &call.bound(), &mut of_older_cluster);
    }
    let response = end.response.map(Box::new);
    let end = UngatedEnd::new(outcome, end.actual, response, of_older_cluster);
    let mut ungated = lock(&shared.ungated);
    let had_room = !ungated.has_dropped_details;
    let is_heard = ungated.end(call, end);
    let is_newly_full = had_room && ungated.has_dropped_details;
    drop(ungated);
    if is_newly_full {
        tracing::warn!(
            "too many responses are waiting for the cluster, so further ungated calls get estimates"
        );
    }
    shared.wake_background.notify_one();
    match (is_heard, outcome == CallOutcome::NotSent) {
        (true, true) => Settlement::Applied,
        (true, false) => Settlement::Recorded,
        (false, _) => Settlement::Already,
    }
}

pub(super) fn collected<N: Into<String>>(
    units: impl IntoIterator<Item = (N, u64)>,
) -> BTreeMap<String, u64> {
    units
        .into_iter()
        .map(|(name, units)| (name.into(), units))
        .into_tree()
}

impl Guard {
    /// Settles the call with its actual use. Dimensions that are not given keep their estimate.
    ///
    /// Returns within [`crate::Options::answer_within`]: without an answer by then the result is
    /// [`Settlement::Pending`] and the background task continues. Safe to repeat. Errors are invalid arguments
    /// or [`Error::Internal`].
    ///
    /// A prepaid call is added to the sums of its grant, and only a throttled one waits for the cluster.
    pub async fn settle<N: Into<String>>(
        self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
        Ok(self.settle_with_receipt(outcome, actual).await?.settlement)
    }

    /// Like [`Guard::settle`], and also returns the call's price.
    ///
    /// # Errors
    /// The same as [`Guard::settle`].
    pub async fn settle_with_receipt<N: Into<String>>(
        mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Receipt, Error> {
        let recorded = self.end_with(outcome, actual, None)?;
        Ok(self.release(recorded).await?.0)
    }

    /// Settles the call with the provider's response, from which the cluster takes outcome, use and the provider's limits.
    /// What `actual` says wins over the response's usage.
    ///
    /// Returns within [`crate::Options::answer_within`], with a verdict also in an outage. An ungated call is reported with
    /// its response, but for the headers about limits.
    ///
    /// The usage of a prepaid call is read here, by the cluster's profile. The cluster gets every error and the newest success.
    ///
    /// # Errors
    /// The same as [`Guard::settle`].
    pub async fn settle_response<N: Into<String>>(
        mut self,
        response: Response,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<ResponseReceipt, Error> {
        let (response, outcome, checked) = sendable(response, &self.0.owner.shared);
        let unread = ResponseReceipt::unread(&response, &outcome);
        let recorded = self.end_with(outcome, actual, Some(Box::new(response)))?;
        checked?;
        let (receipt, answer) = self.release(recorded).await?;
        let read = unread.read(receipt, answer.as_ref());
        self.heed(&unread, &read);
        Ok(read)
    }

    /// Like [`Guard::settle_response`], but leaves the release to the background task. Works on any thread, also outside a
    /// runtime and in a destructor.
    pub fn settle_response_later(self, response: Response) {
        self.settle_response_later_with(response, |_, _| BTreeMap::new());
    }

    /// Like [`Guard::settle_response_later`], with a use that wins over the response's. A prepaid call goes without it.
    pub(crate) fn settle_response_later_with(
        mut self,
        response: Response,
        actual: impl FnOnce(&v1::ProviderResponse, &Guard) -> BTreeMap<String, u64>,
    ) {
        let (response, outcome, checked) = sendable(response, &self.0.owner.shared);
        if let Err(error) = checked {
            tracing::warn!(target_name = %self.0.target, "a call is settled without its service tier: {error}");
        }
        let actual = (!self.is_prepaid()).then(|| actual(&response, &self));
        let actual = actual.unwrap_or_default();
        // Only a caller's own amounts and dimensions can be invalid.
        let _valid = self.end_with(outcome, actual, Some(Box::new(response)));
    }

    /// Like [`Guard::not_sent`], but leaves the refund to the background task, and so works in a destructor. A prepaid call
    /// keeps its estimate. No part of the stable interface.
    #[doc(hidden)]
    pub fn not_sent_later(mut self) {
        if !self.is_prepaid() {
            let _valid = self.end_single(Outcome::NotSent, BTreeMap::new(), None);
        }
    }

    /// Refunds the whole charge. Only for calls that were certainly not sent.
    pub async fn not_sent(self) -> Result<Settlement, Error> {
        self.settle(Outcome::NotSent, [("", 0); 0]).await
    }

    /// Like [`Guard::not_sent`], for a call that could not connect. The circuit breaker of its upstream counts that, so that an
    /// upstream which is dead gets no further calls.
    ///
    /// # Errors
    /// The same as [`Guard::settle`].
    pub async fn connection_failed(self) -> Result<Settlement, Error> {
        Ok(self.connection_failed_with_receipt().await?.settlement)
    }

    /// Like [`Guard::connection_failed`], with the receipt. For bindings, and no part of the stable interface.
    #[doc(hidden)]
    pub async fn connection_failed_with_receipt(mut self) -> Result<Receipt, Error> {
        let recorded = self.end_with(Outcome::NotSent, [("", 0); 0], None)?;
        if let Some(release) = &mut self.0.release {
            // A cluster before feature level 5 has no upstreams, and must not refuse the refund over this.
            release.connection_failed =
                self.0.upstream.is_some() || self.0.owner.shared.bills_calls();
        }
        Ok(self.release(recorded).await?.0)
    }

    /// Notes how the call ended, without what is invalid, and leaves the guard the release to send, if there is one. Returns the
    /// receipt that stands unless that is answered.
    fn end_with<N: Into<String>>(
        &mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
        response: Option<Box<v1::ProviderResponse>>,
    ) -> Result<Receipt, Error> {
        let Right::Prepaid(call) = &mut self.0.right else {
            return self.end_single(outcome, collected(actual), response);
        };
        let actual = actual.into_iter().map(|(name, units)| (name.into(), units));
        let used = Used::new::<String>(call.key(), actual);
        let (step, receipt) = prepaid::end(call, outcome, used, response);
        self.0.release = step;
        receipt
    }

    /// Like [`Guard::end_with`], for a call that is not prepaid.
    fn end_single(
        &mut self,
        mut outcome: Outcome,
        mut actual: BTreeMap<String, u64>,
        response: Option<Box<v1::ProviderResponse>>,
    ) -> Result<Receipt, Error> {
        let mut checked = outcome.check();
        if let Err(error) = check_amounts("actual", &actual) {
            (actual, checked) = (BTreeMap::new(), Err(error));
        }
        (self.0.is_open, self.0.confirmation, self.0.heartbeats) = (false, None, None);
        let (shared, mut release) = (&self.0.owner.shared, release_of(outcome, actual, response));
        if let Right::Ungated { call, .. } = &self.0.right {
            let settlement = end_ungated(shared, call, release);
            return checked.map(|()| Receipt::without_price(settlement));
        }
        if let Right::Granted(grant) = &self.0.right {
            if release.outcome() == CallOutcome::NotSent {
                grant.count_last_check(shared);
            }
            release.sent_late_us = given_us(lock(&grant.lateness).late_by());
        }
        release.target = self.0.target.as_str().to_owned();
        release.grant = self.grant().map(v1::Grant::from);
        self.0.release = Some(Box::new(release));
        checked.map(|()| Receipt::without_price(Settlement::Pending))
    }

    /// Sends the guard's release now, if it has one. Without an answer that is left to the background task, and the receipt stays
    /// as it was `recorded`. So does that of a prepaid call, since the answer is about its whole grant.
    async fn release(
        &mut self,
        recorded: Receipt,
    ) -> Result<(Receipt, Option<v1::ReleaseResponse>), Error> {
        let Parts { owner, target, .. } = &*self.0;
        if self.0.release.is_none() {
            return Ok((recorded, None));
        }
        let (shared, shard) = (owner.shared.clone(), owner.shared.shard_of(target));
        if shared.shard_table.is_out(shard) {
            return Ok((recorded, None));
        }
        let destination =
            shard.map_or_else(|| Destination::Target(target.clone()), Destination::Shard);
        let timeout = shared.options.try_timeout;
        let until = Instant::now() + shared.answer_within(shard);
        self.0.was_sent = true;
        while let Some(request) = self.0.release.as_deref_mut() {
            let (is_step, has_response) = (request.prepaid.is_some(), request.response.is_some());
            let sent = shared.deliver_on(&destination, &*request, timeout, until, false);
            let failure = match sent.await {
                Ok(answer) => {
                    let ignored = shared.ignored_names.note(request, &answer);
                    let receipt = (!is_step).then(|| Receipt::of(&answer, &ignored));
                    self.0.release = None;
                    return Ok((receipt.unwrap_or(recorded), Some(answer)));
                }
                Err(failure) if is_step || !shared.is_final(&failure) => break,
                Err(failure) => failure,
            };
            if !shared.amend(request, &failure, self.0.charged.get()) {
                self.0.release = None;
            }
            // A caller hears of a mistake in its own values, and the background task then ends the grant.
            if self.0.release.is_none() || !has_response {
                return Err(failure.into_error());
            }
        }
        Ok((recorded, None))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // The call counts as sent, so its estimate stays. A prepaid one ends by itself.
        if self.0.is_open && !self.is_prepaid() {
            let _valid = self.end_single(Outcome::Failed, BTreeMap::new(), None);
        }
        if let Some(request) = self.0.release.take() {
            let kind = BackgroundJobKind::Release(request, std::mem::take(&mut self.0.charged));
            self.0
                .owner
                .queue_job(self.0.target.clone(), kind, self.0.was_sent);
        }
    }
}
