//! What workers and the provider saw. Nothing here asks Weir.

use super::plan::{FIRST, LOWER, Plan, Region, TENANTS, Weighted};
use crate::workload::record::micros;
use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use weir_kit::stats::{jain, median, percentile, worst_window};

/// Half the shortest round trip between regions: a call that waited less has waited for no other region.
const LOCAL_WITHIN: Duration = Duration::from_millis(40);

/// A call that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    pub(super) region: Region,
    pub(super) priority: Weighted,
    pub(super) tenant: Weighted,
    pub(super) waited: Duration,
    /// At the provider, since the run began.
    pub(super) arrived: Duration,
}

/// All calls of a run. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Starts(Rc<RefCell<Vec<Start>>>);

/// The figures of a part of a run. A ratio of nothing is NaN. Displayed as cells of a Markdown table.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Most arrivals within one period of the *whole* run, as a part of the cap.
    pub worst_window: f64,
    /// Arrivals as a part of what the cap allows.
    pub cap_used: f64,
    /// Arrivals from each of [`Region::ALL`].
    pub by_region: [usize; 3],
    /// Jain's index of what the tenants of the lower priorities got for their weights; 1 is exact.
    pub fairness: f64,
    /// Wait of the first priority, p95.
    pub first_wait: Duration,
    /// The part of its calls outside the policy's home region that waited for no other region.
    pub first_local: f64,
    /// Wait of those, p50.
    pub local_wait: Duration,
}

impl Starts {
    pub(super) fn add(&self, start: Start) {
        self.0.borrow_mut().push(start);
    }

    /// The figures of the calls that arrived `during` this time.
    pub fn figures(&self, plan: &Plan, during: Range<Duration>) -> Figures {
        let all = self.0.borrow();
        let starts = || all.iter().filter(|it| during.contains(&it.arrived));
        let first = || starts().filter(|it| it.priority == FIRST);
        let remote = || first().filter(|it| Some(it.region) != plan.home);
        let local = || remote().filter(|it| it.waited < LOCAL_WITHIN);
        let served = |priority: Weighted, tenant: Weighted| {
            let calls = starts().filter(|it| (it.priority, it.tenant) == (priority, tenant));
            calls.count() as f64 / f64::from(priority.1 * tenant.1)
        };
        let served = LOWER.map(|priority| TENANTS.map(|tenant| served(priority, tenant)));
        let (cap, periods) = (
            f64::from(plan.cap),
            (during.end - during.start).div_duration_f64(plan.per),
        );
        let arrivals = all.iter().map(|it| (micros(it.arrived), 1));
        Figures {
            worst_window: worst_window(arrivals, micros(plan.per)).units as f64 / cap,
            cap_used: starts().count() as f64 / cap / periods,
            by_region: Region::ALL.map(|region| starts().filter(|it| it.region == region).count()),
            fairness: jain(served.as_flattened()),
            first_wait: percentile(first().map(|it| it.waited), 95),
            first_local: local().count() as f64 / remote().count() as f64,
            local_wait: median(local().map(|it| it.waited)),
        }
    }
}

impl Figures {
    /// The head of a table whose first column names the run.
    pub const HEAD: &str = "| | worst window | cap used | calls by region | fairness | P1 wait, p95 | P1 on a block | their wait, p50 |\n\
        |---|--:|--:|---|--:|--:|--:|--:|";
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.3} | {:.3} | {:?} | {:.3} | {:.0?} | {:.1} % | {:.2?}",
            self.worst_window,
            self.cap_used,
            self.by_region,
            self.fairness,
            self.first_wait,
            self.first_local * 100.0,
            self.local_wait,
        )
    }
}
