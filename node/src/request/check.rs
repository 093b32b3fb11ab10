//! Turns requests into operations, with every check that needs no decision.

use super::Handler;
use super::error::internal;
use super::normalize::normalize;
use super::priority;
use crate::access::Caller;
use crate::request::shards::Shards;
use crate::request::wakes::ask_name;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tonic::Status;
use weir_admission::{AskName, DimensionName, Operation, ShardId, WorkerOperation};
use weir_proto::convert::session::{NameCache, read_operation};
use weir_proto::convert::{self, RequestContext};
use weir_proto::error::WireError;
use weir_proto::frame::{self, Encoded, RequestReader, Requested, unparsable};
use weir_proto::v1 as wire;
use weir_proto::v1::session_operation::Operation as AnyRequest;

/// What the desk needs to know of an operation, beyond what returns from the log.
pub(super) enum Metadata {
    Nothing,
    /// An ask whose caller wants to be woken. If that caller leaves early, the ask never returns.
    Wake(Box<AskName>),
    /// A release after a 429 in which the provider named this dimension. Only metrics use it.
    Throttled(DimensionName),
}

/// Valid operations of one shard, for one log entry.
pub(crate) struct Submission {
    pub(super) shard: ShardId,
    pub(super) operations: Vec<Operation>,
    /// One for each operation.
    pub(super) notes: Vec<Metadata>,
}

impl Submission {
    pub(super) fn with_capacity(shard: ShardId, operations: usize) -> Submission {
        Submission {
            shard,
            operations: Vec::with_capacity(operations),
            notes: Vec::with_capacity(operations),
        }
    }

    pub(super) fn push(&mut self, operation: Operation, note: Metadata) {
        self.operations.push(operation);
        self.notes.push(note);
    }
}

/// Checks requests of one caller that arrive together.
pub(crate) struct Checker<'a> {
    shards: &'a Shards,
    caller: &'a Caller,
    context: RequestContext<'a>,
    names: &'a Mutex<NameCache>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(handler: &'a Handler, caller: &'a Caller) -> Self {
        let shards = &handler.shards;
        let context = RequestContext {
            principal: caller.owner(),
            shards: shards.identity().shards,
            wakes: false,
        };
        Checker {
            shards,
            caller,
            context,
            names: &handler.names,
        }
    }

    /// Allows asks that want to be woken.
    pub(super) fn with_wakes(mut self) -> Self {
        self.context.wakes = true;
        self
    }

    /// Decodes a message of a session, and checks the asks in it that need neither confining nor respelling.
    pub(super) fn read(
        &self,
        message: &Encoded<wire::SessionRequest>,
    ) -> Result<Option<frame::Request>, Status> {
        let mut reader = RequestReader {
            names: &mut self.names(),
            context: self.context,
            allows: &|target, tenant| self.caller.allows(target, tenant),
        };
        reader.read(message).map_err(unparsable)
    }

    /// Checks what [`Checker::read`] has left unchecked.
    pub(super) fn requested(
        &self,
        requested: Requested,
    ) -> Result<(ShardId, Operation, Metadata), WireError> {
        match requested {
            Requested::Checked(ask) => {
                self.place(Operation::Worker(WorkerOperation::Admit(ask)), None)
            }
            Requested::Unchecked(request) => self.operation(request.map(|it| *it)),
        }
    }

    /// Checks a request for one operation; `None` stands for a kind that this node does not know.
    pub(super) fn operation(
        &self,
        mut request: Option<AnyRequest>,
    ) -> Result<(ShardId, Operation, Metadata), WireError> {
        if let Some(request) = &mut request {
            self.caller.confine(request)?;
            normalize(self.shards, request)?;
            priority::fill_in_request(self.shards, request)?;
        }
        let dimension = match &request {
            Some(AnyRequest::Release(release)) => convert::release::throttled_dimension(release),
            Some(_) | None => None,
        };
        let operation = read_operation(&mut self.names(), request, self.context)?;
        self.place(operation, dimension)
    }

    fn names(&self) -> MutexGuard<'a, NameCache> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The shard and the note of a valid operation.
    fn place(
        &self,
        mut operation: Operation,
        throttled: Option<DimensionName>,
    ) -> Result<(ShardId, Operation, Metadata), WireError> {
        // A caller may spell out the name that stands for no priority.
        priority::resolve(self.shards, &mut operation)?;
        let note = match (&operation, throttled) {
            (Operation::Worker(WorkerOperation::Admit(ask)), _) if ask.wake => {
                Metadata::Wake(Box::new(ask_name(ask)))
            }
            (_, dimension) => dimension.map_or(Metadata::Nothing, Metadata::Throttled),
        };
        let target = operation.target().ok_or_else(|| internal("no target"))?;
        Ok((self.shards.shard_of(target), operation, note))
    }

    /// Checks a report of several calls, which is valid only as a whole.
    pub(super) fn report(&self, mut request: wire::ReportRequest) -> Result<Submission, WireError> {
        for call in &mut request.calls {
            self.caller.confine(call)?;
            normalize(self.shards, call)?;
            priority::fill_in(
                self.shards,
                &call.target,
                &mut call.priority,
                priority::lowest,
            )?;
        }
        let calls = convert::report::read(request, self.context)?;
        let first = calls.first().ok_or_else(|| internal("no call"))?;
        let mut submission =
            Submission::with_capacity(self.shards.shard_of(&first.target), calls.len());
        for call in calls {
            submission.push(Operation::from(call), Metadata::Nothing);
        }
        Ok(submission)
    }
}
