//! Rights and policies that were set as asked, but together may not do what their authors expect.

use super::expiry;
use crate::access::Access;
use crate::access::rights::{Patterns, Rights, Role, Tenants};
use crate::limits::TARGETS_NAMED_MAX;
use weir_admission::{
    DimensionName, LabelName, Policy, Principal, ScopedKind, ScopedLimit, State, TargetName,
};
use weir_proto::spelling::composed;
use weir_proto::{convert, v1 as wire};
use weir_raft::Group;
use weir_text::plural::quoted;

impl Access {
    /// A sentence for each doubt about a principal's rights. It knows only the targets of which this node has a replica.
    pub(crate) fn warnings_for(&self, principal: &str) -> Vec<String> {
        let verifier = self.verifier();
        let name = Principal::new(principal).ok();
        let Some(record) = name.and_then(|it| verifier.policy.principals.get(&it)) else {
            return Vec::new();
        };
        let (rights, mut warnings) = (&record.rights, Vec::new());
        let is_client = rights.has(Role::Client);
        let makes_calls = is_client || rights.is_caller();
        if rights.is_trusted && !matches!(rights.tenants, Tenants::Bound(_)) {
            warnings.push(format!(
                "trusted has no effect on {principal:?}, because only a principal with a bound tenant is confined"
            ));
        }
        if !rights.priorities.is_empty() && !makes_calls && !rights.has(Role::TenantAdmin) {
            warnings.push(format!(
                "priorities have no effect on {principal:?}, because it lacks the role client"
            ));
        }
        if is_client && rights.is_confined() {
            if !verifier.isolates {
                warnings.push(format!(
                    "what {principal:?} reports counts fully for all tenants until the cluster has feature level 5; \
                     run `weir ctl upgrade`"
                ));
            }
            warnings.extend(self.missing_limits(principal, rights));
        }
        if makes_calls {
            warnings.extend(self.unknown_priorities(principal, rights));
        }
        warnings
    }

    /// The patterns of the targets that confined clients may call.
    pub(crate) fn confined_targets(&self) -> Vec<String> {
        let verifier = self.verifier();
        let all = verifier.policy.principals.values().map(|it| &it.rights);
        let confined = all.filter(|it| it.has(Role::Client) && it.is_confined());
        Vec::from_iter(confined.flat_map(|it| it.targets.entries()).cloned())
    }

    /// A sentence for each kind of limit that the tenant of a confined principal lacks somewhere, and one if this node
    /// cannot tell for all targets.
    fn missing_limits(&self, principal: &str, rights: &Rights) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(targets) = self.targets_where(rights, lacks_own_limit) {
            warnings.push(format!(
                "the tenant of {principal:?} has no limit of its own in {targets}, so it can ask for all that is \
                 shared there, and its use beyond its grants counts in no shared limit; add a limit with each = \"tenant\""
            ));
        }
        if let Some(targets) = self.targets_where(rights, lacks_own_rate) {
            warnings.push(format!(
                "tenants share requests, tokens or other units in {targets} of which the tenant of {principal:?} can ask \
                 for all, and of which its use beyond its grants counts only if it has a price; add a limit \
                 with each = \"tenant\" in each such dimension"
            ));
        }
        if let Some(targets) = self.targets_where(rights, lacks_own_slots) {
            warnings.push(format!(
                "tenants share slots in {targets}, of which the tenant of {principal:?} can hold all; add a limit \
                 with kind = \"slots\" and each = \"tenant\" in their dimension"
            ));
        }
        if !self.groups.all().all(Group::is_replica) {
            warnings.push(format!(
                "this node has no replica of some shards, so it has not checked that the tenant of {principal:?} has limits \
                 of its own in their targets"
            ));
        }
        warnings
    }

    /// A sentence if the default priority of a principal is missing in a target, and for each other one that no target has.
    fn unknown_priorities(&self, principal: &str, rights: &Rights) -> Vec<String> {
        let has = |policy: &Policy, priority: &str| {
            let mut known = policy.priorities.iter();
            known.any(|it| composed(it.name.as_str()) == priority)
        };
        let mut warnings = Vec::new();
        for (place, priority) in rights.priorities.iter().enumerate() {
            let Some(targets) = self.targets_where(rights, |it| !has(it, priority)) else {
                continue;
            };
            if place == 0 {
                warnings.push(format!(
                    "{priority:?}, the default priority of {principal:?}, is no priority of {targets}, so calls that name none \
                     are refused there"
                ));
            } else if rights.is_caller()
                && self.targets_where(rights, |it| has(it, priority)).is_none()
            {
                warnings.push(format!("{priority:?} is no priority of {targets}"));
            }
        }
        warnings
    }

    /// A sentence if all credentials of cluster admins expire, so that nobody could change access afterwards.
    pub(crate) fn lock_out_warning(&self) -> Option<String> {
        let verifier = self.verifier();
        let mut last_unix_s: Option<u64> = None;
        let all = verifier.policy.principals.values();
        for admin in all.filter(|it| it.rights.has(Role::ClusterAdmin)) {
            let expiries = || admin.tokens.iter().map(|it| it.expires_unix_s);
            if !admin.certificates.is_empty() || expiries().any(|it| it == 0) {
                return None;
            }
            last_unix_s = last_unix_s.max(expiries().max());
        }
        Some(format!(
            "the last token of a cluster-admin expires at {}; add another before then, or only `weir ctl access rescue` \
             can change access",
            expiry::written(last_unix_s?)
        ))
    }

    /// Names the targets within some rights whose policies are `wanted`; `None` if there is none.
    fn targets_where(&self, rights: &Rights, wanted: impl Fn(&Policy) -> bool) -> Option<String> {
        let mut found: Vec<TargetName> = Vec::new();
        for group in self.groups.all() {
            group.peek(|state: &State| {
                let own = state
                    .target_names()
                    .filter(|it| rights.targets.contains(it.as_str()));
                found.extend(
                    own.filter(|it| state.policy(it).is_some_and(&wanted))
                        .cloned(),
                );
            });
        }
        found.sort();
        let named = quoted(found.iter().take(TARGETS_NAMED_MAX).map(TargetName::as_str));
        match found.len() {
            0 => None,
            1 => Some(format!("target {named}")),
            count if count <= TARGETS_NAMED_MAX => Some(format!("targets {named}")),
            count => Some(format!("{count} targets, among them {named}")),
        }
    }
}

