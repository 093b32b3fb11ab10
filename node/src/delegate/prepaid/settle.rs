//! Releases and extensions of prepaid calls. They may come to any node, but only the one that started a call has its grant's sums.
//!
//! If that node does not answer, or has restarted, the call is unknown and keeps its estimate. Its caller would try again in vain.

use super::{Prepaid, Started};
use crate::access::Caller;
use crate::delegate::seal::{PrepaidCall, check_owner};
use crate::delegate::{Delegate, lock};
use crate::limits::ASK_WITHIN;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use weir_admission::{CallOutcome, ExtendOutcome, ReleaseOutcome};
use weir_client::Outcome;
use weir_client::prepaid::{End, Used};
use weir_proto::call::{Answer, Ending, Extend, ProviderResponse, Receipt, Release};
use weir_proto::error::WireError;
use weir_proto::peer::v1::SettleCallRequest;
use weir_proto::v1;
use weir_raft::NodeId;

impl Started {
    /// Adds the call to its grant's sums. After a provider's error, returns the task that reports it.
    pub(super) fn end(self, end: End, by: Option<&Caller>) -> Option<JoinHandle<Option<()>>> {
        let worker = self.hot_key.worker()?;
        worker.delegate.metrics.prepaid.running.dec();
        let mut state = self.hot_key.lock();
        // While access control is turned on or off, that may be another owner than the grant's.
        if let Some(caller) = by.filter(|it| it.owner() == state.caller.owner()) {
            state.caller.clone_from(caller);
        }
        let step = state.cache.end(self.permit, end, || worker.prepaid.now())?;
        Some(worker.send(step, &mut state))
    }
}

impl Delegate {
    /// Ends a call. `release` has its target.
    pub(in crate::delegate) async fn release_prepaid(
        &self,
        caller: &Caller,
        call: PrepaidCall,
        mut release: Release,
    ) -> Result<Receipt, WireError> {
        caller.confine(&mut release)?;
        check_owner(&call.owner, caller)?;
        release.grant = call.grant.map(Into::into);
        if let Some(prepaid) = self.holder_of(&call) {
            return (self.release_here(prepaid, call.number, release, Some(caller))).await;
        }
        let message = message_of(&release, call.grant);
        let (_, meaning) = self.handler.vet_release(caller, release)?;
        let mut receipt = match self.pass_on(&call, Some(message)).await? {
            Some(Answer::Release(receipt)) => receipt,
            _ => ReleaseOutcome::Unknown.into(),
        };
        receipt.meaning = receipt.meaning.or(meaning);
        Ok(receipt)
    }

    /// Keeps a call from expiring. Its node keeps the grant alive.
    pub(in crate::delegate) async fn extend_prepaid(
        &self,
        caller: &Caller,
        call: PrepaidCall,
        mut extend: Extend,
    ) -> Result<ExtendOutcome, WireError> {
        caller.confine(&mut extend)?;
        check_owner(&call.owner, caller)?;
        if let Some(prepaid) = self.holder_of(&call) {
            return Ok(lock(&prepaid.running).extend(call.number, prepaid.now()));
        }
        Ok(match self.pass_on(&call, None).await? {
            Some(Answer::Extend(outcome)) => outcome,
            _ => ExtendOutcome::Unknown,
        })
    }

    /// Applies what another node has checked and passed on.
    pub(crate) async fn settle_passed_on(
        &self,
        request: SettleCallRequest,
    ) -> Result<Answer, WireError> {
        let prepaid = self.prepaid.as_ref().filter(|it| it.run == request.run);
        Ok(match (prepaid, request.release) {
            (None, None) => Answer::Extend(ExtendOutcome::Unknown),
            (None, Some(_)) => Answer::Release(ReleaseOutcome::Unknown.into()),
            (Some(it), None) => Answer::Extend(lock(&it.running).extend(request.call, it.now())),
            (Some(it), Some(release)) => {
                let released = self.release_here(it, request.call, release.into(), None);
                Answer::Release(released.await?)
            }
        })
    }

