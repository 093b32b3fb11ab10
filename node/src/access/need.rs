//! What a method requires of its caller.

use super::rights::Role;

/// Who may call a method while access control is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Anyone, without a credential.
    Public,
    /// Principals with one of these roles.
    Roles(&'static [Role]),
    /// Principals, nodes, and anyone without TLS. Clients from before TLS take a refusal of their routes for more of the
    /// outage in which they started, and would go on letting calls through.
    AnyRoleOrPlain,
    /// Observers, and the nodes of this cluster.
    ObserverOrNode,
    /// Cluster admins, and the certificate of the node that is called: scripts that stop it have no other credential.
    AdminOrSelf,
    /// Nobody.
    Unlisted,
}

pub(super) const CLIENT: Need = Need::Roles(&[Role::Client]);
pub(super) const OBSERVER: Need = Need::Roles(&[Role::Observer]);
pub(super) const ANY_ROLE: Need = Need::Roles(&[Role::Client, Role::Observer]);
pub(super) const ANY_ROLE_OR_CALLER: Need =
    Need::Roles(&[Role::Client, Role::Observer, Role::Caller]);
pub(super) const TENANT_ADMIN: Need = Need::Roles(&[Role::TenantAdmin]);
pub(super) const POLICY_ADMIN: Need = Need::Roles(&[Role::PolicyAdmin]);
pub(super) const CLUSTER_ADMIN: Need = Need::Roles(&[Role::ClusterAdmin]);
pub(super) const ANY_ROLE_OR_PLAIN: Need = Need::AnyRoleOrPlain;
pub(super) const OBSERVER_OR_NODE: Need = Need::ObserverOrNode;
pub(super) const ADMIN_OR_SELF: Need = Need::AdminOrSelf;

impl Need {
    /// The roles of which a principal needs one.
    pub(super) fn roles(self) -> &'static [Role] {
        match self {
            Need::Roles(roles) => roles,
            Need::AnyRoleOrPlain => ANY_ROLE.roles(),
            Need::ObserverOrNode => &[Role::Observer],
            Need::AdminOrSelf => &[Role::ClusterAdmin],
            Need::Public | Need::Unlisted => &[],
        }
    }
}
