//! Markdown tables, and figures beside their targets.

use std::fmt::Display;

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
    fn no_measurement_meets_no_target() {
        for bound in [Bound::AtLeast(1.0), Bound::AtMost(1.0)] {
            assert!(
                Verdict::new("", f64::NAN, bound)
                    .row()
                    .ends_with("missed |")
            );
        }
    }
}
