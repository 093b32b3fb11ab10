//! Adds up the histories of all nodes, and finds the times that none of them knows.

use crate::limits::HISTORY_JITTER_S;
use weir_history::Spans;
use weir_proto::convert::history::Sum;
use weir_proto::v1 as wire;

/// The answers of the nodes to one request, as they arrive.
#[derive(Default)]
pub(crate) struct ClusterSum {
    history: wire::ClusterHistory,
    points: Sum,
    known: Spans,
}

impl ClusterSum {
    /// Adds the answer of a node to a request with this step.
    pub(crate) fn add(&mut self, answer: wire::ReadHistoryResponse, step_s: u64) {
        let history = &mut self.history;
        let oldest = [history.oldest_unix_s, answer.oldest_unix_s].into_iter();
        history.oldest_unix_s = oldest.filter(|it| *it > 0).min().unwrap_or(0);
        if !answer.trouble.is_empty() {
            let (node_id, trouble) = (answer.node_id, answer.trouble);
            let troubled = wire::TroubledNode { node_id, trouble };
            history.troubled_nodes.push(troubled);
        }
        let recorded = answer.recorded.iter();
        (self.known).extend(recorded.map(|it| it.from_unix_s..it.to_unix_s));
        if answer.now_unix_s == 0 {
            // An older program does not tell when it led, so each of its points stands for a whole step.
            let starts = answer.points.iter().map(|it| it.start_unix_s);
            (self.known).extend(starts.map(|it| it..it.saturating_add(step_s)));
        }
        self.points.add(answer.points);
    }

    /// The whole, given the Unix time before the first node was asked.
    pub(crate) fn finish(
        self,
        request: &wire::ReadHistoryRequest,
        now_unix_s: u64,
    ) -> wire::ClusterHistory {
        let mut points = self.points.into_points();
        for waits in points.iter_mut().filter_map(|it| it.waits.as_mut()) {
            waits.buckets.clear();
        }
        let range = request.from_unix_s..request.to_unix_s.min(now_unix_s);
        let gaps = self.known.gaps(&range);
        let gaps = gaps
            .iter()
            .filter(|it| it.end - it.start > HISTORY_JITTER_S);
        wire::ClusterHistory {
            points,
            gaps: Spans::from_iter(gaps).to_wire(),
            now_unix_s,
            ..self.history
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The gaps in the first ten minutes, given what nodes have recorded, and the points of one that is older.
    fn gaps(recorded: &[(u64, u64)], older: &[u64], now_s: u64) -> Vec<(u64, u64)> {
        let mut sum = ClusterSum::default();
        for (from, to) in recorded {
            let answer = wire::ReadHistoryResponse {
                recorded: Spans::from_iter(Some(*from..*to)).to_wire(),
                now_unix_s: now_s,
                ..Default::default()
            };
            sum.add(answer, 60);
        }
        let point = |start: &u64| wire::HistoryPoint {
            start_unix_s: *start,
            ..Default::default()
        };
        let answer = wire::ReadHistoryResponse {
            points: older.iter().map(point).collect(),
            ..Default::default()
        };
        sum.add(answer, 60);
        let request = wire::ReadHistoryRequest {
            to_unix_s: 600,
            ..Default::default()
        };
        let gaps = sum.finish(&request, now_s).gaps.into_iter();
        gaps.map(|it| (it.from_unix_s, it.to_unix_s)).collect()
    }

    #[test]
    fn a_gap_is_a_past_time_that_no_node_knows() {
        assert_eq!(gaps(&[], &[], 900), [(0, 600)]);
        assert_eq!(gaps(&[(0, 90), (120, 600)], &[], 900), [(90, 120)]);
        assert_eq!(gaps(&[(0, 90), (91, 299)], &[], 300), []);
        assert_eq!(gaps(&[(0, 90)], &[], 100), [(90, 100)]);
        assert_eq!(gaps(&[(150, 600)], &[0, 120], 900), [(60, 120)]);
    }
}
