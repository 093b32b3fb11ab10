//! The usage history of a cluster, merged from what each node counted.

use crate::limits::HISTORY_NODES_AT_ONCE;
use crate::transport::failure::Failure;
use crate::{Client, Error, wire};
use weir_admission::lean::LeanSort as _;
use weir_proto::convert::history::Sum;

/// The released name of this module in log filters.
const LOG: &str = "weir_client::history";

/// The merged history, and which nodes are missing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Sorted by time and name.
    pub points: Vec<wire::HistoryPoint>,
    /// Start of the oldest minute that any node still has; 0 if none has any.
    pub oldest_unix_s: u64,
    /// Nodes that did not answer: what they decided as leaders is missing.
    pub missing_nodes: Vec<u64>,
    /// Nodes whose history store has failed, with the reason: only their last minutes are included.
    pub troubled_nodes: Vec<(u64, String)>,
}

impl Client {
    /// Use of a target in a time range.
    ///
    /// Each node counts what it decided while it led the target's shard. All nodes are asked and their counts
    /// added, so no decision is counted twice.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the request is malformed, [`Error::Unavailable`] if no node answers.
    pub async fn read_history(&self, request: &wire::ReadHistoryRequest) -> Result<History, Error> {
        let routes = self.routes().await?;
        let mut answers = Vec::with_capacity(routes.nodes.len());
        for nodes in routes.nodes.chunks(HISTORY_NODES_AT_ONCE) {
            answers.extend(self.ask_each(nodes, request).join_all().await);
        }
        answers.lean_sort_by_key(|(node, _)| *node);
        merged(answers)
    }
}

/// A node and its answer.
type Answered = (u64, Result<wire::ReadHistoryResponse, Failure>);

fn merged(answers: Vec<Answered>) -> Result<History, Error> {
    let mut history = History::default();
    let mut points = Sum::default();
    let nodes = answers.len();
    for (node, answer) in answers {
        let answer = match answer {
            Ok(answer) => answer,
            Err(failure) if failure.is_fault() => return Err(failure.into_error()),
            Err(failure) => {
                tracing::debug!(target: LOG, node, ?failure, "no history");
                history.missing_nodes.push(node);
                continue;
            }
        };
        if !answer.trouble.is_empty() {
            history.troubled_nodes.push((node, answer.trouble));
        }
        let known = [history.oldest_unix_s, answer.oldest_unix_s].into_iter();
        history.oldest_unix_s = known.filter(|it| *it > 0).min().unwrap_or(0);
        points.add(answer.points);
    }
    if history.missing_nodes.len() == nodes {
        return Err(Error::unavailable("no node returned its history"));
    }
    history.points = points.into_points();
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(start_unix_s: u64, tenant: &str, admitted: u64, corrected: i64) -> wire::HistoryPoint {
        wire::HistoryPoint {
            start_unix_s,
            tenant: tenant.into(),
            admitted,
            charged: [("tokens".to_owned(), 10 * admitted)].into(),
            corrected: [("tokens".to_owned(), corrected)].into(),
            ..wire::HistoryPoint::default()
        }
    }

    fn response(points: &[wire::HistoryPoint], oldest_unix_s: u64) -> wire::ReadHistoryResponse {
        wire::ReadHistoryResponse {
            points: points.to_vec(),
            oldest_unix_s,
            ..wire::ReadHistoryResponse::default()
        }
    }

    fn silent() -> Failure {
        Failure::unsendable("timed out".into())
    }

    #[test]
    fn counts_are_added_and_missing_nodes_are_listed() {
        let one = response(&[point(60, "a", 2, -3), point(120, "a", 5, 0)], 60);
        let two = response(&[point(60, "a", 1, 1), point(60, "b", 7, 0)], 0);
        let history = merged(vec![(1, Ok(one)), (2, Ok(two)), (3, Err(silent()))]).unwrap();
        assert_eq!(
            history.points,
            [
                point(60, "a", 3, -2),
                point(60, "b", 7, 0),
                point(120, "a", 5, 0)
            ]
        );
        assert_eq!(
            (history.oldest_unix_s, &history.missing_nodes[..]),
            (60, &[3][..])
        );
    }

    #[test]
    fn history_fails_if_no_node_answers() {
        assert!(matches!(
            merged(vec![(1, Err(silent()))]),
            Err(Error::Unavailable { .. })
        ));
    }
}
