//! The older text format of Prometheus.

use std::collections::BTreeMap;

/// Converts OpenMetrics text to the older format, where the type line of a counter carries the sample's suffix, an info
/// is a gauge, and unit and end-of-file lines do not exist.
pub(super) fn classic(open_metrics: &str) -> String {
    let (mut text, mut helps) = (String::with_capacity(open_metrics.len()), BTreeMap::new());
    for line in open_metrics.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap_or((rest, "untyped"));
            let (suffix, kind) = match kind {
                "counter" => ("_total", "counter"),
                "info" => ("_info", "gauge"),
                kind => ("", kind),
            };
            if let Some(help) = helps.remove(name) {
                text += &format!("# HELP {name}{suffix} {help}\n");
            }
            text += &format!("# TYPE {name}{suffix} {kind}\n");
        } else if let Some(rest) = line.strip_prefix("# HELP ") {
            // Written with the type, which follows and determines the suffix.
            if let Some((name, help)) = rest.split_once(' ') {
                helps.insert(name.to_owned(), help.to_owned());
            }
        } else if !line.starts_with('#') {
            text += line;
            text.push('\n');
        }
    }
    text
}
