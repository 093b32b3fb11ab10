//! When a follower gets what, in paused time.

use self::Event::{Append, Commit, Stored};
use super::*;
use crate::types::{Batch, Entry, LogId, Payload, Vote};
use proptest::prelude::*;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The leader appends an entry of so many bytes.
    Append(usize),
    /// The leader commits all entries.
    Commit,
    /// The follower acknowledges all entries.
    Stored,
}

/// When a request is sent, in milliseconds; its entries; its commit index.
type Sent = (u64, Vec<u64>, u64);

/// The requests of a session with events at these milliseconds. It ends at `end_ms`.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn sent(events: &[(u64, Event)], end_ms: u64) -> Vec<Sent> {
    let (begun, stored) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let id = |index| LogId::new_term_index(1, index);
    let (mut last, mut committed) = (0, 0);
    let request = |event| {
        let (prev_log_id, mut entries) = (Some(id(last)), Vec::new());
        match event {
            Append(bytes) => {
                last += 1;
                let payload = Payload::Normal(Batch(vec![0; bytes].into()));
                entries.push(Entry {
                    log_id: id(last),
                    payload,
                });
            }
            Commit => committed = last,
            Stored => {
                stored.store(last, Ordering::Relaxed);
                return None;
            }
        }
        let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(id(committed)));
        Some(AppendRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        })
    };
    let events = futures::stream::iter(events.iter().copied().chain([(end_ms, Stored)]));
    let events = events.then(async |(at_ms, event)| {
        tokio::time::sleep_until(begun + Duration::from_millis(at_ms)).await;
        event
    });
    let requests = Box::pin(events.map(request).filter_map(std::future::ready));
    let describe = |request: AppendRequest| {
        crate::transport::append::check(&request).unwrap();
        let entries = request.entries.iter().map(|it| it.log_id.index).collect();
        (
            begun.elapsed().as_millis() as u64,
            entries,
            request.leader_commit.unwrap().index,
        )
    };
    Coalesce::new(requests, stored.clone())
        .map(describe)
        .collect()
        .await
}

#[test]
fn a_follower_of_the_quorum_gets_entries_at_once_and_commits_with_them() {
    let events = [
        (0, Append(1)),
        (1, Stored),
        (1, Commit),
        (2, Append(1)),
        (3, Append(1)),
    ];
    assert_eq!(
        sent(&events, 50),
        [(0, vec![1], 0), (2, vec![2], 1), (3, vec![3], 1)]
    );
}

#[test]
fn a_commit_alone_is_sent_when_it_is_due_or_the_session_ends() {
    let events = [(0, Append(1)), (10, Commit), (14, Commit), (49, Commit)];
    assert_eq!(
        sent(&events, 50),
        [(0, vec![1], 0), (15, vec![], 1), (50, vec![], 1)]
    );
}

#[test]
fn a_spare_follower_gets_entries_together_until_a_commit_needs_it() {
    let spare = [
        (0, Append(1)),
        (1, Commit),
        (1, Stored),
        (2, Append(1)),
        (3, Commit),
        (4, Append(1)),
    ];
    let needed = [(6, Stored), (6, Commit), (7, Append(1))];
    assert_eq!(
        sent(&[&spare[..], &needed].concat(), 50),
        [(0, vec![1], 0), (5, vec![2, 3], 2), (7, vec![4], 3)]
    );
}

#[test]
fn rare_and_large_entries_never_wait() {
    let events = [
        (0, Append(1)),
        (3, Commit),
        (6, Append(1)),
        (7, Append(COALESCE_BYTES)),
    ];
    assert_eq!(
        sent(&events, 50),
        [(0, vec![1], 0), (6, vec![2], 1), (7, vec![3], 1)]
    );
}

proptest! {
    #[test]
    fn every_entry_and_commit_is_sent_in_order_and_in_time(
        steps in prop::collection::vec((0..4_u64, prop_oneof![(1..COALESCE_BYTES).prop_map(Append), Just(Commit), Just(Stored)]), 0..60),
    ) {
        let mut now_ms = 0;
        let events = Vec::from_iter(steps.into_iter().map(|(after_ms, event)| {
            now_ms += after_ms;
            (now_ms, event)
        }));
        let (sent, mut last) = (sent(&events, now_ms + 50), 0);
        for (at_ms, event) in events {
            let mut in_time = sent.iter().filter(|it| it.0 <= at_ms + COALESCE_WITHIN.as_millis() as u64);
            match event {
                Append(_) => {
                    last += 1;
                    prop_assert!(in_time.any(|it| it.1.contains(&last)));
                }
                Commit => prop_assert!(in_time.any(|it| it.2 >= last)),
                Stored => {}
            }
        }
        prop_assert!(sent.into_iter().flat_map(|it| it.1).eq(1..=last));
    }
}
