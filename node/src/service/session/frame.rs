//! Splits a frame into submissions, and converts their outcomes into answers.

use super::Context;
use crate::batch::{Answer as BatchAnswer, Completion, Refused, SubmitError, frees_capacity};
use crate::limits::RETRY_HINT_MIN;
use crate::metrics::LastDecisions;
use crate::service::respell::respell;
use crate::service::wire_error;
use crate::wakes::{Line, TicketRef, Waiters, Wakes, ask_name};
use futures::future::{BoxFuture, Either};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::{
    AdmitOutcome, AskName, CallOutcome, DimensionName, Operation, Outcome, Principal, PriorityName,
    ReleaseOutcome, ShardId, TargetName,
};
use weir_proto::convert::session::{Kind, NameCache, answer, read_operation};
use weir_proto::convert::{self, Caller};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_proto::v1::session_answer::Answer;

/// What is remembered of an operation until its outcome is known.
#[derive(Debug)]
pub(super) struct Asked {
    sequence: u64,
    target: TargetName,
    what: What,
}

#[derive(Debug)]
enum What {
    Admit {
        priority: PriorityName,
        /// True if nothing was charged or queued: such asks are no decisions.
        dry_run: bool,
        /// True if the caller wants to be woken when its turn is near.
        wake: bool,
        /// The name of the ask, if it can affect a waiting call.
        name: Option<Box<AskName>>,
    },
    Release {
        throttled: bool,
        /// The dimension that the provider named, if any.
        dimension: Option<DimensionName>,
    },
    Cancel {
        name: Box<AskName>,
    },
    Extend,
    Report,
}

impl What {
    fn kind(&self) -> Kind {
        match self {
            What::Admit { .. } => Kind::Admit,
            What::Release { .. } => Kind::Release,
            What::Cancel { .. } => Kind::Cancel,
            What::Extend => Kind::Extend,
            What::Report => Kind::Report,
        }
    }
}

/// Operations of one frame for one shard, in order: either those that free capacity, or the others.
struct Part {
    shard: ShardId,
    frees_capacity: bool,
    asked: Vec<Asked>,
    operations: Vec<Operation>,
    deadline: Option<Instant>,
}

/// When the caller stops waiting for an operation; `None` if it sets no timeout.
fn deadline_of(timeout_us: u64, now: Instant) -> Option<Instant> {
    let timeout = (timeout_us > 0).then(|| Duration::from_micros(timeout_us))?;
    now.checked_add(timeout)
}

/// The later of two deadlines, where `None` means no deadline.
fn longest(one: Option<Instant>, two: Option<Instant>) -> Option<Instant> {
    Some(one?.max(two?))
}

/// A submission in flight.
pub(super) struct Submitted {
    pub(super) shard: ShardId,
    pub(super) arrived: Instant,
    pub(super) asked: Vec<Asked>,
    /// Number of its operations that count against the limit of asks.
    pub(super) asks: usize,
    pub(super) completion: Either<Completion, BoxFuture<'static, BatchAnswer>>,
}

/// The immediate results of a frame.
#[derive(Default)]
pub(super) struct Processed {
    pub(super) submitted: Vec<Submitted>,
    /// Answers to operations that were not submitted.
    pub(super) answers: Vec<wire::SessionAnswer>,
    /// True if asks were refused because of overload.
    pub(super) overloaded: bool,
}

impl Processed {
    fn refuse(&mut self, context: &Context, sequence: u64, error: WireError) {
        self.answers.push(refusal(context, sequence, error));
    }
}

/// The answer for a refused operation, which is counted.
fn refusal(context: &Context, sequence: u64, error: WireError) -> wire::SessionAnswer {
    context.metrics.refused(error.reason.as_str());
    wire::SessionAnswer {
        sequence,
        answer: Some(Answer::Error(error.to_session())),
    }
}

