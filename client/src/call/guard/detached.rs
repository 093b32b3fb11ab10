//! Grants that were taken out of their guards, and are ended elsewhere.

use super::heartbeat;
use super::release::{collected, release_of, sendable};
use super::{Guard, Outcome, Receipt, ResponseReceipt, Right, Settlement};
use crate::call::handle::Named;
use crate::call::{check_amounts, target_name};
use crate::clock::{micros, since_epoch};
use crate::limits::{HEARTBEAT_EVERY_MIN, RETRY_MAX};
use crate::provider::Response;
use crate::shared::Destination;
use crate::transport::failure::Failure;
use crate::{Client, Error, Grant, Handle};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_admission::limits::BOOKING_MEMORY;
use weir_proto::response::counts_tokens;
use weir_proto::v1::{self, ExtendRequest, ReleaseRequest, ReportRequest, ReportStatus};

impl Client {
    /// Settles a grant that was detached from its guard ([`Guard::detach`]), perhaps in another process.
    /// Retried for up to ten seconds; safe to repeat.
    pub async fn settle<N: Into<String>>(
        &self,
        target: &str,
        grant: Grant,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Settlement, Error> {
        let receipt = self.settle_with_receipt(target, grant, outcome, actual);
        Ok(receipt.await?.settlement)
    }

    /// Like [`Client::settle`], and also returns the call's price.
    ///
    /// # Errors
    /// [`Error::Invalid`] for malformed arguments, and [`Error::Unavailable`] after ten seconds without an answer.
    pub async fn settle_with_receipt<N: Into<String>>(
        &self,
        target: &str,
        grant: Grant,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Receipt, Error> {
        let settled = self.settle_handle(target, grant.into(), outcome, actual);
        settled.await
    }

    /// Like [`Client::settle_with_receipt`], for a call that may have been ungated. Such a call's receipt has no price.
    ///
    /// # Errors
    /// The same as [`Client::settle_with_receipt`].
    pub async fn settle_handle<N: Into<String>>(
        &self,
        target: &str,
        handle: Handle,
        outcome: Outcome,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<Receipt, Error> {
        let request = checked_release(outcome, collected(actual), None)?;
        Ok(self.send_end(target, handle, request).await?.0)
    }

    /// Like [`Client::settle`], with the provider's response. Within 48 hours, it also corrects the estimate of a call that has
    /// started a batch or other background work, or whose grant has expired. It takes a [`Handle`] or a [`Grant`].
    ///
    /// ```no_run
    /// # async fn run(client: weir_client::Client, stored: &str, usage: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// use weir_client::provider::Response;
    ///
    /// let ended = Response::of_usage(usage).service_tier("batch");
    /// let handle: weir_client::Handle = stored.parse()?;
    /// client.settle_response("llm", handle, ended, [("", 0); 0]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as [`Client::settle_with_receipt`].
    pub async fn settle_response<N: Into<String>>(
        &self,
        target: &str,
        handle: impl Into<Handle>,
        response: Response,
        actual: impl IntoIterator<Item = (N, u64)>,
    ) -> Result<ResponseReceipt, Error> {
        let needs_billing = response.needs_billing();
        let (response, outcome, checked) = sendable(response, &self.owner.shared);
        checked?;
        let unread = ResponseReceipt::unread(&response, &outcome);
        let request = checked_release(outcome, collected(actual), Some(Box::new(response)))?;
        let (receipt, answer) = self.send_end(target, handle.into(), request).await?;
        if needs_billing {
            // A new client has learned the feature level only now.
            self.owner.shared.warn_if_before_billing();
        }
        Ok(unread.read(receipt, answer.as_ref()))
    }

    /// Like [`Guard::connection_failed`], for a call that has left its guard. It takes a [`Handle`] or a [`Grant`].
    ///
    /// # Errors
    /// The same as [`Client::settle_with_receipt`].
    pub async fn connection_failed(
        &self,
        target: &str,
        handle: impl Into<Handle>,
    ) -> Result<Settlement, Error> {
        let handle: Handle = handle.into();
        let mut request = release_of(Outcome::NotSent, BTreeMap::new(), None);
        request.connection_failed = handle.upstream().is_some() || self.owner.shared.bills_calls();
        Ok(self.send_end(target, handle, request).await?.0.settlement)
    }

    /// Sends a release that names no call yet, or for an ungated call the report that stands for it.
    async fn send_end(
        &self,
        target: &str,
        handle: Handle,
        mut request: ReleaseRequest,
    ) -> Result<(Receipt, Option<v1::ReleaseResponse>), Error> {
        let target = target_name(target)?;
        request.target = target.as_str().to_owned();
        match handle.0 {
            Named::Granted(grant) => request.grant = Some(grant.into()),
            Named::Ungated { call, sent_at, .. } => {
                let age = since_epoch().saturating_sub(sent_at);
                let reported = Box::pin(self.report_end(target, *call, age, request));
                return Ok((reported.await?, None));
            }
        }
        let shared = &self.owner.shared;
        let answer = shared.deliver(&target, &request).await?;
        let ignored = shared.ignored_names.note(&request, &answer);
        Ok((Receipt::of(&answer, &ignored), Some(answer)))
    }

    /// Reports that an ungated call, which was sent `age` ago, has ended as `end` says.
    async fn report_end(
        &self,
        target: TargetName,
        mut call: v1::UngatedCall,
        age: Duration,
        end: ReleaseRequest,
    ) -> Result<Receipt, Error> {
        if call.target != target.as_str() {
            let message = format!("target must be that of the call, {:?}", call.target);
            return Err(Error::invalid(message));
        }
        let shared = &self.owner.shared;
        // A cluster that has forgotten the call's first report would charge it again.
        if age.saturating_add(RETRY_MAX) >= Duration::from_micros(BOOKING_MEMORY) {
            return Ok(Receipt::without_price(Settlement::Expired));
        }
        let until = Instant::now() + RETRY_MAX;
        if !shared.bills_calls() {
            self.learn_routes().await?;
        }
        if !shared.bills_calls() {
            return Ok(Receipt::without_price(Settlement::Already));
        }
        call.age_us = micros(age);
        (call.outcome, call.actual, call.response) = (end.outcome, end.actual, end.response);
        if let Some(response) = &mut call.response {
            response.headers.retain(|name, _| counts_tokens(name));
        }
        let request = ReportRequest { calls: vec![call] };
        let (leader, timeout) = (Destination::Target(target), shared.options.try_timeout);
        let sent = shared.deliver_on(&leader, &request, timeout, until, false);
        let answer = sent.await.map_err(Failure::into_error)?;
        let ignored = shared.ignored_names.note_report(&request, &answer);
        let settlement = match answer.statuses().next() {
            Some(ReportStatus::Charged | ReportStatus::Settled) => Settlement::Applied,
            Some(ReportStatus::Already) => Settlement::Already,
            Some(ReportStatus::Dropped | ReportStatus::Unspecified) | None => Settlement::Unknown,
        };
        Ok(Receipt::without_price(settlement).with_doubts(None, &ignored))
    }

    /// Puts a detached grant ([`Guard::detach`]) into a guard again, perhaps in another process, while its call runs.
    ///
    /// The guard sends a heartbeat at once and then every [`HEARTBEAT_EVERY_MIN`], which
    /// suits any TTL. If the call's slots were freed in between, it takes them again. The guard is settled or dropped like any
    /// other, but is no permission to send: it is never [current](Guard::is_current), and does not know its
    /// [charge](Guard::charged).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the target's name is malformed.
    pub fn resume(&self, target: &str, grant: Grant) -> Result<Guard, Error> {
        let target = target_name(target)?;
        let id = v1::Grant::from(grant);
        let (request, shared) = (extend_request(&target, id), &self.owner.shared);
        let (every, request) = (HEARTBEAT_EVERY_MIN, move || request.clone());
        let heartbeats = heartbeat::start(shared, target.clone(), Duration::ZERO, every, request);
        let mut guard = Guard::new(self.owner.clone(), target, Right::Resumed(id));
        guard.0.heartbeats = Some(heartbeats);
        Ok(guard.bound_for(grant.upstream().map(Box::from), None))
    }
}

/// Like [`release_of`], but it refuses what is invalid.
fn checked_release(
    mut outcome: Outcome,
    actual: BTreeMap<String, u64>,
    response: Option<Box<v1::ProviderResponse>>,
) -> Result<ReleaseRequest, Error> {
    check_amounts("actual", &actual)?;
    outcome.check()?;
    Ok(release_of(outcome, actual, response))
}

/// The request that extends a detached grant. It has no `sent_late_us`, since only the process that was granted a call
/// knows how late it was sent.
pub(super) fn extend_request(target: &TargetName, grant: v1::Grant) -> ExtendRequest {
    ExtendRequest {
        target: target.as_str().to_owned(),
        grant: Some(grant),
        sent_late_us: 0,
    }
}
