//! How tables and JSON write values that are numbers in the schema.

use weir_proto::v1 as wire;

/// An enum value as policy files write it: its `name` in the schema without the `prefix`, in lower case.
pub fn word(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).to_lowercase()
}

/// A grant as `SHARD:INDEX:OFFSET`, which `weir ctl release` accepts.
pub fn grant_text(grant: &wire::Grant) -> String {
    format!("{}:{}:{}", grant.shard, grant.index, grant.offset)
}

/// The roles of a principal, as `weir ctl access set` accepts them.
pub fn roles(principal: &wire::Principal) -> Vec<String> {
    let name = |role: wire::Role| word(role.as_str_name(), "ROLE_").replace('_', "-");
    principal.roles().map(name).collect()
}

/// `invited`, `active` or `leaving`.
pub fn member_state(member: &wire::Member) -> String {
    word(member.state().as_str_name(), "MEMBER_STATE_")
}

/// A node id, a level or a version, for which 0 in the schema stands for none.
pub fn if_set(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}
