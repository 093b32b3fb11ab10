//! Policies as files: what `weir ctl apply` and `weir ctl export` do.

use super::relay::decode;
use super::{Failure, Operators};
use crate::access::{Caller, Method};
use crate::admin::targets::summary::Planned;
use crate::admin::targets::warnings;
use crate::limits::{
    APPLY_AT_ONCE, APPLY_MISTAKES_MAX, APPLY_OPENINGS_MAX, APPLY_TARGETS_MAX, REPLAY_TARGETS_MAX,
};
use crate::request::error::malformed;
use crate::text::plural::counted;
use crate::text::toml_text;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::atomic::{AtomicBool, Ordering};
use weir_admission::Violation;
use weir_json::FieldError;
use weir_policy::{FileTarget, Mistake};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;

/// Bytes of one mistake. The parser quotes the line, which may be the whole file.
const MISTAKE_BYTES_MAX: usize = 1024;

/// A policy to put, and what its author is told.
struct Plan {
    policy: wire::Policy,
    told: wire::AppliedPolicy,
}

impl Operators {
    /// One version of a target's policy as a file.
    pub(super) async fn export(
        &self,
        caller: &Caller,
        request: wire::ExportPolicyRequest,
    ) -> Result<Bytes, WireError> {
        let wire::ExportPolicyRequest { target, version } = request;
        let list = wire::ListVersionsRequest { target };
        let call = self.read(caller, Method::ListVersions, &list);
        let wire::ListVersionsResponse { versions } = decode(call.anywhere().await?)?;
        let known = Vec::from_iter(versions.iter().map(|it| it.version.to_string())).join(", ");
        let mut versions = versions.into_iter();
        let found = versions.find(|it| version.is_none_or(|version| it.version == version));
        let policy = found.and_then(|it| it.policy).ok_or_else(|| {
            malformed(
                "version",
                format!("must be one that the target remembers: {known}"),
            )
        })?;
        let write = move || weir_policy::write(&list.target, &policy);
        Ok(self.offload(write).await?.into())
    }

    /// Compares each target of a file with the policy in force, and then replaces only the version that it was compared with.
    /// Nothing is put unless the whole file is valid and all its targets could be read.
    pub(super) async fn apply(
        &self,
        caller: &Caller,
        request: wire::ApplyPoliciesRequest,
        file: Bytes,
    ) -> Result<wire::ApplyPoliciesResponse, Failure> {
        let targets = self.offload(move || read(&file, APPLY_TARGETS_MAX)).await;
        let targets = targets.map_err(Failure::verbatim)??;
        if request.expected_version.is_some() && targets.len() != 1 {
            let rule = "needs a file with exactly one target";
            return Err(Failure::malformed("expected_version", rule));
        }
        let members = self.members_for(caller, &targets).await;
        let plans = stream::iter(targets).map(|it| self.plan(caller, it, members.as_ref()));
        let plans = plans.buffered(APPLY_AT_ONCE).try_collect::<Vec<_>>().await;
        let plans = plans.map_err(Failure::verbatim)?;
        if let (Some(expected), Some(plan)) = (request.expected_version, plans.first())
            && expected != plan.told.version
        {
            return Err(Failure::verbatim(conflict(&plan.told, expected)));
        }
        if request.dry_run {
            let targets = plans.into_iter().map(|it| it.told).collect();
            return Ok(wire::ApplyPoliciesResponse { targets });
        }
        self.put_all(caller, plans).await
    }

    /// Replays each target of a file at its leader. They take turns, since a node runs few replays at once.
    pub(super) async fn what_if(
        &self,
        caller: &Caller,
        file: Bytes,
    ) -> Result<wire::ReplayPoliciesResponse, Failure> {
        let parsed = self.offload(move || read(&file, REPLAY_TARGETS_MAX)).await;
        let mut targets = Vec::new();
        for target in parsed.map_err(Failure::verbatim)?? {
            let request = wire::ReplayRequest {
                policy: Some(target.spelt_out().unwrap_or(target.policy)),
                target: target.name,
            };
            let answer = self.read(caller, Method::Replay, &request).anywhere().await;
            targets.push(answer.and_then(decode).map_err(Failure::verbatim)?);
        }
        Ok(wire::ReplayPoliciesResponse { targets })
    }

