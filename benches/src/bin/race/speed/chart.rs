//! The chart of `docs/performance.md`: each system's rate as a multiple of Valkey's in memory under the same load.

use super::case::{Case, System};
use super::row::Row;
use super::targets::IN_MEMORY;
use std::collections::BTreeMap;

/// In pixels.
const WIDTH: f64 = 860.0;
const LABELS_WIDTH: f64 = 430.0;
const LONGEST_BAR: f64 = 360.0;
const LINE_HEIGHT: f64 = 26.0;

struct Bar {
    label: String,
    ratio: f64,
    is_weir: bool,
}

/// An SVG image with a bar for each case that has Valkey in memory to compare with, the longest first.
pub(super) fn svg(rows: &BTreeMap<Case, Row>) -> String {
    let bars = bars(rows);
    let scale = LONGEST_BAR / bars.iter().map(|it| it.ratio).fold(1.0, f64::max);
    let height = LINE_HEIGHT * (bars.len() + 2) as f64;
    let draw = |(line, bar): (usize, &Bar)| {
        let (top, length) = (LINE_HEIGHT * (line as f64 + 1.5), bar.ratio * scale);
        let colour = if bar.is_weir { "#1f6feb" } else { "#8c959f" };
        format!(
            "<g transform='translate({LABELS_WIDTH} {top})'><text x='-8' y='14' text-anchor='end'>{}</text>\
             <rect width='{length:.1}' height='18' fill='{colour}'/><text x='{:.1}' y='14'>{:.1} ×</text></g>\n",
            bar.label,
            length + 6.0,
            bar.ratio
        )
    };
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n\
         <text x='12' y='22' font-weight='bold'>Admissions per second, as a multiple of one Valkey primary in memory</text>\n\
         {}</svg>\n",
        String::from_iter(bars.iter().enumerate().map(draw))
    )
}

fn bars(rows: &BTreeMap<Case, Row>) -> Vec<Bar> {
    let bar = |(case, row): (&Case, &Row)| {
        let base = rows.get(&Case {
            system: IN_MEMORY,
            tls: false,
            ..*case
        })?;
        let tls = if case.tls { ", TLS" } else { "" };
        Some(Bar {
            label: format!(
                "{}{tls}: {:?}, {} callers, {} tenants",
                case.system, case.client, case.outstanding, case.tenants
            ),
            ratio: row.ops_s / base.ops_s,
            is_weir: matches!(case.system, System::Weir(_)),
        })
    };
    let others = rows.iter().filter(|(case, _)| case.system != IN_MEMORY);
    let mut bars = Vec::from_iter(others.filter_map(bar));
    bars.sort_by(|one, other| other.ratio.total_cmp(&one.ratio));
    bars
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::weir::Path;

    #[test]
    fn each_case_is_compared_with_valkey_under_its_own_load() {
        let session = System::Weir(Path::Session);
        let mut rows = BTreeMap::<_, Row>::new();
        for (case, ops_s) in [
            (session.at(1), 5.0),
            (session.at(64), 30.0),
            (IN_MEMORY.at(64), 20.0),
            (session.at(256), 120.0),
            (IN_MEMORY.at(256), 40.0),
        ] {
            rows.entry(case).or_default().ops_s = ops_s;
        }
        let ratios = Vec::from_iter(bars(&rows).iter().map(|it| it.ratio));
        assert_eq!(ratios, [3.0, 1.5]);
        assert!(svg(&rows).contains("<rect width='180.0'"));
    }
}
