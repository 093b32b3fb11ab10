//! `admit`, `release`, `cancel` and `explain`: single requests, shown as answered, without the retries and waiting of
//! the client library.

use super::args::{AdmitArgs, CallArgs, CancelArgs, ExplainArgs, Outcome, ReleaseArgs};
use super::connect::connect;
use super::{CtlError, Form, show};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tonic::metadata::MetadataValue;
use tonic::{Code, Response, Status};
use weir_admission::{TargetName, shard_of};
use weir_client::{Channel, Client};
use weir_node::exit::Exit;
use weir_proto::error::{Reason, WireError};
use weir_proto::region::{ASK_STRIDE, REGION_HEADER, branch_rank};
use weir_proto::v1 as wire;
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::admit_response::Decision;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;

/// Timeout of one request.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Attempts to reach a leader, and the pause between them: enough for an election on a busy machine, and about as long as
/// the client library tries.
const TRIES: u32 = 40;
const PAUSE: Duration = Duration::from_millis(300);
/// The reply window of an ask: this many round trips to the leader, and this much for the commit on a busy machine.
const WINDOW_ROUND_TRIPS: u32 = 2;
const WINDOW_MARGIN: Duration = Duration::from_millis(100);

pub(super) async fn admit(
    client: &Client,
    args: AdmitArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let priority = priority_of(client, &args.call).await?;
    let may_use_block = args.region.is_some() && args.attempt.is_none();
    let request = wire::AdmitRequest {
        target: args.call.target.clone(),
        tenant: args.call.tenant.clone(),
        priority,
        admission_id: args
            .id
            .unwrap_or_else(|| format!("ctl-{:016x}", rand::random::<u64>())),
        attempt: args.attempt.unwrap_or_else(rand::random),
        ask: if may_use_block { ASK_STRIDE } else { args.ask },
        cost: (*args.call.cost).clone(),
        cost_max: (*args.call.cost_max).clone(),
        labels: Default::default(),
        // On the wire 0 means no deadline.
        deadline_us: args.deadline.map_or(0, |deadline| micros(deadline).max(1)),
        dry_run: args.dry_run,
        wake: false,
        answer_within_us: 0,
    };
    let answer = match &args.region {
        Some(region) => at_branch(client, region, request.clone()).await,
        None => {
            at_leader(client, &request.target, |leader| {
                ask(leader, request.clone())
            })
            .await
        }
    };
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => {
            let error = with_retry_hint(error, &request);
            return Err(with_known_names(client, &args.call, error).await);
        }
    };
    let exit = match answer.decision {
        Some(Decision::Admitted(_)) => Exit::Success,
        Some(Decision::Deferred(_)) if !args.quiet => Exit::Success,
        Some(Decision::Deferred(_) | Decision::Rejected(_)) | None => Exit::Failed,
    };
    let text = if args.quiet {
        if exit != Exit::Success {
            eprint!("{}", show::decision(&request, &answer, Form::Table));
        }
        show::grant_only(&answer)
    } else {
        show::decision(&request, &answer, form)
    };
    Ok((text, exit))
}

/// Asks once at the node that a region's workers prefer.
async fn at_branch(
    client: &Client,
    region: &str,
    mut ask: wire::AdmitRequest,
) -> Result<wire::AdmitResponse, CtlError> {
    let routes = client.routes().await?;
    let shard = shard_of(&target_name(&ask.target)?, routes.shards);
    let nodes = routes.nodes.iter().filter(|node| node.region == region);
    let node = nodes
        .max_by_key(|node| branch_rank(node.node_id, shard))
        .ok_or_else(|| CtlError::Usage(format!("--region {region}: no node is in this region")))?;
    let branch = connect(client, &node.address, "the branch", ANSWER_WITHIN).await?;
    ask.answer_within_us = micros(WINDOW_MARGIN);
    let mut request = tonic::Request::new(ask);
    request
        .metadata_mut()
        .insert_bin(REGION_HEADER, MetadataValue::from_bytes(region.as_bytes()));
    let answer = AdmissionServiceClient::new(branch).admit(request).await;
    answer
        .map(Response::into_inner)
        .map_err(|status| classify(status, &node.address))
}

fn target_name(target: &str) -> Result<TargetName, CtlError> {
    TargetName::new(target).map_err(|error| CtlError::Usage(format!("target {target:?} {error}")))
}

/// Asks with a reply window that suits the distance to this leader.
async fn ask(
    leader: Channel,
    mut request: wire::AdmitRequest,
) -> Result<Response<wire::AdmitResponse>, Status> {
    let mut probe = ClusterServiceClient::new(leader.clone());
    let begun = Instant::now();
    // Only the time matters. If the node fails, the ask reports it.
    drop(probe.routes(wire::RoutesRequest {}).await);
    request.answer_within_us = micros(WINDOW_ROUND_TRIPS * begun.elapsed() + WINDOW_MARGIN);
    AdmissionServiceClient::new(leader).admit(request).await
}

