//! The steps before an operation is submitted: authorize, normalize, check and route. Every request of a worker takes them
//! here, whichever way it came in.

use super::Handler;
use super::submission::{Metadata, Prepared, Submission};
use crate::access::Caller;
use crate::error::internal;
use crate::operation::normalize::{normalize, normalize_call};
use crate::operation::{Checked, Remarks, priority};
use crate::region::branch::Branches;
use crate::shards::Shards;
use crate::shards::error::not_leader;
use std::net::IpAddr;
use std::sync::{Arc, MutexGuard, PoisonError};
use weir_admission::limits::WINDOW_KNOB_MAX;
use weir_admission::{Operation, Principal, RegionName, ShardId, WorkerOperation};
use weir_proto::call::{Form, NameCache, NameField, Named, Request, Requested, UngatedCall};
use weir_proto::convert::needs::needs_rules;
use weir_proto::convert::session::unknown_operation;
use weir_proto::convert::{RequestContext, report};
use weir_proto::error::{Reason, WireError};
use weir_raft::host::Spawner;

/// Where an operation goes from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    /// To the log of its shard.
    Shard,
    /// To this node's branch, which answers it or asks the leader.
    Branch,
}

/// Who has sent a request to this node.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Worker {
        caller: &'a Caller,
        /// True if this node is the branch of the worker's region.
        has_branch: bool,
        /// True if the worker's connection can carry a wake.
        can_wake: bool,
    },
    /// A node that forwards for this caller.
    Forwarder(&'a Caller),
    /// A branch. It has authorized its workers, and also acts in their names long after they have gone.
    Branch,
}

/// The path for requests of one origin that arrive together.
pub(super) struct Path<'a> {
    handler: &'a Handler,
    origin: Origin<'a>,
}

impl<'a> Path<'a> {
    /// The path for a worker that says it is in `region`.
    pub(super) fn of_worker(
        handler: &'a Handler,
        caller: &'a Caller,
        region: Option<&RegionName>,
        can_wake: bool,
    ) -> Path<'a> {
        let has_branch = handler.branches.serves(region);
        let origin = Origin::Worker {
            caller,
            has_branch,
            can_wake,
        };
        Path { handler, origin }
    }

    pub(super) fn of_forwarder(handler: &'a Handler, caller: &'a Caller) -> Path<'a> {
        let origin = Origin::Forwarder(caller);
        Path { handler, origin }
    }

    pub(super) fn of_branch(handler: &'a Handler) -> Path<'a> {
        let origin = Origin::Branch;
        Path { handler, origin }
    }

    /// Prepares a request as its caller wrote it.
    pub(super) fn request(&self, mut request: Request) -> Result<Prepared, WireError> {
        self.authorize_and_normalize(&mut request)?;
        priority::fill_in_request(&self.handler.shards, &mut request)?;
        let (throttled, context) = (request.throttled_dimension(), self.context()?);
        let with_remaining = matches!(&request, Request::Admit(ask) if ask.with_remaining);
        let (operation, unparsed) = if let Request::Release(release) = request {
            release.check(&mut self.handler.names(), context)?
        } else if let Request::Report(call) = request {
            call.check(context)?
        } else {
            (request.check(&mut self.handler.names(), context)?, None)
        };
        let remarks = Remarks {
            throttled,
            address: self.address(),
            unparsed: unparsed.map(Arc::new),
            with_remaining,
        };
        self.finish(operation, remarks)
    }

    /// Prepares a request from a stream. Its decoder has already checked it if the first two steps would change nothing.
    pub(super) fn streamed(&self, requested: Requested) -> Result<Prepared, WireError> {
        match requested {
            Requested::Checked(mut ask) => {
                // The decoder has looked only at the target and the tenant.
                if let Origin::Worker { caller, .. } = self.origin
                    && let Err(error) = caller.confine_priority(&mut ask.priority)
                {
                    self.handler.count_denial(ask.target.as_str(), &error);
                    return Err(error);
                }
                self.finish(
                    Operation::Worker(WorkerOperation::Admit(ask)),
                    Remarks::default(),
                )
            }
            Requested::Unchecked(Some(request)) => self.request(*request),
            Requested::Unchecked(None) => Err(unknown_operation().into()),
        }
    }

    /// Prepares a report of several calls, which is valid only as a whole.
    pub(super) fn report(&self, mut calls: Vec<UngatedCall>) -> Result<Submission, WireError> {
        let shards = &self.handler.shards;
        for call in &mut calls {
            self.authorize_and_normalize(call)?;
            priority::fill_in(shards, &call.target, &mut call.priority, priority::lowest)?;
        }
        let calls = report::check(calls, self.context()?)?;
        let (first, _) = calls.first().ok_or_else(|| internal("no call"))?;
        let mut submission =
            Submission::with_capacity(shards.shard_of(&first.target), self.address(), calls.len());
        for (call, unparsed) in calls {
            let mut report = Operation::from(call);
            normalize_call(shards, &mut report)?;
            let metadata = unparsed.map(|it| Metadata::Unparsed(Arc::new(it)));
            submission.push(report, metadata.unwrap_or(Metadata::Nothing));
        }
        Ok(submission)
    }

    /// Prepares an operation that another node has checked.
    pub(super) fn checked(&self, checked: Checked) -> Result<Prepared, WireError> {
        let Checked {
            mut operation,
            remarks,
        } = checked;
        if let Operation::Worker(operation) = &mut operation {
            self.authorize_and_normalize(operation)?;
            if let Origin::Forwarder(caller) = self.origin {
                // The sender's copy of the access policy may be older, and name another owner.
                principal_of(operation).clone_from(caller.owner());
            }
        }
        let prepared = self.finish(operation, remarks)?;
        let group = self.handler.shards.replica(prepared.shard);
        // An operation that needs newer rules would make the other operations of its entry fail with it.
        if group.is_some_and(|it| !it.rules().includes(prepared.operation.rules_needed())) {
            return Err(WireError::new(
                Reason::RulesTooOld,
                "the shard does not lend yet",
            ));
        }
        Ok(prepared)
    }

    /// Where a prepared operation goes. What another node sends is never routed on, so no request can travel in a circle.
    pub(super) fn route(&self, operation: &Operation) -> Destination {
        match self.origin {
            Origin::Worker { has_branch, .. } if has_branch || Branches::must_serve(operation) => {
                Destination::Branch
            }
            Origin::Worker { .. } | Origin::Forwarder(_) | Origin::Branch => Destination::Shard,
        }
    }

    fn authorize_and_normalize<F: Form>(
        &self,
        request: &mut impl Named<F>,
    ) -> Result<(), WireError> {
        match self.origin {
            Origin::Worker { caller, .. } => {
                if let Err(error) = caller.confine_call::<F>(request) {
                    self.handler
                        .count_denial(request.names().target.text(), &error);
                    return Err(error);
                }
            }
            Origin::Forwarder(caller) => caller.confine_call::<F>(request)?,
            Origin::Branch => {}
        }
        normalize(&self.handler.shards, request)
    }

    /// Finds the shard and the metadata of a valid operation.
    #[inline(always)]
    fn finish(&self, mut operation: Operation, remarks: Remarks) -> Result<Prepared, WireError> {
        let shards = &self.handler.shards;
        // Another node may have left the priority open, and a caller may spell out the name that stands for that.
        priority::resolve(shards, &mut operation)?;
        normalize_call(shards, &mut operation)?;
        // A caller learns only from a late grant that this node is slow, and replacing that would make the node slower.
        if let Operation::Worker(WorkerOperation::Admit(ask)) = &mut operation
            && ask.answer_within > 0
        {
            let least = shards.overload().reply_window_min_us();
            ask.answer_within = ask.answer_within.max(least.min(WINDOW_KNOB_MAX));
        }
        let target = operation.target().ok_or_else(|| internal("no target"))?;
        let shard = shards.shard_of(target);
        if let Operation::Worker(WorkerOperation::Admit(ask)) = &operation
            && let Some(routing) = &ask.routing
        {
            require_routing(shards, shard, &operation)?;
            shards.warn_of_unknown_upstreams(&ask.target, &routing.upstreams);
        }
        Ok(Prepared {
            shard,
            address: remarks.address,
            metadata: Metadata::of(&operation, remarks),
            operation,
        })
    }

    /// The address of a worker that has sent its request itself.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self.origin {
            Origin::Worker { caller, .. } => caller.credential().address(),
            Origin::Forwarder(_) | Origin::Branch => None,
        }
    }

    /// What the check of a worker's request needs to know besides the request.
    fn context(&self) -> Result<RequestContext<'a>, WireError> {
        match self.origin {
            Origin::Worker {
                caller, can_wake, ..
            } => Ok(self.handler.check_context(caller, can_wake)),
            Origin::Forwarder(_) | Origin::Branch => Err(internal("nodes send checked operations")),
        }
    }
}

