//! The operators' methods, and who may call each. Every frontend is judged by this one table.

use super::need::{
    ANY_ROLE, ANY_ROLE_OR_CALLER, CLIENT, CLUSTER_ADMIN, Need, OBSERVER, POLICY_ADMIN, TENANT_ADMIN,
};
use super::rights::Role;
use super::{Access, Caller};
use weir_proto::error::{Reason, WireError};

macro_rules! methods {
    ($($service:ident / $method:ident: $need:expr;)+) => {
        /// Something that an operator can ask of a node, under its name in the schema.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Method {
            $($method,)+
        }

        impl Method {
            /// Each method after its `Service/Method`.
            pub(super) const ALL: &[(&str, Method)] =
                &[$((concat!(stringify!($service), "/", stringify!($method)), Method::$method),)+];

            /// The method's name as `Service/Method`.
            pub(crate) fn name(self) -> &'static str {
                match self {
                    $(Method::$method => concat!(stringify!($service), "/", stringify!($method)),)+
                }
            }

            /// Who may call the method while access control is on.
            pub(super) fn need(self) -> Need {
                match self {
                    $(Method::$method => $need,)+
                }
            }
        }
    };
}

methods! {
    ClusterService/Routes: Need::AnyRoleOrPlain;
    ClusterService/Status: Need::ObserverOrNode;
    ClusterService/Transfer: CLUSTER_ADMIN;
    ClusterService/Drain: Need::AdminOrSelf;
    ClusterService/Undrain: Need::AdminOrSelf;
    // Clients derive their local shares from the policy.
    TargetsService/GetTarget: ANY_ROLE;
    TargetsService/Explain: ANY_ROLE;
    TargetsService/ListTargets: OBSERVER;
    TargetsService/ListVersions: OBSERVER;
    TargetsService/PutTarget: POLICY_ADMIN;
    TargetsService/DeleteTarget: POLICY_ADMIN;
    TargetsService/ResumeTarget: POLICY_ADMIN;
    PoliciesService/PutTargets: POLICY_ADMIN;
    PoliciesService/PreviewTarget: OBSERVER;
    ReplayService/Replay: POLICY_ADMIN;
    // Applications show their users what is left.
    AccountsService/GetQuota: ANY_ROLE;
    AccountsService/UpdateTenant: TENANT_ADMIN;
    AccountsService/ReadLedger: OBSERVER;
    AccountsService/TakeLedger: TENANT_ADMIN;
    TenantsService/AdjustTenant: TENANT_ADMIN;
    TenantsService/ListAdjustments: OBSERVER;
    TenantsService/ListTenants: OBSERVER;
    TenantsService/ListTenantMembers: ANY_ROLE;
    TenantsService/DeleteTenant: TENANT_ADMIN;
    TenantsService/ResetLimit: TENANT_ADMIN;
    OverviewService/ReadOverview: OBSERVER;
    OverviewService/ReadTenant: ANY_ROLE;
    OverviewService/ReadBudgets: OBSERVER;
    OverviewService/GetBriefTarget: ANY_ROLE;
    OverviewService/ListBriefVersions: OBSERVER;
    HistoryService/ReadHistory: OBSERVER;
    SharesService/ReadTenantSums: OBSERVER;
    SpendService/ReadSpend: OBSERVER;
    SpendService/ExportSpend: OBSERVER;
    MembersService/ListMembers: OBSERVER;
    MembersService/AddMember: CLUSTER_ADMIN;
    MembersService/RemoveMember: CLUSTER_ADMIN;
    MembersService/ReplaceMember: CLUSTER_ADMIN;
    MembersService/SetPlacement: CLUSTER_ADMIN;
    MembersService/SetHome: CLUSTER_ADMIN;
    MembersService/Upgrade: CLUSTER_ADMIN;
    AccessService/WhoAmI: ANY_ROLE_OR_CALLER;
    AccessService/GetAccess: CLUSTER_ADMIN;
    AccessService/ChangeAccess: CLUSTER_ADMIN;
    KeysService/LookUpKey: CLIENT;
    KeysService/CreateKey: TENANT_ADMIN;
    KeysService/ListKeys: TENANT_ADMIN;
    KeysService/RevokeKey: TENANT_ADMIN;
    GatewaysService/ReportGateway: CLIENT;
    GatewaysService/ListGateways: OBSERVER;
    AuditService/ReadAudit: CLUSTER_ADMIN;
    BackupService/Backup: CLUSTER_ADMIN;
}

impl Method {
    /// The method with this `Service/Method`.
    pub(crate) fn named(name: &str) -> Option<Method> {
        let found = Method::ALL.iter().find(|(known, _)| *known == name);
        found.map(|(_, method)| *method)
    }

    /// True if a node cannot serve the method before it belongs to a cluster. The methods of cluster admins and of keys would wait
    /// for that and then act unchecked; the others would describe a cluster that does not exist.
    pub(super) fn needs_catalog(self) -> bool {
        self.need().roles() == [Role::ClusterAdmin]
            || matches!(self, Method::WhoAmI | Method::ListMembers)
            || self.name().starts_with("KeysService/")
    }
}

impl Access {
    /// Checks that a caller may call a method, by this node's copy of the policy as it is now. Returns the caller with its
    /// rights in that copy, so that one that a frontend has kept does not outlive its token or its role.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` or `FORBIDDEN`; `NO_QUORUM` if the method needs a cluster and this node belongs to none yet.
    pub(crate) fn authorize(&self, caller: &Caller, method: Method) -> Result<Caller, WireError> {
        if self.cannot_serve(method) {
            return Err(not_founded());
        }
        let (verifier, need) = (self.verifier(), method.need());
        if verifier.exempts(&caller.credential, need) {
            return Caller::without_rights(caller.credential.clone());
        }
        Ok(Caller {
            freshness: caller.freshness.clone(),
            ..verifier.verify(caller.credential.clone(), need)?
        })
    }

    /// True if the method needs a cluster, and this node belongs to none yet.
    pub(super) fn cannot_serve(&self, method: Method) -> bool {
        let groups = &self.groups;
        // Founders that wait for each other know all members. One that the others have founded without may not.
        let is_left_out =
            || groups.catalog().is_behind() || !groups.refused_by().borrow().is_empty();
        !groups.is_founded()
            && (method.needs_catalog() || (method == Method::Routes && is_left_out()))
    }
}

/// An empty node knows no policy, and no members but those of its configuration.
pub(super) fn not_founded() -> WireError {
    let message = "this node does not belong to a cluster yet; nothing happened";
    WireError::new(Reason::NoQuorum, message)
}
