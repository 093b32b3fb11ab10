//! Policy files for the whole cluster: what `weir ctl apply` and `weir ctl export` do as clients.

use super::Coordinator;
use super::relay::decode;
use crate::access::{Caller, Method};
use crate::admin::Authorized;
use crate::admin::planner::{
    self, AfterFailure, Applied, Batched, Cluster, Listing, Pace, Planned, Warning, warnings,
};
use crate::error::malformed;
use crate::limits::APPLY_AT_ONCE;
use bytes::Bytes;
use weir_admission::{LimitName, ProviderName, TargetName, Violation};
use weir_policy::FileTarget;
use weir_proto::convert;
use weir_proto::error::{Reason, Retry, WireError};
use weir_proto::limits::PAGE_TARGETS_MAX;
use weir_proto::v1 as wire;
use weir_text::plural::counted;

/// The cluster as one caller may read and change it.
struct AsCaller<'a> {
    coordinator: &'a Coordinator,
    caller: &'a Caller,
}

impl Cluster for AsCaller<'_> {
    type Error = WireError;

    async fn get(&self, target: &str) -> Result<Option<wire::Target>, WireError> {
        let target = target.to_owned();
        let get = wire::GetTargetRequest { target };
        let call = self.coordinator.read(self.caller, Method::GetTarget, &get);
        match call.anywhere().await {
            Ok(response) => Ok(decode::<wire::GetTargetResponse>(response)?.target),
            Err(error) if error.reason == Reason::TargetUnknown => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn list(&self, listing: &mut Listing, most: usize) {
        let (mut left, mut page_token) = (u32::try_from(most).unwrap_or(u32::MAX), String::new());
        while left > 0 {
            let page_size = left.min(PAGE_TARGETS_MAX);
            left -= page_size;
            let request = wire::ListTargetsRequest {
                page_size,
                page_token,
            };
            let Ok(page) = self.coordinator.list_targets(self.caller, request).await else {
                return;
            };
            listing.add(page.targets);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                if self.caller.sees_all_targets() {
                    listing.complete();
                }
                return;
            }
        }
    }

    async fn may_put(&self) -> bool {
        let admin = &self.coordinator.admin;
        admin.authorize(self.caller, Method::PutTarget).is_ok()
    }

    async fn put_batch(&self, plans: &[&Planned]) -> Vec<Batched<WireError>> {
        let puts = plans.iter().map(|it| it.request(it.in_force)).collect();
        let batch = wire::PutTargetsRequest { puts };
        let call = (self.coordinator).change(self.caller, Method::PutTargets, &batch);
        drop(batch);
        match call.anywhere().await.and_then(decode) {
            Ok(wire::PutTargetsResponse { results }) => results.into_iter().map(batched).collect(),
            // The leader knows no batches.
            Err(error) if error.reason == Reason::RulesTooOld => vec![None; plans.len()],
            Err(error) => vec![Some(Err(error)); plans.len()],
        }
    }

    async fn put(
        &self,
        plan: &Planned,
        expected: u64,
    ) -> Result<wire::PutTargetResponse, WireError> {
        let put = plan.request(expected);
        let call = (self.coordinator).change(self.caller, Method::PutTarget, &put);
        // The call has the encoded request, so this copy of the policy need not wait with it.
        drop(put);
        decode(call.anywhere().await?)
    }

    async fn check_provider(&self, plan: &Planned, provider: &str) -> Result<(), WireError> {
        let mut upstreams = plan.policy.upstreams.iter();
        let upstream = upstreams.position(|it| it.profile.as_deref() == Some(provider));
        // The file's parser has refused what is no name.
        let Ok(provider) = ProviderName::new(provider) else {
            return Ok(());
        };
        let checked = self
            .coordinator
            .shards
            .profiles()
            .check(&provider, upstream);
        checked.map_err(|error| WireError {
            message: format!("target {:?}: {}", plan.target, error.message),
            ..error
        })
    }

    async fn preview(&self, plan: &Planned) -> Option<wire::PreviewTargetResponse> {
        let preview = wire::PreviewTargetRequest {
            target: plan.target.clone(),
            policy: Some(plan.policy.clone()),
        };
        let call = (self.coordinator).read(self.caller, Method::PreviewTarget, &preview);
        call.anywhere().await.and_then(decode).ok()
    }

    async fn nodes(&self) -> Vec<wire::NodeStatus> {
        let admin = &self.coordinator.admin;
        let Ok(authorized) = Authorized::check(admin, self.caller, Method::Status) else {
            return Vec::new();
        };
        let status = admin.status(authorized, Default::default()).await;
        status.unwrap_or_default().nodes
    }

    async fn confined_targets(&self) -> Vec<String> {
        // One who may only read policies must not learn who has access.
        if !self.may_put().await {
            return Vec::new();
        }
        self.coordinator.shards.access().confined_targets()
    }

    async fn compare(&self, current: wire::Target, file: FileTarget) -> Result<Planned, WireError> {
        let compare = move || Planned::of_file(&current, file);
        self.coordinator.offload(compare).await
    }
}

