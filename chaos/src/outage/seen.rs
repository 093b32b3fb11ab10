//! The result of a measurement, and its table.

use super::Outage;
use std::time::Duration;
use weir_client::Mode;

/// What the callers of one client saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// What happened to the cluster.
    pub outage: Outage,
    /// The client's mode.
    pub mode: Mode,
    /// The longest time that a caller was blocked by one `try_admit`.
    pub slowest_decision: Duration,
    /// From the first kill to the first decision by the mode, if there was one.
    pub mode_after: Option<Duration>,
    /// From the first kill until the cluster granted a call again.
    pub granted_after: Duration,
    /// Deferrals by the client, for lack of an answer or of a local share.
    pub deferred: u64,
    /// Calls sent without a grant.
    pub ungated: u64,
    /// Calls that failed as unavailable.
    pub refused: u64,
    /// All calls sent, with and without a grant.
    pub sent: u64,
    /// Calls that the cluster counts in the end.
    pub charged: u64,
}

const HEAD: &str = "\
| outage | mode | world | slowest decision | mode decides after | granted again after | deferred | ungated | refused | sent | charged |
|---|---|---|--:|--:|--:|--:|--:|--:|--:|--:|
";

/// A Markdown table of results, each with the name of its world.
pub fn table<'a>(rows: impl IntoIterator<Item = (&'a str, Seen)>) -> String {
    let seconds = |time: Duration| format!("{:.2} s", time.as_secs_f64());
    let mut table = HEAD.to_owned();
    for (world, seen) in rows {
        let outage = match seen.outage {
            Outage::LeaderDies => "leader dies",
            Outage::QuorumLost => "quorum lost",
        };
        let counts = [
            seen.deferred,
            seen.ungated,
            seen.refused,
            seen.sent,
            seen.charged,
        ];
        table += &format!(
            "| {outage} | {} | {world} | {} | {} | {} | {} |\n",
            format!("{:?}", seen.mode).to_lowercase(),
            seconds(seen.slowest_decision),
            seen.mode_after.map_or_else(|| "never".to_owned(), seconds),
            seconds(seen.granted_after),
            counts.map(|count| count.to_string()).join(" | "),
        );
    }
    table
}
