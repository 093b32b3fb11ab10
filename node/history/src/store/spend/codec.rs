//! Encoding of the rows of spend.
//!
//! | row | key | value |
//! |---|---|---|
//! | journal | 0, a number (8 bytes) | entries: tenant, target, model, day, micro-USD, calls |
//! | book | its number, first day of the month (4 bytes), its names | for each day: days since the first, micro-USD, calls |
//! | kept from | 4 | the day before which months were removed to make room (4 bytes) |

use crate::spend::{Amount, Day, Entry, SpendKey};
use crate::store::row::{Names, RowError, put};
use weir_admission::{LabelValue, TargetName, TenantName};
use weir_proto::stored::{Kind, decode_versioned, encode_versioned};

/// The first byte of the journal's keys.
pub(super) const JOURNAL: u8 = 0;

/// The key of the day before which months were removed to make room.
pub(super) const KEPT_FROM: [u8; 1] = [4];

const ENTRIES: Kind = Kind {
    name: "entries of spend",
    format: 1,
};

const DAYS: Kind = Kind {
    name: "spend of a month",
    format: 1,
};

/// One of the groupings in which the same money is stored, so that no common read has to add up more rows than it
/// returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Book {
    /// By tenant, target and model.
    Models = 1,
    /// By tenant.
    Tenants = 2,
    /// By target and model.
    Targets = 3,
}

/// The names of a row. Each is empty if the spend key or the book lacks it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holder<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) target: &'a str,
    pub(crate) model: &'a str,
}

impl Holder<'_> {
    pub(super) fn of(spend_key: &SpendKey) -> Holder<'_> {
        Holder {
            tenant: spend_key.tenant.as_ref().map_or("", TenantName::as_str),
            target: spend_key.target.as_str(),
            model: spend_key.model.as_ref().map_or("", LabelValue::as_str),
        }
    }

    pub(super) fn spend_key(&self, day: Day) -> Result<SpendKey, RowError> {
        let [tenant, model] = [self.tenant, self.model].map(|it| (!it.is_empty()).then_some(it));
        Ok(SpendKey {
            tenant: tenant.map(TenantName::new).transpose()?,
            target: TargetName::new(self.target)?,
            model: model.map(LabelValue::new).transpose()?,
            day,
        })
    }
}

impl Book {
    pub(super) const ALL: [Book; 3] = [Book::Models, Book::Tenants, Book::Targets];

    /// The prefix of the keys of a month that have these first names.
    pub(super) fn prefix(self, month: Day, names: &[&str]) -> Vec<u8> {
        let mut bytes = vec![self as u8];
        bytes.extend(month.0.to_be_bytes());
        names.iter().for_each(|name| put(&mut bytes, Some(name)));
        bytes
    }

    /// The key of the row that has a spend key.
    pub(super) fn key(self, spend_key: &SpendKey) -> Vec<u8> {
        let (it, month) = (Holder::of(spend_key), spend_key.day.month());
        match self {
            Book::Models => self.prefix(month, &[it.tenant, it.target, it.model]),
            Book::Tenants => self.prefix(month, &[it.tenant]),
            Book::Targets => self.prefix(month, &[it.target, it.model]),
        }
    }
}

/// The month and the names in a key of a book.
pub(super) fn decode_key(key: &[u8]) -> Result<(Day, Holder<'_>), RowError> {
    let (mut names, mut holder) = (Names::after(0, key), Holder::default());
    let [number] = names.bytes()?;
    let book = Book::ALL.into_iter().find(|it| *it as u8 == number);
    let (book, month) = (book.ok_or(RowError::Key)?, names.bytes()?);
    if book != Book::Targets {
        holder.tenant = names.take()?.unwrap_or_default();
    }
    if book != Book::Tenants {
        holder.target = names.take()?.unwrap_or_default();
        holder.model = names.take()?.unwrap_or_default();
    }
    names.end()?;
    Ok((Day(u32::from_be_bytes(month)), holder))
}

pub(super) fn journal_key(number: u64) -> Vec<u8> {
    [JOURNAL].into_iter().chain(number.to_be_bytes()).collect()
}

/// Encodes days of one month.
pub(super) fn encode_days(month: Day, days: &[(Day, Amount)]) -> Result<Vec<u8>, RowError> {
    let stored = |(day, it): &(Day, Amount)| (day.0 - month.0, it.micro_usd, it.calls);
    Ok(encode_versioned(DAYS, &Vec::from_iter(days.iter().map(stored)))?.to_vec())
}

pub(super) fn decode_days(month: Day, value: &[u8]) -> Result<Vec<(Day, Amount)>, RowError> {
    let stored: Vec<(u32, i64, i64)> = decode_versioned(DAYS, value)?;
    let day = |(since, micro_usd, calls)| {
        let day = Day(month.0.saturating_add(since));
        (day, Amount { micro_usd, calls })
    };
    Ok(stored.into_iter().map(day).collect())
}

type StoredEntry<'a> = (&'a str, &'a str, &'a str, u32, i64, i64);

pub(super) fn encode_entries(entries: &[Entry]) -> Result<Vec<u8>, RowError> {
    let stored = entries.iter().map(|(spend_key, amount)| {
        let (it, day) = (Holder::of(spend_key), spend_key.day.0);
        (
            it.tenant,
            it.target,
            it.model,
            day,
            amount.micro_usd,
            amount.calls,
        )
    });
    let stored: Vec<StoredEntry<'_>> = stored.collect();
    Ok(encode_versioned(ENTRIES, &stored)?.to_vec())
}

pub(crate) fn decode_entries(value: &[u8]) -> Result<Vec<Entry>, RowError> {
    let stored: Vec<StoredEntry<'_>> = decode_versioned(ENTRIES, value)?;
    let entry = |(tenant, target, model, day, micro_usd, calls)| {
        let holder = Holder {
            tenant,
            target,
            model,
        };
        let day = Day::of(u64::from(day) * 86_400);
        Ok((holder.spend_key(day)?, Amount { micro_usd, calls }))
    };
    stored.into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_bytes_are_frozen() {
        let holder = Holder {
            tenant: "t",
            target: "a/x",
            model: "m",
        };
        let spend_key = holder.spend_key(Day(33)).unwrap();
        let keys: [&[u8]; 3] = [
            b"\x01\0\0\0\x1f\x01t\x03a/x\x01m",
            b"\x02\0\0\0\x1f\x01t",
            b"\x03\0\0\0\x1f\x03a/x\x01m",
        ];
        assert_eq!(Book::ALL.map(|book| book.key(&spend_key)), keys);
        assert_eq!(journal_key(258), b"\0\0\0\0\0\0\0\x01\x02");
        let (micro_usd, calls) = (-2, 3);
        let days = [(Day(33), Amount { micro_usd, calls })];
        let frozen = b"\x01\x01\x02\x03\x06";
        assert_eq!(encode_days(Day(31), &days).unwrap(), frozen);
        assert_eq!(decode_days(Day(31), frozen).unwrap(), days);
        let entries = [(spend_key, days[0].1)];
        let frozen = b"\x01\x01\x01t\x03a/x\x01m\x21\x03\x06";
        assert_eq!(encode_entries(&entries).unwrap(), frozen);
        assert_eq!(decode_entries(frozen).unwrap(), entries);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>, month: u32) {
            let _ = (decode_key(&bytes), decode_days(Day(month), &bytes), decode_entries(&bytes));
        }
    }
}
