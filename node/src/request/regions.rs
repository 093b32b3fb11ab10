//! The desk's two parts in a fleet of many regions: it hands its own region's requests to the branch, and decides what
//! branches send home.

use super::check::{Metadata, Submission};
use super::normalize::normalize_checked;
use super::{Answered, Handler, priority};
use crate::region::branch::Branches;
use crate::region::branch::message::{Checked, write_answer};
use crate::request::wakes::{Waiters, Waker, ask_name};
use futures::future::join_all;
use std::sync::Arc;
use tokio::time::Instant;
use weir_admission::{
    Operation, Outcome, RegionName, ShardId, SystemOperation, SystemOutcome, WorkerOperation,
    WorkerOutcome,
};
use weir_proto::convert::renew::write_response;
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::CheckedOperation;
use weir_proto::peer::v1::link_response::Response;

/// What a link is told.
type Reply = Result<Option<Response>, WireError>;

pub(super) fn checked(operation: Operation, note: Metadata) -> Checked {
    let throttled = match note {
        Metadata::Throttled(dimension) => Some(dimension),
        Metadata::Nothing | Metadata::Wake(_) => None,
    };
    Checked {
        operation,
        throttled,
    }
}

impl Handler {
    pub(crate) fn branches(&self) -> &Arc<Branches> {
        &self.branches
    }

    pub(crate) fn waiters(&self, waker: Arc<dyn Waker>) -> Waiters {
        self.wakes.session(waker)
    }

    /// The branch's answers to an order.
    pub(super) async fn hand_to_branch(
        &self,
        submission: Submission,
        deadline: Option<Instant>,
    ) -> Vec<Answered> {
        let requests = submission.operations.into_iter().zip(submission.notes);
        join_all(requests.map(|(it, note)| self.branches.serve(checked(it, note), deadline, None)))
            .await
    }

    /// Submits an operation of a branch at once, and resolves to its reply.
    pub(crate) fn decide_for_branch<'a>(
        &'a self,
        message: &CheckedOperation,
        region: Option<&'a RegionName>,
        waiters: &'a Waiters,
    ) -> impl Future<Output = Reply> + use<'a> {
        let submitted = Checked::read(message).and_then(|mut request| {
            normalize_checked(&self.shards, &mut request.operation)?;
            priority::resolve(&self.shards, &mut request.operation)?;
            let mut submission =
                Submission::with_capacity(self.shards.shard_of(request.target()?), 1);
            // It would take the other operations of its entry with it.
            let group = self.shards.replica(submission.shard);
            if group.is_some_and(|it| it.rules() < request.operation.rules_needed()) {
                return Err(WireError::new(
                    Reason::RulesTooOld,
                    "the shard does not lend yet",
                ));
            }
            let note = match (&request.operation, request.throttled) {
                (Operation::Worker(WorkerOperation::Admit(ask)), _) if ask.wake => {
                    Metadata::Wake(Box::new(ask_name(ask)))
                }
                (_, dimension) => dimension.map_or(Metadata::Nothing, Metadata::Throttled),
            };
            submission.push(request.operation, note);
            self.submit(submission, Instant::now(), None)
        });
        async move {
            let (pending, accepted) = submitted?;
            let decided = accepted.await.map_err(|error| self.failure(error))?;
            match decided.as_slice() {
                [(_, Outcome::System(SystemOutcome::Renew(outcome)))] => {
                    Ok(Some(Response::Renew(write_response(outcome))))
                }
                [(_, Outcome::Worker(WorkerOutcome::Unwoken))] => Ok(None),
                [(Operation::System(SystemOperation::Renew(renew)), Outcome::Refused(refusal))] => {
                    Err(WireError::from_refusal(
                        refusal.clone(),
                        &renew.target,
                        "holds",
                    ))
                }
                _ => {
                    let answer = self
                        .conclude(pending, decided, region, Some(waiters))
                        .next();
                    Ok(answer.map(write_answer).map(Response::Answer))
                }
            }
        }
    }

    /// The index after the last applied entry of a shard that this node leads. Linearizable.
    pub(crate) async fn position(&self, shard: ShardId) -> Reply {
        let read = self.shards.read(shard, |_| ()).await;
        read.map_err(|error| self.failure(error))?;
        let group = self.shards.groups().group(shard);
        Ok(group.map(|group| Response::Position(group.positions().applied_index + 1)))
    }
}