    /// The state of prepaid calls, if this run of this node has started the call.
    fn holder_of(&self, call: &PrepaidCall) -> Option<&Prepaid> {
        let is_here = call.node == self.shards.identity().node.0;
        (self.prepaid.as_deref()).filter(|it| is_here && it.run == call.run)
    }

    /// Passes a request about a prepaid call on to the node that started it. Returns `None` if that node gives no
    /// answer.
    async fn pass_on(
        &self,
        call: &PrepaidCall,
        release: Option<v1::ReleaseRequest>,
    ) -> Result<Option<Answer>, WireError> {
        let node = NodeId(call.node);
        if node == self.shards.identity().node {
            return Ok(None);
        }
        self.metrics.prepaid.passed_on.inc();
        let request = SettleCallRequest {
            sender: None,
            run: call.run,
            call: call.number,
            release,
        };
        let settled = self.handler.branches().peers().settle_call(node, request);
        Box::pin(settled).await.transpose()
    }

    /// `by` is `None` if the release was passed on.
    async fn release_here(
        &self,
        prepaid: &Prepaid,
        number: u64,
        release: Release,
        by: Option<&Caller>,
    ) -> Result<Receipt, WireError> {
        let hot_key = (lock(&prepaid.running).get(number)).map(|it| it.hot_key.clone());
        let caller = match (by, &hot_key) {
            (Some(caller), _) => caller.clone(),
            (None, Ok(hot_key)) => hot_key.lock().caller.clone(),
            (None, Err(outcome)) => return Ok((*outcome).into()),
        };
        let setting = hot_key.ok().and_then(|it| it.lock().setting.clone());
        let mut response = release.response.as_deref().map(response_of);
        let named = Some(release.throttled_dimension.clone()).filter(|it| !it.is_empty());
        let (release, meaning) =
            (self.handler).vet_release_in(setting.as_deref(), &caller, release)?;
        if let Some((response, parsed)) = response.as_mut().zip(release.response.as_deref()) {
            // Only the parser sees that a stream has broken off, after which its usage is too low.
            response.partial |= parsed.is_partial;
        }
        let taken = lock(&prepaid.running).take(number);
        let mut receipt = Receipt::from(ReleaseOutcome::Applied);
        receipt.meaning = meaning;
        match taken {
            Err(outcome) => receipt.outcome = outcome,
            Ok(call) => {
                let used = release
                    .actual
                    .iter()
                    .map(|(it, units)| (it.as_str(), units));
                let mut used = Used::new(&call.hot_key.key, used);
                if let Some(parsed) = &release.response {
                    for (dimension, _) in release.actual.iter() {
                        let counted = parsed.counted.get(dimension);
                        used.count_for_provider(dimension.as_str(), counted);
                    }
                }
                let end = End {
                    outcome: outcome_of(release.outcome, named),
                    used,
                    response: response.map(Box::new),
                };
                if let Some(reported) = call.end(end, by) {
                    // So that the caller's next call finds the target on hold.
                    let _goes_on = timeout(ASK_WITHIN, reported).await;
                }
            }
        }
        Ok(receipt)
    }
}

fn outcome_of(outcome: CallOutcome, dimension: Option<String>) -> Outcome {
    match outcome {
        CallOutcome::Ok => Outcome::Ok,
        CallOutcome::Failed => Outcome::Failed,
        CallOutcome::NotSent => Outcome::NotSent,
        CallOutcome::Throttled { retry_after } => Outcome::Throttled {
            retry_after: Duration::from_micros(retry_after),
            dimension,
        },
    }
}

/// Within the bounds of a response, since it may be kept as its grant's sample.
fn response_of(response: &ProviderResponse) -> v1::ProviderResponse {
    let mut message = v1::ProviderResponse {
        status: response.status,
        headers_after_us: response.headers_after_us,
        headers: response.headers.clone(),
        error: response.error.clone(),
        usage: response.usage.clone(),
        partial: response.partial,
    };
    message.trim();
    message
}

fn message_of(release: &Release, grant: Option<v1::Grant>) -> v1::ReleaseRequest {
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
        ..v1::ReleaseRequest::default()
    }
}
