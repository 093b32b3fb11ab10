//! Keeps the steps that are over, so that a chart which is polled costs only its newest steps.

use super::fold::{Folded, fold};
use super::{Failure, Source};
use crate::limits::{
    HISTORY_CACHED_FOR_S, HISTORY_CACHED_POINTS_MAX, HISTORY_CACHED_READS_MAX, HISTORY_SETTLES_IN_S,
};
use std::collections::VecDeque;
use weir_proto::convert::history::ReadHistory;

/// The last reads, the latest first. It must be dropped when the past changes, as in a hand-over.
#[derive(Default)]
pub(crate) struct Cache(VecDeque<Cached>);

struct Cached {
    read: ReadHistory,
    folded: Folded,
    /// The end of the read's last step that was over.
    settled_s: u64,
    /// When the entry's oldest points were read from the store.
    made_s: u64,
}

impl Cached {
    /// True if the cached steps are the first of another read.
    fn begins(&self, read: &ReadHistory) -> bool {
        let same_range = ReadHistory {
            from_s: read.from_s,
            to_s: read.to_s,
            ..self.read.clone()
        };
        same_range == *read
            && self.read.is_fine() == read.is_fine()
            && (self.read.from_s..=self.settled_s).contains(&read.from_s)
            && (read.from_s - self.read.from_s).is_multiple_of(read.step_s)
            && self.settled_s <= read.to_s
    }
}

impl Cache {
    /// The steps of a read at the Unix time `now_s`.
    pub(crate) fn read(
        &mut self,
        source: &Source<'_>,
        read: &ReadHistory,
        now_s: u64,
    ) -> Result<Folded, Failure> {
        let recently = now_s.saturating_sub(HISTORY_CACHED_FOR_S)..=now_s;
        (self.0).retain(|it| recently.contains(&it.made_s) && it.settled_s <= now_s);
        let found = self.0.iter().position(|it| it.begins(read));
        let (mut folded, from_s, made_s) = match found.and_then(|it| self.0.remove(it)) {
            Some(it) => (it.folded, it.settled_s, it.made_s),
            None => (Folded::default(), read.from_s, now_s),
        };
        let kept = read.from_s..from_s;
        folded.points.retain(|it| kept.contains(&it.start_unix_s));
        folded.known = folded.known.within(&kept);
        let newest = fold(source, read, from_s)?;
        folded.points.extend(newest.points);
        folded.known.extend(newest.known.iter());

        let over_s = now_s.saturating_sub(HISTORY_SETTLES_IN_S).min(read.to_s);
        let steps = over_s.saturating_sub(read.from_s) / read.step_s;
        if steps > 0 && source.store.is_some() {
            self.0.push_front(Cached {
                read: read.clone(),
                folded: folded.clone(),
                settled_s: read.from_s + steps * read.step_s,
                made_s,
            });
        }
        self.0.truncate(HISTORY_CACHED_READS_MAX);
        while self.points() > HISTORY_CACHED_POINTS_MAX {
            self.0.pop_back();
        }
        Ok(folded)
    }

    fn points(&self) -> usize {
        self.0.iter().map(|it| it.folded.points.len()).sum()
    }
}