    /// The members, if a policy names a home. They only serve a warning.
    async fn members_for(
        &self,
        caller: &Caller,
        targets: &[FileTarget],
    ) -> Option<wire::Membership> {
        if targets.iter().all(|it| it.policy.home.is_none()) {
            return None;
        }
        self.admin.list_members(caller).await.ok()
    }

    async fn plan(
        &self,
        caller: &Caller,
        target: FileTarget,
        members: Option<&wire::Membership>,
    ) -> Result<Plan, WireError> {
        let get = wire::GetTargetRequest {
            target: target.name.clone(),
        };
        let old = match self.read(caller, Method::GetTarget, &get).anywhere().await {
            Ok(response) => decode::<wire::GetTargetResponse>(response)?.target,
            Err(error) if error.reason == Reason::TargetUnknown => None,
            Err(error) => return Err(error),
        };
        let home = members.zip(target.policy.home.as_ref());
        let home = home.and_then(|(members, it)| warnings::of_home(members, &target.name, it));
        let compared = self.offload(move || compare(&old.unwrap_or_default(), target));
        let mut plan = compared.await?;
        plan.told.warnings.extend(home);
        Ok(plan)
    }

    /// Begins no further put once one has failed.
    async fn put_all(
        &self,
        caller: &Caller,
        plans: Vec<Plan>,
    ) -> Result<wire::ApplyPoliciesResponse, Failure> {
        let (all, has_failed) = (plans.len(), &AtomicBool::new(false));
        let puts = stream::iter(plans).map(|plan| async move {
            if has_failed.load(Ordering::Relaxed) {
                return None;
            }
            let target = plan.told.target.clone();
            let put = self.put(caller, plan).await;
            has_failed.fetch_or(put.is_err(), Ordering::Relaxed);
            Some(put.map_err(|error| (target, error)))
        });
        let results = puts.buffered(APPLY_AT_ONCE).collect::<Vec<_>>().await;
        let (mut targets, mut failures) = (Vec::new(), Vec::new());
        for result in results.into_iter().flatten() {
            match result {
                Ok(told) => targets.push(told),
                Err(failure) => failures.push(failure),
            }
        }
        match failure_of(&failures, targets.len(), all) {
            Some(error) => Err(Failure::verbatim(error)),
            None => Ok(wire::ApplyPoliciesResponse { targets }),
        }
    }

    async fn put(&self, caller: &Caller, plan: Plan) -> Result<wire::AppliedPolicy, WireError> {
        let put = wire::PutTargetRequest {
            target: plan.told.target.clone(),
            policy: Some(plan.policy),
            expected_version: Some(plan.told.version),
        };
        let call = self.change(caller, Method::PutTarget, &put);
        let wire::PutTargetResponse { version, changed } = decode(call.anywhere().await?)?;
        Ok(wire::AppliedPolicy {
            version,
            changed,
            ..plan.told
        })
    }
}

