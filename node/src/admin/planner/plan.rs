//! The plan for one target: the policy to put, the keys that change, and all that its author is told beforehand.

use super::{inheritance, warnings};
use weir_policy::FileTarget;
use weir_policy::diff::{Change, changes};
use weir_proto::v1 as wire;

/// A policy that is about to be put, and what that changes.
#[non_exhaustive]
pub struct Planned {
    /// The target's name.
    pub target: String,
    /// The current version, 0 if there is none.
    pub in_force: u64,
    /// The keys that differ from that version.
    pub changes: Vec<Change>,
    /// The policy to put.
    pub policy: wire::Policy,
    /// What the author should know beside the changes, in the order in which it is shown.
    pub warnings: Vec<Warning>,
    /// The limits of credit whose balances the put would lose. The cluster refuses it then, unless `drop_credit` is set.
    pub lost_credit: Vec<String>,
    /// True if the policy's author has accepted such a loss.
    pub drop_credit: bool,
    /// True if a limit may inherit from another or credit may be lost, so that a [preview](super::preview) has something to tell.
    pub(super) changes_quotas: bool,
}

/// Something that does not prevent a put, but that the policy's author may not expect.
#[derive(Clone, Debug, PartialEq)]
pub enum Warning {
    /// A sentence on what is valid in the file, but probably a slip. It does not depend on the cluster.
    OfFile(String),
    /// A sentence on what the policy does in this cluster, beyond changing its keys.
    OfEffect(String),
    /// A sentence on such an effect by which nobody loses.
    Note(String),
    /// This target or one of its provider accounts is held, and stays so, because only a policy that changes ends a hold. It has
    /// no sentence, since each frontend names its own way to end a hold.
    StillHeld(Box<wire::Target>),
}

impl Planned {
    /// Plans to replace the `old` policy, whose version is `in_force`. Both policies must have all their defaults filled in.
    pub fn new(
        target: String,
        in_force: u64,
        old: Option<&wire::Policy>,
        policy: wire::Policy,
    ) -> Planned {
        let effects = warnings::of_change(old, &policy).into_iter();
        let changes = changes(old, &policy);
        // If only the order of the limits differs, the cluster must not take it for a change.
        let same = old.filter(|_| changes.is_empty()).cloned();
        Planned {
            target,
            in_force,
            changes,
            changes_quotas: old.is_some_and(|old| inheritance::needs_preview(old, &policy)),
            lost_credit: Vec::new(),
            drop_credit: false,
            policy: same.unwrap_or(policy),
            warnings: effects.map(Warning::OfEffect).collect(),
        }
    }

    /// Plans to give a target the policy that a `file` has for it. For a new target, `current` is the default message.
    pub fn of_file(current: &wire::Target, file: FileTarget) -> Planned {
        let slips = file.warnings().into_iter().map(Warning::OfFile);
        let policy = file.spelt_out().unwrap_or(file.policy);
        let mut plan = Planned::new(file.name, current.version, current.policy.as_ref(), policy);
        plan.warnings.splice(..0, slips);
        plan.warn_of_state(current);
        plan
    }

    /// Adds the warnings about what the `current` target has beside its policy: its tenants' terms and accounts, and its holds.
    pub fn warn_of_state(&mut self, current: &wire::Target) {
        let terms = warnings::of_terms(current, &self.policy).into_iter();
        self.warnings.extend(terms.map(Warning::OfEffect));
        let unnamed = warnings::of_unnamed(current, &self.policy);
        self.warnings.extend(unnamed.map(Warning::OfEffect));
        let mut accounts = current.provider_accounts.iter();
        let is_held = current.held_for_us > 0 || accounts.any(|it| it.held_for_us > 0);
        if is_held && self.changes.is_empty() {
            let target = Box::new(current.clone());
            self.warnings.push(Warning::StillHeld(target));
        }
    }

    /// Adds a line for each quota that changes, and for all credit that is lost. A limit that has a successor passes its
    /// tenants' own caps on, so its removal needs no warning of its own.
    pub(super) fn add_preview(&mut self, preview: wire::PreviewTargetResponse) {
        let changes = preview.changes;
        for name in changes.iter().flat_map(|it| &it.predecessors) {
            let removed = Warning::OfEffect(warnings::of_removed("limit", name));
            self.warnings.retain(|it| *it != removed);
        }
        let lines = changes.iter().map(|it| inheritance::line(&self.policy, it));
        self.warnings.extend(lines);
        self.lost_credit = preview.lost_credit;
        let losses = self.lost_credit.iter().map(|it| inheritance::loss(it));
        self.warnings.extend(losses);
    }

    /// The first limit for whose credit the cluster would refuse the put.
    pub fn refused_credit(&self) -> Option<&String> {
        self.lost_credit.first().filter(|_| !self.drop_credit)
    }

    /// The request that puts the plan's policy in place of the `expected` version.
    pub fn request(&self, expected: u64) -> wire::PutTargetRequest {
        wire::PutTargetRequest {
            target: self.target.clone(),
            policy: Some(self.policy.clone()),
            expected_version: Some(expected),
            drop_credit: self.drop_credit,
        }
    }

    /// The plan with what became of it.
    pub fn with_result<E>(self, result: Result<wire::PutTargetResponse, E>) -> Applied<E> {
        Applied {
            planned: self,
            result,
        }
    }
}

/// A planned change and its result. For tables and JSON, the error is a text.
#[non_exhaustive]
pub struct Applied<E = String> {
    /// What was put.
    pub planned: Planned,
    /// The version that is in force now, or why the put has failed.
    pub result: Result<wire::PutTargetResponse, E>,
}
