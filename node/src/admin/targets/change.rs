//! The changes that operators make to a target. Each is a method, and a [`TargetChange`] below it.

use super::submit::{Intent, TargetChange};
use crate::admin::{Admin, Authorized};
use crate::error::malformed;
use futures::future::join_all;
use weir_admission::{
    AdminOperation, AdminOutcome, DeletePolicy, Micros, Outcome, PutPolicy, Rules, TargetName,
    TargetView,
};
use weir_policy::diff::{Change, Field, changes};
use weir_policy::write_span;
use weir_proto::convert::needs::newest_keys;
use weir_proto::convert::policy::write;
use weir_proto::convert::target::{answer_delete, answer_put, read_put, unexpected};
use weir_proto::error::{Retry, WireError};
use weir_proto::limits::PUTS_MAX;
use weir_proto::v1 as wire;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::service::targets";

/// A change that is not proposed by its `deadline` never will be. Each fails with `NOT_LEADER` unless this node leads the
/// target's shard, with `NO_QUORUM` if the shard or the audit trail has none, and with `RULES_TOO_OLD` if it needs rules
/// that not all nodes know.
impl Admin {
    /// Creates or replaces a policy.
    ///
    /// # Errors
    /// `MALFORMED` with all that is wrong with the policy, if this node lacks its profile, or if the one in force has
    /// keys that the client cannot see; another version is in force than expected; credit would be lost without
    /// `drop_credit`; the shard is full.
    pub(crate) async fn put_target(
        &self,
        authorized: Authorized,
        mut put: wire::PutTargetRequest,
    ) -> Result<wire::PutTargetResponse, WireError> {
        let knows = authorized.known_rules();
        let Authorized {
            caller, deadline, ..
        } = authorized;
        let principal = caller.name();
        self.resolve_names(&caller, &mut put)?;
        let put = read_put(&put, self.context(principal))?;
        self.shards.profiles().check_policy(&put.policy)?;
        let target = put.target.clone();
        let put = Put { put, knows };
        let answer = self.change_target(principal, put, deadline).await?;
        if answer.changed {
            tracing::info!(target: LOG, %target, version = answer.version, %principal, "policy applied");
        }
        Ok(answer)
    }

    /// Makes several [puts](Admin::put_target) at once, so that they share their reads and log entries. Returns their
    /// results in the same order.
    ///
    /// # Errors
    /// `MALFORMED` for more than [`PUTS_MAX`]. If every put needs another node, the error of the first, which names that.
    pub(crate) async fn put_targets(
        &self,
        authorized: Authorized,
        wire::PutTargetsRequest { puts }: wire::PutTargetsRequest,
    ) -> Result<wire::PutTargetsResponse, WireError> {
        if puts.len() > PUTS_MAX {
            let rule = format!("must be at most {PUTS_MAX}, are {}", puts.len());
            return Err(malformed("puts", rule));
        }
        let put = |it| self.put_target(authorized.clone(), it);
        let results = join_all(puts.into_iter().map(put)).await;
        let is_misdirected = |result: &Result<_, WireError>| matches!(result, Err(error) if error.reason.retry() == Retry::AtLeader);
        match results.first() {
            Some(Err(first)) if results.iter().all(is_misdirected) => Err(first.clone()),
            Some(_) | None => Ok(wire::PutTargetsResponse {
                results: results.into_iter().map(result_of_put).collect(),
            }),
        }
    }

    /// Removes a policy: any, or only the `expected_version`.
    ///
    /// # Errors
    /// The target is unknown; another version is in force; credit would be lost without `drop_credit`.
    pub(crate) async fn delete_target(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        request: wire::DeleteTargetRequest,
    ) -> Result<wire::DeleteTargetResponse, WireError> {
        let principal = caller.name();
        let target = self.resolve_target(&caller, &request.target)?;
        let delete = DeletePolicy {
            target: target.clone(),
            expected_version: request.expected_version,
            drop_credit: request.drop_credit,
        };
        self.change_target(principal, delete, deadline).await?;
        tracing::info!(target: LOG, %target, %principal, "target removed");
        Ok(wire::DeleteTargetResponse {})
    }

    /// Ends a target's hold after a Retry-After. Returns what was left of it, which is zero if there was none.
    ///
    /// # Errors
    /// The target is unknown.
    pub(crate) async fn resume_target(
        &self,
        Authorized {
            caller, deadline, ..
        }: Authorized,
        request: wire::ResumeTargetRequest,
    ) -> Result<wire::ResumeTargetResponse, WireError> {
        let (principal, target) = (
            caller.name(),
            self.resolve_target(&caller, &request.target)?,
        );
        let resume = Resume(target.clone());
        let left_us = self.change_target(principal, resume, deadline).await?;
        if left_us > 0 {
            tracing::info!(target: LOG, %target, left_us, %principal, "hold ended");
        }
        Ok(wire::ResumeTargetResponse {
            held_for_us: left_us,
        })
    }
}

