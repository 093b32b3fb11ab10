//! What each method on the client port requires of its caller. One that is not listed is denied to everyone.

use crate::access::rights::Role;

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

pub(in crate::access) const CLIENT: Need = Need::Roles(&[Role::Client]);
const OBSERVER: Need = Need::Roles(&[Role::Observer]);
const ANY_ROLE: Need = Need::Roles(&[Role::Client, Role::Observer]);
const POLICY_ADMIN: Need = Need::Roles(&[Role::PolicyAdmin]);
pub(in crate::access) const CLUSTER_ADMIN: Need = Need::Roles(&[Role::ClusterAdmin]);

/// The methods of the package `weir.v1`, the frequent ones first.
const METHODS: &[(&str, Need)] = &[
    ("AdmissionService/Admit", CLIENT),
    ("AdmissionService/Release", CLIENT),
    ("AdmissionService/Cancel", CLIENT),
    ("AdmissionService/Extend", CLIENT),
    ("AdmissionService/Report", CLIENT),
    ("SessionService/Session", CLIENT),
    ("ClusterService/Routes", Need::AnyRoleOrPlain),
    ("ClusterService/Status", Need::ObserverOrNode),
    ("ClusterService/Transfer", CLUSTER_ADMIN),
    ("ClusterService/Drain", Need::AdminOrSelf),
    ("ClusterService/Undrain", Need::AdminOrSelf),
    // Clients derive their local shares from the policy.
    ("TargetsService/GetTarget", ANY_ROLE),
    ("TargetsService/Explain", ANY_ROLE),
    ("TargetsService/ListTargets", OBSERVER),
    ("TargetsService/ListVersions", OBSERVER),
    ("TargetsService/PutTarget", POLICY_ADMIN),
    ("TargetsService/DeleteTarget", POLICY_ADMIN),
    ("TargetsService/ResumeTarget", POLICY_ADMIN),
    ("HistoryService/ReadHistory", OBSERVER),
    ("MembersService/ListMembers", OBSERVER),
    ("MembersService/AddMember", CLUSTER_ADMIN),
    ("MembersService/RemoveMember", CLUSTER_ADMIN),
    ("MembersService/ReplaceMember", CLUSTER_ADMIN),
    ("MembersService/SetPlacement", CLUSTER_ADMIN),
    ("MembersService/SetHome", CLUSTER_ADMIN),
    ("MembersService/Upgrade", CLUSTER_ADMIN),
    ("AccessService/WhoAmI", ANY_ROLE),
    ("AccessService/GetAccess", CLUSTER_ADMIN),
    ("AccessService/ChangeAccess", CLUSTER_ADMIN),
    ("AuditService/ReadAudit", CLUSTER_ADMIN),
    ("BackupService/Backup", CLUSTER_ADMIN),
];

/// Standard methods: load balancers have no credential, and the schema is published.
const STANDARD: &[&str] = &[
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// True for the methods that a node cannot serve before it belongs to a cluster. Those of cluster admins would wait for
/// that and then act unchecked; the others would describe a cluster that does not exist.
pub(in crate::access) fn needs_catalog(path: &str) -> bool {
    Need::of(path).roles() == [Role::ClusterAdmin]
        || ["/WhoAmI", "/ListMembers"]
            .iter()
            .any(|method| path.ends_with(method))
}

impl Need {
    /// The roles of which a principal needs one.
    pub(in crate::access) fn roles(self) -> &'static [Role] {
        match self {
            Need::Roles(roles) => roles,
            Need::AnyRoleOrPlain => ANY_ROLE.roles(),
            Need::ObserverOrNode => &[Role::Observer],
            Need::AdminOrSelf => &[Role::ClusterAdmin],
            Need::Public | Need::Unlisted => &[],
        }
    }

    /// What the method at this path of HTTP/2 needs.
    pub(in crate::access) fn of(path: &str) -> Need {
        let own = path.strip_prefix("/weir.v1.");
        match METHODS.iter().find(|(method, _)| own == Some(method)) {
            Some((_, need)) => *need,
            None if STANDARD.contains(&path) => Need::Public,
            None => Need::Unlisted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use prost_types::FileDescriptorSet;

    #[test]
    fn the_table_lists_each_method_of_the_schema_once() {
        let schema = FileDescriptorSet::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap();
        let files = schema.file.iter().filter(|it| it.package() == "weir.v1");
        let mut methods = Vec::new();
        for service in files.flat_map(|file| &file.service) {
            let names = service.method.iter().map(|method| method.name());
            methods.extend(names.map(|name| format!("{}/{name}", service.name())));
        }
        let mut listed = Vec::from_iter(METHODS.iter().map(|(method, _)| *method));
        methods.sort();
        listed.sort_unstable();
        assert_eq!(listed, methods);
    }
}
