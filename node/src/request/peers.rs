//! Decides what other nodes send to the leader: the operations of branches, and forwarded requests.

use super::path::Path;
use super::submission::Submission;
use super::{Context, Handler, Routing};
use crate::access::Credential;
use crate::error::{internal, malformed};
use crate::operation::{Answered, Checked};
use crate::overload::Source;
use crate::wakes::{Waiters, Waker};
use std::sync::Arc;
use tokio::time::Instant;
use weir_admission::{
    Operation, Outcome, RegionName, RenewOutcome, ShardId, SystemOperation, SystemOutcome,
    WorkerOutcome,
};
use weir_proto::call::Answer;
use weir_proto::error::WireError;

/// What the leader tells a branch about an operation.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all answers are of the large kind"
)]
pub(crate) enum BranchReply {
    /// The answer to an operation that a worker may send.
    Answer(Answer),
    /// The answer to the extension of a loan.
    Loan(RenewOutcome),
    /// The operation was applied, and there is no more to say.
    Applied,
}

impl Handler {
    /// Registers a branch's link, so that its deferred calls are woken through `waker`.
    pub(crate) fn waiters(&self, waker: Arc<dyn Waker>) -> Waiters {
        self.wakes.session(waker)
    }

    /// Registers a link on which a node forwards the requests of many callers, so that its deferred calls are woken
    /// through `waker`.
    pub(crate) fn shared_waiters(&self, waker: Arc<dyn Waker>) -> Waiters {
        self.wakes.shared_session(waker)
    }

    /// Submits an operation of the branch of `region` at once, which keeps the order of its link, and resolves to the reply.
    pub(crate) fn decide_for_branch<'a>(
        &'a self,
        checked: Checked,
        region: Option<&'a RegionName>,
        waiters: &'a Waiters,
    ) -> impl Future<Output = Result<BranchReply, WireError>> + use<'a> {
        let prepared = Path::of_branch(self).checked(checked);
        let submitted = prepared.and_then(|prepared| {
            let (submission, now) = (Submission::from(prepared), Instant::now());
            let in_flight = self.let_in(Source::Node, &submission, now)?;
            Ok((self.submit(submission, now, None)?, in_flight))
        });
        async move {
            let ((pending, accepted), _in_flight) = submitted?;
            let decided = accepted
                .await
                .map_err(|error| self.failure(pending.shard, error))?;
            match decided.as_slice() {
                [(_, Outcome::System(SystemOutcome::Renew(outcome)))] => {
                    Ok(BranchReply::Loan(outcome.clone()))
                }
                [(_, Outcome::Worker(WorkerOutcome::Unwoken))] => Ok(BranchReply::Applied),
                [(Operation::System(SystemOperation::Renew(renew)), Outcome::Refused(refusal))] => {
                    Err(WireError::from_refusal(
                        refusal.clone(),
                        &renew.target,
                        "holds",
                    ))
                }
                _ => {
                    let mut answers = self.conclude(pending, decided, region, Some(waiters));
                    answers
                        .next()
                        .map_or(Ok(BranchReply::Applied), |it| it.map(BranchReply::Answer))
                }
            }
        }
    }

    /// Decides a request that another node forwards, as if its caller had presented `credential` here. Errors are left for
    /// that node to count. If it `passes_on`, the request goes to the leader in case that is another node.
    pub(crate) async fn decide_forwarded(
        &self,
        credential: Credential,
        operations: Vec<Checked>,
        deadline: Option<Instant>,
        waiters: &Waiters,
        passes_on: bool,
    ) -> Result<Vec<Answered>, WireError> {
        let arrived = Instant::now();
        // The sender's timeout began while the request still waited to be read.
        let lag = self.shards.overload().lag();
        let deadline = deadline.map(|at| at.checked_sub(lag).unwrap_or(arrived));
        let caller = self
            .shards
            .access()
            .authenticate(credential, deadline)
            .await?;
        let path = Path::of_forwarder(self, &caller);
        let mut prepared = operations.into_iter().map(|it| path.checked(it));
        let first = prepared.next().ok_or_else(|| internal("no operation"))?;
        let mut submission = Submission::from(first?);
        for next in prepared {
            let next = next?;
            if next.shard != submission.shard {
                return Err(malformed("operations", "must be of one shard".into()));
            }
            submission.push(next.operation, next.metadata);
        }
        let _in_flight = self.let_in(Source::Node, &submission, arrived)?;
        if passes_on && let Some(leader) = self.other_leader(submission.shard) {
            let context = Context {
                deadline,
                ..Context::new(caller, Routing::Forward)
            };
            return Box::pin(self.pass_on(leader, &context, submission)).await;
        }
        self.decide(submission, arrived, deadline, waiters).await
    }

    /// The index after the last applied entry of a shard that this node leads. Linearizable.
    pub(crate) async fn position(&self, shard: ShardId) -> Result<Option<u64>, WireError> {
        let read = self.shards.read(shard, |_| ()).await;
        read.map_err(|error| self.failure(shard, error))?;
        let group = self.shards.groups().group(shard);
        Ok(group.map(|group| group.positions().applied_index + 1))
    }
}