/// A sentence if a target's new policy leaves confined tenants without limits of their own. `confined` has the patterns of the
/// targets that they may call.
pub(crate) fn of_policy(
    target: &str,
    policy: &wire::Policy,
    confined: &[String],
) -> Option<String> {
    if !Patterns::new(confined).contains(target) {
        return None;
    }
    let policy = convert::policy::read_unchecked(policy);
    let lack = if lacks_own_limit(&policy) {
        "no limit of its own, so it can ask for all that is shared; add a limit with each = \"tenant\""
    } else if lacks_own_rate(&policy) {
        "no limit of its own on some of the requests, tokens or other units that tenants share, so it can ask for all of \
         those; add a limit with each = \"tenant\" in each such dimension"
    } else if lacks_own_slots(&policy) {
        "no slots of its own, so it can hold all that are shared; add a limit with kind = \"slots\" and each = \"tenant\""
    } else {
        return None;
    };
    Some(format!(
        "a client that is bound to a tenant may call it, and that tenant has {lack}"
    ))
}

/// The limits that count all calls of each tenant. A caller chooses its labels, so it can avoid a limit that goes by them.
fn own_limits(policy: &Policy) -> impl Iterator<Item = &ScopedLimit> {
    policy.scoped_limits.iter().filter(|limit| {
        let each = limit.each.as_ref().map(LabelName::as_str);
        limit.enforce && each == Some(LabelName::TENANT) && limit.only.is_empty()
    })
}

/// The scoped limits of which all tenants use one account.
fn shared_limits(policy: &Policy) -> impl Iterator<Item = &ScopedLimit> {
    let all = policy.scoped_limits.iter();
    all.filter(|it| it.enforce && it.each.is_none())
}

fn lacks_own_limit(policy: &Policy) -> bool {
    own_limits(policy).next().is_none()
}

/// True if each tenant has limits, but none in some dimension that all share. A provider limits requests and tokens.
fn lacks_own_rate(policy: &Policy) -> bool {
    let has = |name: &str| own_limits(policy).any(|it| it.dimension.as_str() == name);
    let scoped = shared_limits(policy).filter(|it| it.kind != ScopedKind::Slots);
    let plain = policy.limits.iter().map(|it| &it.dimension);
    let mut shared = plain.chain(scoped.map(|it| &it.dimension));
    let has_tokens = has(DimensionName::TOKENS) || has(DimensionName::INPUT_TOKENS);
    let lacks_providers =
        policy.provider.is_some() && !(has(DimensionName::REQUESTS) && has_tokens);
    !lacks_own_limit(policy) && (lacks_providers || shared.any(|it| !has(it.as_str())))
}

/// True if each tenant has limits, but no slots in a dimension whose slots all share. A rate cannot stand in for them,
/// since a caller may keep its slots for as long as it likes.
fn lacks_own_slots(policy: &Policy) -> bool {
    let has = |dimension: &DimensionName| {
        own_limits(policy).any(|it| it.kind == ScopedKind::Slots && it.dimension == *dimension)
    };
    let mut slots = shared_limits(policy).filter(|it| it.kind == ScopedKind::Slots);
    !lacks_own_limit(policy) && slots.any(|it| !has(&it.dimension))
}
