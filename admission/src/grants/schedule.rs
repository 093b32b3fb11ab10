//! The schedule of expiries: the log entries that granted calls, in the order in which their grants expire.
//!
//! Most grants are released long before they would expire, which takes ten minutes or a limit's whole period. Their items
//! are then stale. Compaction removes those a few at a time, and keeps the order of the others: it moves them from the
//! front of one queue to the back of another, which precedes it in the schedule.

use crate::Rules;
use crate::collections::paged_queue::PagedQueue;
use crate::encoding::checkpoint::{Copied, Incremental};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use crate::types::time::Time;

/// When the grants of a log entry expire, and the entry's index.
type Item = (Time, u64);

/// A FIFO queue that can be compacted in steps.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The first items: those that the compaction under way has kept. Empty if none is under way.
    kept: PagedQueue<Item>,
    /// The items behind them. Empty only if `kept` is.
    rest: PagedQueue<Item>,
    /// True if the two queues have changed places since the last checkpoint began. Not stored.
    swapped: bool,
}

impl Schedule {
    pub(super) fn len(&self) -> usize {
        self.kept.len().saturating_add(self.rest.len())
    }

    pub(super) fn front(&self) -> Option<&Item> {
        self.kept.front().or_else(|| self.rest.front())
    }

    /// All items, first to last.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.kept.iter().chain(self.rest.iter())
    }

    pub(super) fn back(&self) -> Option<&Item> {
        self.rest.back()
    }

    pub(super) fn push_back(&mut self, item: Item) {
        self.rest.push_back(item);
    }

    pub(super) fn pop_front(&mut self) -> Option<Item> {
        self.kept.pop_front().or_else(|| self.rest.pop_front())
    }

    /// True from when a compaction has kept an item until it reaches the end.
    pub(super) fn is_compacting(&self) -> bool {
        self.kept.len() > 0
    }

    /// Checks the next item, and removes it unless the log entry with its index `is_live`.
    pub(super) fn compact_next(&mut self, is_live: impl FnOnce(u64) -> bool) {
        if let Some(item) = self.rest.pop_front().filter(|(_, index)| is_live(*index)) {
            self.kept.push_back(item);
        }
        if self.rest.len() == 0 {
            std::mem::swap(&mut self.kept, &mut self.rest);
            self.swapped = !self.swapped;
        }
    }
}

impl Canonical for Schedule {
    fn put(&self, out: &mut Writer) {
        self.rest.put(out);
        if out.format().compacts_expiries() {
            self.kept.put(out);
        }
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut schedule = Schedule {
            rest: PagedQueue::take(from)?,
            ..Schedule::default()
        };
        if from.format().compacts_expiries() {
            schedule.kept = PagedQueue::take(from)?;
        }
        Ok(schedule)
    }
    fn incremental(&mut self) -> Option<&mut dyn Incremental> {
        Some(self)
    }
}

impl Incremental for Schedule {
    fn begin_checkpoint(&mut self, format: Rules) {
        self.end_checkpoint();
        self.rest.begin_checkpoint(format);
        if format.compacts_expiries() {
            self.kept.begin_checkpoint(format);
        }
    }

    fn continue_checkpoint(&mut self, budget: &mut usize) -> bool {
        self.kept.continue_checkpoint(budget) && self.rest.continue_checkpoint(budget)
    }

    fn end_checkpoint(&mut self) -> Option<Copied> {
        let mut copies = [self.rest.end_checkpoint(), self.kept.end_checkpoint()];
        // Each queue takes its copy along when they change places.
        if std::mem::take(&mut self.swapped) {
            copies.reverse();
        }
        let [rest, kept] = copies;
        let parts = std::iter::once(rest?).chain(kept);
        Some(Copied::Parts(parts.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::codec::encoded;
    use proptest::prelude::*;

    #[derive(Clone, Debug)]
    enum Step {
        Push(u64),
        Pop,
        Compact,
        Begin,
        Continue(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            5 => any::<u64>().prop_map(Step::Push),
            1 => Just(Step::Pop),
            9 => Just(Step::Compact),
            1 => Just(Step::Begin),
            2 => (0..4usize).prop_map(Step::Continue),
        ]
    }

    fn is_live(index: u64) -> bool {
        index.is_multiple_of(3)
    }

    proptest! {
        #[test]
        fn compaction_keeps_the_order_of_live_items_and_does_not_disturb_a_checkpoint(
            steps in prop::collection::vec(step(), 1..300),
            upgrade_at in 0..100usize,
        ) {
            let (mut schedule, mut live, mut expected) = (Schedule::default(), Vec::new(), None);
            for (number, step) in steps.into_iter().enumerate() {
                let rules = if number < upgrade_at { Rules::V4 } else { Rules::NEWEST };
                match step {
                    Step::Push(index) => {
                        schedule.push_back((Time::ZERO, index));
                        live.extend(is_live(index).then_some(index));
                    }
                    Step::Pop => {
                        if let Some((_, index)) = schedule.pop_front().filter(|it| is_live(it.1)) {
                            prop_assert_eq!(index, live.remove(0));
                        }
                    }
                    Step::Compact if rules.compacts_expiries() => schedule.compact_next(is_live),
                    Step::Compact => {}
                    Step::Begin => {
                        schedule.begin_checkpoint(rules);
                        expected = Some(encoded(rules, |out| schedule.put(out)));
                    }
                    Step::Continue(mut some) => {
                        if schedule.continue_checkpoint(&mut some) && let Some(expected) = expected.take() {
                            let copy = schedule.end_checkpoint().unwrap();
                            prop_assert_eq!(encoded(rules, |out| copy.put(out)), expected);
                        }
                    }
                }
                let indices = schedule.iter().map(|(_, index)| *index);
                prop_assert!(indices.filter(|it| is_live(*it)).eq(live.iter().copied()));
                prop_assert_eq!(schedule.back(), schedule.iter().last());
            }
        }
    }
}
