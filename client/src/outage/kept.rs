//! Releases that wait for their shard to answer again. No socket, no clock.
//!
//! From feature level 5 a release corrects the estimate of a grant that has expired, so one that was not answered within
//! [`RETRY_MAX`] is kept. It names its grant, so the cluster applies it once however late it is repeated. While a shard's releases
//! get no answer, its queue is *stalled*, and sends one at a time at the pace of the probes. Each answer then lets one more be in
//! flight.

use crate::clock::{is_due, micros};
use crate::limits::{
    JOBS_IN_FLIGHT_MAX, KEPT_RELEASES_BYTES_MAX, KEPT_RELEASES_MAX, LOSS_WARNING_EVERY, PROBE_IDLE,
    PROBE_IDLE_SLOWDOWN, RETRY_MAX,
};
use crate::provider::local;
use crate::routing::shard_table::ShardKey;
use crate::{Outcome, wire};
use prost::Message as _;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::TargetName;
use weir_proto::response::counts_tokens;

/// A release as it is sent `age` after its call has ended. The call is billed the same.
///
/// What the provider said of its limits is out of date after [`RETRY_MAX`], and must not start a hold. A refusal goes without its
/// response, because a node would find the wait in the error's text too. An old failure to connect no longer counts against its
/// upstream.
pub fn aged(mut release: wire::ReleaseRequest, age: Duration) -> wire::ReleaseRequest {
    if age < RETRY_MAX {
        return release;
    }
    release.connection_failed = false;
    let mut wait = Duration::from_micros(release.retry_after_us);
    let told = release.outcome();
    let read = release.response.as_ref().map(local::outcome);
    match (told, read) {
        (
            wire::CallOutcome::Unspecified | wire::CallOutcome::Throttled,
            Some(Outcome::Throttled { retry_after, .. }),
        ) => {
            wait = wait.max(retry_after);
            release.outcome = wire::CallOutcome::Throttled.into();
            release.response = None;
        }
        _ => {
            if let Some(response) = &mut release.response {
                response.headers.retain(|name, _| counts_tokens(name));
                response.headers_after_us = 0;
            }
        }
    }
    release.retry_after_us = micros(wait.saturating_sub(age));
    release
}

/// One release that waits.
#[derive(Debug)]
pub(crate) struct KeptRelease {
    pub(crate) target: TargetName,
    pub(crate) request: wire::ReleaseRequest,
    /// When it was first queued.
    pub(crate) ended_at: Instant,
}

/// The kept releases of all shards, at most [`KEPT_RELEASES_MAX`] and [`KEPT_RELEASES_BYTES_MAX`] with those in flight.
#[derive(Debug, Default)]
pub(crate) struct KeptReleases {
    shards: BTreeMap<ShardKey, Queue>,
    len: usize,
    bytes: usize,
    warned_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<KeptRelease>,
    in_flight: usize,
    /// Answers since the last failure.
    answers: usize,
    stall: Option<Stall>,
}

#[derive(Clone, Copy, Debug)]
struct Stall {
    since: Instant,
    failed_at: Instant,
    pause: Duration,
}

impl Stall {
    /// When the next release is sent, if the shard was last heard of at `heard_at`.
    fn retry_at(self, heard_at: Instant) -> Instant {
        let is_idle = heard_at <= self.failed_at && self.failed_at >= self.since + PROBE_IDLE;
        let slowdown = if is_idle { PROBE_IDLE_SLOWDOWN } else { 1 };
        self.failed_at + self.pause * slowdown
    }
}

impl KeptReleases {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Keeps a release; false if there is no room.
    pub(crate) fn keep(&mut self, shard: ShardKey, release: KeptRelease) -> bool {
        let bytes = self.bytes + release.request.encoded_len();
        if self.len >= KEPT_RELEASES_MAX || bytes > KEPT_RELEASES_BYTES_MAX {
            return false;
        }
        (self.len, self.bytes) = (self.len + 1, bytes);
        let queue = self.shards.entry(shard).or_default();
        queue.waiting.push_back(release);
        true
    }

    /// The shards that have releases.
    pub(crate) fn shards(&self) -> Vec<ShardKey> {
        self.shards.keys().copied().collect()
    }

