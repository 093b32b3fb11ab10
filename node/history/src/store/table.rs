//! The tables of use, and how counts become their rows.
//!
//! Every key begins with a minute, so the oldest rows come first, and goes on with a target. Two values of one key can be
//! added, so it does not matter how often a row is written to, or by which node.

use super::row::{self, RowError};
use super::series;
use crate::record::counts::Counts;
use crate::record::minutes::Taken;
use std::collections::BTreeMap;
use weir_admission::lean::Tree as _;

/// A tree of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Table {
    /// The counts by minute, target, priority and tenant. This is sled's default tree, the only one that older programs
    /// read.
    Tenants,
    /// Under the same keys, the deferrals that show no backlog.
    NoBacklog,
    /// The [`series`] of each target by minute.
    Minutes,
    /// The [`series`] of each target by fine step.
    Steps,
}

/// An encoded row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) table: Table,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl Table {
    /// All tables, those first that a node which leaves hands over first.
    pub(crate) const ALL: [Table; 4] = [
        Table::Minutes,
        Table::Tenants,
        Table::NoBacklog,
        Table::Steps,
    ];

    /// The table's name in the store and between nodes.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Table::Tenants => "tenants",
            Table::NoBacklog => "no-backlog",
            Table::Minutes => "minutes",
            Table::Steps => "steps",
        }
    }

    /// Minutes whose rows of one target stand together, and are found with one search. Keys begin with the first of them.
    pub(crate) fn block_minutes(self) -> u32 {
        match self {
            Table::Tenants | Table::NoBacklog | Table::Steps => 1,
            Table::Minutes => 10,
        }
    }

    /// Decodes a row, only to see that it can be.
    pub(crate) fn check(self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        match self {
            Table::Tenants => row::decode_key(key).and(row::decode_counts(value).map(drop)),
            Table::NoBacklog => row::decode_key(key).and(row::decode_no_backlog(value).map(drop)),
            Table::Minutes | Table::Steps => series::check(key, value),
        }
    }

    /// Adds two values of one key.
    pub(super) fn sum(self, key: &[u8], one: &[u8], two: &[u8]) -> Result<Vec<u8>, RowError> {
        match self {
            Table::Tenants => {
                let mut sum = row::decode_counts(one)?;
                sum.add(&row::decode_counts(two)?);
                row::encode_counts(&sum)
            }
            Table::NoBacklog => {
                let (one, two) = (row::decode_no_backlog(one)?, row::decode_no_backlog(two)?);
                row::encode_no_backlog(one.saturating_add(two))
            }
            Table::Minutes | Table::Steps => series::sum(key, one, two),
        }
    }
}

/// Counts by the key of their row.
type Sums = BTreeMap<Vec<u8>, Counts>;

/// The rows that these counts add. Those that say when a shard was led come last, so that a crash cannot leave them without
/// the counts for which they vouch.
pub(crate) fn rows_of(taken: &Taken) -> Result<Vec<Row>, RowError> {
    let mut sums = BTreeMap::<Table, Sums>::new();
    let mut add = |table, key, counts| {
        let sum = sums.entry(table).or_default().entry(key).or_default();
        sum.add(counts);
    };
    for (key, steps) in &taken.rows {
        for (step_s, counts) in steps {
            let own = row::encode_key(row::minute(*step_s), key);
            if counts.no_backlog > 0 {
                add(Table::NoBacklog, own.clone(), counts);
            }
            add(Table::Tenants, own, counts);
            for (table, at_s) in [(Table::Minutes, step_s / 60 * 60), (Table::Steps, *step_s)] {
                if let Some(key) = series::key(table, at_s, key) {
                    add(table, key, counts);
                }
            }
        }
    }
    let mut rows = encode(sums)?;
    // Table by table, since each change of table ends a batch, which wakes all threads of the store.
    for table in [Table::Minutes, Table::Steps] {
        for (shard, led) in &taken.led {
            rows.extend(series::led_row(table, *shard, led)?);
        }
    }
    Ok(rows)
}

/// The rows of [`Table::Minutes`] for rows of tenants that an older program has written.
pub(crate) fn roll_up(tenants: &[Row]) -> Result<Vec<Row>, RowError> {
    let mut sums = Sums::new();
    for Row { key, value, .. } in tenants {
        let (minute, key) = row::decode_key(key)?;
        if let Some(key) = series::key(Table::Minutes, u64::from(minute) * 60, &key) {
            let sum = sums.entry(key).or_default();
            sum.add(&row::decode_counts(value)?);
        }
    }
    encode(BTreeMap::of([(Table::Minutes, sums)]))
}

fn encode(sums: BTreeMap<Table, Sums>) -> Result<Vec<Row>, RowError> {
    let mut rows = Vec::new();
    for (table, sums) in sums {
        for (key, counts) in sums {
            let value = match table {
                Table::Tenants => row::encode_counts(&counts)?,
                Table::NoBacklog => row::encode_no_backlog(counts.no_backlog)?,
                Table::Minutes | Table::Steps => series::encode_counts(&counts)?,
            };
            rows.push(Row { table, key, value });
        }
    }
    Ok(rows)
}
