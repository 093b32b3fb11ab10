//! Everything between a worker's decoded request and its answer, whichever of the [doors](crate::frontend) it came through.
//!
//! 1. [`check`] turns requests into operations, and finds their shard.
//! 2. [`Handler::submit`] hands them to that shard's batcher, which returns them with their outcomes.
//! 3. [`conclude`] counts the outcomes, notes who waits to be woken, and makes the answers.
//!
//! [`Handler::perform`] takes one request through these steps, a [`Pipeline`] many at a time. What workers of this node's
//! region send goes to its branch after the first: see [`regions`].

pub mod batch;
mod check;
pub(crate) mod choices;
mod conclude;
pub(crate) mod error;
mod kinds;
pub(crate) mod normalize;
mod pipeline;
pub(crate) mod priority;
mod regions;
pub mod shards;
pub mod wakes;

pub(crate) use self::conclude::{Answered, answer};
pub(crate) use self::kinds::Request;
pub(crate) use self::pipeline::Pipeline;

use self::check::{Checker, Metadata, Submission};
use self::error::wire_error;
use crate::access::Caller;
use crate::region::branch::Branches;
use crate::request::batch::{Accepted, SubmitError};
use crate::request::shards::Shards;
use crate::request::wakes::Wakes;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::spans;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;
use tracing::Span;
use weir_admission::{Operation, RegionName, ShardId};
use weir_proto::convert::session::NameCache;
use weir_proto::error::WireError;

/// The desk of one node.
pub(crate) struct Handler {
    shards: Shards,
    metrics: Metrics,
    wakes: Wakes,
    branches: Arc<Branches>,
    /// Shared by all callers, since many send one operation at a time.
    names: Mutex<NameCache>,
}

/// What stays at the desk while an order is decided.
struct Pending {
    shard: ShardId,
    arrived: Instant,
    /// One for each operation.
    notes: Vec<Metadata>,
}

impl Handler {
    /// Serves `shards` and records `metrics`. Decisions update the waiters in `wakes`.
    pub(crate) fn new(
        shards: &Shards,
        metrics: &Metrics,
        wakes: &Wakes,
        branches: &Arc<Branches>,
    ) -> Handler {
        Handler {
            shards: shards.clone(),
            metrics: metrics.clone(),
            wakes: wakes.clone(),
            branches: branches.clone(),
            names: Mutex::default(),
        }
    }

    /// Performs the operations of a request, in one log entry, and responds with their outcomes.
    ///
    /// Operations that are not proposed by `deadline` never will be. Neither will an ask if the future is dropped first.
    ///
    /// # Errors
    /// The request is invalid or forbidden, its shard cannot decide it here and now, or the rules refuse it. Errors are counted.
    pub(crate) async fn perform<R: Request>(
        &self,
        caller: &Caller,
        region: Option<&RegionName>,
        request: R,
        deadline: Option<Instant>,
    ) -> Result<R::Response, WireError> {
        let performed = async {
            let arrived = Instant::now();
            let submission = request.check(&Checker::new(self, caller))?;
            if let Some(target) = submission.operations.first().and_then(Operation::target) {
                spans::about(target, submission.shard);
            }
            if self.branches.serves(region)
                || submission.operations.iter().any(Branches::must_serve)
            {
                return R::respond(self.hand_to_branch(submission, deadline).await.into_iter());
            }
            let (pending, accepted) = self.submit(submission, arrived, deadline)?;
            let decided = accepted.await.map_err(|error| self.failure(error))?;
            let _answer = spans::answer(&Span::current()).entered();
            R::respond(self.conclude(pending, decided, None, None))
        };
        performed
            .await
            .map_err(|error| choices::list_targets(&self.shards, caller, error))
            .inspect_err(|error| self.count_refusal(error))
    }

    /// Submits an order. If the shard's queue is full, asks are refused, while operations that free capacity wait for
    /// room, even if their caller leaves meanwhile.
    fn submit(
        &self,
        submission: Submission,
        arrived: Instant,
        deadline: Option<Instant>,
    ) -> Result<(Pending, Accepted), WireError> {
        let accepted = self
            .shards
            .accept(submission.shard, submission.operations, deadline);
        let pending = Pending {
            shard: submission.shard,
            arrived,
            notes: submission.notes,
        };
        Ok((pending, accepted.map_err(|error| self.failure(error))?))
    }

    fn failure(&self, error: SubmitError) -> WireError {
        wire_error(error, &self.shards)
    }

    fn count_refusal(&self, error: &WireError) {
        self.metrics.refused(error.reason.as_str());
    }
}
