//! Where the parts of a target stand in its file.

use crate::read::{Item, Reader};
use weir_admission::lean::LeanSort as _;

/// A value with its line and its parts.
#[derive(Clone, Debug)]
pub(crate) struct FilePlace {
    /// The value's line in the file, from 1.
    pub(crate) line: usize,
    /// The value's parts, in the order of the file. Each has its key or, in a list, its text or else its index.
    parts: Vec<(String, FilePlace)>,
}

impl FilePlace {
    pub(crate) fn of(reader: &Reader<'_>, item: &Item<'_>) -> FilePlace {
        let value = item.get_ref();
        let entries = value.as_table().into_iter().flatten();
        let entries = entries.map(|(key, item)| (key.get_ref().to_string(), item));
        let list = value.as_array().into_iter().flatten().enumerate();
        let list = list.map(|(i, item)| {
            let text = item.get_ref().as_str();
            (text.map_or_else(|| i.to_string(), str::to_owned), item)
        });
        let mut parts = Vec::from_iter(entries.chain(list));
        parts.lean_sort_by_key(|(_, item)| item.span().start);
        let parts = parts.into_iter();
        FilePlace {
            line: reader.line(item),
            parts: Vec::from_iter(parts.map(|(key, item)| (key, FilePlace::of(reader, item)))),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&FilePlace> {
        let found = self.parts.iter().find(|(known, _)| known == key);
        found.map(|(_, place)| place)
    }

    pub(crate) fn nth(&self, index: usize) -> Option<&FilePlace> {
        self.parts.get(index).map(|(_, place)| place)
    }

    /// The last part, at any depth, whose key passes a test.
    pub(crate) fn last_named(&self, is_meant: &impl Fn(&str) -> bool) -> Option<&FilePlace> {
        self.parts.iter().rev().find_map(|(key, part)| {
            let inner = part.last_named(is_meant);
            inner.or_else(|| is_meant(key).then_some(part))
        })
    }
}
