//! What a principal may do, and with which targets and tenants.

use std::collections::BTreeSet;
use weir_admission::TenantName;
use weir_admission::lean::IntoTree as _;
use weir_proto::spelling::composed;

/// A set of methods; `proto/src/operators.rs` and `grpc/methods.rs` say which.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Its tokens are keys for a gateway. A principal that has it has no other role.
    Caller,
    Client,
    Observer,
    TenantAdmin,
    PolicyAdmin,
    ClusterAdmin,
}

impl Role {
    /// The role's name in messages and on the command line.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Role::Caller => "caller",
            Role::Client => "client",
            Role::Observer => "observer",
            Role::TenantAdmin => "tenant-admin",
            Role::PolicyAdmin => "policy-admin",
            Role::ClusterAdmin => "cluster-admin",
        }
    }

    /// Each role of operators includes the lesser ones. None includes the client's, which spends capacity, or the caller's.
    fn includes(self, other: Role) -> bool {
        self == other || (other >= Role::Observer && self > other)
    }
}

/// A set of names. An entry that ends in `*` stands for all names that begin like it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Patterns(Vec<String>);

impl Patterns {
    pub(super) fn new(entries: &[String]) -> Patterns {
        Patterns(entries.iter().map(|it| composed(it).into()).collect())
    }

    pub(super) fn all() -> Patterns {
        Patterns(vec!["*".into()])
    }

    pub(super) fn is_all(&self) -> bool {
        self.0.iter().any(|entry| entry == "*")
    }

    pub(super) fn entries(&self) -> &[String] {
        &self.0
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        // All spellings of a name reach the same target, so they must get the same answer here.
        let name = composed(name);
        self.0.iter().any(|entry| match entry.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => *entry == name,
        })
    }
}

/// The tenants of a principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Tenants {
    /// The principal's requests may name the tenants that match these patterns.
    Among(Patterns),
    /// This tenant replaces whichever the principal's requests name.
    Bound(TenantName),
}

impl Tenants {
    pub(super) fn is_all(&self) -> bool {
        matches!(self, Tenants::Among(patterns) if patterns.is_all())
    }

    pub(super) fn contains(&self, tenant: &str) -> bool {
        match self {
            Tenants::Among(patterns) => patterns.contains(tenant),
            Tenants::Bound(bound) => composed(bound.as_str()) == composed(tenant),
        }
    }
}

/// The rights of one principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rights {
    pub(super) roles: BTreeSet<Role>,
    pub(super) targets: Patterns,
    pub(super) tenants: Tenants,
    /// True if the principal is not confined although it has a bound tenant.
    pub(super) is_trusted: bool,
    /// The priorities that its calls may name, the default first, in their composed spelling. Empty if they may name any.
    pub(super) priorities: Vec<String>,
    /// The models that a caller's keys may call, as patterns in their composed spelling. Empty if they may call any.
    pub(super) models: Vec<String>,
}

impl Rights {
    /// The rights of these roles, for all targets and tenants.
    pub(super) fn of(roles: impl IntoIterator<Item = Role>) -> Rights {
        Rights {
            roles: roles.into_iter().into_tree(),
            targets: Patterns::all(),
            tenants: Tenants::Among(Patterns::all()),
            is_trusted: false,
            priorities: Vec::new(),
            models: Vec::new(),
        }
    }

    /// True if what the principal claims counts fully only for its own tenant, once the cluster has feature level 5.
    pub(super) fn is_confined(&self) -> bool {
        matches!(self.tenants, Tenants::Bound(_)) && !self.is_trusted
    }

    /// True if a node of version 1.0 could not enforce these rights.
    pub(super) fn needs_level_5(&self) -> bool {
        let has_new_role = self.is_caller() || self.roles.contains(&Role::TenantAdmin);
        has_new_role || self.is_trusted || !self.priorities.is_empty()
    }

    /// True if the principal's tokens are keys for a gateway.
    pub(super) fn is_caller(&self) -> bool {
        self.roles.contains(&Role::Caller)
    }

    pub(super) fn has(&self, role: Role) -> bool {
        self.roles.iter().any(|own| own.includes(role))
    }
}
