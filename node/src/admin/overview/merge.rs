//! Finds one page of the merged order of several sorted lists, each of which is at another node.
//!
//! For an early page, every node sends its first rows. For a deep page that would be nearly all rows, with each poll.
//! So the nodes first send samples, each of which stands for the block of rows that ends with it. The blocks that
//! certainly lie before the page are skipped, and this repeats until few rows are left to skip.

use super::select::Window;
use crate::limits::{MERGE_SAMPLES, MERGE_SKIP_MAX};
use std::cmp::Ordering;
use weir_admission::lean::LeanSort as _;

/// The search for one page of the merged order of several sorted lists at other nodes. It narrows down in rounds how
/// many rows of each list lie before the page, so that those need not be sent.
#[derive(Debug)]
pub(crate) struct Seek {
    /// For each list, the number of its rows that are known to lie before the page.
    skipped: Vec<u32>,
    /// The number of rows before the wanted page, in the merged order, that are not yet assigned to a list in
    /// `skipped`.
    left: u32,
    rows: u32,
}

impl Seek {
    /// Begins the search for a `page` of the merged order of this many `lists`.
    pub(crate) fn new(page: Window, lists: usize) -> Seek {
        let known = if lists == 1 { page.offset } else { 0 };
        Seek {
            skipped: vec![known; lists],
            left: page.offset - known,
            rows: page.rows,
        }
    }

    /// For each sorted list, what to request in the next round: its rows after those known to lie before the page, or
    /// only evenly spaced samples of them while many are left to skip.
    pub(crate) fn windows(&self) -> Vec<Window> {
        let (rows, stride) = match self.stride() {
            0 => (self.left + self.rows, 0),
            stride => (MERGE_SAMPLES, stride),
        };
        let window = |&offset| Window {
            offset,
            rows,
            stride,
        };
        self.skipped.iter().map(window).collect()
    }

    /// Processes one round of the search for a page of several merged lists. `sent` has what each list returned for its
    /// entry of [`Seek::windows`], and `order` compares rows. Returns the page, which is empty if the lists end before
    /// it, or `None` if another round is needed.
    pub(crate) fn advance<R>(
        &mut self,
        sent: Vec<Vec<R>>,
        order: impl Fn(&R, &R) -> Ordering,
    ) -> Option<Vec<R>> {
        let mut all = Vec::new();
        for (list, rows) in sent.into_iter().enumerate() {
            all.extend(rows.into_iter().map(|row| (list, row)));
        }
        all.lean_sort_by(|one, other| order(&one.1, &other.1));
        let stride = self.stride();
        if stride == 0 {
            let page = all.into_iter().skip(self.left as usize);
            return Some(page.take(self.rows as usize).map(|it| it.1).collect());
        }
        // Skip only blocks that certainly lie before the page. Each other list may have up to `stride - 1` further rows
        // that sort before the last skipped sample, so leave room for those.
        let others = u32::try_from(self.skipped.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let blocks = self.left.saturating_sub(others.saturating_mul(stride - 1)) / stride;
        let Some(before) = all.get(..blocks.max(1) as usize) else {
            // There are too few samples, so the lists together end before the page begins.
            return Some(Vec::new());
        };
        for (list, _) in before {
            if let Some(skipped) = self.skipped.get_mut(*list) {
                *skipped += stride;
            }
            self.left -= stride;
        }
        None
    }

    /// The distance in rows between the samples that each list sends in this round. It is 0, for every row, once at
    /// most [`MERGE_SKIP_MAX`] rows before the page are left to skip.
    fn stride(&self) -> u32 {
        if self.left <= MERGE_SKIP_MAX {
            return 0;
        }
        self.left.div_ceil(MERGE_SAMPLES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MERGE_ROWS_MAX;
    use proptest::prelude::*;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{Rng, SeedableRng};

    /// Deals the numbers below `rows` out to this many `lists`, in runs of about `run` consecutive numbers, and
    /// shuffles each list.
    fn dealt(rows: u32, lists: usize, run: u32, seed: u64) -> Vec<Vec<u32>> {
        let (mut random, mut dealt) = (StdRng::seed_from_u64(seed), vec![Vec::new(); lists]);
        let mut list = 0;
        for row in 0..rows {
            if random.random_range(0..run) == 0 {
                list = random.random_range(0..lists);
            }
            dealt[list].push(row);
        }
        dealt.iter_mut().for_each(|it| it.shuffle(&mut random));
        dealt
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn a_page_is_that_of_one_sorted_list(
            (total, offset) in (0..4000u32).prop_flat_map(|it| (Just(it), 0..it + it / 8 + 2)),
            lists in prop_oneof![1..5usize, 1..=64usize],
            run in prop_oneof![Just(1), 1..2000u32],
            rows in 1..=200u32,
            seed: u64,
        ) {
            let dealt = dealt(total, lists, run, seed);
            let mut seek = Seek::new(Window { offset, rows, stride: 0 }, lists);
            let page = (0..5).find_map(|_| {
                let windows = seek.windows();
                assert!(windows.iter().all(|it| it.rows <= MERGE_ROWS_MAX && it.offset <= offset));
                let sent = windows.iter().zip(&dealt).map(|(window, list)| window.of(list.clone()));
                seek.advance(sent.collect(), u32::cmp)
            });
            let naive = (0..total).skip(offset as usize).take(rows as usize);
            prop_assert_eq!(page, Some(naive.collect()));
        }
    }

    #[test]
    fn without_lists_every_page_is_empty() {
        for offset in [0, 5000] {
            let page = Window {
                offset,
                rows: 50,
                stride: 0,
            };
            assert_eq!(Seek::new(page, 0).advance(vec![], u32::cmp), Some(vec![]));
        }
    }
}
