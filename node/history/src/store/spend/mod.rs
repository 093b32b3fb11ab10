//! The tree with the spend: four books with one row for each month and name, a journal, and the `ranges` of bookings that these
//! have. `codec` has their bytes.
//!
//! Changing the books for 100,000 tenants takes seconds, which is too long for every write and for a node that stops. So
//! entries are only appended to the journal, and their sums stay in memory, where reads find them. Every few minutes those are
//! *posted* to the books, a batch at a time. The same batch appends their negation to the journal, so the books and the
//! journal add up to the truth wherever the process ends. The last batch removes the journal instead.

mod codec;
mod labels;
mod ranges;
mod unmeasured;

pub(crate) use self::codec::{Book, Holder, decode_entries, decode_range};

use self::codec::{
    JOURNAL, KEPT_FROM, RANGES, decode_days, decode_key, encode_days, encode_entries, journal_key,
};
use self::labels::LabelRoom;
use self::unmeasured::Unmeasured;
use super::row::Names;
use super::{StoreError, scan, size};
use crate::limits::{
    HISTORY_BATCH_MAX, HISTORY_HAND_OVER_BYTES, SPEND_JOURNAL_MAX, SPEND_JOURNAL_ROW_MAX,
    SPEND_POST_EVERY_S, SPEND_UNPOSTED_MAX,
};
use crate::spend::range::Ranges;
use crate::spend::{Amount, Day, Entry, SpendKey};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::ops::RangeInclusive;

const TREE: &str = "spend";

/// The open tree. After an error it must be opened again.
pub(crate) struct SpendTree {
    tree: sled::Tree,
    pub(crate) unmeasured: Unmeasured,
    /// Bytes of the books' rows, keys included.
    bytes: u64,
    /// Those of the book of labels.
    label_room: LabelRoom,
    /// The sums of the journal that are not zero.
    unposted: BTreeMap<SpendKey, Amount>,
    /// The number of the journal's next row. It begins at 0 again when the journal is removed.
    next: u64,
    /// Entries in the journal.
    journaled: usize,
    /// When the journal was last seen empty, in Unix time; 0 while it is being posted.
    empty_s: u64,
    /// The first day with any spend.
    oldest: Option<Day>,
    /// See [`SpendTree::kept_from`].
    kept_from: Day,
    /// The day on which old ranges were last removed.
    ranges_trimmed_on: Option<Day>,
}

impl SpendTree {
    /// Opens the tree, and reads all rows.
    pub(super) fn open(db: &sled::Db) -> Result<SpendTree, StoreError> {
        let mut it = SpendTree {
            tree: db.open_tree(TREE)?,
            unmeasured: Unmeasured::open(db)?,
            bytes: 0,
            label_room: LabelRoom::default(),
            unposted: BTreeMap::new(),
            next: 0,
            journaled: 0,
            empty_s: 0,
            oldest: None,
            kept_from: Day(0),
            ranges_trimmed_on: None,
        };
        for row in it.tree.clone().iter() {
            let (key, value) = row?;
            if key.first() == Some(&JOURNAL) {
                it.next = u64::from_be_bytes(Names::after(1, &key).bytes()?).saturating_add(1);
                it.note(&decode_entries(&value)?);
            } else if key.first() == Some(&RANGES) {
                decode_range(&key, &value)?;
            } else if *key == KEPT_FROM {
                it.kept_from = Day(u32::from_be_bytes(Names::after(0, &value).bytes()?));
            } else {
                let month = decode_key(&key)?.0;
                decode_days(month, &value)?;
                it.count_added(month, &key, &value);
            }
        }
        it.find_oldest()?;
        Ok(it)
    }

    /// Counts the bytes of a new row in a book.
    fn count_added(&mut self, month: Day, key: &[u8], value: &[u8]) {
        self.bytes += size(key, value);
        self.label_room.take(month, key, size(key, value));
    }

    /// Reverses [`SpendTree::count_added`].
    fn count_removed(&mut self, month: Day, key: &[u8], value: &[u8]) {
        self.bytes = self.bytes.saturating_sub(size(key, value));
        self.label_room.give_back(month, key, size(key, value));
    }

    /// Bytes of the books.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The first day with any spend.
    pub(crate) fn oldest(&self) -> Option<Day> {
        self.oldest
    }

    /// The day before which months were removed to make room. Other nodes may still have their parts of them.
    pub(crate) fn kept_from(&self) -> Day {
        self.kept_from
    }

    /// Adds entries and the ranges of their bookings, all or none.
    pub(crate) fn add(&mut self, entries: &[Entry], ranges: &Ranges) -> Result<(), StoreError> {
        if entries.is_empty() && ranges.is_empty() {
            return Ok(());
        }
        let mut batch = sled::Batch::default();
        self.journal(&mut batch, entries)?;
        self.note_ranges(&mut batch, ranges)?;
        Ok(self.tree.apply_batch(batch)?)
    }

    fn journal(&mut self, batch: &mut sled::Batch, entries: &[Entry]) -> Result<(), StoreError> {
        for entries in entries.chunks(SPEND_JOURNAL_ROW_MAX) {
            batch.insert(journal_key(self.next), encode_entries(entries)?);
            self.next = self.next.saturating_add(1);
        }
        self.note(entries);
        Ok(())
    }