impl Handler {
    pub(super) fn check_context<'a>(
        &self,
        caller: &'a Caller,
        can_wake: bool,
    ) -> RequestContext<'a> {
        RequestContext {
            principal: caller.owner(),
            shards: self.shards.identity().shards,
            wakes: can_wake,
        }
    }

    pub(super) fn names(&self) -> MutexGuard<'_, NameCache> {
        let own = &self.names[Spawner::client_thread_number() % self.names.len()];
        own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Refuses a routed ask unless its shard's rules can decide it. In the batcher it would fail its whole entry, with the operations
/// of other callers.
#[inline(never)]
fn require_routing(shards: &Shards, shard: ShardId, ask: &Operation) -> Result<(), WireError> {
    let (groups, replica) = (shards.groups(), shards.replica(shard));
    if replica.is_some_and(|it| it.rules().routes_calls()) {
        return Ok(());
    }
    let knows_level = groups.is_founded() && !groups.catalog().is_behind();
    if knows_level && !groups.feature_level().rules().routes_calls() {
        let needs = needs_rules(ask);
        let message =
            format!("{needs}: once every node runs the new program, run `weir ctl upgrade`");
        return Err(WireError::new(Reason::RulesTooOld, message));
    }
    // Without a replica, this node leaves the check to the leader. With one, the switch of the rules has yet to arrive here.
    replica.map_or(Ok(()), |it| Err(not_leader(it.route().leader, shards)))
}

fn principal_of(operation: &mut WorkerOperation) -> &mut Principal {
    match operation {
        WorkerOperation::Admit(ask) => &mut ask.principal,
        WorkerOperation::Release(release) => &mut release.principal,
        WorkerOperation::Cancel(ask) | WorkerOperation::Unwake(ask) => &mut ask.principal,
        WorkerOperation::Extend(extend) => &mut extend.principal,
        WorkerOperation::Report(call) => &mut call.principal,
    }
}