    /// The next release to send now. It counts as in flight until it has [ended](Self::end) or is [put back](Self::put_back).
    pub(crate) fn take_due(
        &mut self,
        shard: ShardKey,
        heard_at: Instant,
        now: Instant,
    ) -> Option<KeptRelease> {
        let queue = self.shards.get_mut(&shard)?;
        let is_paused = queue.stall.is_some_and(|it| now < it.retry_at(heard_at));
        if is_paused || queue.in_flight > queue.answers.min(JOBS_IN_FLIGHT_MAX - 1) {
            return None;
        }
        let release = queue.waiting.pop_front()?;
        queue.in_flight += 1;
        Some(release)
    }

    /// Forgets a release that was in flight.
    pub(crate) fn end(&mut self, shard: ShardKey, release: &KeptRelease, is_answered: bool) {
        self.len = self.len.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(release.request.encoded_len());
        let Some(queue) = self.shards.get_mut(&shard) else {
            return;
        };
        queue.in_flight = queue.in_flight.saturating_sub(1);
        if is_answered {
            (queue.answers, queue.stall) = (queue.answers.saturating_add(1), None);
        }
        if queue.in_flight == 0 && queue.waiting.is_empty() {
            self.shards.remove(&shard);
        }
    }

    /// Queues a release that was in flight behind the others, so that one which no node takes holds up none of them.
    pub(crate) fn put_back(&mut self, shard: ShardKey, release: KeptRelease) {
        let queue = self.shards.entry(shard).or_default();
        queue.in_flight = queue.in_flight.saturating_sub(1);
        queue.waiting.push_back(release);
    }

    /// Notes that a release got no answer, after which the next waits for at least `pause`.
    pub(crate) fn stall(&mut self, shard: ShardKey, pause: Duration, now: Instant) {
        if let Some(queue) = self.shards.get_mut(&shard) {
            queue.answers = 0;
            queue.stall = Some(Stall {
                since: queue.stall.map_or(now, |it| it.since),
                failed_at: now,
                pause,
            });
        }
    }

    /// The number of releases whose shard was not heard of since one of them has failed.
    pub(crate) fn stalled(&self, heard_at: impl Fn(ShardKey) -> Instant) -> usize {
        let mut count = 0;
        for (shard, queue) in &self.shards {
            if (queue.stall).is_some_and(|it| heard_at(*shard) <= it.failed_at) {
                count += queue.waiting.len() + queue.in_flight;
            }
        }
        count
    }

    /// True if a loss is to be logged now.
    pub(crate) fn is_warning_due(&mut self, now: Instant) -> bool {
        is_due(&mut self.warned_at, LOSS_WARNING_EVERY, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(error_bytes: usize) -> KeptRelease {
        let response = wire::ProviderResponse {
            error: "x".repeat(error_bytes),
            ..wire::ProviderResponse::default()
        };
        KeptRelease {
            target: TargetName::new("llm").unwrap(),
            request: wire::ReleaseRequest {
                response: Some(response),
                ..wire::ReleaseRequest::default()
            },
            ended_at: Instant::now(),
        }
    }

    #[test]
    fn the_count_and_the_bytes_are_bounded() {
        let by_bytes = KEPT_RELEASES_BYTES_MAX / release(4_096).request.encoded_len();
        for (error_bytes, expected) in [(0, KEPT_RELEASES_MAX), (4_096, by_bytes)] {
            let (mut kept, mut count, now) = (KeptReleases::default(), 0, Instant::now());
            while kept.keep(None, release(error_bytes)) {
                count += 1;
            }
            assert_eq!(count, expected);
            let first = kept.take_due(None, now, now).unwrap();
            assert!(!kept.keep(None, release(error_bytes)), "it is in flight");
            kept.end(None, &first, true);
            assert!(kept.keep(None, release(error_bytes)));
        }
    }

    #[test]
    fn the_releases_in_flight_double_with_each_round_of_answers() {
        let (mut kept, now) = (KeptReleases::default(), Instant::now());
        assert!((0..200).all(|_| kept.keep(None, release(0))));
        let mut rounds = Vec::new();
        while !kept.is_empty() {
            let sent = Vec::from_iter(std::iter::from_fn(|| kept.take_due(None, now, now)));
            for release in &sent {
                kept.end(None, release, true);
            }
            rounds.push(sent.len());
        }
        assert_eq!(rounds, [1, 2, 4, 8, 16, 32, 64, 64, 9]);
    }
}
