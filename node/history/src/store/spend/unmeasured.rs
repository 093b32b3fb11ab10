//! The days on which spend may be lost without a gap in the ranges of bookings.
//!
//! They have a tree of their own, because they are written below feature level 5 too. A node may then return to version 1.0,
//! which takes an unknown row in the tree of the spend for damage.

use super::codec::{encode_range, range_key};
use super::ranges::StoredRow;
use crate::spend::Day;
use crate::spend::range::{LedgerId, Range};
use crate::store::StoreError;
use crate::store::row::Names;

const TREE: &str = "spend-unmeasured";
/// The key of the last day on which this node saw the cluster below feature level 5.
const UNNUMBERED: &str = "unnumbered";
/// The key of the last day of which a removed node may have had such spend.
const LOST: &str = "lost";

/// The open tree. Both of its days only grow.
pub(crate) struct Unmeasured(sled::Tree);

impl Unmeasured {
    pub(super) fn open(db: &sled::Db) -> Result<Unmeasured, StoreError> {
        Ok(Unmeasured(db.open_tree(TREE)?))
    }

    /// Notes a day on which bookings had no numbers, and with `is_lost` that a part of all such days is gone.
    pub(crate) fn note(&self, unnumbered_on: Option<Day>, is_lost: bool) -> Result<(), StoreError> {
        if let Some(day) = unnumbered_on {
            self.raise(UNNUMBERED, day)?;
        }
        match self.day(UNNUMBERED)? {
            Some(day) if is_lost => self.lose_until(day),
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn lose_until(&self, day: Day) -> Result<(), StoreError> {
        self.raise(LOST, day)
    }

    /// The loss, if there is one, in the form in which it travels among the ranges.
    pub(super) fn loss(&self) -> Result<Option<(LedgerId, Range)>, StoreError> {
        let range = self.day(LOST)?.map(Range::unmeasured_until);
        Ok(LedgerId::unmeasured().zip(range))
    }

    /// The same as a row for another node.
    pub(crate) fn loss_row(&self) -> Result<Option<StoredRow>, StoreError> {
        let Some((ledger, range)) = self.loss()? else {
            return Ok(None);
        };
        Ok(Some((range_key(&ledger, &range), encode_range(&range)?)))
    }

    fn day(&self, key: &str) -> Result<Option<Day>, StoreError> {
        let Some(value) = self.0.get(key)? else {
            return Ok(None);
        };
        let bytes = Names::after(0, &value).bytes()?;
        Ok(Some(Day(u32::from_be_bytes(bytes))))
    }

    fn raise(&self, key: &str, day: Day) -> Result<(), StoreError> {
        if self.day(key)? < Some(day) {
            self.0.insert(key, &day.0.to_be_bytes())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_reaches_only_to_the_last_day_without_numbers() {
        let db = sled::Config::default().temporary(true).open().unwrap();
        let days = Unmeasured::open(&db).unwrap();
        for (unnumbered_on, is_lost, expected) in [
            (None, true, None),
            (Some(Day(7)), false, None),
            (None, true, Some(Day(7))),
        ] {
            days.note(unnumbered_on, is_lost).unwrap();
            assert_eq!(days.loss().unwrap().map(|it| it.1.last_day), expected);
        }
    }
}
