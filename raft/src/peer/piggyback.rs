//! Lets the next entry tell a follower of the last commit.
//!
//! openraft announces each commit at once, in a request without entries. Under load that doubles the messages between
//! nodes, although the next request says the same a moment later. It matches answers to requests by position in the log,
//! so the answer to that one stands for both.

use crate::limits::COMMIT_NOTICE_WAIT;
use crate::types::AppendRequest;
use futures::stream::Fuse;
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep};

/// The requests of a session after its first. One without entries is delayed by [`COMMIT_NOTICE_WAIT`] at most, and
/// dropped if another follows meanwhile.
pub(super) struct Piggyback<S> {
    requests: Fuse<S>,
    notice: Option<AppendRequest>,
    due: Pin<Box<Sleep>>,
}

impl<S: Stream> Piggyback<S> {
    pub(super) fn new(requests: S) -> Self {
        Piggyback {
            requests: requests.fuse(),
            notice: None,
            due: Box::pin(sleep(COMMIT_NOTICE_WAIT)),
        }
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for Piggyback<S> {
    type Item = AppendRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<AppendRequest>> {
        while let Poll::Ready(request) = self.requests.poll_next_unpin(cx) {
            match request {
                Some(notice) if notice.entries.is_empty() => {
                    if self.notice.replace(notice).is_none() {
                        self.due.as_mut().reset(Instant::now() + COMMIT_NOTICE_WAIT);
                    }
                }
                Some(entries) => {
                    self.notice = None;
                    return Poll::Ready(Some(entries));
                }
                None => return Poll::Ready(self.notice.take()),
            }
        }
        if self.notice.is_none() {
            return Poll::Pending;
        }
        ready!(self.due.as_mut().poll(cx));
        Poll::Ready(self.notice.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, LogId, Payload, Vote};
    use openraft::vote::RaftLeaderId;
    use std::time::Duration;

    /// When a request is made, in milliseconds, and its number of entries.
    type Made = (u64, usize);

    /// Its commit index tells when it was made.
    fn request((at_ms, entries): Made) -> AppendRequest {
        let vote = Vote::new_committed(1, 1);
        let log_id = LogId::new(vote.leader_id.to_committed(), at_ms);
        let payload = Payload::Blank;
        AppendRequest {
            vote,
            prev_log_id: None,
            entries: vec![Entry { log_id, payload }; entries],
            leader_commit: Some(log_id),
        }
    }

    /// For each request that is sent: when it was made, and when it is sent.
    async fn sent(made: &[Made]) -> Vec<(u64, u128)> {
        let begun = Instant::now();
        let requests = futures::stream::iter(made).then(async |made| {
            tokio::time::sleep_until(begun + Duration::from_millis(made.0)).await;
            request(*made)
        });
        let times =
            |it: AppendRequest| (it.leader_commit.unwrap().index, begun.elapsed().as_millis());
        Piggyback::new(Box::pin(requests))
            .map(times)
            .collect()
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn entries_replace_a_notice_and_never_wait() {
        assert_eq!(
            sent(&[(1, 1), (2, 0), (3, 2), (50, 1)]).await,
            [(1, 1), (3, 3), (50, 50)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_notice_is_sent_when_the_oldest_is_due_or_the_session_ends() {
        assert_eq!(
            sent(&[(10, 0), (14, 0), (50, 0)]).await,
            [(14, 15), (50, 50)]
        );
    }
}
