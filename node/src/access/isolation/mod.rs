//! Keeps the principal of one tenant from seeing or stopping the others.
//!
//! A principal is *confined* if it has a bound tenant and is not trusted, from feature level 5 on. What the leader does with its
//! claims is in `request/claims/`. The filters of answers hold at any level, for every caller that may see only some tenants.
//!
//! | file | job |
//! |---|---|
//! | `shares.rs` | Gives a confined principal only a part of each thing that a node has a bound for. |
//! | `redact.rs` | Removes from an answer what belongs to other tenants. |
//! | `models.rs` | Remembers which models a tenant has called, since its principals may see only those. |
//! | `denials.rs` | Counts the workers' requests that were denied, for the overview. |

mod denials;
mod models;
mod redact;
mod shares;

pub(crate) use self::denials::Denials;
pub(super) use self::models::CalledModels;
pub(crate) use self::shares::{Share, Shares};

use super::Access;
use super::policy::Policy;
use super::rights::{Rights, Tenants};
use super::verifier::Verifier;
use std::collections::BTreeSet;
use std::sync::Arc;
use weir_admission::{Admit, LabelName, Principal};
use weir_proto::spelling::composed;

/// The principals of a policy that may see only some tenants.
#[derive(Default)]
pub(super) struct Viewers {
    /// The tenants that are bound to one, in their composed spelling.
    bound: BTreeSet<String>,
    /// True if one has a list of tenants.
    has_lists: bool,
    /// True if one is bound and not trusted.
    has_confined: bool,
    /// True if the policy has keys for a gateway.
    has_keys: bool,
}

impl Viewers {
    pub(super) fn of(policy: &Policy) -> Viewers {
        let mut viewers = Viewers::default();
        // A key neither reports to a node nor reads from one.
        let all = policy.principals.values().map(|it| &it.rights);
        viewers.has_keys = all.clone().any(Rights::is_caller);
        for rights in all.filter(|it| !it.is_caller()) {
            viewers.has_confined |= rights.is_confined();
            match &rights.tenants {
                Tenants::Among(patterns) => viewers.has_lists |= !patterns.is_all(),
                Tenants::Bound(tenant) => {
                    viewers.bound.insert(composed(tenant.as_str()).into_owned());
                }
            }
        }
        viewers
    }
}

/// Tells who is confined, by one version of the access policy.
///
/// A leader asks this about the principal in an operation, and so needs no mark from the worker, from a node that forwards or
/// from a branch. None of them could thus leave one out.
pub(crate) struct Isolation(pub(super) Arc<Verifier>);

impl Access {
    /// Who is confined now.
    pub(crate) fn isolation(&self) -> Isolation {
        Isolation(self.verifier())
    }
}

impl Isolation {
    /// True if the cluster can have confined principals: access control is on, at feature level 5.
    pub(crate) fn is_on(&self) -> bool {
        self.0.isolates && self.0.policy.enabled
    }

    /// True if any principal of the policy is confined.
    pub(crate) fn confines_any(&self) -> bool {
        self.is_on() && self.0.viewers.has_confined
    }

    /// True if the holders of keys can provoke the errors that a gateway reports.
    pub(crate) fn has_keys(&self) -> bool {
        self.is_on() && self.0.viewers.has_keys
    }

    /// True if the owner of an operation is confined. So is one that was removed while its operation was on its way.
    pub(crate) fn confines(&self, owner: &Principal) -> bool {
        self.is_on()
            && match self.0.policy.principals.get(owner) {
                Some(record) => record.rights.is_confined(),
                None => owner.as_str() != Principal::ANONYMOUS,
            }
    }

    /// Lets the principals of an ask's tenant see the provider and the model that it names.
    pub(crate) fn note_models(&self, ask: &Admit) {
        let viewers = &self.0.viewers;
        if !viewers.has_lists && viewers.bound.is_empty() {
            return;
        }
        let tenant = composed(ask.tenant.as_str());
        if !viewers.has_lists && !viewers.bound.contains(&*tenant) {
            return;
        }
        let holder = self.confines(&ask.principal).then_some(&ask.principal);
        for label in [LabelName::PROVIDER, LabelName::MODEL] {
            if let Some(value) = ask.labels.named(label) {
                let names = [ask.target.as_str(), value.as_str(), &*tenant];
                self.0.called.note(names, holder);
            }
        }
    }
}
