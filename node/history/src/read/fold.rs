//! Sums rows into steps.

use super::{Failure, OTHER, Source};
use crate::record::counts::{Counts, Units};
use crate::spans::Spans;
use crate::store::table::Table;
use crate::store::{row, series};
use std::collections::BTreeMap;
use std::ops::Range;
use weir_admission::DimensionName;
use weir_admission::lean::IntoTree as _;
use weir_proto::convert::history::{FINE_STEP_S, HistoryBy, ReadHistory};
use weir_proto::limits::HISTORY_POINTS_MAX;
use weir_proto::v1 as wire;

/// Start, tenant and priority of a point; names are empty unless points are split by them.
type PointKey = (u64, String, String);

/// The points of some steps, and the seconds of those that this node knows.
#[derive(Clone, Debug, Default)]
pub(crate) struct Folded {
    pub(crate) points: Vec<wire::HistoryPoint>,
    pub(crate) known: Spans,
}

struct Fold<'a> {
    read: &'a ReadHistory,
    range: Range<u64>,
    points: BTreeMap<PointKey, Counts>,
    known: Spans,
    /// For a read about tenants, the calls of each minute that are in the series, but not yet found among the tenants.
    unexplained: BTreeMap<u64, u64>,
}

/// The steps of a read from the one that begins at `from_s`.
pub(super) fn fold(
    source: &Source<'_>,
    read: &ReadHistory,
    from_s: u64,
) -> Result<Folded, Failure> {
    let mut fold = Fold {
        read,
        range: from_s..read.to_s,
        points: BTreeMap::new(),
        known: Spans::default(),
        unexplained: BTreeMap::new(),
    };
    if !fold.range.is_empty() {
        fold.series(source)?;
        if read.is_about_tenants() {
            fold.tenants(source)?;
        }
    }
    Ok(Folded {
        known: fold.known.within(&fold.range),
        points: fold.points.into_iter().map(point).collect(),
    })
}

impl Fold<'_> {
    fn series(&mut self, source: &Source<'_>) -> Result<(), Failure> {
        let (read, range) = (self.read, self.range.clone());
        let (table, length_s) = if read.is_fine() {
            (Table::Steps, FINE_STEP_S)
        } else {
            (Table::Minutes, 60)
        };
        self.known = source.led(table, &range)?;
        source.rows(table, &range, &read.target, |key, value| {
            let (at_s, priority) = series::decode_key(key)?;
            if !range.contains(&at_s) {
                return Ok(());
            }
            let counts = series::decode_counts(value)?;
            self.vouch(at_s..at_s + length_s, &counts);
            // In the minute of an upgrade, the older program's part shows as grants without waits.
            if counts.admitted > counts.waits.calls() {
                self.known.insert(at_s..at_s + length_s);
            }
            if !self.wants(priority) {
                return Ok(());
            }
            if read.is_about_tenants() {
                let calls = self.unexplained.entry(at_s).or_default();
                *calls = calls.saturating_add(asks(&counts));
                return Ok(());
            }
            self.add(at_s, None, priority, &counts)
        })
    }

    /// A minute is not known if its rows by tenant were trimmed before the series, or if the tenant may be among the others.
    fn tenants(&mut self, source: &Source<'_>) -> Result<(), Failure> {
        let (read, range) = (self.read, self.range.clone());
        let mut found = Spans::default();
        source.rows(Table::Tenants, &range, &read.target, |key, value| {
            let mut names = row::Names::after(4, key);
            let (_target, priority, tenant) = (names.take()?, names.take()?, names.take()?);
            let at_s = u64::from(row::minute_of(key)?) * 60;
            if !self.known.overlaps(&(at_s..at_s + 60)) {
                self.vouch(at_s..at_s + 60, &row::decode_counts(value)?);
            }
            let only = read.tenant.as_ref().map(|it| it.as_str());
            if !self.wants(priority) || (only.is_some() && tenant.is_none()) {
                return Ok(());
            }
            let counts = row::decode_counts(value)?;
            let calls = self.unexplained.entry(at_s).or_default();
            *calls = calls.saturating_sub(asks(&counts));
            if only.is_none() {
                self.add(at_s, tenant, priority, &counts)?;
            } else if only == tenant {
                found.insert(at_s..at_s + 60);
                self.add(at_s, tenant, priority, &counts)?;
            }
            Ok(())
        })?;
        let lacking = self.unexplained.iter().filter(|(_, calls)| **calls > 0);
        let lacking = lacking.map(|(at_s, _)| *at_s..at_s + 60);
        let mut unknown = self.known.gaps(&range);
        unknown.extend(lacking.filter(|minute| !found.overlaps(minute)));
        self.known = unknown.gaps(&range);
        Ok(())
    }

    /// Older programs did not note when they led, so a row of theirs stands for its whole time. A branch's row has only
    /// starts, and tells nothing of what the leader decided.
    fn vouch(&mut self, time: Range<u64>, counts: &Counts) {
        if asks(counts) > 0 && !self.known.overlaps(&time) {
            self.known.insert(time);
        }
    }

    fn wants(&self, priority: Option<&str>) -> bool {
        let only = self.read.priority.as_ref();
        only.is_none_or(|it| Some(it.as_str()) == priority)
    }

    fn add(
        &mut self,
        at_s: u64,
        tenant: Option<&str>,
        priority: Option<&str>,
        counts: &Counts,
    ) -> Result<(), Failure> {
        let start = at_s - (at_s - self.read.from_s) % self.read.step_s;
        let name = |name: Option<&str>| name.unwrap_or(OTHER).to_owned();
        let place = match self.read.by {
            HistoryBy::Nothing => (start, String::new(), String::new()),
            HistoryBy::Tenant => (start, name(tenant), String::new()),
            HistoryBy::Priority => (start, String::new(), name(priority)),
        };
        self.points.entry(place).or_default().add(counts);
        if self.points.len() > HISTORY_POINTS_MAX {
            return Err(Failure::TooMany);
        }
        Ok(())
    }
}

fn asks(counts: &Counts) -> u64 {
    let all = [
        counts.admitted,
        counts.deferred,
        counts.rejected,
        counts.ungated,
    ];
    all.into_iter().fold(0, u64::saturating_add)
}

fn point(((start, tenant, priority), counts): (PointKey, Counts)) -> wire::HistoryPoint {
    let name = |dimension: &Option<DimensionName>| {
        dimension
            .as_ref()
            .map_or(OTHER, DimensionName::as_str)
            .to_owned()
    };
    let units = || counts.units.iter();
    let of = |(dimension, units): &(Option<DimensionName>, Units)| (name(dimension), *units);
    wire::HistoryPoint {
        start_unix_s: start,
        tenant,
        priority,
        admitted: counts.admitted,
        deferred: counts.deferred,
        rejected: counts.rejected,
        throttled: counts.throttled,
        ungated: counts.ungated,
        would_hold: counts.would_hold,
        waits: counts.waits.to_wire(),
        starts: Some(counts.starts).filter(|starts| *starts != wire::Starts::default()),
        charged: units()
            .map(of)
            .map(|(name, units)| (name, units.charged))
            .into_tree(),
        corrected: units()
            .map(of)
            .map(|(name, units)| (name, units.corrected))
            .into_tree(),
    }
}