    /// Takes note of entries of the journal.
    fn note(&mut self, entries: &[Entry]) {
        self.journaled += entries.len();
        for (spend_key, amount) in entries {
            self.oldest = Some(
                self.oldest
                    .map_or(spend_key.day, |it| it.min(spend_key.day)),
            );
            let sum = self.unposted.entry(spend_key.clone()).or_default();
            sum.add(*amount);
            if sum.is_zero() {
                self.unposted.remove(spend_key);
            }
        }
    }

    /// Posts a batch if it is time. Returns true if more is to be posted at once.
    pub(crate) fn post_if_due(&mut self, now_s: u64, bytes_max: u64) -> Result<bool, StoreError> {
        let is_due = now_s.abs_diff(self.empty_s) >= SPEND_POST_EVERY_S
            || self.journaled >= SPEND_JOURNAL_MAX
            || self.unposted.len() >= SPEND_UNPOSTED_MAX;
        if is_due && self.journaled > 0 {
            self.empty_s = 0;
            while self.post(bytes_max)? && self.is_behind() {}
        }
        if self.journaled == 0 {
            self.empty_s = now_s;
        }
        Ok(is_due && self.journaled > 0)
    }

    /// True if entries come faster than they can be posted between reads, which must then wait. The journal shrinks only when
    /// all is posted.
    fn is_behind(&self) -> bool {
        self.unposted.len() >= 2 * SPEND_UNPOSTED_MAX || self.journaled >= 2 * SPEND_JOURNAL_MAX
    }

    /// Posts a batch, and returns true if more is left. While the books have more than `bytes_max`, spend keys without a row are
    /// posted among the others. So are labels that find no room.
    pub(crate) fn post(&mut self, bytes_max: u64) -> Result<bool, StoreError> {
        let mut batch = sled::Batch::default();
        let (mut posted, mut negated) = (Vec::new(), Vec::new());
        let mut labels = self
            .label_room
            .for_batch(&self.tree, bytes_max, self.bytes >= bytes_max);
        for (spend_key, amount) in self.unposted.iter().take(HISTORY_BATCH_MAX) {
            negated.push((spend_key.clone(), amount.negated()));
            if self.bytes < bytes_max || self.tree.contains_key(Book::Models.key(spend_key))? {
                posted.push((labels.fit(spend_key)?, *amount));
            } else {
                posted.push((spend_key.clone().among_others(), *amount));
            }
        }
        self.book(&mut batch, &posted)?;
        let is_last = posted.len() == self.unposted.len();
        if is_last {
            (0..self.next).for_each(|number| batch.remove(journal_key(number)));
            self.unposted.clear();
            (self.next, self.journaled) = (0, 0);
        } else {
            self.journal(&mut batch, &negated)?;
        }
        self.tree.apply_batch(batch)?;
        Ok(!is_last)
    }

    /// Adds entries to all books. A row without any day is removed.
    fn book(&mut self, batch: &mut sled::Batch, entries: &[Entry]) -> Result<(), StoreError> {
        let mut rows = BTreeMap::<Vec<u8>, (Day, BTreeMap<Day, Amount>)>::new();
        for (spend_key, amount) in entries {
            let month = spend_key.day.month();
            for book in Book::ALL.into_iter().filter(|it| it.has(spend_key)) {
                let (_, days) = match rows.entry(book.key(spend_key)) {
                    Slot::Occupied(row) => row.into_mut(),
                    Slot::Vacant(row) => {
                        let mut days = BTreeMap::new();
                        if let Some(before) = self.tree.get(row.key())? {
                            self.count_removed(month, row.key(), &before);
                            days.extend(decode_days(month, &before)?);
                        }
                        row.insert((month, days))
                    }
                };
                days.entry(spend_key.day).or_default().add(*amount);
            }
        }
        for (key, (month, days)) in rows {
            let days = Vec::from_iter(days.into_iter().filter(|(_, it)| !it.is_zero()));
            if days.is_empty() {
                batch.remove(key);
            } else {
                let value = encode_days(month, &days)?;
                self.count_added(month, &key, &value);
                batch.insert(key, value);
            }
        }
        Ok(())
    }

