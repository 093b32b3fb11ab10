//! What the callers of a shard remember of its slow commits.

use std::time::Duration;
use tokio::time::Instant;
use weir_client::Slowness;

/// A [`Slowness`] that expires, since a shard that is not asked has no quick commit that would end it.
#[derive(Debug, Default)]
pub(crate) struct RecentSlowness {
    slowness: Slowness,
    counts_until: Option<Instant>,
}

impl RecentSlowness {
    /// None is left once its time has passed.
    pub(crate) fn get(&self) -> Slowness {
        match self.counts_until.is_some_and(|it| Instant::now() < it) {
            true => self.slowness,
            false => Slowness::default(),
        }
    }

    /// Records a measurement, which makes the slowness count for at least `lasts` from now.
    pub(crate) fn record(&mut self, lasts: Duration, measure: impl FnOnce(&mut Slowness)) {
        self.slowness = self.get();
        measure(&mut self.slowness);
        let is_slow = !self.slowness.needed().is_zero();
        self.counts_until = is_slow
            .then(|| self.counts_until.max(Some(Instant::now() + lasts)))
            .flatten();
    }
}