/// Replaces the error of a call whose priority or dimension its target does not have by one that names those it has.
async fn with_known_names(client: &Client, call: &CallArgs, error: CtlError) -> CtlError {
    if error.exit() != Exit::Usage {
        return error;
    }
    let Ok(target) = client.get_target(&call.target).await else {
        return error;
    };
    let unknown = unknown_name(call, &target.policy.unwrap_or_default());
    unknown.map_or(error, CtlError::Usage)
}

fn unknown_name(call: &CallArgs, policy: &wire::Policy) -> Option<String> {
    let target = &call.target;
    let priorities: Vec<&str> = policy.priorities.iter().map(|one| &*one.name).collect();
    if let Some(priority) = &call.priority
        && !priorities.contains(&priority.as_str())
    {
        let known = priorities.join(", ");
        return Some(format!(
            "--priority {priority}: target {target} has no such priority; it has {known}"
        ));
    }
    let dimensions: BTreeSet<&str> = policy.limits.iter().map(|one| &*one.dimension).collect();
    let costs = [("--cost", &call.cost), ("--cost-max", &call.cost_max)];
    costs.into_iter().find_map(|(flag, units)| {
        let mut names = units.keys();
        let unknown = names.find(|name| !dimensions.contains(name.as_str()))?;
        let known = Vec::from_iter(dimensions.iter().copied()).join(", ");
        Some(format!(
            "{flag} {unknown}: target {target} has no such dimension; it has {known}"
        ))
    })
}

/// Adds how to ask again to an error that leaves the outcome unknown.
fn with_retry_hint(error: CtlError, request: &wire::AdmitRequest) -> CtlError {
    match error {
        CtlError::Wire(wire) if wire.reason == Reason::OutcomeUnknown => {
            let again = format!(
                "{}; ask again with --id {} --attempt {} --ask {}",
                wire.message,
                request.admission_id,
                request.attempt,
                request.ask.saturating_add(1)
            );
            CtlError::Wire(WireError {
                message: again,
                ..wire
            })
        }
        CtlError::Wire(_)
        | CtlError::Call(_)
        | CtlError::Client(_)
        | CtlError::Usage(_)
        | CtlError::Refused(_) => error,
    }
}

pub(super) async fn release(
    client: &Client,
    args: ReleaseArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let for_throttled = !args.retry_after.is_zero() || !args.dimension.is_empty();
    if for_throttled && args.outcome != Outcome::Throttled {
        let message = "--retry-after and --dimension need --outcome throttled";
        return Err(CtlError::usage(message));
    }
    let request = wire::ReleaseRequest {
        target: args.target,
        grant: Some(args.grant),
        actual: (*args.actual).clone(),
        outcome: wire::CallOutcome::from(args.outcome).into(),
        retry_after_us: micros(args.retry_after),
        throttled_dimension: args.dimension,
        sent_late_us: 0,
    };
    let answer = at_leader(client, &request.target, |leader| {
        let request = request.clone();
        async move { AdmissionServiceClient::new(leader).release(request).await }
    })
    .await?;
    let exit = match answer.status() {
        wire::ReleaseStatus::Applied | wire::ReleaseStatus::Already => Exit::Success,
        wire::ReleaseStatus::Expired
        | wire::ReleaseStatus::Unknown
        | wire::ReleaseStatus::Unspecified => Exit::Failed,
    };
    Ok((show::released(&answer, form), exit))
}

pub(super) async fn cancel(
    client: &Client,
    args: CancelArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let (attempt, ask) = match args.attempt {
        Some(attempt) => (attempt, args.ask),
        None => newest_ask(client, &args).await?,
    };
    let request = wire::CancelRequest {
        target: args.target,
        tenant: args.tenant,
        admission_id: args.id,
        attempt,
        ask,
    };
    let answer = at_leader(client, &request.target, |leader| {
        let request = request.clone();
        async move { AdmissionServiceClient::new(leader).cancel(request).await }
    })
    .await?;
    let exit = match answer.status() {
        wire::CancelStatus::PlaceDropped
        | wire::CancelStatus::GrantRefunded
        | wire::CancelStatus::Nothing => Exit::Success,
        wire::CancelStatus::Stale | wire::CancelStatus::Unspecified => Exit::Failed,
    };
    Ok((show::cancelled(&answer, form), exit))
}

pub(super) async fn explain(
    client: &Client,
    args: ExplainArgs,
    form: Form,
) -> Result<String, CtlError> {
    let priority = priority_of(client, &args.call).await?;
    let request = wire::ExplainRequest {
        target: args.call.target.clone(),
        tenant: args.call.tenant.clone(),
        priority,
        cost: (*args.call.cost).clone(),
        cost_max: (*args.call.cost_max).clone(),
        admission_id: args.id,
    };
    let answer = match client.explain(request.clone()).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_known_names(client, &args.call, error.into()).await),
    };
    if answer.waits && args.call.priority.is_none() && answer.priorities.len() > 1 {
        // Its place in the line of another priority would say nothing.
        let names: Vec<&str> = answer.priorities.iter().map(|one| &*one.name).collect();
        let (id, names) = (&request.admission_id, names.join(", "));
        return Err(CtlError::Usage(format!(
            "call {id:?} is waiting: add its --priority ({names}) to see its place"
        )));
    }
    Ok(show::explained(&request, &answer, form))
}

