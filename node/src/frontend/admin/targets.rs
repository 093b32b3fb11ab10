//! The API for operators: policies of targets and their use.

use crate::access::Caller;
use crate::admin::audit::targets::TargetChange;
use crate::admin::audit::{Described, audited, record};
use crate::frontend::metadata::deadline_of;
use crate::limits::TARGET_CHANGES_MAX;
use crate::request::batch::SubmitError;
use crate::request::choices::{list_in_policy, list_targets};
use crate::request::error::{upgrade_error, wire_error};
use crate::request::normalize::{Named, normalize};
use crate::request::priority;
use crate::request::shards::Shards;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use weir_admission::{
    AdminOutcome, Operation, Outcome, PolicyOutcome, Principal, Rules, ShardId, Stamp, State,
    TargetName,
};
use weir_proto::convert::page::Page;
use weir_proto::convert::target::{answer_delete, answer_put, answer_resume};
use weir_proto::convert::{self, RequestContext};
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_proto::v1::targets_service_server::TargetsService;
use weir_raft::catalog::CatalogError;
use weir_raft::{Role, UpgradeError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::targets";

/// Serves the API from the shards of this node.
#[derive(Clone)]
pub struct Targets {
    shards: Shards,
    /// By hash of the target. One is held during a change, so that the audit trail shows what that replaced.
    changing: Arc<[Arc<Mutex<()>>; TARGET_CHANGES_MAX]>,
}

impl Targets {
    /// Methods that return whole policies.
    pub const LARGE: &'static [&'static str] = &["GetTarget", "ListTargets", "ListVersions"];

    /// Serves `shards`.
    pub fn new(shards: Shards) -> Targets {
        let changing = Arc::new(std::array::from_fn(|_| Arc::default()));
        Targets { shards, changing }
    }

    /// Checks that the caller may use the names in its request, and respells them.
    fn open(&self, request: &mut Request<impl Named>) -> Result<Caller, WireError> {
        let caller = Caller::of(request)?;
        caller.confine(request.get_mut())?;
        normalize(&self.shards, request.get_mut())?;
        Ok(caller)
    }

    fn unknown(&self, caller: &Caller, target: &TargetName) -> WireError {
        list_targets(
            &self.shards,
            caller,
            WireError::target_unknown(target.as_str()),
        )
    }

    fn context<'a>(&self, principal: &'a Principal) -> RequestContext<'a> {
        RequestContext {
            principal,
            shards: self.shards.identity().shards,
            wakes: false,
        }
    }

    /// Switches a shard to newer rules, if it needs them and the feature level has them.
    async fn require_rules(&self, shard: ShardId, needed: Rules) -> Result<(), WireError> {
        let groups = self.shards.groups();
        let Some(group) = groups.group(shard).filter(|it| it.rules() < needed) else {
            return Ok(());
        };
        if needed > Rules::V2 && groups.is_founded() && groups.catalog().get().is_none() {
            if groups.catalog().is_behind() {
                let message =
                    "this node has not caught up with the feature level; nothing happened";
                return Err(WireError::new(Reason::NoQuorum, message));
            }
            let message = format!("blocks, alone_for or home: {}", CatalogError::Absent);
            return Err(WireError::new(Reason::RulesTooOld, message));
        }
        let mut upgraded = group.upgrade().await;
        if upgraded.is_ok() && group.rules() < needed {
            // This node itself holds the level.
            let older = vec![groups.identity().node];
            upgraded = Err(UpgradeError::Voters {
                older,
                silent: Vec::new(),
            });
        }
        upgraded.map_err(|error| upgrade_error(error, &self.shards))
    }

    /// Makes a change that `who` asked for, records it in the audit trail, and returns the `answer` to its outcome.
    async fn change<T: Described>(
        &self,
        who: &Principal,
        change: TargetChange,
        deadline: Option<Instant>,
        answer: fn(Outcome, &TargetName) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let (groups, target) = (self.shards.groups(), change.target().clone());
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&target) as usize;
        let turn = self.changing[hash % TARGET_CHANGES_MAX]
            .clone()
            .lock_owned()
            .await;
        let shard = self.shards.shard_of(&target);
        let now = self.shards.now(shard);
        let before = self.shards.read(shard, |it| it.view(&target, now)).await;
        let before = before.map_err(|error| wire_error(error, &self.shards))?;
        let intent = change.intent(who, before.as_ref());
        // A job that applies the same file every minute must not push everything else out of the trail.
        if change.repeats(before.as_ref()) {
            let outcome = self.submit(&target, change.into(), deadline).await?;
            if let Outcome::Admin(AdminOutcome::Policy(PolicyOutcome::Put {
                changed: true, ..
            })) = outcome
            {
                // Another leader came in between.
                record(groups, intent).await;
            }
            return answer(outcome, &target);
        }
        let this = self.clone();
        let operation = async move {
            let _turn = turn;
            answer(
                this.submit(&target, change.into(), deadline).await?,
                &target,
            )
        };
        audited(groups, intent, operation).await
    }

    async fn submit(
        &self,
        target: &TargetName,
        operation: Operation,
        deadline: Option<Instant>,
    ) -> Result<Outcome, WireError> {
        let shard = self.shards.shard_of(target);
        // Here, because the group would refuse the whole entry, with the operations of other callers.
        self.require_rules(shard, operation.rules_needed()).await?;
        let outcomes = self
            .shards
            .submit(shard, vec![operation], deadline)
            .await
            .map_err(|error| wire_error(error, &self.shards))?;
        let [outcome] = <[Outcome; 1]>::try_from(outcomes)
            .map_err(|_| WireError::new(Reason::Internal, "wrong number of outcomes"))?;
        Ok(outcome)
    }
}

