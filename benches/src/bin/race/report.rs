//! Statistics and Markdown.

use std::fmt::Display;

/// The smallest value that `percent` of them do not exceed; NaN if there are none.
pub(crate) fn percentile(values: impl IntoIterator<Item = f64>, percent: usize) -> f64 {
    let mut values = Vec::from_iter(values);
    let rank = (values.len() * percent).div_ceil(100).saturating_sub(1);
    if rank >= values.len() {
        return f64::NAN;
    }
    *values.select_nth_unstable_by(rank, f64::total_cmp).1
}

pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    percentile(values, 50)
}

pub(crate) fn mean(values: &[f64]) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

/// Begins a table; `columns` are separated by ` | `.
pub(crate) fn table(columns: &str) {
    println!(
        "\n| {columns} |\n|{}",
        "---|".repeat(columns.split('|').count())
    );
}

/// What a figure should be.
#[derive(Clone, Copy)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A figure beside its target.
pub(crate) struct Verdict {
    what: String,
    measured: f64,
    bound: Bound,
}

impl Verdict {
    pub(crate) fn new(what: impl Display, measured: f64, bound: Bound) -> Verdict {
        Verdict {
            what: what.to_string(),
            measured,
            bound,
        }
    }

    pub(crate) fn row(&self) -> String {
        let Verdict {
            what,
            measured,
            bound,
        } = self;
        let (relation, limit, is_met) = match bound {
            Bound::AtLeast(limit) => ("at least", limit, measured >= limit),
            Bound::AtMost(limit) => ("at most", limit, measured <= limit),
        };
        let result = if is_met { "met" } else { "missed" };
        format!("| {what} | {relation} {limit:.2} | {measured:.2} | {result} |")
    }
}

pub(crate) fn verdicts(verdicts: &[Verdict]) {
    if !verdicts.is_empty() {
        table("figure | target | measured | result");
    }
    for verdict in verdicts {
        println!("{}", verdict.row());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_by_nearest_rank() {
        let at = |percent| percentile((1..=201).rev().map(f64::from), percent);
        assert_eq!([0, 50, 99, 100].map(at), [1.0, 101.0, 199.0, 201.0]);
    }

    #[test]
    fn no_measurement_meets_no_target() {
        for bound in [Bound::AtLeast(1.0), Bound::AtMost(1.0)] {
            assert!(
                Verdict::new("", median([]), bound)
                    .row()
                    .ends_with("missed |")
            );
        }
    }
}
