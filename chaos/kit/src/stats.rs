//! The figures of a run: its fullest window, and percentiles.

use std::cmp::Ordering;
use std::time::Duration;

/// A window `[from, from + period)`, in the unit of its arrivals' times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The units that arrived in it.
    pub units: u64,
    /// Its start.
    pub from: u64,
}

/// The first of the windows of this length that have the most units. `arrivals` are times and units, in any order.
///
/// A window can be moved right until it starts at an arrival without losing units, so only those are compared.
pub fn worst_window(arrivals: impl IntoIterator<Item = (u64, u64)>, period: u64) -> Window {
    let mut arrivals = Vec::from_iter(arrivals);
    arrivals.sort_unstable();
    let (mut worst, mut units) = (Window::default(), 0);
    let mut ahead = arrivals.iter().peekable();
    for &(from, own) in &arrivals {
        // An arrival is in its own window, however short that is.
        while let Some((_, more)) = ahead.next_if(|(at, _)| at - from < period.max(1)) {
            units += more;
        }
        if units > worst.units {
            worst = Window { units, from };
        }
        units -= own;
    }
    worst
}

/// A measurement that has percentiles.
pub trait Sample: Copy {
    /// Stands for a percentile of no values.
    const NONE: Self;

    /// A total order.
    fn order(&self, other: &Self) -> Ordering;
}

impl Sample for f64 {
    const NONE: f64 = f64::NAN;

    fn order(&self, other: &f64) -> Ordering {
        self.total_cmp(other)
    }
}

impl Sample for u64 {
    const NONE: u64 = 0;

    fn order(&self, other: &u64) -> Ordering {
        self.cmp(other)
    }
}

impl Sample for Duration {
    const NONE: Duration = Duration::ZERO;

    fn order(&self, other: &Duration) -> Ordering {
        self.cmp(other)
    }
}

/// The smallest value that `percent` of them do not exceed (the nearest rank): 0 gives the least, and 100 the greatest.
pub fn percentile<T: Sample>(values: impl IntoIterator<Item = T>, percent: usize) -> T {
    let mut values = Vec::from_iter(values);
    let rank = (values.len() * percent).div_ceil(100).saturating_sub(1);
    if rank >= values.len() {
        return T::NONE;
    }
    *values.select_nth_unstable_by(rank, T::order).1
}

/// The 50th [`percentile`]: of an even number of values, the lower of the two in the middle.
pub fn median<T: Sample>(values: impl IntoIterator<Item = T>) -> T {
    percentile(values, 50)
}

/// The arithmetic mean; `None` of no values.
pub fn mean(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

/// Jain's index of fairness: 1 if all shares are equal, and 1/n if one of n has everything.
pub fn jain(shares: &[f64]) -> f64 {
    let squares: f64 = shares.iter().map(|share| share * share).sum();
    shares.iter().sum::<f64>().powi(2) / squares / shares.len() as f64
}