/// The latest attempt of a call and its last ask. Cancelling with them has no effect if the caller asks again first.
async fn newest_ask(client: &Client, args: &CancelArgs) -> Result<(u64, u32), CtlError> {
    let target = client.get_target(&args.target).await?;
    let policy = target.policy.unwrap_or_default();
    let (Some(limit), Some(priority)) = (policy.limits.first(), policy.priorities.last()) else {
        return Err(CtlError::usage("--attempt is missing"));
    };
    // The cost does not matter: only the known state of the call is needed.
    let request = wire::ExplainRequest {
        target: args.target.clone(),
        tenant: args.tenant.clone(),
        priority: priority.name.clone(),
        cost: [(limit.dimension.clone(), 1)].into(),
        admission_id: args.id.clone(),
        ..wire::ExplainRequest::default()
    };
    let known = client.explain(request).await?.known;
    let known = known.map(|known| (known.attempt, known.ask));
    known.ok_or_else(|| {
        let (id, tenant, target) = (&args.id, &args.tenant, &args.target);
        let unknown = format!("target {target:?} knows no call {id:?} of tenant {tenant:?}");
        CtlError::Refused(unknown)
    })
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The given priority, or the policy's lowest one.
async fn priority_of(client: &Client, call: &CallArgs) -> Result<String, CtlError> {
    if let Some(priority) = &call.priority {
        return Ok(priority.clone());
    }
    let target = client.get_target(&call.target).await?;
    let policy = target.policy.unwrap_or_default();
    let lowest = policy.priorities.into_iter().next_back();
    lowest
        .map(|priority| priority.name)
        .ok_or_else(|| CtlError::usage("--priority is missing"))
}

/// Calls the leader of the target's shard. Retries only if the call cannot have taken effect.
async fn at_leader<R, F>(
    client: &Client,
    target: &str,
    call: impl Fn(Channel) -> F,
) -> Result<R, CtlError>
where
    F: Future<Output = Result<Response<R>, Status>>,
{
    let name = target_name(target)?;
    let mut hint = None;
    let mut tries = 1;
    loop {
        let address = match hint.take() {
            Some(address) => Some(address),
            None => leader_address(client, &name).await?,
        };
        let error = match address {
            Some(address) => match connect(client, &address, "the leader", ANSWER_WITHIN).await {
                Ok(leader) => match call(leader).await {
                    Ok(response) => return Ok(response.into_inner()),
                    Err(status) => classify(status, &address),
                },
                Err(error) => error,
            },
            None => {
                let message = "the target's shard has no leader; nothing happened";
                CtlError::Wire(WireError::new(Reason::NoQuorum, message))
            }
        };
        match &error {
            CtlError::Wire(wire) if tries < TRIES && is_retryable(wire.reason) => {
                hint = wire.leader.as_ref().map(|leader| leader.address.clone());
            }
            CtlError::Wire(_)
            | CtlError::Call(_)
            | CtlError::Client(_)
            | CtlError::Usage(_)
            | CtlError::Refused(_) => {
                return Err(error);
            }
        }
        if hint.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
        tries += 1;
    }
}

/// True if nothing happened, and another node or a later retry may succeed.
fn is_retryable(reason: Reason) -> bool {
    match reason {
        Reason::NotLeader | Reason::Stopping | Reason::NoQuorum => true,
        Reason::Malformed
        | Reason::TargetUnknown
        | Reason::PriorityUnknown
        | Reason::DimensionUnknown
        | Reason::Unauthenticated
        | Reason::Forbidden
        | Reason::NotOwner
        | Reason::VersionConflict
        | Reason::Full
        | Reason::RulesTooOld
        | Reason::ChangeRefused
        | Reason::WrongCluster
        | Reason::DeadlineExceeded
        | Reason::Overloaded
        | Reason::OutcomeUnknown
        | Reason::Internal => false,
    }
}

async fn leader_address(client: &Client, target: &TargetName) -> Result<Option<String>, CtlError> {
    let routes = client.routes().await?;
    let shard = shard_of(target, routes.shards);
    let leader = routes
        .routes
        .iter()
        .find(|route| route.shard == shard.0)
        .map(|r| r.leader);
    let node = routes
        .nodes
        .into_iter()
        .find(|node| Some(node.node_id) == leader);
    Ok(node.map(|node| node.address))
}

/// Classifies a failed call. Without an answer from the node, the call may have taken effect.
fn classify(status: Status, address: &str) -> CtlError {
    let silent = matches!(
        status.code(),
        Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable | Code::Unknown
    );
    if !silent || WireError::from_status(&status).is_some() {
        return CtlError::from(status);
    }
    let message = format!(
        "no answer from {address}; the call may have taken effect ({})",
        status.message()
    );
    CtlError::Wire(WireError::new(Reason::OutcomeUnknown, message))
}
