//! A FIFO queue of deadlines, stored in pages.
//!
//! A [checkpoint](crate::encoding::checkpoint) copies the items of one moment, a few at a time. An item that is popped
//! before its turn is copied then. Items never change, and new ones go to the end.

use crate::Rules;
use crate::encoding::checkpoint::{Copied, Incremental};
use crate::encoding::codec::{Canonical, DecodeError, Reader, Writer};
use std::collections::VecDeque;

/// Items per page.
const PAGE_ITEMS: usize = 1024;

/// A FIFO queue in pages. A single buffer would be copied whole whenever it grows, which takes longer than a
/// thousand operations for hundreds of thousands of items, and it would never shrink.
#[derive(Debug)]
pub(crate) struct PagedQueue<T, const PAGE: usize = PAGE_ITEMS> {
    /// All pages but the first and the last have `PAGE` items; only the last may be empty.
    pages: VecDeque<VecDeque<T>>,
    len: usize,
    progress: Option<Box<Progress>>,
}

/// The checkpoint in progress.
#[derive(Debug)]
struct Progress {
    /// Items at the front that were copied.
    copied: usize,
    /// Items behind the copied ones that remain to be copied.
    remaining: usize,
    encoded: Writer,
}

impl<T, const PAGE: usize> Default for PagedQueue<T, PAGE> {
    fn default() -> Self {
        PagedQueue {
            pages: VecDeque::new(),
            len: 0,
            progress: None,
        }
    }
}

impl<T: Canonical, const PAGE: usize> PagedQueue<T, PAGE> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.pages.front()?.front()
    }

    pub(crate) fn back(&self) -> Option<&T> {
        self.pages.back()?.back()
    }

    /// All items, first to last.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.pages.iter().flatten()
    }

    pub(crate) fn push_back(&mut self, item: T) {
        self.len = self.len.saturating_add(1);
        match self.pages.back_mut() {
            Some(page) if page.len() < PAGE => page.push_back(item),
            full => {
                // The first page starts small: most targets have few items.
                let room = if full.is_some() { PAGE } else { 1 };
                let mut page = VecDeque::with_capacity(room);
                page.push_back(item);
                self.pages.push_back(page);
            }
        }
    }

    pub(crate) fn pop_front_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
        if is_due(self.front()?) {
            self.pop_front()
        } else {
            None
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let page = self.pages.front_mut()?;
        let item = page.pop_front()?;
        self.len = self.len.saturating_sub(1);
        if page.is_empty() && self.pages.len() > 1 {
            self.pages.pop_front();
        }
        if let Some(progress) = &mut self.progress {
            match progress.copied.checked_sub(1) {
                Some(copied) => progress.copied = copied,
                None => progress.copy(&item),
            }
        }
        Some(item)
    }
}

impl<T: Canonical, const PAGE: usize> Incremental for PagedQueue<T, PAGE> {
    fn begin_checkpoint(&mut self, format: Rules) {
        let mut encoded = Writer::new(format, self.len().saturating_mul(size_of::<T>()));
        self.len().put(&mut encoded);
        self.progress = Some(Box::new(Progress {
            copied: 0,
            remaining: self.len(),
            encoded,
        }));
    }

    fn continue_checkpoint(&mut self, budget: &mut usize) -> bool {
        let Some(progress) = &mut self.progress else {
            return true;
        };
        let some = (*budget).min(progress.remaining);
        for item in items_after(&self.pages, progress.copied, PAGE).take(some) {
            progress.copy(item);
            progress.copied = progress.copied.saturating_add(1);
        }
        *budget = budget.saturating_sub(some);
        progress.remaining == 0
    }

    fn end_checkpoint(&mut self) -> Option<Copied> {
        let progress = self.progress.take()?;
        Some(Copied::Bytes(progress.encoded.into_bytes()))
    }
}

/// All items after the first `count`. `page` is the page size.
fn items_after<T>(
    pages: &VecDeque<VecDeque<T>>,
    count: usize,
    page: usize,
) -> impl Iterator<Item = &T> {
    let first = pages.front().map_or(0, VecDeque::len);
    let (before, items) = match count.checked_sub(first) {
        None => (0, count),
        Some(beyond) => (
            beyond.div_euclid(page).saturating_add(1),
            beyond.rem_euclid(page),
        ),
    };
    pages.iter().skip(before).flatten().skip(items)
}

impl Progress {
    /// Copies the next item, unless it was added after the checkpoint began.
    fn copy(&mut self, item: &impl Canonical) {
        if let Some(remaining) = self.remaining.checked_sub(1) {
            self.remaining = remaining;
            item.put(&mut self.encoded);
        }
    }
}

impl<T: Canonical, const PAGE: usize> Canonical for PagedQueue<T, PAGE> {
    fn put(&self, out: &mut Writer) {
        self.len.put(out);
        self.iter().for_each(|item| item.put(out));
    }
    fn take(from: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut items = PagedQueue::default();
        for _ in 0..from.count()? {
            items.push_back(T::take(from)?);
        }
        Ok(items)
    }
    fn incremental(&mut self) -> Option<&mut dyn Incremental> {
        Some(self)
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
        Begin,
        Continue(usize),
    }

    proptest! {
        #[test]
        fn behaves_like_a_queue_and_checkpoints_its_content(
            steps in prop::collection::vec(
                prop_oneof![
                    6 => any::<u64>().prop_map(Step::Push),
                    5 => Just(Step::Pop),
                    1 => Just(Step::Begin),
                    3 => (0..9usize).prop_map(Step::Continue),
                ],
                1..300,
            ),
        ) {
            let (mut items, mut twin) = (PagedQueue::<u64, 3>::default(), VecDeque::new());
            let mut expected = None;
            for step in steps {
                match step {
                    Step::Push(item) => {
                        items.push_back(item);
                        twin.push_back(item);
                    }
                    Step::Pop => prop_assert_eq!(items.pop_front(), twin.pop_front()),
                    Step::Begin => {
                        items.begin_checkpoint(Rules::NEWEST);
                        let bytes = encoded(Rules::NEWEST, |out| twin.put(out));
                        expected = Some(bytes);
                    }
                    Step::Continue(mut some) => {
                        if items.continue_checkpoint(&mut some) && let Some(expected) = expected.take() {
                            let copy = items.end_checkpoint().unwrap();
                            prop_assert_eq!(encoded(Rules::NEWEST, |out| copy.put(out)), expected);
                        }
                    }
                }
                prop_assert!(items.iter().eq(&twin));
                prop_assert_eq!((items.len(), items.front()), (twin.len(), twin.front()));
            }
        }
    }
}
