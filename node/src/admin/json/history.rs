//! The usage history.

use crate::admin::history::{spent_usd, used};
use serde_json::{Value, json};
use weir_client::History;
use weir_proto::v1 as wire;

/// The answer to a `query`, merged from all nodes.
pub fn history(query: &wire::ReadHistoryRequest, history: &History) -> Value {
    let points = history.points.iter().map(|point| {
        let mut value = json!({
            "start_unix_s": point.start_unix_s,
            "admitted": point.admitted,
            "deferred": point.deferred,
            "rejected": point.rejected,
            "throttled": point.throttled,
            "ungated": point.ungated,
            "would_hold": point.would_hold,
            "charged": point.charged,
            "corrected": point.corrected,
            "used": used(point),
        });
        if let Some(wire::Starts { block, home, alone }) = point.starts {
            value["starts"] = json!({ "block": block, "home": home, "alone": alone });
        }
        if let Some(usd) = spent_usd(point) {
            value["spent_usd"] = json!(usd);
        }
        match query.by() {
            wire::HistoryBy::Unspecified => {}
            wire::HistoryBy::Tenant => value["tenant"] = json!(point.tenant),
            wire::HistoryBy::Priority => value["priority"] = json!(point.priority),
        }
        value
    });
    let troubled = history.troubled_nodes.iter();
    let troubled = troubled.map(|(node, trouble)| json!({ "node": node, "trouble": trouble }));
    json!({
        "target": query.target,
        "from_unix_s": query.from_unix_s,
        "to_unix_s": query.to_unix_s,
        "step_s": query.step_s,
        "oldest_unix_s": (history.oldest_unix_s > 0).then_some(history.oldest_unix_s),
        "points": points.collect::<Vec<_>>(),
        "missing_nodes": history.missing_nodes,
        "troubled_nodes": troubled.collect::<Vec<_>>(),
    })
}