/// A target at `now`, as the holder of `caller` may see it; `None` if it has no policy.
fn read_target(
    state: &State,
    name: &TargetName,
    shard: ShardId,
    now: Stamp,
    caller: &Caller,
) -> Option<wire::Target> {
    let mut target = convert::target::write(&state.view(name, now)?, shard);
    target.returns_percent = if_counted(target.returns_percent, state.rules());
    caller.redact(&mut target.policy);
    Some(target)
}

/// The first rules do not count who returns, and 0 % would look like a dead fleet.
fn if_counted(returns_percent: Option<u32>, rules: Rules) -> Option<u32> {
    returns_percent.filter(|_| rules > Rules::V1)
}

#[tonic::async_trait]
impl TargetsService for Targets {
    async fn put_target(
        &self,
        mut request: Request<wire::PutTargetRequest>,
    ) -> Result<Response<wire::PutTargetResponse>, Status> {
        let principal = self.open(&mut request)?.name().clone();
        let deadline = deadline_of(request.metadata());
        let context = self.context(&principal);
        let put = convert::target::read_put(request.get_ref(), context).map_err(WireError::from)?;
        let target = put.target.clone();
        let put = TargetChange::Put(Box::new(put));
        let answer = self.change(&principal, put, deadline, answer_put).await?;
        if answer.changed {
            tracing::info!(target: LOG, %target, version = answer.version, %principal, "policy applied");
        }
        Ok(Response::new(answer))
    }

    async fn get_target(
        &self,
        mut request: Request<wire::GetTargetRequest>,
    ) -> Result<Response<wire::GetTargetResponse>, Status> {
        let caller = self.open(&mut request)?;
        let target = convert::target::read_get(request.get_ref()).map_err(WireError::from)?;
        let shard = self.shards.shard_of(&target);
        let now = self.shards.now(shard);
        let view = self
            .shards
            .read(shard, |state| {
                read_target(state, &target, shard, now, &caller)
            })
            .await
            .map_err(|error| wire_error(error, &self.shards))?
            .ok_or_else(|| self.unknown(&caller, &target))?;
        let target = Some(view);
        Ok(Response::new(wire::GetTargetResponse { target }))
    }

    async fn list_targets(
        &self,
        request: Request<wire::ListTargetsRequest>,
    ) -> Result<Response<wire::ListTargetsResponse>, Status> {
        let caller = Caller::of(&request)?;
        let agent = request.metadata().get("user-agent");
        let agent = agent.and_then(|agent| agent.to_str().ok()).unwrap_or("");
        let mut page = Page::read(request.get_ref(), agent).map_err(WireError::from)?;
        for group in self.shards.groups().all() {
            let shard = group.shard();
            if !page.wants(shard) || group.positions().role != Role::Leader {
                continue;
            }
            let now = group.now();
            let read = self.shards.read(shard, |state| {
                let names = state.target_names().filter(|it| caller.sees(it.as_str()));
                page.fill(shard, names, |name| {
                    read_target(state, name, shard, now, &caller)
                });
            });
            match read.await {
                Ok(()) => {}
                // Leadership was lost: the caller sees that the shard is missing.
                Err(SubmitError::NotLeader { .. } | SubmitError::NoQuorum) => {}
                Err(error) => return Err(wire_error(error, &self.shards).into()),
            }
        }
        Ok(Response::new(page.answer()))
    }

