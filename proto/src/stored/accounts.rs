//! How the values of format 4 are stored: labels, the terms of tenants, rows of a ledger, and calendars.

use super::fault::Fault;
use super::reader::Reader;
use super::values::Stored;
use super::writer::{Output, Writer};
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::{IntoTree as _, Tree as _};
use weir_admission::limits::{
    CALENDAR_ENDS, CALENDAR_ZONES_MAX, LABELS_MAX, LEDGER_PAGE_MAX, SCOPED_LIMITS_MAX,
    UPSTREAMS_PER_ASK_MAX,
};
use weir_admission::{
    CalendarPeriod, CalendarUnit, LabelValue, Labels, LedgerRow, LimitName, Rules, WallTime,
};

/// A key by which the entries of a map or a set are ordered.
pub(super) trait MapKey: Stored + Ord {
    /// Most entries.
    const MOST: usize;
}

impl MapKey for LimitName {
    const MOST: usize = SCOPED_LIMITS_MAX;
}

impl MapKey for LabelValue {
    const MOST: usize = UPSTREAMS_PER_ASK_MAX;
}

impl MapKey for CalendarPeriod {
    const MOST: usize = CALENDAR_ZONES_MAX;
}

/// Writes the length of a list that may have `most` entries.
pub(super) fn write_length(w: &mut Writer<impl Output>, length: usize, most: usize) {
    let too_long = || Fault::invalid("entries", format!("must be at most {most}, are {length}"));
    w.check(|| (length <= most).then_some(()).ok_or_else(too_long));
    w.length(length, most);
}

/// Reads pairs in ascending order of their keys. Any other order would be a second encoding of the same map.
fn read_pairs<K: Stored + Ord, V>(
    r: &mut Reader<'_>,
    field: &'static str,
    most: usize,
    value: impl Fn(&mut Reader<'_>, &'static str) -> Result<V, Fault>,
) -> Result<Vec<(K, V)>, Fault> {
    let mut pairs: Vec<(K, V)> = Vec::new();
    for _ in 0..r.length(field, most)? {
        let key = K::read(r, field)?;
        if pairs.last().is_some_and(|(before, _)| *before >= key) {
            return Err(Fault::invalid(field, "must be in order, each once"));
        }
        pairs.push((key, value(r, field)?));
    }
    Ok(pairs)
}

impl<K: MapKey, V: Stored> Stored for BTreeMap<K, V> {
    fn write(&self, w: &mut Writer<impl Output>) {
        write_length(w, self.len(), K::MOST);
        for (key, value) in self {
            key.write(w);
            value.write(w);
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        read_pairs(r, field, K::MOST, V::read).map(BTreeMap::of)
    }
}

impl<K: MapKey> Stored for BTreeSet<K> {
    fn write(&self, w: &mut Writer<impl Output>) {
        write_length(w, self.len(), K::MOST);
        self.iter().for_each(|key| key.write(w));
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let pairs = read_pairs(r, field, K::MOST, |_, _| Ok(()))?;
        Ok(pairs.into_iter().map(|(key, ())| key).into_tree())
    }
}

/// Pairs of name and value, in order of the names.
impl Stored for Labels {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.length(self.as_slice().len(), LABELS_MAX);
        for (name, value) in self.as_slice() {
            name.write(w);
            value.write(w);
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let pairs = read_pairs(r, field, LABELS_MAX, Stored::read)?;
        if pairs.is_empty() {
            return Ok(Labels::NONE);
        }
        Labels::new(pairs).ok_or_else(|| Fault::invalid(field, "must have each name once"))
    }
}

impl Stored for Vec<LedgerRow> {
    fn write(&self, w: &mut Writer<impl Output>) {
        write_length(w, self.len(), LEDGER_PAGE_MAX);
        self.iter().for_each(|row| row.write(w));
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let length = r.length(field, LEDGER_PAGE_MAX)?;
        let row = |i| LedgerRow::read(r, field).map_err(|it| it.within(&format!("{field}[{i}]")));
        (0..length).map(row).collect()
    }
}

/// The lower half, then the upper.
impl Stored for u128 {
    fn write(&self, w: &mut Writer<impl Output>) {
        for half in [self & u128::from(u64::MAX), self >> u64::BITS] {
            w.u64(u64::try_from(half).unwrap_or(u64::MAX));
        }
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let (lower, upper) = (r.u64(field)?, r.u64(field)?);
        Ok(u128::from(upper) << u64::BITS | u128::from(lower))
    }
}

impl Stored for [WallTime; CALENDAR_ENDS] {
    fn write(&self, w: &mut Writer<impl Output>) {
        self.iter().for_each(|end| w.u64(*end));
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let mut ends = Self::default();
        for end in &mut ends {
            *end = r.u64(field)?;
        }
        Ok(ends)
    }
}

impl Stored for CalendarUnit {
    fn write(&self, w: &mut Writer<impl Output>) {
        w.needs(unit_since(*self));
        w.u32(self.number().into());
    }

    fn read(r: &mut Reader<'_>, field: &'static str) -> Result<Self, Fault> {
        let number = u8::try_from(r.u32(field)?).ok();
        let unknown = || Fault::malformed(field, "is unknown");
        let unit = number.and_then(Self::from_number);
        unit.filter(|it| r.format.includes(unit_since(*it)))
            .ok_or_else(unknown)
    }
}

fn unit_since(unit: CalendarUnit) -> Rules {
    match unit {
        CalendarUnit::Day | CalendarUnit::Month => Rules::V4,
        CalendarUnit::Week | CalendarUnit::Quarter | CalendarUnit::Year | CalendarUnit::Never => {
            Rules::V5
        }
    }
}