/// The targets of a file, or its mistakes by line.
fn read(file: &[u8], targets_max: usize) -> Result<Vec<FileTarget>, Failure> {
    let openings = toml_text::openings(file);
    if openings > APPLY_OPENINGS_MAX {
        let rule = format!(
            "must have at most {APPLY_OPENINGS_MAX} dots and opening brackets outside strings and comments, has {openings}; \
             split the file, or use `weir ctl apply`"
        );
        return Err(Failure::malformed("body", &rule));
    }
    let text = toml_text::decode(file).map_err(|it| mistaken(vec![it]))?;
    if text.trim_start().starts_with('{') {
        let rule = "must be a policy file in TOML; PUT /v1/target takes JSON";
        return Err(Failure::malformed("body", rule));
    }
    let targets = weir_policy::parse(text);
    let targets = targets.map_err(|it| mistaken(vec![it]));
    let has_targets = targets.as_ref().is_ok_and(|it| !it.is_empty());
    if !has_targets && text.contains("[[target]]") && !text.contains('\n') {
        let rule = "has lost its line breaks; send the file with curl's --data-binary, not -d";
        return Err(Failure::malformed("body", rule));
    }
    let targets = targets?;
    if !(1..=targets_max).contains(&targets.len()) {
        let rule = format!(
            "must have 1 to {targets_max} [[target]], has {}",
            targets.len()
        );
        return Err(Failure::malformed("body", &rule));
    }
    let mistakes = targets.iter().flat_map(|target| {
        let word = |Mistake { line, message, .. }| {
            format!("line {line}: target {:?}: {message}", target.name)
        };
        target.mistakes().into_iter().map(word)
    });
    match Vec::from_iter(mistakes.take(APPLY_MISTAKES_MAX)) {
        mistakes if mistakes.is_empty() => Ok(targets),
        mistakes => Err(mistaken(mistakes)),
    }
}

fn mistaken(mut mistakes: Vec<String>) -> Failure {
    for mistake in &mut mistakes {
        mistake.truncate(mistake.floor_char_boundary(MISTAKE_BYTES_MAX));
    }
    let first = mistakes.first().cloned().unwrap_or_default();
    let mut failure = Failure::new(http::StatusCode::BAD_REQUEST, "MALFORMED", first);
    let errors = mistakes.into_iter().map(|detail| {
        let (line, column) = toml_text::place_in(&detail).unzip();
        FieldError {
            line,
            column: column.flatten(),
            ..FieldError::new("body", detail)
        }
    });
    failure.details().errors = errors.collect();
    failure
}

/// `old` has no policy if the target is new.
fn compare(old: &wire::Target, target: FileTarget) -> Plan {
    let mut warnings = target.warnings();
    let policy = target.spelt_out().unwrap_or(target.policy);
    warnings.extend(warnings::of_change(old.policy.as_ref(), &policy));
    let planned = Planned::new(target.name, old.version, old.policy.as_ref(), policy);
    warnings.extend(warnings::of_terms(old, &planned));
    let mut accounts = old.provider_accounts.iter();
    let is_held = old.held_for_us > 0 || accounts.any(|it| it.held_for_us > 0);
    // Only a policy that changes ends a hold.
    if is_held && planned.changes.is_empty() {
        warnings.push("it is still held; POST /v1/target/resume ends that".into());
    }
    let changes = planned.changes.into_iter().map(|it| wire::PolicyChange {
        key: it.key,
        before: it.old.map(|it| it.text),
        after: it.new.map(|it| it.text),
        is_default: it.is_default,
    });
    let told = wire::AppliedPolicy {
        target: planned.target,
        version: planned.in_force,
        changed: false,
        changes: changes.collect(),
        warnings,
    };
    let policy = planned.policy;
    Plan { policy, told }
}

fn conflict(told: &wire::AppliedPolicy, expected: u64) -> WireError {
    let (target, version) = (&told.target, told.version);
    let message = format!("target {target:?} has version {version}, and not {expected}");
    WireError {
        version: Some(version),
        ..WireError::new(Reason::VersionConflict, message)
    }
}

/// The first of the `failures` by target, with all of them, and with how many of `all` targets were `applied` even so.
fn failure_of(failures: &[(String, WireError)], applied: usize, all: usize) -> Option<WireError> {
    let (target, first) = failures.first()?;
    if all == 1 {
        return Some(first.clone());
    }
    let violations = failures.iter().map(|(target, error)| Violation {
        field: format!("target[{target:?}]"),
        description: error.message.clone(),
    });
    let message = format!(
        "{applied} of {} applied; sending the file again applies the rest; target {target:?}: {}",
        counted(all, "target"),
        first.message
    );
    Some(WireError {
        message,
        violations: violations.collect(),
        ..first.clone()
    })
}