/// Processes a validated frame: decodes all operations and submits the valid ones, with at most `asks_max` asks.
/// Operations that free capacity are submitted first and separately, since they have a reserved part of the queue and
/// must not be dropped together with asks that time out.
pub(super) fn process(
    context: &Context,
    principal: &Principal,
    frame: wire::ClientFrame,
    mut asks_max: usize,
) -> Processed {
    let arrived = Instant::now();
    let caller = Caller {
        principal,
        shards: context.shards.identity().shards,
        wakes: true,
    };
    let has_waiters = context.wakes.has_waiters();
    let mut processed = Processed::default();
    // A linear search suffices: clients send a node only operations for the few shards that it leads.
    let mut parts: Vec<Part> = Vec::new();
    let mut names = NameCache::default();
    for mut operation in frame.operations {
        let sequence = operation.sequence;
        let deadline = deadline_of(operation.timeout_us, arrived);
        if matches!(
            operation.operation,
            Some(wire::session_operation::Operation::Admit(_))
        ) {
            // Checked before decoding, so that refusing under overload is cheap.
            let Some(left) = asks_max.checked_sub(1) else {
                processed.overloaded = true;
                processed.refuse(context, sequence, too_many_asks());
                continue;
            };
            asks_max = left;
        }
        if let Some(request) = &mut operation.operation
            && let Err(error) = respell(&context.shards, request)
        {
            processed.refuse(context, sequence, error);
            continue;
        }
        let dimension = dimension_of(operation.operation.as_ref());
        let operation = match read_operation(&mut names, operation.operation, caller) {
            Ok(operation) => operation,
            Err(violations) => {
                processed.refuse(context, sequence, violations.into());
                continue;
            }
        };
        let Some(asked) = Asked::of(sequence, &operation, has_waiters, dimension) else {
            processed.refuse(context, sequence, not_allowed_in_session());
            continue;
        };
        let (shard, frees_capacity) = (
            context.shards.shard_of(&asked.target),
            frees_capacity(&operation),
        );
        let same = |part: &&mut Part| part.shard == shard && part.frees_capacity == frees_capacity;
        match parts.iter_mut().find(same) {
            Some(part) => {
                part.asked.push(asked);
                part.operations.push(operation);
                part.deadline = longest(part.deadline, deadline);
            }
            None => parts.push(Part {
                shard,
                frees_capacity,
                asked: vec![asked],
                operations: vec![operation],
                deadline,
            }),
        }
    }
    // The sort is stable, so the order of shards is kept.
    parts.sort_by_key(|part| !part.frees_capacity);
    for part in parts {
        submit(context, part, arrived, &mut processed);
    }
    processed
}

/// The dimension that the provider named when it refused the call.
fn dimension_of(operation: Option<&wire::session_operation::Operation>) -> Option<DimensionName> {
    match operation? {
        wire::session_operation::Operation::Release(release) => {
            convert::release::throttled_dimension(release)
        }
        wire::session_operation::Operation::Admit(_)
        | wire::session_operation::Operation::Cancel(_)
        | wire::session_operation::Operation::Extend(_)
        | wire::session_operation::Operation::Report(_) => None,
    }
}

fn too_many_asks() -> WireError {
    WireError::new(
        Reason::Overloaded,
        "the session has too many unanswered asks",
    )
    .retry_after(RETRY_HINT_MIN)
}

fn not_allowed_in_session() -> WireError {
    WireError::new(
        Reason::Internal,
        "this operation is not allowed in a session",
    )
}

/// Submits the operations of one shard. If its queue is full, asks are refused, while operations that free capacity
/// wait for room, even if the session ends meanwhile.
fn submit(context: &Context, part: Part, arrived: Instant, processed: &mut Processed) {
    let Part {
        shard,
        frees_capacity,
        asked,
        operations,
        deadline,
    } = part;
    let completion = match context.shards.enqueue(shard, operations, deadline) {
        Ok(completion) => Either::Left(completion),
        Err(Refused {
            error: SubmitError::Overloaded { .. },
            operations,
        }) if frees_capacity => Either::Right(context.shards.submit(shard, operations, deadline)),
        Err(Refused { error, .. }) => {
            processed.overloaded |= matches!(error, SubmitError::Overloaded { .. });
            let error = wire_error(error, &context.shards);
            for asked in asked {
                processed.refuse(context, asked.sequence, error.clone());
            }
            return;
        }
    };
    processed.submitted.push(Submitted {
        shard,
        arrived,
        asks: if frees_capacity { 0 } else { asked.len() },
        asked,
        completion,
    });
}

