//! Ending a guard: with an outcome, with the provider's response, or by dropping it.

use super::{Guard, Outcome, Receipt, ResponseReceipt, Right, Settlement, prepaid};
use crate::Error;
use crate::background::BackgroundJobKind;
use crate::call::check_amounts;
use crate::call::lateness::given_us;
use crate::clock::micros;
use crate::lock::lock;
use crate::outage::ungated::{Kept, UngatedCall, UngatedEnd};
use crate::prepaid::Used;
use crate::provider::{Response, local, usage};
use crate::shared::{Destination, Shared};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::lean::IntoTree as _;
use weir_admission::limits::CALLER_DURATION_MAX;
use weir_proto::limits::{RESPONSE_NAME_BYTES_MAX, RESPONSE_USAGE_BYTES_V4_MAX};
use weir_proto::v1::{self, CallOutcome, ReleaseRequest};

/// How the call ended.
pub(super) struct End {
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
    /// The provider's response, if it is passed on. `outcome` is then only this client's guess.
    response: Option<Box<v1::ProviderResponse>>,
}

impl End {
    /// The end to assume until the caller says more: the call was sent, so its estimate stays.
    pub(super) fn unknown() -> End {
        End {
            outcome: Outcome::Failed,
            actual: BTreeMap::new(),
            response: None,
        }
    }

    /// Puts the response's usage in its place, if no node will read it. False if there is none.
    fn read_locally(&mut self, charged: &BTreeMap<String, u64>) -> bool {
        let Some(response) = self.response.take() else {
            return false;
        };
        local::add_usage(&response, charged, &mut self.actual);
        true
    }
}

