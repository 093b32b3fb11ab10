//! Profiles, from files to what the parser uses.
//!
//! `folder` finds the operator's files. `file` and `values` declare the keys, `check` has the rules that span several,
//! and `error` says where one is broken. `set` resolves `extends` and finds the profile for a label. A [`Profile`] is a
//! file with all that it inherits, and an index of its headers.

mod check;
mod error;
pub(crate) mod file;
mod folder;
mod set;
pub(crate) mod values;

pub use error::ProfileError;
pub use set::Profiles;

use crate::limits::USAGE_TABLES_BYTES_MAX;
use file::{Dimension, File, Limit, items};
use std::collections::BTreeMap;
use values::Header;
use weir_admission::DimensionName;
use weir_admission::lean::IntoTree as _;
use weir_usage::{FurtherTables, Tables};

/// The description of how to read one provider's responses.
#[derive(Debug, Default)]
pub struct Profile {
    name: String,
    pub(crate) file: File,
    /// The enabled limits, with their names.
    pub(crate) limits: Vec<(String, Limit)>,
    /// The indexes in `limits` of those that a header gives the limit or remainder of. A success costs one look-up for
    /// each header, however many limits the profile knows.
    pub(crate) by_header: BTreeMap<String, Vec<usize>>,
    /// Like `by_header`, for headers whose names end in a period. The key is the part of the name before that.
    pub(crate) by_stem: BTreeMap<String, Vec<usize>>,
    pub(crate) usage: Tables,
    usage_json: String,
    full_usage_json: String,
    further_usage_json: String,
}

impl Profile {
    fn new(name: &str, file: File) -> Profile {
        let dimensions = file.dimension.iter();
        let further = FurtherTables {
            free: file.free.iter().cloned().into_tree(),
            added_forms: file.added_forms,
        };
        let further_usage_json = further.to_json();
        let usage = Tables {
            further: Some(further),
            usage: file.usage.iter().map(|it| it.get_ref().clone()).collect(),
            dimension: dimensions
                .map(|(name, it)| (name.0.to_string(), it.counting()))
                .into_tree(),
        };
        let mut profile = Profile {
            name: name.to_owned(),
            usage_json: usage.to_json(),
            full_usage_json: usage.to_full_json(),
            further_usage_json,
            usage,
            ..Profile::default()
        };
        let enabled = file.limit.iter().filter(|it| it.1.enabled != Some(false));
        for (index, (name, limit)) in enabled.enumerate() {
            let lists = [
                &limit.limit,
                &limit.remaining,
                &limit.used_of_limit,
                &limit.state,
                &limit.policy,
            ];
            for Header(header) in lists.into_iter().flat_map(items) {
                let entry = match header.strip_suffix(Header::PER) {
                    Some(stem) => profile.by_stem.entry(stem.to_owned()),
                    None => profile.by_header.entry(header.clone()),
                };
                entry.or_default().push(index);
            }
            profile.limits.push((name.get_ref().clone(), limit.clone()));
        }
        Profile { file, ..profile }
    }

    /// The name of the profile's file, without `.toml`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The profile's [`Tables`] as JSON, for a client of version 1.0 that reads usage itself. `None` if the whole tables
    /// exceed [`USAGE_TABLES_BYTES_MAX`].
    pub fn usage_tables(&self) -> Option<&str> {
        self.full_usage_tables().map(|_| self.usage_json.as_str())
    }

    /// As [`Profile::usage_tables`], with the keys and paths that only newer clients understand.
    pub fn full_usage_tables(&self) -> Option<&str> {
        Some(self.full_usage_json.as_str())
            .filter(|it| it.len() + self.further_usage_json.len() <= USAGE_TABLES_BYTES_MAX)
    }

    /// The [`FurtherTables`] that go with [`Profile::full_usage_tables`], as JSON; empty if there are none of those.
    pub fn further_usage_tables(&self) -> &str {
        self.full_usage_tables()
            .map_or("", |_| &self.further_usage_json)
    }

    pub(crate) fn dimension(&self, name: &DimensionName) -> Option<&Dimension> {
        let mut dimensions = self.file.dimension.iter();
        dimensions.find(|it| it.0.0 == *name).map(|it| it.1)
    }

    /// The dimension that a provider means by a word. Only letters count, in any case.
    pub(crate) fn dimension_called(&self, word: &str) -> Option<&DimensionName> {
        fn letters(text: &str) -> impl Iterator<Item = char> {
            let letters = text.chars().filter(|it| it.is_alphabetic());
            letters.map(|it| it.to_ascii_lowercase())
        }
        let is_meant = |it: &str| letters(it).eq(letters(word));
        self.file.dimension.iter().find_map(|(name, dimension)| {
            let mut words = items(&dimension.words).iter();
            (is_meant(name.0.as_str()) || words.any(|it| is_meant(it))).then_some(&name.0)
        })
    }
}
