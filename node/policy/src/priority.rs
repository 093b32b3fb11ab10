//! A priority as a file has it. A message lists the strict ones apart.

use crate::key::{FileKey, Table};
use crate::read::{Entries, Reader};
use std::sync::LazyLock;
use weir_admission::Priority;
use weir_proto::convert::policy::{Field, WireTable};
use weir_proto::v1 as wire;

/// The contents of a `[[target.priority]]`.
#[derive(Clone, Default)]
pub(crate) struct FilePriority {
    pub(crate) keys: wire::Priority,
    pub(crate) strict: bool,
    pub(crate) starvation_limit: Option<u32>,
}

impl FilePriority {
    /// The one priority of a target with a provider that names none.
    pub(crate) fn implied() -> wire::Priority {
        wire::Priority {
            name: "default".into(),
            weight: 1,
        }
    }

    /// The priorities of a policy, highest first.
    pub(crate) fn all_of(policy: &wire::Policy) -> impl Iterator<Item = FilePriority> {
        policy.priorities.iter().enumerate().map(|(rank, keys)| {
            let strict = policy.strict_priorities.get(rank);
            FilePriority {
                keys: keys.clone(),
                strict: strict.is_some(),
                starvation_limit: strict.and_then(|it| it.starvation_limit),
            }
        })
    }
}

impl WireTable for FilePriority {
    fn field(&mut self, name: &str) -> Option<Field<'_>> {
        match name {
            "strict" => Some(Field::Bool(&mut self.strict)),
            "starvation_limit" => Some(Field::OptionalU32(&mut self.starvation_limit)),
            name => self.keys.field(name),
        }
    }
}

impl Table for FilePriority {
    const HEADER: &'static str = "[[target.priority]]";

    fn keys() -> &'static [FileKey] {
        static KEYS: LazyLock<Vec<FileKey>> = LazyLock::new(|| {
            let mut keys = Vec::from_iter(Priority::KEYS.iter().map(FileKey::new));
            for key in keys.iter_mut().filter(|key| key.name == "weight") {
                key.what += " A strict priority has none.";
            }
            keys
        });
        &KEYS
    }

    /// A strict priority needs no `weight`. Nor does one with a `starvation_limit`, where it is `strict` that is
    /// missing.
    fn can_omit(&self, key: &str) -> bool {
        key == "weight" && (self.strict || self.starvation_limit.is_some())
    }

    fn finish(&mut self, reader: &Reader<'_>, given: &Entries<'_, '_>) -> Result<(), String> {
        let (key, mistake) = if self.strict {
            (
                "weight",
                "a strict priority has no weight; remove `weight` or `strict`",
            )
        } else {
            ("starvation_limit", "starvation_limit: needs strict = true")
        };
        given
            .get(key)
            .map_or(Ok(()), |item| Err(reader.error(item, mistake)))
    }
}
