//! Encoding of one row: the counts of one key in one minute.

use crate::record::counts::{Counts, CountsKey, Units};
use serde::{Deserialize, Serialize};
use weir_admission::{DimensionName, NameError, PriorityName, TargetName, TenantName};
use weir_proto::stored::{Kind, StoredError, decode_versioned, encode_versioned, format_of};
use weir_proto::v1::Starts;

const COUNTS: Kind = Kind {
    name: "counts of a minute",
    format: 1,
};

/// Format 1, then the starts on the block, by the leader and alone. Only branches write it, and a cluster has none while its
/// nodes can be rolled back.
const COUNTS_AND_STARTS: Kind = Kind {
    format: 2,
    ..COUNTS
};

/// Format 2, then the grants that a limit would have held. That takes version 4 of the rules, from which there is no way back.
const COUNTS_AND_WOULD_HOLD: Kind = Kind {
    format: 3,
    ..COUNTS
};

const NO_BACKLOG: Kind = Kind {
    name: "deferrals without a backlog",
    format: 1,
};

/// Counts in format 1.
#[derive(Serialize, Deserialize)]
struct CountsV1 {
    admitted: u64,
    deferred: u64,
    rejected: u64,
    throttled: u64,
    ungated: u64,
    /// Dimension (empty for all others), charged, corrected.
    units: Vec<(String, u64, i64)>,
}

/// Why a row cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RowError {
    #[error("malformed key")]
    Key,
    #[error("a name {0}")]
    Name(#[from] NameError),
    #[error(transparent)]
    Counts(#[from] StoredError),
}

/// Encodes a row's key. Rows are ordered by minute, target, priority and tenant; an empty name stands for all others.
pub(crate) fn encode_key(minute: u32, key: &CountsKey) -> Vec<u8> {
    let mut bytes = prefix(minute, key.target.as_ref());
    put(&mut bytes, key.priority.as_ref().map(PriorityName::as_str));
    put(&mut bytes, key.tenant.as_ref().map(TenantName::as_str));
    bytes
}

/// The common prefix of a target's rows in one minute.
pub(crate) fn prefix(minute: u32, target: Option<&TargetName>) -> Vec<u8> {
    let mut bytes = minute.to_be_bytes().to_vec();
    put(&mut bytes, target.map(TargetName::as_str));
    bytes
}

/// Appends a name after its length.
pub(crate) fn put(bytes: &mut Vec<u8>, name: Option<&str>) {
    let name = name.unwrap_or_default();
    // Names have at most 128 bytes.
    bytes.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
    bytes.extend_from_slice(name.as_bytes());
}

/// Reads the parts of a key from its front.
pub(crate) struct Names<'a>(&'a [u8]);

impl<'a> Names<'a> {
    /// Reads the parts of `key` that follow its first `skipped` bytes.
    pub(crate) fn after(skipped: usize, key: &'a [u8]) -> Names<'a> {
        Names(key.get(skipped..).unwrap_or_default())
    }

    /// The next bytes.
    pub(crate) fn bytes<const N: usize>(&mut self) -> Result<[u8; N], RowError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(RowError::Key)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// The next name that [`put`] has appended.
    pub(crate) fn take(&mut self) -> Result<Option<&'a str>, RowError> {
        let [length] = self.bytes()?;
        let split = self.0.split_at_checked(usize::from(length));
        let (name, rest) = split.ok_or(RowError::Key)?;
        self.0 = rest;
        let name = std::str::from_utf8(name).map_err(|_| RowError::Key)?;
        Ok(Some(name).filter(|name| !name.is_empty()))
    }

    /// Fails if any bytes are left.
    pub(crate) fn end(self) -> Result<(), RowError> {
        self.0.is_empty().then_some(()).ok_or(RowError::Key)
    }
}

/// The minute of a Unix time, counted from 1970.
pub(crate) fn minute(unix_s: u64) -> u32 {
    u32::try_from(unix_s / 60).unwrap_or(u32::MAX)
}

/// The minute of a row.
pub(crate) fn minute_of(key: &[u8]) -> Result<u32, RowError> {
    let minute = key.first_chunk().ok_or(RowError::Key)?;
    Ok(u32::from_be_bytes(*minute))
}

/// Decodes the result of [`encode_key`].
pub(crate) fn decode_key(bytes: &[u8]) -> Result<(u32, CountsKey), RowError> {
    let minute = minute_of(bytes)?;
    let mut names = Names::after(4, bytes);
    let key = CountsKey {
        target: names.take()?.map(TargetName::new).transpose()?,
        priority: names.take()?.map(PriorityName::new).transpose()?,
        tenant: names.take()?.map(TenantName::new).transpose()?,
    };
    names.end()?;
    Ok((minute, key))
}

pub(crate) fn encode_no_backlog(deferred: u64) -> Result<Vec<u8>, RowError> {
    Ok(encode_versioned(NO_BACKLOG, &deferred)?.to_vec())
}

pub(crate) fn decode_no_backlog(bytes: &[u8]) -> Result<u64, RowError> {
    Ok(decode_versioned(NO_BACKLOG, bytes)?)
}

