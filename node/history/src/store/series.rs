//! Encoding of a series: the counts and waits of each target and priority, and the seconds in which each shard was led.
//!
//! | row | key | value |
//! |---|---|---|
//! | counts | first minute of the block (4 bytes), target, seconds since then (2 bytes), priority | a value of `row`, and the waits |
//! | led | first minute of the block, an empty name, shard (4 bytes) | ranges of Unix time |
//!
//! The second kind stands first in its block. Rows are trimmed from the front and handed over from the back, so a node never
//! claims to know a time of which some counts were trimmed or have not arrived.

use super::row::{self, Names, RowError};
use super::table::{Row, Table};
use crate::record::counts::{Counts, CountsKey};
use crate::spans::Spans;
use weir_admission::{PriorityName, ShardId, TargetName};
use weir_proto::stored::{Kind, decode_versioned, encode_versioned};

const COUNTS: Kind = Kind {
    name: "counts and waits",
    format: 1,
};

const LED: Kind = Kind {
    name: "seconds as leader",
    format: 1,
};

fn block(table: Table, at_s: u64) -> u32 {
    let minute = row::minute(at_s);
    minute - minute % table.block_minutes()
}

/// The key of the row that begins at a Unix time; `None` for the rest of all targets.
pub(super) fn key(table: Table, at_s: u64, key: &CountsKey) -> Option<Vec<u8>> {
    let block = block(table, at_s);
    let offset = u16::try_from(at_s - u64::from(block) * 60).ok()?;
    let mut bytes = row::prefix(block, Some(key.target.as_ref()?));
    bytes.extend(offset.to_be_bytes());
    row::put(&mut bytes, key.priority.as_ref().map(PriorityName::as_str));
    Some(bytes)
}

/// The Unix time and the priority in a [`key`].
pub(crate) fn decode_key(key: &[u8]) -> Result<(u64, Option<&str>), RowError> {
    let mut names = Names::after(4, key);
    TargetName::new(names.take()?.unwrap_or_default())?;
    let offset = u16::from_be_bytes(names.bytes()?);
    let priority = names.take()?;
    names.end()?;
    let block = u64::from(row::minute_of(key)?);
    Ok((block * 60 + u64::from(offset), priority))
}

pub(super) fn encode_counts(counts: &Counts) -> Result<Vec<u8>, RowError> {
    let waits = Vec::from_iter(counts.waits.buckets());
    Ok(encode_versioned(COUNTS, &(row::encode_counts(counts)?, waits))?.to_vec())
}

pub(crate) fn decode_counts(value: &[u8]) -> Result<Counts, RowError> {
    let (counts, waits): (&[u8], Vec<(u64, u64)>) = decode_versioned(COUNTS, value)?;
    let mut counts = row::decode_counts(counts)?;
    for (bound_us, calls) in waits {
        counts.waits.count(bound_us, calls);
    }
    Ok(counts)
}

/// The bytes that follow the minute in the keys that say when a shard was led.
pub(crate) fn led_suffix(shard: ShardId) -> Vec<u8> {
    [0].into_iter().chain(shard.0.to_be_bytes()).collect()
}

/// The row for some seconds of one minute.
pub(super) fn led_row(table: Table, shard: ShardId, led: &Spans) -> Result<Option<Row>, RowError> {
    let Some(first) = led.iter().next() else {
        return Ok(None);
    };
    let key = [
        &block(table, first.start).to_be_bytes(),
        &*led_suffix(shard),
    ]
    .concat();
    let value = encode_led(led)?;
    Ok(Some(Row { table, key, value }))
}

fn encode_led(led: &Spans) -> Result<Vec<u8>, RowError> {
    let ranges = Vec::from_iter(led.iter().map(|it| (it.start, it.end)));
    Ok(encode_versioned(LED, &ranges)?.to_vec())
}

pub(crate) fn decode_led(value: &[u8]) -> Result<Spans, RowError> {
    let ranges: Vec<(u64, u64)> = decode_versioned(LED, value)?;
    Ok(ranges.into_iter().map(|(from, to)| from..to).collect())
}

fn is_led(key: &[u8]) -> bool {
    matches!(key, [_, _, _, _, 0, _, _, _, _])
}

/// See [`Table::check`].
pub(super) fn check(key: &[u8], value: &[u8]) -> Result<(), RowError> {
    if is_led(key) {
        return decode_led(value).map(drop);
    }
    decode_key(key).and(decode_counts(value).map(drop))
}

/// See [`Table::sum`].
pub(super) fn sum(key: &[u8], one: &[u8], two: &[u8]) -> Result<Vec<u8>, RowError> {
    if is_led(key) {
        let mut sum = decode_led(one)?;
        sum.extend(decode_led(two)?.iter());
        return encode_led(&sum);
    }
    let mut sum = decode_counts(one)?;
    sum.add(&decode_counts(two)?);
    encode_counts(&sum)
}

#[cfg(test)]
mod tests {
    use super::super::table::rows_of;
    use super::*;
    use crate::record::minutes::Taken;
    use proptest::prelude::*;
    use weir_admission::TenantName;

    #[test]
    fn the_bytes_of_all_tables_are_frozen() {
        let key = CountsKey::of(
            &TargetName::new("a/x").unwrap(),
            &TenantName::new("t").unwrap(),
            &PriorityName::new("p").unwrap(),
        );
        let mut counts = Counts {
            admitted: 3,
            deferred: 2,
            no_backlog: 1,
            ..Counts::default()
        };
        counts.waits.count(0, 2);
        counts.waits.count(2_000, 1);
        let taken = Taken {
            rows: vec![(key, vec![(665, counts)])],
            led: vec![(ShardId(7), Spans::from_iter([660..662, 664..666]))],
        };
        let series = b"\x01\x07\x01\x03\x02\0\0\0\0\x02\0\x02\xfb\0\x08\x01";
        let led = b"\x01\x02\xfb\x94\x02\xfb\x96\x02\xfb\x98\x02\xfb\x9a\x02";
        let frozen: [(&str, &[u8], &[u8]); 6] = [
            (
                "tenants",
                b"\0\0\0\x0b\x03a/x\x01p\x01t",
                b"\x01\x03\x02\0\0\0\0",
            ),
            ("no-backlog", b"\0\0\0\x0b\x03a/x\x01p\x01t", b"\x01\x01"),
            ("minutes", b"\0\0\0\x0a\x03a/x\0\x3c\x01p", series),
            ("steps", b"\0\0\0\x0b\x03a/x\0\x05\x01p", series),
            ("minutes", b"\0\0\0\x0a\0\0\0\0\x07", led),
            ("steps", b"\0\0\0\x0b\0\0\0\0\x07", led),
        ];
        let rows = rows_of(&taken).unwrap();
        let found = rows
            .iter()
            .map(|it| (it.table.name(), &*it.key, &*it.value));
        assert_eq!(Vec::from_iter(found), frozen);
        for row in rows {
            row.table.check(&row.key, &row.value).unwrap();
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(key: Vec<u8>, value: Vec<u8>) {
            for table in Table::ALL {
                let _ = (table.check(&key, &value), table.sum(&key, &value, &value));
            }
            let _ = (decode_counts(&value), decode_led(&value));
        }
    }
}