    /// Visits the rows of a book that begin with `names`, in the months of a range, and then all that is not posted yet.
    ///
    /// The book of labels lacks the money without a label. That is visited as the rows of models, and each label's negation.
    pub(crate) fn scan<E: From<StoreError>>(
        &self,
        book: Book,
        range: &RangeInclusive<Day>,
        names: &[&str],
        mut visit: impl FnMut(&Holder<'_>, &[(Day, Amount)]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut month = range.start().month();
        let of_models = (book == Book::Labels).then_some(Book::Models);
        while month <= *range.end() {
            for book in of_models.into_iter().chain([book]) {
                scan(&self.tree, &book.prefix(month, names), |key, value| {
                    let (_, holder) = decode_key(key).map_err(StoreError::from)?;
                    let mut days = decode_days(month, value).map_err(StoreError::from)?;
                    if book == Book::Labels {
                        visit(&holder, &days)?;
                        days.iter_mut().for_each(|it| it.1 = it.1.negated());
                    }
                    visit(
                        &Holder {
                            label: "",
                            ..holder
                        },
                        &days,
                    )
                })?;
            }
            month = month.next_month();
        }
        let mut unposted = self.unposted.iter();
        unposted.try_for_each(|(it, amount)| visit(&Holder::of(it), &[(it.day, *amount)]))
    }

    /// The first month in the books. Its targets are removed last.
    fn first_month(&self) -> Result<Option<Day>, StoreError> {
        let first = self.tree.scan_prefix([Book::Targets as u8]).keys().next();
        let month = |key: sled::IVec| Ok(decode_key(&key)?.0);
        first.transpose()?.map(month).transpose()
    }

    fn find_oldest(&mut self) -> Result<(), StoreError> {
        let (mut oldest, month) = (None::<Day>, self.first_month()?.unwrap_or(Day(0)));
        self.scan(Book::Targets, &(month..=month), &[], |_, days| {
            oldest = days.iter().map(|it| it.0).chain(oldest).min();
            Ok::<(), StoreError>(())
        })?;
        self.oldest = oldest;
        Ok(())
    }

    /// Removes the oldest month if it ends before the day `first`, or if the books are full and it is not that of `today`.
    pub(crate) fn trim(
        &mut self,
        first: Day,
        today: Day,
        bytes_max: u64,
    ) -> Result<(), StoreError> {
        self.trim_ranges(first, today)?;
        let Some(month) = self.first_month()? else {
            return Ok(());
        };
        // Room is made early, since spend keys that find the books full lose their names.
        let is_full = self.bytes > bytes_max / 10 * 9;
        let (keeps_none, end) = (first > today, month.next_month());
        if !keeps_none && end > first.max(self.kept_from) {
            if !is_full || month >= today.month() {
                return Ok(());
            }
            // Noted first, so that no crash leaves a month in some books and not in others for reads to find.
            self.tree.insert(KEPT_FROM, &end.0.to_be_bytes())?;
            self.kept_from = end;
        }
        for book in Book::ALL {
            for row in self.tree.scan_prefix(book.prefix(month, &[])) {
                let (key, value) = row?;
                self.tree.remove(&key)?;
                self.count_removed(month, &key, &value);
            }
        }
        self.find_oldest()
    }

    /// Removes spend and returns it as encoded entries, as many as one request to another node holds: first what is not posted,
    /// then what has a label, and then the rest. Of each, the newest month comes first.
    pub(crate) fn take_newest(&mut self) -> Result<Vec<Vec<u8>>, StoreError> {
        let mut batch = sled::Batch::default();
        let unposted = self.unposted.iter().take(HISTORY_BATCH_MAX);
        let mut entries = Vec::from_iter(unposted.map(|(it, amount)| (it.clone(), *amount)));
        let (is_posted, mut bytes) = (entries.is_empty(), 0);
        let has_labels = self.tree.scan_prefix([Book::Labels as u8]).next().is_some();
        let book = if has_labels {
            Book::Labels
        } else {
            Book::Models
        };
        let rows = self.tree.scan_prefix([book as u8]).rev();
        for row in rows.take(if is_posted { HISTORY_BATCH_MAX } else { 0 }) {
            let (key, value) = row?;
            let (month, holder) = decode_key(&key)?;
            for (day, amount) in decode_days(month, &value)? {
                // An entry has the names of the key, and three numbers.
                bytes += key.len() + size_of::<(Day, Amount)>();
                entries.push((holder.spend_key(day)?, amount));
            }
            if bytes >= HISTORY_HAND_OVER_BYTES {
                break;
            }
        }
        let negated = Vec::from_iter(entries.iter().map(|it| (it.0.clone(), it.1.negated())));
        if is_posted {
            self.book(&mut batch, &negated)?;
        } else {
            self.journal(&mut batch, &negated)?;
        }
        self.tree.apply_batch(batch)?;
        let rows = entries.chunks(SPEND_JOURNAL_ROW_MAX).map(encode_entries);
        Ok(rows.collect::<Result<_, _>>()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_removed_although_entries_come_between_all_batches() {
        let db = sled::Config::default().temporary(true).open().unwrap();
        let mut spend = SpendTree::open(&db).unwrap();
        let entry = |tenant: usize| {
            let holder = Holder {
                tenant: &tenant.to_string(),
                target: "a/x",
                model: "m",
                label: "",
            };
            (holder.spend_key(Day(0)).unwrap(), Amount::call(1))
        };
        for (tenants, journaled) in [(1, 0), (HISTORY_BATCH_MAX + 1, 2 * SPEND_JOURNAL_MAX)] {
            let entries = Vec::from_iter((0..tenants).map(entry));
            spend.add(&entries, &Ranges::default()).unwrap();
            spend.journaled += journaled;
            assert!(!spend.post_if_due(SPEND_POST_EVERY_S, u64::MAX).unwrap());
            assert_eq!(spend.tree.scan_prefix([JOURNAL]).count(), 0);
        }
    }
}
