//! What the trail says of changes to targets.

use super::Described;
use weir_admission::{
    AdminOperation, DeletePolicy, Operation, Principal, PutPolicy, TargetName, TargetView,
};
use weir_policy::diff::{Change, Field, changes};
use weir_policy::write_span;
use weir_proto::convert::policy::write;
use weir_proto::v1 as wire;
use weir_raft::catalog::Audit;

/// A change that an operator asks for.
pub(crate) enum TargetChange {
    Put(Box<PutPolicy>),
    Delete(DeletePolicy),
    Resume(TargetName),
}

impl TargetChange {
    pub(crate) fn target(&self) -> &TargetName {
        match self {
            TargetChange::Put(put) => &put.target,
            TargetChange::Delete(delete) => &delete.target,
            TargetChange::Resume(target) => target,
        }
    }

    /// True if it puts the policy that is in force.
    pub(crate) fn repeats(&self, now: Option<&TargetView>) -> bool {
        matches!((self, now), (TargetChange::Put(put), Some(now)) if put.policy == now.policy)
    }

    /// What it would do to the target as that is `now`. Of a policy, only the keys that change are listed; where there is
    /// nothing to compare with, those that differ from their defaults.
    pub(crate) fn intent(&self, who: &Principal, now: Option<&TargetView>) -> Audit {
        let old = now.map(|target| write(&target.policy));
        let mut before = Vec::from_iter(now.map(|it| format!("version = {}", it.version)));
        let mut after = Vec::new();
        let verb = match self {
            TargetChange::Put(put) => {
                let changes = changes(old.as_ref(), &write(&put.policy));
                before.extend(lines(&changes, |it| &it.old));
                after.extend(lines(&changes, |it| &it.new));
                "put"
            }
            TargetChange::Delete(_) => {
                let keys = old.map(|old| changes(None, &old)).unwrap_or_default();
                before.extend(lines(&keys, |it| &it.new));
                "delete"
            }
            TargetChange::Resume(_) => {
                let held_for = |us| format!("held_for = {}", write_span(us));
                before.extend(now.map(|target| held_for(target.held_for)));
                after.push(held_for(0));
                "resume"
            }
        };
        Audit {
            who: who.to_string(),
            what: format!("target {verb} {}", self.target()),
            before: before.join("\n"),
            after: after.join("\n"),
        }
    }
}

impl From<TargetChange> for Operation {
    fn from(change: TargetChange) -> Self {
        match change {
            TargetChange::Put(put) => Self::Admin(AdminOperation::PutPolicy(put)),
            TargetChange::Delete(delete) => Self::Admin(AdminOperation::DeletePolicy(delete)),
            TargetChange::Resume(target) => Self::Admin(AdminOperation::Resume(target)),
        }
    }
}

impl Described for wire::PutTargetResponse {
    fn describe(&self) -> String {
        format!("version = {}", self.version)
    }
}

impl Described for wire::DeleteTargetResponse {}

impl Described for wire::ResumeTargetResponse {}

/// `key = value` for one side of each change.
fn lines(changes: &[Change], side: fn(&Change) -> &Option<Field>) -> impl Iterator<Item = String> {
    let chosen = changes.iter().filter(|change| !change.is_default);
    chosen.filter_map(move |it| Some(format!("{} = {}", it.key, side(it).as_ref()?.text)))
}