pub(crate) fn encode_counts(counts: &Counts) -> Result<Vec<u8>, RowError> {
    let units = counts.units.iter().map(|(dimension, units)| {
        let name = dimension.as_ref().map_or("", DimensionName::as_str);
        (name.to_owned(), units.charged, units.corrected)
    });
    let stored = CountsV1 {
        admitted: counts.admitted,
        deferred: counts.deferred,
        rejected: counts.rejected,
        throttled: counts.throttled,
        ungated: counts.ungated,
        units: units.collect(),
    };
    let Starts { block, home, alone } = counts.starts;
    let bytes = match ([block, home, alone], counts.would_hold) {
        ([0, 0, 0], 0) => encode_versioned(COUNTS, &stored)?,
        (starts, 0) => encode_versioned(COUNTS_AND_STARTS, &(stored, starts))?,
        (starts, held) => encode_versioned(COUNTS_AND_WOULD_HOLD, &(stored, starts, held))?,
    };
    Ok(bytes.to_vec())
}

/// Decodes the result of [`encode_counts`].
pub(crate) fn decode_counts(bytes: &[u8]) -> Result<Counts, RowError> {
    let format = format_of(COUNTS, bytes)?;
    let (stored, [block, home, alone], would_hold): (CountsV1, _, _) = if format <= COUNTS.format {
        (decode_versioned(COUNTS, bytes)?, [0; 3], 0)
    } else if format == COUNTS_AND_STARTS.format {
        let (stored, starts) = decode_versioned(COUNTS_AND_STARTS, bytes)?;
        (stored, starts, 0)
    } else {
        decode_versioned(COUNTS_AND_WOULD_HOLD, bytes)?
    };
    let mut counts = Counts {
        admitted: stored.admitted,
        deferred: stored.deferred,
        rejected: stored.rejected,
        throttled: stored.throttled,
        ungated: stored.ungated,
        would_hold,
        starts: Starts { block, home, alone },
        ..Counts::default()
    };
    for (name, charged, corrected) in stored.units {
        let dimension = match name.as_str() {
            "" => None,
            name => Some(DimensionName::new(name)?),
        };
        *counts.units_of(dimension.as_ref()) = Units { charged, corrected };
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NAME: &str = "[a-z0-9/é]{1,40}";

    fn key() -> impl Strategy<Value = CountsKey> {
        let name = || proptest::option::of(NAME);
        (name(), name(), name()).prop_map(|(target, priority, tenant)| CountsKey {
            target: target.map(|name| TargetName::new(&name).unwrap()),
            priority: priority.map(|name| PriorityName::new(&name).unwrap()),
            tenant: tenant.map(|name| TenantName::new(&name).unwrap()),
        })
    }

    fn counts() -> impl Strategy<Value = Counts> {
        let units = proptest::collection::btree_map(
            proptest::option::of(NAME)
                .prop_map(|name| name.map(|name| DimensionName::new(&name).unwrap())),
            any::<(u64, i64)>().prop_map(|(charged, corrected)| Units { charged, corrected }),
            0..5,
        );
        let numbers = any::<([u64; 5], Option<[u64; 3]>, Option<u64>)>();
        (numbers, units).prop_map(|((numbers, starts, would_hold), units)| {
            let [block, home, alone] = starts.unwrap_or_default();
            let [admitted, deferred, rejected, throttled, ungated] = numbers;
            Counts {
                admitted,
                deferred,
                rejected,
                throttled,
                ungated,
                would_hold: would_hold.unwrap_or_default(),
                starts: Starts { block, home, alone },
                units: units.into_iter().collect(),
                ..Counts::default()
            }
        })
    }

    proptest! {
        #[test]
        fn rows_round_trip(minute: u32, key in key(), counts in counts()) {
            let bytes = encode_key(minute, &key);
            prop_assert!(bytes.starts_with(&prefix(minute, key.target.as_ref())));
            prop_assert_eq!(decode_key(&bytes).unwrap(), (minute, key));
            let bytes = encode_counts(&counts).unwrap();
            prop_assert_eq!(decode_counts(&bytes).unwrap(), counts);
        }

        #[test]
        fn rows_are_ordered_by_time(minute: u32, later: u32, one in key(), two in key()) {
            prop_assume!(minute < later);
            prop_assert!(encode_key(minute, &one) < encode_key(later, &two));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let _ = decode_key(&bytes);
            let _ = decode_counts(&bytes);
        }
    }

    #[test]
    fn the_bytes_of_all_formats_are_frozen() {
        let key = CountsKey::of(
            &TargetName::new("a/x").unwrap(),
            &TenantName::new("t").unwrap(),
            &PriorityName::new("p1").unwrap(),
        );
        assert_eq!(encode_key(258, &key), b"\0\0\x01\x02\x03a/x\x02p1\x01t");
        let mut counts = Counts {
            admitted: 1,
            deferred: 2,
            rejected: 3,
            throttled: 4,
            ungated: 5,
            ..Counts::default()
        };
        counts.count(&DimensionName::new("rq").unwrap(), 300, -2);
        let frozen = b"\x01\x01\x02\x03\x04\x05\x01\x02rq\xfb\x2c\x01\x03";
        assert_eq!(encode_counts(&counts).unwrap(), frozen);
        assert_eq!(decode_counts(frozen).unwrap(), counts);
        counts.starts = Starts {
            block: 6,
            home: 7,
            alone: 8,
        };
        let frozen = b"\x02\x01\x02\x03\x04\x05\x01\x02rq\xfb\x2c\x01\x03\x06\x07\x08";
        assert_eq!(encode_counts(&counts).unwrap(), frozen);
        assert_eq!(decode_counts(frozen).unwrap(), counts);
        counts.would_hold = 9;
        let frozen = b"\x03\x01\x02\x03\x04\x05\x01\x02rq\xfb\x2c\x01\x03\x06\x07\x08\x09";
        assert_eq!(encode_counts(&counts).unwrap(), frozen);
    }
}