impl Coordinator {
    /// One version of a target's policy as a file.
    ///
    /// # Errors
    /// Those of `ListVersions`; `MALFORMED` if the target does not remember that version.
    pub(crate) async fn export(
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

    /// Plans the valid `targets` of a file, and puts them unless this is a dry run. Returns each plan with the version that is
    /// in force afterwards.
    ///
    /// # Errors
    /// Nothing is put if a target cannot be read, if the first one does not have the expected version, or if one would lose
    /// credit without `drop_credit`. Once a put has failed no further one begins, and the error says how many targets were
    /// applied even so.
    pub(crate) async fn apply(
        &self,
        caller: &Caller,
        request: wire::ApplyPoliciesRequest,
        targets: Vec<FileTarget>,
    ) -> Result<Vec<(Planned, wire::PutTargetResponse)>, WireError> {
        let cluster = AsCaller {
            coordinator: self,
            caller,
        };
        let pace = Pace {
            at_once: APPLY_AT_ONCE,
            shards: self.shards.identity().shards,
        };
        let homes = self.warnings_of_homes(caller, &targets).await;
        let mut plans = planner::plan_all(&cluster, targets, pace).await?;
        for (plan, home) in plans.iter_mut().zip(homes) {
            plan.warnings.extend(home.map(Warning::OfEffect));
            plan.drop_credit = request.drop_credit;
        }
        if let (Some(expected), Some(plan)) = (request.expected_version, plans.first())
            && expected != plan.in_force
        {
            return Err(conflict(plan, expected));
        }
        if request.dry_run {
            let not_put = |mut plan: Planned| {
                let refusal = credit_at_stake(&plan).map(|it| Warning::OfEffect(it.message));
                plan.warnings.extend(refusal);
                let (version, changed) = (plan.in_force, false);
                (plan, wire::PutTargetResponse { version, changed })
            };
            return Ok(plans.into_iter().map(not_put).collect());
        }
        if let Some(refusal) = plans.iter().find_map(credit_at_stake) {
            return Err(refusal);
        }
        let all = plans.len();
        let results = planner::put_all(&cluster, plans, None, pace, AfterFailure::Stop).await;
        let (mut applied, mut failures) = (Vec::new(), Vec::new());
        for Applied { planned, result } in results {
            match result {
                Ok(put) => applied.push((planned, put)),
                Err(error) => failures.push((planned.target, error)),
            }
        }
        failure_of(&failures, applied.len(), all).map_or(Ok(applied), Err)
    }

    /// Replays each target of a file at its leader. They take turns, since a node runs few replays at once.
    ///
    /// # Errors
    /// The first error of a `Replay`.
    pub(crate) async fn what_if(
        &self,
        caller: &Caller,
        file: Vec<FileTarget>,
    ) -> Result<wire::ReplayPoliciesResponse, WireError> {
        let mut targets = Vec::new();
        for target in file {
            let request = wire::ReplayRequest {
                policy: Some(target.spelt_out().unwrap_or(target.policy)),
                target: target.name,
            };
            let call = self.read(caller, Method::Replay, &request);
            targets.push(decode(call.anywhere().await?)?);
        }
        Ok(wire::ReplayPoliciesResponse { targets })
    }

    /// For each target, why its `home` will not be followed. The members only serve this warning, so there is none if they
    /// cannot be listed.
    async fn warnings_of_homes(
        &self,
        caller: &Caller,
        targets: &[FileTarget],
    ) -> Vec<Option<String>> {
        let mut members = None;
        if targets.iter().any(|it| it.policy.home.is_some())
            && let Ok(authorized) = Authorized::check(&self.admin, caller, Method::ListMembers)
        {
            let listed = self.admin.list_members(authorized, Default::default());
            members = listed.await.unwrap_or_default().membership;
        }
        Vec::from_iter(targets.iter().map(|target| {
            warnings::of_home(
                members.as_ref()?,
                &target.name,
                target.policy.home.as_ref()?,
            )
        }))
    }
}

/// The result of a put in a batch. One that needs another leader is made singly, which finds that.
fn batched(result: wire::PutTargetResult) -> Batched<WireError> {
    if let Some(response) = result.response {
        return Some(Ok(response));
    }
    let error = WireError {
        version: result.version,
        ..WireError::from_session(result.error?)?
    };
    (error.reason.retry() != Retry::AtLeader).then_some(Err(error))
}

/// The refusal that a plan's put would get, if it loses credit that it may not.
fn credit_at_stake(plan: &Planned) -> Option<WireError> {
    let limit = LimitName::new(plan.refused_credit()?).ok()?;
    let target = TargetName::new(&plan.target).ok()?;
    Some(convert::target::credit_at_stake(&limit, &target))
}

fn conflict(plan: &Planned, expected: u64) -> WireError {
    let (target, version) = (&plan.target, plan.in_force);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_put_says_how_much_of_the_file_was_applied() {
        let failures = [("odd".to_owned(), WireError::new(Reason::Full, "no room"))];
        let error = failure_of(&failures, 1, 2).unwrap();
        assert_eq!(error.reason, Reason::Full);
        assert!(error.message.starts_with("1 of 2 targets applied"));
        assert_eq!(error.violations[0].field, r#"target["odd"]"#);
        assert_eq!(failure_of(&failures, 0, 1).unwrap().message, "no room");
        assert!(failure_of(&[], 2, 2).is_none());
    }
}