fn result_of_put(result: Result<wire::PutTargetResponse, WireError>) -> wire::PutTargetResult {
    match result {
        Ok(response) => wire::PutTargetResult {
            response: Some(response),
            ..wire::PutTargetResult::default()
        },
        Err(error) => wire::PutTargetResult {
            response: None,
            version: error.version,
            error: Some(error.to_session()),
        },
    }
}

struct Put {
    put: PutPolicy,
    /// The newest rules whose keys its client knows.
    knows: Rules,
}

impl TargetChange for Put {
    type Answer = wire::PutTargetResponse;

    fn operation(&self) -> AdminOperation {
        AdminOperation::PutPolicy(Box::new(self.put.clone()))
    }

    /// A client that reads a policy, changes it and puts it back drops the keys that it does not know.
    fn check(&self, now: &TargetView) -> Result<(), WireError> {
        // A client that sends such keys knows them, whatever it is called.
        let knows = self.knows.max(self.put.policy.rules_needed());
        if knows.includes(now.policy.rules_needed()) {
            return Ok(());
        }
        let (target, keys) = (&now.name, newest_keys(&now.policy));
        let rule = format!(
            "would erase the {keys} of target {target:?}, which this client is too old to see; use a newer one"
        );
        Err(malformed("policy", rule))
    }

    /// Lists only the keys that change; of a new target, those that differ from their defaults.
    fn intent(&self, now: Option<&TargetView>) -> Intent {
        let old = now.map(|target| write(&target.policy));
        let changes = changes(old.as_ref(), &write(&self.put.policy));
        let mut after = lines(&changes, |it| &it.new);
        after.extend(dropping(self.put.drop_credit));
        Intent {
            verb: "put",
            before: lines(&changes, |it| &it.old),
            after,
        }
    }

    fn answer(outcome: Outcome, target: &TargetName) -> Result<Self::Answer, WireError> {
        answer_put(outcome, target)
    }

    fn describe(answer: &Self::Answer) -> String {
        format!("version = {}", answer.version)
    }

    fn repeats(&self, now: &TargetView) -> bool {
        self.put.policy == now.policy
    }

    fn has_changed(answer: &Self::Answer) -> bool {
        answer.changed
    }
}

impl TargetChange for DeletePolicy {
    type Answer = ();

    fn operation(&self) -> AdminOperation {
        AdminOperation::DeletePolicy(self.clone())
    }

    /// Lists the keys that differ from their defaults, from which the policy can be written again.
    fn intent(&self, now: Option<&TargetView>) -> Intent {
        let keys = now.map(|target| changes(None, &write(&target.policy)));
        Intent {
            verb: "delete",
            before: lines(&keys.unwrap_or_default(), |it| &it.new),
            after: Vec::from_iter(dropping(self.drop_credit)),
        }
    }

    fn answer(outcome: Outcome, target: &TargetName) -> Result<(), WireError> {
        answer_delete(outcome, target).map(drop)
    }
}

struct Resume(TargetName);

impl TargetChange for Resume {
    /// The time that was left of the hold.
    type Answer = Micros;

    fn operation(&self) -> AdminOperation {
        AdminOperation::Resume(self.0.clone())
    }

    fn intent(&self, now: Option<&TargetView>) -> Intent {
        let held_for = |us| format!("held_for = {}", write_span(us));
        Intent {
            verb: "resume",
            before: Vec::from_iter(now.map(|target| held_for(target.held_for))),
            after: vec![held_for(0)],
        }
    }

    fn answer(outcome: Outcome, target: &TargetName) -> Result<Micros, WireError> {
        let Outcome::Admin(AdminOutcome::Resumed { held_for }) = outcome else {
            return Err(unexpected(outcome, target));
        };
        Ok(held_for)
    }
}

/// The line that says that a change may lose credit.
pub(super) fn dropping(drop_credit: bool) -> Option<String> {
    drop_credit.then(|| "drop_credit = true".to_owned())
}

/// `key = value` for one side of each change.
fn lines(changes: &[Change], side: fn(&Change) -> &Option<Field>) -> Vec<String> {
    let chosen = changes.iter().filter(|change| !change.is_default);
    let line = |it: &Change| Some(format!("{} = {}", it.key, side(it).as_ref()?.text));
    chosen.filter_map(line).collect()
}