    async fn delete_target(
        &self,
        mut request: Request<wire::DeleteTargetRequest>,
    ) -> Result<Response<wire::DeleteTargetResponse>, Status> {
        let principal = self.open(&mut request)?.name().clone();
        let deadline = deadline_of(request.metadata());
        let delete = convert::target::read_delete(request.get_ref()).map_err(WireError::from)?;
        let target = delete.target.clone();
        let delete = TargetChange::Delete(delete);
        let answer = self
            .change(&principal, delete, deadline, answer_delete)
            .await?;
        tracing::info!(target: LOG, %target, %principal, "target removed");
        Ok(Response::new(answer))
    }

    async fn resume_target(
        &self,
        mut request: Request<wire::ResumeTargetRequest>,
    ) -> Result<Response<wire::ResumeTargetResponse>, Status> {
        let principal = self.open(&mut request)?.name().clone();
        let deadline = deadline_of(request.metadata());
        let target = convert::target::read_resume(request.get_ref()).map_err(WireError::from)?;
        let resume = TargetChange::Resume(target.clone());
        let answer = self
            .change(&principal, resume, deadline, answer_resume)
            .await?;
        if answer.held_for_us > 0 {
            tracing::info!(target: LOG, %target, left_us = answer.held_for_us, %principal, "hold ended");
        }
        Ok(Response::new(answer))
    }

    async fn list_versions(
        &self,
        mut request: Request<wire::ListVersionsRequest>,
    ) -> Result<Response<wire::ListVersionsResponse>, Status> {
        let caller = self.open(&mut request)?;
        let target = convert::target::read_versions(request.get_ref()).map_err(WireError::from)?;
        let shard = self.shards.shard_of(&target);
        let now = self.shards.now(shard);
        let versions = self
            .shards
            .read(shard, |state| state.versions(&target, now))
            .await
            .map_err(|error| wire_error(error, &self.shards))?
            .ok_or_else(|| self.unknown(&caller, &target))?;
        let mut answer = convert::target::write_versions(&versions);
        for version in &mut answer.versions {
            caller.redact(&mut version.policy);
        }
        Ok(Response::new(answer))
    }

    async fn explain(
        &self,
        mut request: Request<wire::ExplainRequest>,
    ) -> Result<Response<wire::ExplainResponse>, Status> {
        let caller = self.open(&mut request)?;
        let principal = caller.viewer()?;
        let call = request.get_mut();
        priority::fill_in(
            &self.shards,
            &call.target,
            &mut call.priority,
            priority::only,
        )?;
        let deadline = deadline_of(request.metadata());
        let random = &self.shards.groups().host().random;
        let new_id = || format!("explain-{:032x}", random.draw::<u128>());
        let ask = convert::explain::read(request.into_inner(), new_id, self.context(&principal))
            .map_err(WireError::from)?;
        let (target, shard) = (ask.target.clone(), self.shards.shard_of(&ask.target));
        // The dry run first advances the target to the current time, and rejects invalid requests.
        let dry_run = Operation::from(ask.clone());
        let outcome = self.submit(&target, dry_run, deadline).await?;
        convert::admit::answer(outcome, &target, shard)
            .map_err(|error| list_in_policy(&self.shards, &ask, error))
            .map_err(|error| list_targets(&self.shards, &caller, error))?;
        let (explanation, rules) = self
            .shards
            .read(shard, |state| Ok((state.explain(&ask)?, state.rules())))
            .await
            .map_err(|error| wire_error(error, &self.shards))?
            .map_err(|refusal| convert::explain::refused(refusal, &target))?;
        let mut answer = convert::explain::answer(explanation, &target, shard)?;
        answer.returns_percent = if_counted(answer.returns_percent, rules);
        Ok(Response::new(answer))
    }
}
