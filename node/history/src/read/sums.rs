//! Adds up each tenant of a target over a range.

use super::{Failure, Source};
use crate::limits::SHARES_TENANTS_MAX;
use crate::record::counts::Counts;
use crate::store::row::{self, Names};
use crate::store::table::Table;
use std::collections::BTreeMap;
use weir_admission::lean::IntoTree as _;
use weir_proto::convert::history::ReadHistory;
use weir_proto::v1 as wire;

/// The sums by priority and tenant. Tenants beyond [`SHARES_TENANTS_MAX`] are counted with the others of their priority.
pub(crate) fn tenant_sums(
    source: &Source<'_>,
    read: &ReadHistory,
) -> Result<wire::ReadTenantSumsResponse, Failure> {
    // By the end of their keys, so that a known tenant costs no allocation.
    let (mut sums, mut rows_read) = (BTreeMap::<Vec<u8>, Counts>::new(), 0);
    let (range, prefix) = (read.from_s..read.to_s, row::prefix(0, Some(&read.target)));
    for table in [Table::Tenants, Table::NoBacklog] {
        source.rows(table, &range, &read.target, |key, value| {
            rows_read += 1;
            let counts = if table == Table::Tenants {
                row::decode_counts(value)?
            } else {
                Counts {
                    no_backlog: row::decode_no_backlog(value)?,
                    ..Counts::default()
                }
            };
            let names = key.get(prefix.len()..).unwrap_or_default();
            if let Some(sum) = sums.get_mut(names) {
                sum.add(&counts);
            } else if sums.len() < SHARES_TENANTS_MAX {
                sums.insert(names.to_vec(), counts);
            } else {
                let mut others = Vec::new();
                row::put(&mut others, Names::after(0, names).take()?);
                row::put(&mut others, None);
                sums.entry(others).or_default().add(&counts);
            }
            Ok(())
        })?;
    }
    let sums = sums.iter().map(|(names, counts)| sum(names, counts));
    Ok(wire::ReadTenantSumsResponse {
        sums: sums.collect::<Result<_, _>>()?,
        rows_read,
        ..Default::default()
    })
}

fn sum(names: &[u8], counts: &Counts) -> Result<wire::TenantSum, Failure> {
    let mut names = Names::after(0, names);
    let used = counts.units.iter().filter_map(|(dimension, units)| {
        let used = units.corrected.saturating_add_unsigned(units.charged);
        Some((dimension.as_ref()?.as_str().to_owned(), used))
    });
    Ok(wire::TenantSum {
        priority: names.take()?.unwrap_or_default().into(),
        tenant: names.take()?.unwrap_or_default().into(),
        admitted: counts.admitted,
        backlogged: counts.deferred.saturating_sub(counts.no_backlog),
        used: used.into_tree(),
    })
}
