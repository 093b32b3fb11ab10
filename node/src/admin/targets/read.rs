//! What operators, and workers that derive their local shares, read of targets.

use crate::access::Caller;
use crate::admin::{Admin, Authorized};
use crate::operation::choices::{list_in_policy, list_targets};
use crate::operation::normalize::normalize_ask;
use crate::operation::priority;
use crate::shards::batch::SubmitError;
use crate::shards::error::wire_error;
use weir_admission::{Operation, Rules, ShardId, Stamp, State, TargetName, TargetView};
use weir_proto::convert;
use weir_proto::convert::page::Page;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::Role;

/// A policy is shown without the names of tenants that are not the caller's. The methods that name a target fail with
/// `TARGET_UNKNOWN` if it has no policy, and with `NOT_LEADER` or `NO_QUORUM` unless this node leads its shard.
impl Admin {
    /// The policy and the current use of a target.
    pub(crate) async fn get_target(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::GetTargetRequest,
    ) -> Result<wire::GetTargetResponse, WireError> {
        let target = self.resolve_target(&caller, &request.target)?;
        let shard = self.shards.shard_of(&target);
        let read = |state: &State, now| view(state, &target, shard, now, &caller);
        let found = self.read_shard(&target, read).await?;
        let mut found = found.ok_or_else(|| self.unknown(&caller, &target))?;
        found.weights = weir_proto::weights::of(&found);
        Ok(wire::GetTargetResponse {
            target: Some(found),
        })
    }

    /// Fills a page with the targets that the caller may see, of the shards that this node leads. The result names those
    /// shards, so that the caller can ask other nodes for the rest.
    pub(crate) async fn list_targets(
        &self,
        authorized: Authorized,
        request: wire::ListTargetsRequest,
    ) -> Result<wire::ListTargetsResponse, WireError> {
        let mut page = Page::read(&request, authorized.agent())?;
        let caller = authorized.caller;
        for group in self.groups().all() {
            let shard = group.shard();
            if !page.wants(shard) || group.positions().role != Role::Leader {
                continue;
            }
            let now = group.now();
            let read = self.shards.read(shard, |state| {
                let names = state.target_names().filter(|it| caller.sees(it.as_str()));
                page.fill(shard, names, |name| view(state, name, shard, now, &caller));
            });
            match read.await {
                Ok(()) => {}
                // Leadership was lost: the caller sees that the shard is missing.
                Err(SubmitError::NotLeader { .. } | SubmitError::NoQuorum) => {}
                Err(error) => return Err(wire_error(error, &self.shards)),
            }
        }
        Ok(page.answer())
    }

    /// The policy in force and the earlier ones that are still stored, newest first.
    pub(crate) async fn list_versions(
        &self,
        Authorized { caller, .. }: Authorized,
        request: wire::ListVersionsRequest,
    ) -> Result<wire::ListVersionsResponse, WireError> {
        let target = self.resolve_target(&caller, &request.target)?;
        let found = self.read_shard(&target, |state, now| state.versions(&target, now));
        let found = found.await?.ok_or_else(|| self.unknown(&caller, &target))?;
        let mut versions = convert::target::write_versions(&found).versions;
        for version in &mut versions {
            caller.redact(&mut version.policy);
        }
        Ok(wire::ListVersionsResponse { versions })
    }

    /// What putting a policy would do to the quotas of a target.
    ///
    /// # Errors
    /// `MALFORMED` with all that is wrong with the policy; `RULES_TOO_OLD` before feature level 5; `FORBIDDEN` for a caller
    /// that may see only some tenants.
    pub(crate) async fn preview_target(
        &self,
        Authorized { caller, .. }: Authorized,
        wire::PreviewTargetRequest { target, policy }: wire::PreviewTargetRequest,
    ) -> Result<wire::PreviewTargetResponse, WireError> {
        let mut put = wire::PutTargetRequest {
            target,
            policy,
            expected_version: None,
            drop_credit: false,
        };
        self.resolve_names(&caller, &mut put)?;
        // By trying caps for one tenant, a caller could find out what that tenant has used.
        if !caller.sees_all_tenants() {
            let name = caller.name();
            let message =
                format!("principal {name:?} may see only some tenants, and a preview tells of all");
            return Err(WireError::new(Reason::Forbidden, message));
        }
        let put = convert::target::read_put(&put, self.context(&caller.viewer()?))?;
        let read = |state: &State, now| {
            let is_known = state.rules().inherits_from_predecessors();
            let lost = state.lost_credits(&put.target, &put.policy);
            is_known.then(|| (state.quota_changes(&put.target, &put.policy, now), lost))
        };
        let too_old = || WireError::new(Reason::RulesTooOld, "a preview needs feature level 5");
        let found = self.read_shard(&put.target, read).await?;
        let (changes, lost) = found.ok_or_else(too_old)?;
        let changes = changes.into_iter().map(|it| wire::QuotaChange {
            limit: it.limit.to_string(),
            predecessors: it.predecessors.iter().map(ToString::to_string).collect(),
            takes_use: it.takes_use,
            used_up: it.used_up,
            caps_lost: it.caps_lost,
        });
        Ok(wire::PreviewTargetResponse {
            changes: changes.collect(),
            lost_credit: lost.iter().map(ToString::to_string).collect(),
        })
    }