/// A release that says neither which call it is for nor when that was sent. With a response, `outcome` is only this client's guess.
pub(crate) fn release_of(
    outcome: Outcome,
    actual: BTreeMap<String, u64>,
    response: Option<Box<v1::ProviderResponse>>,
) -> ReleaseRequest {
    let told = outcome_to_send(&outcome, response.as_deref());
    let (retry_after, throttled_dimension) = match (told, outcome) {
        (
            CallOutcome::Throttled,
            Outcome::Throttled {
                retry_after,
                dimension,
            },
        ) => (retry_after, dimension.unwrap_or_default()),
        _ => (Duration::ZERO, String::new()),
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
    let is_declared = response.is_declared_background();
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
fn end_ungated(shared: &Shared, call: &UngatedCall, end: End) -> Settlement {
    let outcome = outcome_to_send(&end.outcome, end.response.as_deref());
    let mut of_older_cluster = end.actual.clone();
    if let Some(response) = end.response.as_deref().filter(|_| !shared.bills_calls()) {
        local::add_usage(response, &call.bound(), &mut of_older_cluster);
    }
    let end = UngatedEnd::new(outcome, end.actual, end.response, of_older_cluster);
    let mut ungated = lock(&shared.ungated);
    let had_room = !ungated.has_dropped_details();
    let kept = ungated.end(call, end);
    let is_newly_full = had_room && ungated.has_dropped_details();
    drop(ungated);
    if is_newly_full {
        tracing::warn!(
            "too many responses are waiting for the cluster, so further ungated calls get estimates"
        );
    }
    shared.wake_background.notify_one();
    match (kept, outcome == CallOutcome::NotSent) {
        (Kept::Yes, true) => Settlement::Applied,
        (Kept::Yes, false) => Settlement::Recorded,
        (Kept::No, _) => Settlement::Already,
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
        mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
        Ok(self.settle_once(outcome, actual).await?.settlement)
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
        self.settle_once(outcome, actual).await
    }

    /// Leaves the guard only to be dropped.
    async fn settle_once<N: Into<String>>(
        &mut self,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Receipt, Error> {
        if let Right::Prepaid(call) = &mut self.0.right {
            let actual = actual.into_iter().map(|(name, units)| (name.into(), units));
            let used = Used::new::<String>(call.key(), actual);
            let (step, receipt) = prepaid::end(call, outcome, used, None);
            if let Some(step) = step {
                Box::pin(self.send_step(*step)).await;
            }
            return receipt;
        }
        if let Some(receipt) = self.end_with(outcome, collected(actual), None)? {
            return Ok(receipt);
        }
        Ok(self.release().await?.0)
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
        if let Right::Prepaid(call) = &mut self.0.right {
            let used = Used::new(call.key(), collected(actual));
            let (step, receipt) = prepaid::end(call, outcome, used, Some(Box::new(response)));
            let read = match step {
                Some(step) => Box::pin(self.send_error(*step, unread)).await,
                None => unread,
            };
            return checked
                .and(receipt)
                .map(|receipt| ResponseReceipt { receipt, ..read });
        }
        let recorded = self.end_with(outcome, collected(actual), Some(response))?;
        checked?;
        if let Some(receipt) = recorded {
            return Ok(unread.read(receipt, None));
        }
        let (receipt, answer) = self.release().await?;
        Ok(unread.read(receipt, answer.as_ref()))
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
        actual: impl FnOnce(&mut v1::ProviderResponse, &Guard) -> BTreeMap<String, u64>,
    ) {
        let (mut response, outcome, checked) = sendable(response, &self.0.owner.shared);
        if let Err(error) = checked {
            tracing::warn!(target_name = %self.0.target, "a call is settled without its service tier: {error}");
        }
        if let Right::Prepaid(call) = &mut self.0.right {
            let response = Some(Box::new(response));
            if let (Some(step), _) = prepaid::end(call, outcome, Used::default(), response) {
                self.0
                    .owner
                    .release_later(self.0.target.clone(), *step, false);
            }
            return;
        }
        let actual = actual(&mut response, &self);
        // Only a caller's own amounts and dimensions can be invalid.
        let _valid = self.end_with(outcome, actual, Some(response));
    }

    /// Like [`Guard::not_sent`], but leaves the refund to the background task, and so works in a destructor. A prepaid call
    /// keeps its estimate. No part of the stable interface.
    #[doc(hidden)]
    pub fn not_sent_later(mut self) {
        if !self.is_prepaid() {
            let _valid = self.end_with(Outcome::NotSent, BTreeMap::new(), None);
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
        // A cluster before feature level 5 has no upstreams, and must not refuse the refund over this.
        self.0.connection_failed = self.0.upstream.is_some() || self.0.owner.shared.bills_calls();
        self.settle_once(Outcome::NotSent, [("", 0); 0]).await
    }

    /// Notes how the call ended, without what is invalid, so that dropping the guard releases it so. An ungated call has no
    /// release, and gets its receipt at once.
    pub(super) fn end_with(
        &mut self,
        outcome: Outcome,
        actual: BTreeMap<String, u64>,
        response: Option<v1::ProviderResponse>,
    ) -> Result<Option<Receipt>, Error> {
        let mut end = End {
            outcome,
            actual: BTreeMap::new(),
            response: response.map(Box::new),
        };
        let mut checked = end.outcome.check();
        match check_amounts("actual", &actual) {
            Ok(_) => end.actual = actual,
            Err(error) => checked = Err(error),
        }
        match &self.0.right {
            Right::Ungated { call, .. } => {
                let settlement = end_ungated(&self.0.owner.shared, call, end);
                // So that dropping the guard does not end the call again.
                self.0.end = None;
                return checked.map(|()| Some(Receipt::without_price(settlement)));
            }
            Right::Granted { grant } if end.outcome == Outcome::NotSent => {
                grant.count_last_check(&self.0.owner.shared);
            }
            Right::Granted { .. } | Right::Resumed { .. } | Right::Prepaid(_) => {}
        }
        self.0.confirmation = None;
        self.0.heartbeats = None;
        self.0.end = Some(end);
        checked.map(|()| None)
    }

    /// Releases the grant now. There is no answer if that is left to the background task, which gets it when the guard is dropped.
    async fn release(&mut self) -> Result<(Receipt, Option<v1::ReleaseResponse>), Error> {
        let pending = (Receipt::without_price(Settlement::Pending), None);
        let shared = self.0.owner.shared.clone();
        let shard = shared.shard_of(&self.0.target);
        if shared.shard_table.is_out(shard) {
            return Ok(pending);
        }
        let by_name = || Destination::Target(self.0.target.clone());
        let destination = shard.map_or_else(by_name, Destination::Shard);
        let until = Instant::now() + shared.answer_within(shard);
        while let Some(request) = self.release_request() {
            self.0.released = true;
            let timeout = shared.options.try_timeout;
            let delivery = shared.deliver_on(&destination, &request, timeout, until, false);
            let failure = match delivery.await {
                Ok(answer) => {
                    self.0.end = None;
                    let ignored = shared.ignored_names.note(&request, &answer);
                    return Ok((Receipt::of(&answer, &ignored), Some(answer)));
                }
                Err(failure) if !failure.is_fault() => break,
                Err(failure) => failure,
            };
            // A node from before responses insists on an outcome.
            let end = self.0.end.as_mut().filter(|_| failure.is_invalid());
            if !end.is_some_and(|it| it.read_locally(self.0.charged.get())) {
                self.0.end = None;
                return Err(failure.into_error());
            }
        }
        Ok(pending)
    }

    fn release_request(&self) -> Option<ReleaseRequest> {
        let end = self.0.end.as_ref()?;
        let (id, sent_late) = match &self.0.right {
            Right::Granted { grant } => (grant.id, Some(lock(&grant.lateness).late_by())),
            Right::Resumed { id } => (*id, None),
            Right::Ungated { .. } | Right::Prepaid(_) => return None,
        };
        Some(ReleaseRequest {
            target: self.0.target.as_str().to_owned(),
            grant: Some(id),
            sent_late_us: sent_late.map_or(0, given_us),
            connection_failed: self.0.connection_failed,
            ..release_of(
                end.outcome.clone(),
                end.actual.clone(),
                end.response.clone(),
            )
        })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Right::Ungated { call, .. } = &self.0.right
            && let Some(end) = self.0.end.take()
        {
            end_ungated(&self.0.owner.shared, call, end);
        }
        let Some(request) = self.release_request() else {
            return;
        };
        let leaves_outcome = request.outcome() == CallOutcome::Unspecified;
        let end = self.0.end.as_mut().filter(|_| leaves_outcome);
        let has_plain = end.is_some_and(|it| it.read_locally(self.0.charged.get()));
        let plain = has_plain.then(|| self.release_request()).flatten();
        let (target, plain) = (self.0.target.clone(), plain.map(Box::new));
        let kind = BackgroundJobKind::Release { request, plain };
        self.0.owner.queue_job(target, kind, self.0.released);
    }
}
