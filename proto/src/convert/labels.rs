//! Labels: facts about a call, by which limits and prices tell calls apart. An id is bound to their digest.

use super::Map;
use super::fields::{Fields, entry};
use crate::limits::LABEL_VALUE_BYTES_MAX;
use std::collections::BTreeMap;
use weir_admission::limits::LABELS_MAX;
use weir_admission::{LabelName, LabelValue, Labels};

/// Checks the labels, and returns those that have a value.
#[inline]
pub(super) fn read(fields: &mut Fields<'_>, labels: &(impl Map<str> + ?Sized)) -> Labels {
    if labels.entries().len() == 0 {
        return Labels::NONE;
    }
    let mut list = Vec::new();
    visit(fields, labels, |name, value| list.push((name, value)));
    Labels::new(list).unwrap_or_default()
}

/// Checks the labels without collecting them.
pub(super) fn check(fields: &mut Fields<'_>, labels: &(impl Map<str> + ?Sized)) {
    visit(fields, labels, |_, _| {});
}

fn visit(
    fields: &mut Fields<'_>,
    labels: &(impl Map<str> + ?Sized),
    mut keep: impl FnMut(LabelName, LabelValue),
) {
    let count = labels.entries().len();
    if count > LABELS_MAX {
        let rule = format!("must have at most {LABELS_MAX} labels, has {count}");
        return fields.refuse("labels", &rule);
    }
    for (key, value) in labels.entries() {
        let name = fields.check::<LabelName>(key);
        if let Err(rule) = &name {
            fields.refuse(&entry("labels", key), &format!("the name {rule}"));
        }
        if let (Ok(name), Some(value)) = (name, read_value(fields, key, value)) {
            keep(name, value);
        }
    }
}

fn read_value(fields: &mut Fields<'_>, key: &str, value: &str) -> Option<LabelValue> {
    if value.is_empty() {
        return None;
    }
    let rule = match fields.check(value) {
        Ok(value) => return Some(value),
        Err(_) if value.len() > LABEL_VALUE_BYTES_MAX => format!(
            "must be at most {LABEL_VALUE_BYTES_MAX} bytes, has {}",
            value.len()
        ),
        Err(_) => "must not contain control characters".into(),
    };
    fields.refuse(&entry("labels", key), &rule);
    None
}

/// Digest of labels, 0 if there are none: FNV-1a (64 bits) over each name and value in order of the names, each
/// prefixed with its length (32 bits, little-endian). Part of the replicated state, so it must never change.
pub fn labels_digest(labels: &BTreeMap<String, String>) -> u64 {
    digest(labels)
}

pub(super) fn digest(labels: &(impl Map<str> + ?Sized)) -> u64 {
    if labels.entries().len() == 0 {
        return 0;
    }
    let mut hash = FNV_OFFSET;
    for text in labels.entries().flat_map(|(name, value)| [name, value]) {
        let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
        hash = fnv(hash, &length.to_le_bytes());
        hash = fnv(hash, text.as_bytes());
    }
    hash
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

fn fnv(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME)
    })
}
