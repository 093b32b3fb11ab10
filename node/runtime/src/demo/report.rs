//! The results: a JSON object, tables and a summary in words.

use super::fleet::gated::Gate;
use super::fleet::tally::Figures;
use super::fleet::workload::{Workload, largest_error};
use super::provider::call_log::{Counts, Second};
use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

/// Line width of the summary.
const LINE_COLUMNS: usize = 90;

/// All measurements of one fleet's run.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    /// The provider's records.
    pub(crate) counts: Counts,
    /// The fleet's own measurements.
    pub(crate) figures: Figures,
    /// Asks sent to the cluster or, in the run without it, calls sent to the provider.
    pub(crate) asks: u64,
    /// The measured seconds, by the provider's clock: from the end of the warm-up to the end of the run.
    pub(crate) span: Range<usize>,
    /// Seconds of the failover, excluded from the use of the cap.
    pub(crate) failover: Option<Range<usize>>,
}

/// The failover, if a leader was killed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failover {
    /// Longest time without any answer from the cluster around the kill.
    pub(crate) gap: Duration,
}

/// Both runs.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    /// The load.
    pub(crate) workload: Workload,
    /// The provider's window.
    pub(crate) window: Duration,
    /// The fleet behind the cluster that is woken.
    pub(crate) weir: Measured,
    /// The fleet behind the cluster that sleeps.
    pub(crate) sleeping: Measured,
    /// The run without the cluster.
    pub(crate) ungated: Measured,
    /// The failover of the run; `None` if the leader was kept.
    pub(crate) failover: Option<Failover>,
    /// Calls that the woken fleet sent without a decision.
    pub(crate) ungated_calls: u64,
    /// Calls that the sleeping fleet sent without a decision.
    pub(crate) sleeping_ungated_calls: u64,
}

/// The JSON object.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Summary {
    /// The fleet behind the cluster that is woken.
    pub(crate) weir: FleetSummary,
    /// The fleet behind the cluster that sleeps.
    pub(crate) sleeping: FleetSummary,
    /// The run without the cluster.
    pub(crate) ungated: FleetSummary,
    /// Duration of the failover in milliseconds; null if the leader was kept.
    pub(crate) failover_ms: Option<f64>,
    /// Calls that the woken fleet sent without a decision.
    pub(crate) ungated_calls: u64,
    /// Calls that the sleeping fleet sent without a decision.
    pub(crate) sleeping_ungated_calls: u64,
}

/// One fleet in eight numbers.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct FleetSummary {
    /// Calls answered with 429, as a share of all calls of the run, 0 to 1.
    pub(crate) share_429: f64,
    /// The highest count in any window of the run, relative to the cap; 1.0 is exactly the cap. Includes 429s if the
    /// provider counts them.
    pub(crate) worst_window: f64,
    /// Use of the cap of the dimension used most, without warm-up and failover, 0 to 1.
    pub(crate) cap_used: f64,
    /// Largest relative error of a priority's share of served calls, compared to its entitlement.
    pub(crate) class_error_max: f64,
    /// Asks per call served, over the whole run.
    pub(crate) asks_per_ok: f64,
    /// 95th percentile of the latency of the highest priority, including waiting.
    pub(crate) p1_p95_ms: f64,
    /// Longest time a call waited.
    pub(crate) longest_wait_s: f64,
    /// Slot time per call served.
    pub(crate) slot_ms: f64,
}

impl Measured {
    /// Served calls per second of each class within the span, highest priority first.
    pub(crate) fn served_per_s(&self, workload: &Workload) -> Vec<f64> {
        let seconds = self.span.len().max(1) as f64;
        let served = |name: &str| {
            self.counts
                .total(|series| series.priority == name, self.span.clone())
                .accepted
        };
        workload
            .classes
            .iter()
            .map(|class| served(class.name) as f64 / seconds)
            .collect()
    }

    fn whole(&self) -> Second {
        self.counts.total(|_| true, 0..usize::MAX)
    }

    /// Number of measured seconds without the failover, and the totals in them.
    fn steady(&self) -> (usize, Second) {
        let all = self.counts.total(|_| true, self.span.clone());
        let Some(failover) = &self.failover else {
            return (self.span.len(), all);
        };
        let from = failover.start.clamp(self.span.start, self.span.end);
        let to = failover.end.clamp(from, self.span.end);
        let lost = self.counts.total(|_| true, from..to);
        let steady = Second {
            accepted: all.accepted - lost.accepted,
            throttled: all.throttled - lost.throttled,
            tokens: all.tokens - lost.tokens,
        };
        (self.span.len() - (to - from), steady)
    }

    /// Use of the caps on requests and tokens, without warm-up and failover.
    fn used(&self, window: Duration) -> (f64, f64) {
        let (seconds, steady) = self.steady();
        let windows = (seconds as f64 / window.as_secs_f64()).max(f64::MIN_POSITIVE);
        let over = |used: u64, cap: u64| used as f64 / (cap.max(1) as f64 * windows);
        (
            over(steady.accepted, self.counts.cap_requests),
            over(steady.tokens, self.counts.cap_tokens),
        )
    }

