//! Labels: facts about a call, of which the state keeps a digest.

use super::Map;
use super::fields::{Fields, entry};
use crate::limits::LABEL_VALUE_BYTES_MAX;
use std::collections::BTreeMap;
use weir_admission::limits::LABELS_MAX;
use weir_admission::{DimensionName, first_control};

/// Checks the labels and returns their digest.
pub(super) fn read(fields: &mut Fields<'_>, labels: &impl Map<str>) -> u64 {
    let count = labels.entries().len();
    if count > LABELS_MAX {
        let rule = format!("must have at most {LABELS_MAX} labels, has {count}");
        fields.refuse("labels", &rule);
        return 0;
    }
    for (key, value) in labels.entries() {
        // Label names follow the same rule as all other names.
        if let Err(rule) = DimensionName::new(key) {
            fields.refuse(&entry("labels", key), &format!("the name {rule}"));
        }
        check_value(fields, key, value);
    }
    digest(labels)
}

fn check_value(fields: &mut Fields<'_>, key: &str, value: &str) {
    if value.len() > LABEL_VALUE_BYTES_MAX {
        let rule = format!(
            "must be at most {LABEL_VALUE_BYTES_MAX} bytes, has {}",
            value.len()
        );
        fields.refuse(&entry("labels", key), &rule);
    } else if first_control(value).is_some() {
        fields.refuse(&entry("labels", key), "must not contain control characters");
    }
}

/// Digest of labels, 0 if there are none: FNV-1a (64 bits) over each name and value in order of the names, each
/// prefixed with its length (32 bits, little-endian). Part of the replicated state, so it must never change.
pub fn labels_digest(labels: &BTreeMap<String, String>) -> u64 {
    digest(labels)
}

fn digest(labels: &impl Map<str>) -> u64 {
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