impl Asked {
    /// `None` for operations that are not allowed in a session. If `has_waiters`, an ask may replace a waiting call, so
    /// its name is kept.
    fn of(
        sequence: u64,
        operation: &Operation,
        has_waiters: bool,
        dimension: Option<DimensionName>,
    ) -> Option<Asked> {
        let (target, what) = match operation {
            Operation::Admit(admit) => {
                let matters = admit.wake || (has_waiters && !admit.dry_run);
                let what = What::Admit {
                    priority: admit.priority.clone(),
                    dry_run: admit.dry_run,
                    wake: admit.wake,
                    name: matters.then(|| Box::new(ask_name(admit))),
                };
                (&admit.target, what)
            }
            Operation::Release(release) => {
                let throttled = matches!(release.outcome, CallOutcome::Throttled { .. });
                let what = What::Release {
                    throttled,
                    dimension,
                };
                (&release.target, what)
            }
            Operation::Cancel(cancel) => {
                let name = cancel.clone();
                (&cancel.target, What::Cancel { name })
            }
            Operation::Extend(extend) => (&extend.target, What::Extend),
            Operation::Report(report) => (&report.target, What::Report),
            Operation::Unwake(_)
            | Operation::PutPolicy(_)
            | Operation::DeletePolicy(_)
            | Operation::Resume(_)
            | Operation::Upgrade(_)
            | Operation::Seed(_) => {
                return None;
            }
        };
        Some(Asked {
            sequence,
            target: target.clone(),
            what,
        })
    }
}

/// The operations of a submission in flight. If it is dropped before their answer, because the session ends, the rules
/// learn that nobody wakes their callers.
pub(super) struct Unanswered {
    pub(super) wakes: Wakes,
    pub(super) shard: ShardId,
    pub(super) asked: Vec<Asked>,
}

impl Unanswered {
    /// Takes the operations, which have an answer now.
    pub(super) fn answered(mut self) -> Vec<Asked> {
        std::mem::take(&mut self.asked)
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        for asked in self.asked.drain(..) {
            if let What::Admit {
                wake: true,
                name: Some(name),
                ..
            } = asked.what
            {
                self.wakes.unreachable(self.shard, name);
            }
        }
    }
}

/// Converts the outcomes of a submission into answers.
pub(super) fn answers(
    context: &Context,
    shard: ShardId,
    arrived: Instant,
    asked: Vec<Asked>,
    result: Result<Vec<Outcome>, SubmitError>,
    (last, waiters): (&mut LastDecisions, &Waiters),
) -> Vec<wire::SessionAnswer> {
    let outcomes = match result {
        Ok(outcomes) => outcomes,
        Err(error) => {
            let refuse = |asked: Asked| {
                let error = wire_error(error.clone(), &context.shards);
                refusal(context, asked.sequence, error)
            };
            return asked.into_iter().map(refuse).collect();
        }
    };
    let after = arrived.elapsed();
    let pairs = asked.into_iter().zip(outcomes);
    let mut waits = false;
    let answers = pairs
        .map(|(mut asked, outcome)| {
            count(context, &asked, &outcome, after, last);
            waits |= note_waiter(waiters, shard, &mut asked, &outcome);
            match answer(asked.what.kind(), outcome, &asked.target, shard) {
                Ok(answer) => wire::SessionAnswer {
                    sequence: asked.sequence,
                    answer: Some(answer),
                },
                Err(error) => refusal(context, asked.sequence, error),
            }
        })
        .collect();
    if waits {
        waiters.check_leads(&context.shards, shard);
    }
    answers
}

/// Registers a deferred call to be woken, or removes one that no longer waits. True if it was registered.
fn note_waiter(waiters: &Waiters, shard: ShardId, asked: &mut Asked, outcome: &Outcome) -> bool {
    match &mut asked.what {
        What::Admit { wake, name, .. } => {
            let Some(name) = name.take() else {
                return false;
            };
            if *wake
                && let Outcome::Admit(AdmitOutcome::Deferred(deferred)) = outcome
                && let Some(ticket) = deferred.ticket
            {
                let line = Line {
                    shard,
                    target: asked.target.clone(),
                };
                waiters.wait(TicketRef { line, ticket }, name);
                return true;
            }
            waiters.end(&name, outcome);
        }
        What::Cancel { name } => waiters.end(name, outcome),
        What::Release { .. } | What::Extend | What::Report => {}
    }
    false
}

fn count(
    context: &Context,
    asked: &Asked,
    outcome: &Outcome,
    after: Duration,
    last: &mut LastDecisions,
) {
    if let What::Admit {
        priority,
        dry_run: false,
        ..
    } = &asked.what
        && let Outcome::Admit(decided) = outcome
    {
        let metrics = &context.metrics;
        metrics.decided_after(last, &asked.target, priority, decided, after);
    }
    let applied = matches!(outcome, Outcome::Release(ReleaseOutcome::Applied));
    if let What::Release {
        throttled: true,
        dimension,
    } = &asked.what
        && applied
    {
        let dimensions = || context.shards.dimensions(&asked.target);
        let metrics = &context.metrics;
        metrics.throttled(&asked.target, dimension.as_ref(), dimensions);
    }
}