    /// The eight numbers.
    pub(crate) fn summary(&self, workload: &Workload, window: Duration) -> FleetSummary {
        let whole = self.whole();
        let per = |part: u64, all: u64| part as f64 / all.max(1) as f64;
        let (requests, tokens) = self.used(window);
        let p1 = self.figures.classes.first().copied().unwrap_or_default();
        FleetSummary {
            share_429: per(whole.throttled, whole.throttled + whole.accepted),
            worst_window: self.counts.worst(),
            cap_used: requests.max(tokens),
            class_error_max: largest_error(&self.served_per_s(workload), &workload.entitlements()),
            asks_per_ok: per(self.asks, whole.accepted),
            p1_p95_ms: millis(p1.p95),
            longest_wait_s: self.figures.longest().as_secs_f64(),
            slot_ms: millis(self.figures.slot_per_call()),
        }
    }
}

impl Report {
    /// All fleets with their names, in the order of the tables' columns.
    pub(crate) fn fleets(&self) -> [(&'static str, &Measured); 3] {
        [
            ("ungated", &self.ungated),
            (Gate::WOKEN.name, &self.weir),
            (Gate::SLEEPING.name, &self.sleeping),
        ]
    }

    /// The JSON object.
    pub(crate) fn summary(&self) -> Summary {
        Summary {
            weir: self.weir.summary(&self.workload, self.window),
            sleeping: self.sleeping.summary(&self.workload, self.window),
            ungated: self.ungated.summary(&self.workload, self.window),
            failover_ms: self.failover.map(|failover| millis(failover.gap)),
            ungated_calls: self.ungated_calls,
            sleeping_ungated_calls: self.sleeping_ungated_calls,
        }
    }

    /// Three tables: rates and latencies by priority, and overall figures.
    pub(crate) fn tables(&self) -> String {
        let tables = [self.rate_table(), self.latency_table(), self.figure_table()];
        tables.map(|table| right(table).to_string()).join("\n\n")
    }

    /// A table with these columns, and then one for each fleet.
    fn table(&self, first: &[&str]) -> Table {
        let mut table = Table::new();
        table.load_preset(presets::ASCII_MARKDOWN);
        table.set_header([first, &self.fleets().map(|(name, _)| name)].concat());
        table
    }

    fn row(&self, first: &[&str], cell: impl Fn(&Measured) -> String) -> Vec<String> {
        let first = first.iter().map(ToString::to_string);
        first
            .chain(self.fleets().map(|(_, fleet)| cell(fleet)))
            .collect()
    }

    fn rate_table(&self) -> Table {
        let mut table = self.table(&["OK/s", "entitled"]);
        let rate = self.weir.counts.cap_requests as f64 / self.window.as_secs_f64();
        let classes = self.workload.classes.iter().enumerate();
        for ((index, class), share) in classes.zip(self.workload.entitlements()) {
            let name = format!("{} (weight {})", class.name, class.weight);
            let entitled = format!("{:.1}", share * rate);
            table.add_row(self.row(&[&name, &entitled], |fleet| {
                let served = fleet.served_per_s(&self.workload).get(index).copied();
                format!("{:.1}", served.unwrap_or_default())
            }));
        }
        table
    }

    fn latency_table(&self) -> Table {
        let mut table = self.table(&["p50 / p95"]);
        for (index, class) in self.workload.classes.iter().enumerate() {
            table.add_row(self.row(&[class.name], |fleet| {
                let class = fleet
                    .figures
                    .classes
                    .get(index)
                    .copied()
                    .unwrap_or_default();
                format!("{:.0} / {:.0} ms", millis(class.p50), millis(class.p95))
            }));
        }
        table
    }

    fn figure_table(&self) -> Table {
        let mut table = self.table(&[""]);
        let mut row = |name: &str, figure: &dyn Fn(&FleetSummary) -> String| {
            let cell = |fleet: &Measured| figure(&fleet.summary(&self.workload, self.window));
            table.add_row(self.row(&[name], cell));
        };
        row("answered with 429", &|f| percent(f.share_429));
        row("worst window / cap (429s count)", &|f| {
            format!("{:.3}", f.worst_window)
        });
        row("largest deviation from a priority's share", &|f| {
            percent(f.class_error_max)
        });
        row("asks per OK", &|f| format!("{:.2}", f.asks_per_ok));
        row("longest wait", &|f| format!("{:.1} s", f.longest_wait_s));
        row("slot time per OK", &|f| format!("{:.0} ms", f.slot_ms));
        table.add_row(self.row(&["requests cap used"], |it| percent(it.used(self.window).0)));
        table.add_row(self.row(&["tokens cap used"], |it| percent(it.used(self.window).1)));
        table
    }

    /// Explains what was measured and when.
    pub(crate) fn notes(&self) -> String {
        let span = &self.weir.span;
        let mut notes = format!(
            "Counted by the provider. 429s, windows and asks cover the whole run of {} s; everything \
             else excludes the first {} s, in which the unused cap is granted at once.",
            span.end, span.start,
        );
        if let Some(failover) = &self.weir.failover {
            let _infallible = write!(
                notes,
                " The use of the caps also excludes the failover, seconds {} to {}.",
                failover.start, failover.end,
            );
        }
        notes
    }

    /// Summarizes the tables in words.
    pub(crate) fn words(&self) -> String {
        let Summary {
            weir,
            sleeping,
            ungated,
            ..
        } = self.summary();
        let mut words = format!(
            "With retries only, {} of all calls were answered with 429, and a served call occupied a slot for {:.0} ms. \
             Through the cluster it was {} and {:.0} ms; the provider's fullest window was \
             at {:.1} % of its cap, {} of the cap was used, and the priorities were within {} of their \
             shares. A fleet that sleeps instead of being woken used {} of the cap, with {} of 429s.",
            percent(ungated.share_429),
            ungated.slot_ms,
            percent(weir.share_429),
            weir.slot_ms,
            weir.worst_window * 100.0,
            percent(weir.cap_used),
            percent(weir.class_error_max),
            percent(sleeping.cap_used),
            percent(sleeping.share_429),
        );
        if let Some(failover) = self.failover {
            let _infallible = write!(
                words,
                " The leader was killed half way: the cluster did not answer for {:.0} ms, then the new leader \
                 continued with the same queues and counts.",
                millis(failover.gap),
            );
        }
        let _infallible = match self.ungated_calls + self.sleeping_ungated_calls {
            0 => write!(words, " No call was sent without a decision."),
            1 => write!(words, " One call was sent without a decision."),
            calls => write!(words, " {calls} calls were sent without a decision."),
        };
        words
    }
}

/// Wraps a paragraph to the width of a terminal.
pub(crate) fn wrapped(paragraph: &str) -> String {
    let mut text = String::new();
    let mut column = 0;
    for word in paragraph.split_whitespace() {
        let width = word.chars().count();
        if column > 0 && column + 1 + width > LINE_COLUMNS {
            text.push('\n');
            column = 0;
        }
        if column > 0 {
            text.push(' ');
            column += 1;
        }
        text += word;
        column += width;
    }
    text
}

/// Aligns all columns but the first to the right.
pub(crate) fn right(mut table: Table) -> Table {
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

pub(crate) fn percent(part: f64) -> String {
    format!("{:.2} %", part * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::provider::call_log::Series;

    /// Ten seconds with `per_s` calls of ten tokens for each class per second, except in second 5.
    fn measured(per_s: [u64; 3], failover: Option<Range<usize>>) -> Measured {
        let series = |(priority, accepted): (&str, u64)| {
            let second = Second {
                accepted,
                throttled: 1,
                tokens: accepted * 10,
            };
            let mut seconds = vec![second; 10];
            seconds[5] = Second::default();
            Series {
                tenant: "aster".into(),
                priority: priority.into(),
                seconds,
            }
        };
        let counts = Counts {
            series: ["p1", "p2", "p3"]
                .into_iter()
                .zip(per_s)
                .map(series)
                .collect(),
            worst_requests: 0.9,
            worst_tokens: 0.95,
            cap_requests: 100,
            cap_tokens: 2_000,
            overruns: 0,
        };
        let figures = Figures {
            classes: Vec::new(),
        };
        Measured {
            counts,
            figures,
            asks: 2_700,
            span: 2..10,
            failover,
        }
    }

    fn summary(per_s: [u64; 3], failover: Option<Range<usize>>) -> FleetSummary {
        let workload = Workload::cross_priority(1);
        measured(per_s, failover).summary(&workload, Duration::from_secs(1))
    }

    #[test]
    fn the_failover_is_excluded_only_from_the_use_of_the_cap() {
        let (kept, lost) = (
            summary([50, 30, 20], None),
            summary([50, 30, 20], Some(5..6)),
        );
        assert_eq!((kept.cap_used, lost.cap_used), (0.875, 1.0));
        for summary in [kept, lost] {
            assert!(summary.class_error_max < 1e-9);
            assert_eq!(summary.share_429, 27.0 / 927.0);
            assert_eq!(summary.asks_per_ok, 3.0);
            assert_eq!(summary.worst_window, 0.95);
        }
    }

    #[test]
    fn a_failover_outside_the_span_excludes_nothing() {
        for failover in [0..2, 10..20, 0..0] {
            assert_eq!(summary([50, 30, 20], Some(failover)).cap_used, 0.875);
        }
        assert_eq!(summary([50, 30, 20], Some(0..20)).cap_used, 0.0);
    }

    #[test]
    fn equal_shares_are_an_error_if_weights_differ() {
        let error = summary([30, 30, 30], None).class_error_max;
        assert!((error - (1.0 / 3.0 / 0.2 - 1.0)).abs() < 1e-9, "{error}");
    }
}
