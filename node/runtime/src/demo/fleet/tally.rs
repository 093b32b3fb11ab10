//! The fleet's own measurements: latency, waiting and slot time. Served calls are counted by the provider.

use super::workload::Workload;
use hdrhistogram::{CreationError, Histogram};
use std::time::Duration;
use tokio::time::Instant;

/// Running totals of one fleet.
pub(crate) struct Tally {
    warm: Instant,
    /// When each workflow requested its current call.
    wanted: Vec<Instant>,
    classes: Vec<ClassTally>,
}

struct ClassTally {
    latency_us: Histogram<u64>,
    slot: Duration,
    longest: Duration,
    members: std::ops::Range<usize>,
}

/// The totals of a run since its warm-up.
#[derive(Clone, Debug)]
pub(crate) struct Figures {
    /// One per class, highest priority first.
    pub(crate) classes: Vec<ClassFigures>,
}

/// One class.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClassFigures {
    /// Calls served.
    pub(crate) done: u64,
    /// Median latency of a call, including waiting.
    pub(crate) p50: Duration,
    /// 95th percentile of the latency of a call, including waiting.
    pub(crate) p95: Duration,
    /// Longest wait of a call, including calls that were still waiting at the end.
    pub(crate) longest: Duration,
    /// Total slot time.
    pub(crate) slot: Duration,
}

impl Tally {
    /// Every workflow requests its first call now.
    pub(crate) fn new(workload: &Workload, warm: Instant) -> Result<Tally, CreationError> {
        let mut classes = Vec::with_capacity(workload.classes.len());
        let mut first = 0;
        for class in &workload.classes {
            let members = first..first + class.workflows * class.tenants.len();
            first = members.end;
            let (latency_us, zero) = (histogram()?, Duration::ZERO);
            classes.push(ClassTally {
                latency_us,
                slot: zero,
                longest: zero,
                members,
            });
        }
        Ok(Tally {
            warm,
            wanted: vec![Instant::now(); workload.workflows()],
            classes,
        })
    }

    /// Records that a call of this class occupied a slot.
    pub(crate) fn slot_held(&mut self, class: usize, taken: Instant, until: Instant) {
        if let Some(class) = self.classes.get_mut(class) {
            class.slot += until.saturating_duration_since(taken.max(self.warm));
        }
    }

    /// Records that a workflow's call was served; the workflow requests the next one now.
    pub(crate) fn done(&mut self, workflow: usize, class: usize, now: Instant) {
        let warm = self.warm;
        if let (Some(wanted), Some(class)) =
            (self.wanted.get_mut(workflow), self.classes.get_mut(class))
        {
            if now >= warm {
                class.served(now - *wanted);
            }
            *wanted = now;
        }
    }

    /// The totals at the end of a run.
    pub(crate) fn figures(&self, ended: Instant) -> Figures {
        let classes = self.classes.iter().map(|class| {
            let open = self.wanted.get(class.members.clone()).unwrap_or_default();
            let waiting = open
                .iter()
                .map(|wanted| ended.saturating_duration_since(*wanted))
                .max();
            let quantile = |q| Duration::from_micros(class.latency_us.value_at_quantile(q));
            ClassFigures {
                done: class.latency_us.len(),
                p50: quantile(0.5),
                p95: quantile(0.95),
                longest: class.longest.max(waiting.unwrap_or_default()),
                slot: class.slot,
            }
        });
        Figures {
            classes: classes.collect(),
        }
    }
}

impl ClassTally {
    fn served(&mut self, waited: Duration) {
        self.longest = self.longest.max(waited);
        let us = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        self.latency_us.saturating_record(us.max(1));
    }
}

impl Figures {
    /// Calls served in all classes.
    pub(crate) fn done(&self) -> u64 {
        self.classes.iter().map(|class| class.done).sum()
    }

    /// Longest wait in all classes.
    pub(crate) fn longest(&self) -> Duration {
        self.classes
            .iter()
            .map(|class| class.longest)
            .max()
            .unwrap_or_default()
    }

    /// Slot time per call served.
    pub(crate) fn slot_per_call(&self) -> Duration {
        let slot: Duration = self.classes.iter().map(|class| class.slot).sum();
        slot.checked_div(u32::try_from(self.done()).unwrap_or(u32::MAX))
            .unwrap_or_default()
    }
}

/// 1 us to one hour, with two significant digits.
fn histogram() -> Result<Histogram<u64>, CreationError> {
    Histogram::new_with_bounds(1, 3_600_000_000, 2)
}