    /// How a call would be answered, and what is ahead of it. Charges and queues nothing.
    ///
    /// # Errors
    /// Those of an ask for the same call.
    pub(crate) async fn explain(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        mut call: wire::ExplainRequest,
    ) -> Result<wire::ExplainResponse, WireError> {
        caller.confine_priority(&mut call.priority)?;
        self.resolve_names(&caller, &mut call)?;
        let (shards, viewer) = (&self.shards, caller.viewer()?);
        priority::fill_in(shards, &call.target, &mut call.priority, priority::only)?;
        let random = &self.groups().host().random;
        let new_id = || format!("explain-{:032x}", random.draw::<u128>());
        let mut ask = convert::explain::read(call, new_id, self.context(&viewer))?;
        normalize_ask(shards, &mut ask)?;
        let (target, shard) = (&ask.target, shards.shard_of(&ask.target));
        // The dry run first advances the target to the current time, and rejects invalid requests.
        let dry_run = Operation::from(ask.clone());
        let outcome = self.submit(target, dry_run, deadline).await?;
        convert::admit::answer(outcome, target, shard)
            .map_err(|error| list_in_policy(shards, &ask, error))
            .map_err(|error| list_targets(shards, &caller, error))?;
        let read = |state: &State, _| (state.explain(&ask), state.rules());
        let (explained, rules) = self.read_shard(target, read).await?;
        let explanation = explained.map_err(|it| convert::explain::refused(it, target))?;
        let mut answer = convert::explain::answer(explanation, shard);
        answer.returns_percent = if_counted(answer.returns_percent, rules);
        Ok(answer)
    }

    /// Reads the state of a target's shard, which this node must lead. `read` also gets the shard's time.
    pub(in crate::admin) async fn read_shard<R>(
        &self,
        target: &TargetName,
        read: impl FnOnce(&State, Stamp) -> R,
    ) -> Result<R, WireError> {
        let shard = self.shards.shard_of(target);
        let now = self.shards.now(shard);
        let result = self.shards.read(shard, |state| read(state, now)).await;
        result.map_err(|error| wire_error(error, &self.shards))
    }

    /// Reads this node's replica of a target's shard without asking a quorum. It has all that this node has read or changed as
    /// the shard's leader. `None` if `read` finds nothing, or if there is no replica.
    pub(super) fn peek_shard<R>(
        &self,
        target: &TargetName,
        read: impl FnOnce(&State, Stamp) -> Option<R>,
    ) -> Option<R> {
        let group = self.groups().group(self.shards.shard_of(target))?;
        let now = group.now();
        group.peek(|state| read(state, now))
    }

    /// The error for a target without a policy. It names some that the caller may use.
    pub(in crate::admin) fn unknown(&self, caller: &Caller, target: &TargetName) -> WireError {
        let error = WireError::target_unknown(target.as_str());
        list_targets(&self.shards, caller, error)
    }
}

/// A target at `now`, as the `caller` may see it; `None` if it has no policy.
fn view(
    state: &State,
    name: &TargetName,
    shard: ShardId,
    now: Stamp,
    caller: &Caller,
) -> Option<wire::Target> {
    Some(write_view(&state.view(name, now)?, shard, state, caller))
}

/// A view of a target in `state`, as the `caller` may see it.
pub(in crate::admin) fn write_view(
    view: &TargetView,
    shard: ShardId,
    state: &State,
    caller: &Caller,
) -> wire::Target {
    let mut target = convert::target::write(view, shard);
    target.returns_percent = if_counted(target.returns_percent, state.rules());
    caller.redact_target(&mut target);
    target
}

/// The first rules do not count who returns, and 0 % would look like a dead fleet.
fn if_counted(returns_percent: Option<u32>, rules: Rules) -> Option<u32> {
    returns_percent.filter(|_| rules.learns_from_returns())
}
