//! `admit`, `release`, `cancel` and `explain`: single requests, shown as answered. They are routed and retried like a
//! worker's, but never wait to be admitted.

use crate::ctl::args::{AdmitArgs, CallArgs, CancelArgs, ExplainArgs, Outcome, ReleaseArgs};
use crate::ctl::unknown::{self, Reference};
use crate::ctl::{CtlError, Form, show};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_admission::{LabelName, Rules, TargetName};
use weir_client::{Client, Error, QuotaQuery};
use weir_node::admin::targets::summary::{cost_dimensions, dimensions, labels_at_chosen};
use weir_node::exit::Exit;
use weir_proto::call::Ignored;
use weir_proto::error::{Reason, WireError};
use weir_proto::region::ASK_STRIDE;
use weir_proto::v1 as wire;
use weir_proto::v1::admit_response::Decision;

/// Asks once for a call. With `--region`, the client has to be of that region.
pub(in crate::ctl) async fn admit(
    client: &Client,
    args: AdmitArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let priority = priority_of(client, &args.call).await?;
    check_target(&args.call.target)?;
    let routing = args.call.routing.read(client, &args.call.target).await?;
    let may_use_block = args.region.is_some() && args.attempt.is_none();
    let first_ask = if may_use_block { ASK_STRIDE } else { 1 };
    let mut request = wire::AdmitRequest {
        target: args.call.target.clone(),
        tenant: args.call.tenant.clone(),
        priority,
        admission_id: args
            .id
            .unwrap_or_else(|| format!("ctl-{:016x}", rand::random::<u64>())),
        attempt: args.attempt.unwrap_or_else(rand::random),
        ask: args.ask.unwrap_or(first_ask),
        cost: (*args.call.cost).clone(),
        cost_max: (*args.call.cost_max).clone(),
        labels: args.call.labels.read()?,
        // On the wire 0 means no deadline.
        deadline_us: args.deadline.map_or(0, |deadline| micros(deadline).max(1)),
        dry_run: args.dry_run,
        wake: false,
        answer_within_us: 0,
        calls: 0,
        with_remaining: false,
        upstreams: routing.upstreams,
        avoid: routing.avoid,
        affinity: routing.affinity,
        sends_heartbeats: false,
    };
    if let Some(region) = &args.region {
        check_region(client, region).await?;
    }
    let answer = match client.send_admit(&mut request).await {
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

/// Refuses a region without a node. A worker would ask the leader, but here it is more likely a typing error.
async fn check_region(client: &Client, region: &str) -> Result<(), CtlError> {
    let nodes = client.routes().await?.nodes;
    let regions = nodes.iter().map(|node| node.region.as_str());
    let regions: BTreeSet<&str> = regions.filter(|it| !it.is_empty()).collect();
    if regions.contains(region) {
        return Ok(());
    }
    let known = if regions.is_empty() {
        "no node was started with --region".to_owned()
    } else {
        format!("the cluster has {}", Vec::from_iter(regions).join(", "))
    };
    Err(CtlError::Usage(format!(
        "--region {region}: no node is in this region; {known}"
    )))
}

fn check_target(target: &str) -> Result<(), CtlError> {
    let checked = TargetName::new(target).map(drop);
    checked.map_err(|error| CtlError::Usage(format!("target {target:?} {error}")))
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
    let (all, dimensions) = (dimensions(policy), cost_dimensions(policy));
    let costs = [("--cost", &call.cost), ("--cost-max", &call.cost_max)];
    costs.into_iter().find_map(|(flag, units)| {
        let mut names = units.keys();
        let unknown = names.find(|name| !all.contains(name.as_str()))?;
        let known = Vec::from_iter(dimensions.iter().copied()).join(", ");
        Some(format!(
            "{flag} {unknown}: target {target} has no such dimension; it has {known}"
        ))
    })
}

/// Adds how to ask again to an error that leaves the outcome unknown.
fn with_retry_hint(error: Error, request: &wire::AdmitRequest) -> CtlError {
    if !(error.is_retryable() && error.may_have_happened()) {
        return error.into();
    }
    let again = format!(
        "{error}; ask again with --id {} --attempt {} --ask {}",
        request.admission_id,
        request.attempt,
        request.ask.saturating_add(1)
    );
    CtlError::Wire(WireError::new(Reason::OutcomeUnknown, again))
}

pub(in crate::ctl) async fn release(
    client: &Client,
    args: ReleaseArgs,
    form: Form,
) -> Result<(String, Exit), CtlError> {
    let for_throttled = !args.retry_after.is_zero() || !args.dimension.is_empty();
    if for_throttled && args.outcome != Some(Outcome::Throttled) {
        let message = "--retry-after and --dimension need --outcome throttled";
        return Err(CtlError::usage(message));
    }
    let response = args.response.read()?;
    if response.is_some() && args.outcome == Some(Outcome::NotSent) {
        let message =
            "--status excludes --outcome not-sent: a call that was not sent has no response";
        return Err(CtlError::usage(message));
    }
    let unsent = args.connection_failed.then_some(Outcome::NotSent);
    if args.connection_failed && args.outcome.is_some_and(|it| it != Outcome::NotSent) {
        let message = "--connection-failed means --outcome not-sent; for a call that was sent and got no answer, pass --status 0";
        return Err(CtlError::usage(message));
    }
    let outcome = (args.outcome.or(unsent)).or(response.is_none().then_some(Outcome::Ok));
    let request = wire::ReleaseRequest {
        target: args.target,
        grant: Some(args.grant),
        actual: (*args.actual).clone(),
        outcome: outcome
            .map(wire::CallOutcome::from)
            .unwrap_or_default()
            .into(),
        retry_after_us: micros(args.retry_after),
        throttled_dimension: args.dimension,
        sent_late_us: 0,
        response,
        prepaid: None,
        connection_failed: args.connection_failed,
    };
    check_target(&request.target)?;
    let has_response = request.response.is_some();
    let answer = client.send_release(request.clone()).await?;
    if let Some(response) = &request.response {
        warn_of_unread_flags(client, response).await;
    }
    warn_of_unused_names(client, request, Ignored(answer.ignored)).await;
    if has_response && answer.verdict() == wire::Verdict::Unspecified {
        eprintln!("warning: the node gave no verdict, so it may be too old to read responses");
    }
    let exit = match answer.status() {
        wire::ReleaseStatus::Applied | wire::ReleaseStatus::Already => Exit::Success,
        wire::ReleaseStatus::Expired
        | wire::ReleaseStatus::Unknown
        | wire::ReleaseStatus::Unspecified => Exit::Failed,
    };
    Ok((show::released(&answer, form), exit))
}

/// Warns if the cluster is too old for a part of the response, which its nodes skip without a word.
async fn warn_of_unread_flags(client: &Client, response: &wire::ProviderResponse) {
    if response.model.is_empty() && response.service_tier.is_empty() && !response.background {
        return;
    }
    let Ok(routes) = client.routes().await else {
        return;
    };
    let level = routes.feature_level;
    if !Rules::from_number(level).map_or(level > 0, Rules::tells_estimates_apart) {
        eprintln!(
            "warning: --model, --service-tier and --background have no effect before feature level 5"
        );
    }
}

/// Warns of the names in a release that had no effect. From feature level 5, a name that is no dimension may still be counted
/// or priced, and the answer says which were `ignored`.
async fn warn_of_unused_names(client: &Client, request: wire::ReleaseRequest, ignored: Ignored) {
    let mut dimensions = Vec::from_iter(request.actual.into_keys());
    if !dimensions.is_empty() {
        let level = client.routes().await.map_or(0, |it| it.feature_level);
        if Rules::from_number(level).map_or(level > 0, Rules::tells_estimates_apart) {
            dimensions = Vec::from_iter(ignored.among(dimensions));
        }
    }
    dimensions.extend(Some(request.throttled_dimension).filter(|it| !it.is_empty()));
    if !dimensions.is_empty() {
        let target = request.target;
        unknown::warn(client, &[Reference::Dimensions { target, dimensions }]).await;
    }
}

pub(in crate::ctl) async fn cancel(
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
    check_target(&request.target)?;
    let answer = client.send_cancel(request).await?;
    let exit = match answer.status() {
        wire::CancelStatus::PlaceDropped
        | wire::CancelStatus::GrantRefunded
        | wire::CancelStatus::Nothing => Exit::Success,
        wire::CancelStatus::Stale | wire::CancelStatus::Unspecified => Exit::Failed,
    };
    Ok((show::cancelled(&answer, form), exit))
}

pub(in crate::ctl) async fn explain(
    client: &Client,
    args: ExplainArgs,
    form: Form,
) -> Result<String, CtlError> {
    let priority = priority_of(client, &args.call).await?;
    let routing = args.call.routing.read(client, &args.call.target).await?;
    let request = wire::ExplainRequest {
        target: args.call.target.clone(),
        tenant: args.call.tenant.clone(),
        priority,
        cost: (*args.call.cost).clone(),
        cost_max: (*args.call.cost_max).clone(),
        admission_id: args.id,
        labels: args.call.labels.read()?,
        upstreams: routing.upstreams,
        avoid: routing.avoid,
        affinity: routing.affinity,
    };
    let answer = match client.explain(request.clone()).await {
        Ok(answer) => answer,
        Err(error) => return Err(with_known_names(client, &args.call, error.into()).await),
    };
    if answer.waits && args.call.priority.is_none() && answer.priorities.len() > 1 {
        // The call's place in the queue of another priority would say nothing.
        let names: Vec<&str> = answer.priorities.iter().map(|one| &*one.name).collect();
        let (id, names) = (&request.admission_id, names.join(", "));
        return Err(CtlError::Usage(format!(
            "call {id:?} is waiting: add its --priority ({names}) to see its place"
        )));
    }
    // The target has the call's provider account. Without it the answer is still whole.
    let target = client.get_target(&request.target).await;
    let warn = |error: &_| {
        eprintln!("warning: what the target knows of its provider is left out: {error}")
    };
    let target = target.inspect_err(warn).ok();
    let mut quota = None;
    if !answer.scoped_limits.is_empty() {
        let query = QuotaQuery::new(&request.target, &request.tenant);
        let labels = labels_at_chosen(&request, &answer);
        let query = labels
            .iter()
            .fold(query, |it, (name, value)| it.label(name, value));
        let warn = |error: &_| eprintln!("warning: the tenant's balances are left out: {error}");
        quota = client.quota(query).await.inspect_err(warn).ok();
    }
    let known = (target.as_ref(), quota.as_ref());
    Ok(show::explained(&request, &answer, known, form))
}

/// The latest attempt of a call and its last ask. Cancelling with them has no effect if the caller asks again first.
async fn newest_ask(client: &Client, args: &CancelArgs) -> Result<(u64, u32), CtlError> {
    let target = client.get_target(&args.target).await?;
    let policy = target.policy.unwrap_or_default();
    let dimension = cost_dimensions(&policy).pop_first();
    let (Some(dimension), Some(priority)) = (dimension, policy.priorities.last()) else {
        return Err(CtlError::usage("--attempt is missing"));
    };
    // The cost does not matter, as long as it has a price: only the known state of the call is needed.
    let request = wire::ExplainRequest {
        target: args.target.clone(),
        tenant: args.tenant.clone(),
        priority: priority.name.clone(),
        cost: [(dimension.to_owned(), 1)].into(),
        labels: priced_labels(&policy),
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

/// Labels with which a call has a price: that of the target, or else that of one of its upstreams.
fn priced_labels(policy: &wire::Policy) -> BTreeMap<String, String> {
    let mut priced = policy.upstreams.iter().filter(|it| !it.prices.is_empty());
    let upstream = priced.next().filter(|_| policy.prices.is_empty());
    let prices = upstream.map_or(&policy.prices, |it| &it.prices).iter();
    let first =
        prices.filter_map(|(label, it)| Some((label.clone(), it.values.keys().next()?.clone())));
    let provider = upstream.map(|it| (LabelName::PROVIDER.to_owned(), it.name.clone()));
    first.chain(provider).collect()
}

pub(in crate::ctl) fn micros(duration: Duration) -> u64 {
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
