//! The tables of policy files. Their keys are those of the rules, and the target's name.

#[cfg(test)]
mod tests;

use crate::key::{Description, Key, Table};
use std::sync::LazyLock;
use weir_admission::{KeyRange, Limit, Policy, Priority};
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::v1 as wire;

/// Every key, in the order of the reference.
pub fn reference() -> Vec<Description> {
    let keys = Target::described().chain(wire::Limit::described());
    keys.chain(wire::Priority::described()).collect()
}

/// What a `[[target]]` holds.
#[derive(Default)]
pub(crate) struct Target {
    pub(crate) name: String,
    pub(crate) policy: wire::Policy,
}

impl WireTable for Target {
    fn field(&mut self, name: &str) -> Option<Field<'_>> {
        match name {
            "name" => Some(Field::Text(&mut self.name)),
            name => self.policy.field(name),
        }
    }
}

impl Table for Target {
    const HEADER: &'static str = "[[target]]";

    fn keys() -> &'static [Key] {
        static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
            // A required name like that of a priority, but no part of the policy.
            let mut name = Priority::name;
            name.range = KeyRange::Name;
            name.doc = "The target's name. The part before the first `/` is its pool; targets of one pool belong to one \
                        shard.";
            let mut keys = Vec::from_iter([&name].into_iter().chain(Policy::KEYS).map(Key::new));
            // The reference keeps the keys of estimates together.
            let place = |name| keys.iter().position(|key| key.name == name);
            if let (Some(one), Some(other)) =
                (place("rejected_counts"), place("estimate_sigmas_milli"))
            {
                keys.swap(one, other);
            }
            keys
        });
        &KEYS
    }
}

impl Table for wire::Limit {
    const HEADER: &'static str = "[[target.limit]]";

    fn keys() -> &'static [Key] {
        static KEYS: LazyLock<Vec<Key>> =
            LazyLock::new(|| Limit::KEYS.iter().map(Key::new).collect());
        &KEYS
    }

    /// A file may leave out these three, while a message may not.
    fn omit(&mut self, key: &str) {
        match key {
            "name" => self.name.clone_from(&self.dimension),
            "kind" => self.set_kind(wire::LimitKind::Sliding),
            "enforced_by" => self.set_enforced_by(wire::EnforcedBy::Provider),
            _ => {}
        }
    }
}

impl Table for wire::Priority {
    const HEADER: &'static str = "[[target.priority]]";

    fn keys() -> &'static [Key] {
        static KEYS: LazyLock<Vec<Key>> =
            LazyLock::new(|| Priority::KEYS.iter().map(Key::new).collect());
        &KEYS
    }
}
