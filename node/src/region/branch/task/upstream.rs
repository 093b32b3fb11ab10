//! A branch task's connection to the leader: its link, the requests under way, and whether the leader answers.
//!
//! Every request returns exactly once through [`Upstream::next`], also one that could not be sent.

use super::WorkerRequest;
use crate::limits::{
    BRANCH_RETRIES_MAX, BRANCH_RETRY_AGE_MAX, CUT_OFF_AFTER, LEADER_WAIT_MAX, LINK_REQUESTS_MAX,
    RELINK_AFTER, RETRY_HINT_MIN, ROUND_TRIP_FIRST, SLOW_LEADER_FOR,
};
use crate::operation::{Answered, Checked};
use crate::region::branch::Branches;
use crate::region::link::message::{read_answer, unreadable};
use crate::region::link::{Link, lost, unsent};
use crate::shards::RecentSlowness;
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_admission::{GrantId, Lent, RenewOutcome, ShardId, TargetName};
use weir_proto::call::Answer;
use weir_proto::convert::renew::read_response;
use weir_proto::error::{Reason, Retry, WireError};
use weir_proto::peer::v1::link_request::Request;
use weir_proto::peer::v1::link_response::Response;
use weir_proto::peer::v1::{LinkRequest, LinkResponse};
use weir_raft::NodeId;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::branch::office::home";

/// Why a request is sent to the leader.
pub(super) enum Purpose {
    /// A worker waits for the answer.
    WorkerRequest(WorkerRequest),
    /// To get the grant for this call on the block.
    Repay(GrantId),
    Retry(RetriedRequest),
    Position,
    ExtendLoan,
    /// Reports a call that was admitted while the leader was unreachable.
    Report(GrantId),
    /// To report this call on the block.
    HandIn(GrantId),
    /// The answer tells only that the leader is there.
    Unheeded,
}

/// A request that is sent until the leader has it.
pub(super) struct RetriedRequest {
    request: Checked,
    since: Instant,
}

impl RetriedRequest {
    pub(super) fn new(request: Checked) -> RetriedRequest {
        let since = Instant::now();
        RetriedRequest { request, since }
    }
}

/// How a request to the leader ends.
pub(super) enum Reply {
    Answer(Answer),
    Lent(Box<Lent>),
    Position(u64),
    Done,
    Failed(WireError),
}

impl Reply {
    pub(super) fn answered(self) -> Answered {
        match self {
            Reply::Answer(answer) => Ok(answer),
            Reply::Failed(error) => Err(error),
            Reply::Lent(_) | Reply::Position(_) | Reply::Done => Err(unreadable()),
        }
    }

    pub(super) fn may_succeed_later(&self) -> bool {
        matches!(self, Reply::Failed(error) if error.reason.retry() != Retry::Never)
    }

    /// How long the request waits before it is sent again, if the leader is overloaded: from one to two times the pause that
    /// it names, as `jitter` goes from 0 to 1, so that refused requests do not return together.
    pub(super) fn overload_pause(&self, jitter: impl FnOnce() -> f64) -> Option<Duration> {
        let Reply::Failed(error) = self else {
            return None;
        };
        let told = error.retry_after.unwrap_or(RETRY_HINT_MIN);
        self.is_overloaded().then(|| told + told.mul_f64(jitter()))
    }

    fn is_overloaded(&self) -> bool {
        matches!(self, Reply::Failed(error) if error.reason == Reason::Overloaded)
    }
}

/// True if an error says that nobody decides.
pub(super) fn is_silence(error: &WireError) -> bool {
    error.reason.retry() != Retry::Never && error.reason != Reason::Overloaded
}

#[expect(
    clippy::large_enum_variant,
    reason = "nearly all events are of the large one"
)]
pub(super) enum Event {
    Returned(Purpose, Reply),
    /// The turn of this attempt is near: it should ask within this time.
    Wake(u64, Duration),
    /// The link has ended.
    Unlinked,
}

pub(super) struct Upstream {
    branches: Arc<Branches>,
    target: TargetName,
    shard: ShardId,
    link: Option<Link>,
    /// The leader that the last link named. This node may learn of it only later.
    hint: Option<NodeId>,
    relink_at: Instant,
    sequence: u64,
    /// The unanswered requests by sequence number, with the time of sending.
    in_flight: BTreeMap<u64, (Instant, Purpose)>,
    /// When the workers' requests in flight have to be answered.
    deadlines: BTreeSet<(Instant, u64)>,
    events: VecDeque<Event>,
    /// The requests to send again, each with the earliest time for that.
    postponed: VecDeque<(Instant, RetriedRequest)>,
    /// Until when reports and the opening of the loan wait, because the leader has refused one for overload.
    reports_paused_until: Instant,
    /// The longest of the recent ones.
    round_trip: Duration,
    /// The time that a commit needs on slow disks. Only one that took longer than [`LEADER_WAIT_MAX`] makes it count.
    slowness: RecentSlowness,
    /// When the first request since the leader's last answer was made.
    silent_since: Option<Instant>,
    is_cut_off: bool,
}

impl Upstream {
    pub(super) fn new(branches: Arc<Branches>, target: TargetName) -> Upstream {
        Upstream {
            shard: branches.shards.shard_of(&target),
            branches,
            target,
            link: None,
            hint: None,
            relink_at: Instant::now(),
            sequence: 0,
            in_flight: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            events: VecDeque::new(),
            postponed: VecDeque::new(),
            reports_paused_until: Instant::now(),
            round_trip: ROUND_TRIP_FIRST,
            slowness: RecentSlowness::default(),
            silent_since: None,
            is_cut_off: false,
        }
    }

    /// How long an answer takes, with its commit.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// True from [`CUT_OFF_AFTER`] without an answer until the next one.
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// True from a quarter of that time on. A request that needs no commit then tells a slow leader from one that is gone.
    pub(super) fn needs_probe(&self) -> bool {
        self.silent_for() >= CUT_OFF_AFTER / 4
    }

    fn silent_for(&self) -> Duration {
        self.silent_since.map(|at| at.elapsed()).unwrap_or_default()
    }

    /// How long a commit may take, if one has lately outlasted the usual wait; otherwise zero.
    fn slow_commit(&self) -> Duration {
        self.slowness.get().unusual()
    }

    /// True if no worker's request is on its way.
    pub(super) fn is_idle(&self) -> bool {
        let is_work =
            |purpose: &Purpose| matches!(purpose, Purpose::WorkerRequest(_) | Purpose::Retry(_));
        let has_work =
            |event: &Event| matches!(event, Event::Returned(purpose, _) if is_work(purpose));
        self.postponed.is_empty()
            && !self.events.iter().any(has_work)
            && !self.in_flight.values().any(|(_, purpose)| is_work(purpose))
    }

    pub(super) fn send(&mut self, request: &Checked, purpose: Purpose) {
        self.start(request.write().map(Request::Operation), purpose);
    }

    pub(super) fn relay(&mut self, mut request: WorkerRequest) {
        // An early deferral would keep the worker from learning how long a slow shard takes, so no ask would ever be answered.
        request.answer_by = (request.answer_by).max(Instant::now() + self.slow_commit());
        self.start(
            request.checked.write().map(Request::Operation),
            Purpose::WorkerRequest(request),
        );
    }

    pub(super) fn ask_position(&mut self) {
        self.start(Ok(Request::PositionOf(self.shard.0)), Purpose::Position);
    }

    pub(super) fn run(&mut self, retry: RetriedRequest) {
        self.start(
            retry.request.write().map(Request::Operation),
            Purpose::Retry(retry),
        );
    }

    /// Keeps a retry for the first tick after `pause` at which the leader answers. Without room, its call keeps its charge.
    pub(super) fn postpone(&mut self, retry: RetriedRequest, pause: Duration) {
        if self.postponed.len() < BRANCH_RETRIES_MAX {
            self.postponed.push_back((Instant::now() + pause, retry));
        }
    }

    /// Holds back reports and the opening of the loan, which each tick would otherwise send again.
    pub(super) fn pause_reports(&mut self, pause: Duration) {
        self.reports_paused_until = self.reports_paused_until.max(Instant::now() + pause);
    }

    pub(super) fn are_reports_paused(&self) -> bool {
        Instant::now() < self.reports_paused_until
    }

    fn start(&mut self, request: Result<Request, WireError>, purpose: Purpose) {
        // Only these look for the leader. Others fail at once, so that workers need not wait to learn of it.
        let may_go = !self.is_cut_off || matches!(purpose, Purpose::Position | Purpose::ExtendLoan);
        let request = if may_go { request } else { Err(unsent()) };
        match request.and_then(|request| self.transmit(request)) {
            Ok(sequence) => {
                if let Purpose::WorkerRequest(waiting) = &purpose {
                    self.deadlines.insert((waiting.answer_by, sequence));
                }
                self.in_flight.insert(sequence, (Instant::now(), purpose));
            }
            Err(error) => self.fail(purpose, error),
        }
    }

    fn transmit(&mut self, request: Request) -> Result<u64, WireError> {
        let now = Instant::now();
        self.silent_since.get_or_insert(now);
        if self.in_flight.len() >= LINK_REQUESTS_MAX {
            return Err(self.branches.overloaded());
        }
        if self.link.is_none() && (self.hint.is_some() || now >= self.relink_at) {
            let leader = self
                .hint
                .take()
                .or_else(|| self.branches.leader_of(&self.target));
            self.link = leader.and_then(|leader| self.branches.peers.link(leader));
        }
        self.sequence += 1;
        let request = LinkRequest {
            sequence: self.sequence,
            request: Some(request),
        };
        let link = self.link.as_ref().ok_or_else(unsent)?;
        link.requests.try_send(request).map_err(|_| unsent())?;
        Ok(self.sequence)
    }

    fn fail(&mut self, purpose: Purpose, error: WireError) {
        self.events
            .push_back(Event::Returned(purpose, Reply::Failed(error)));
    }

    /// Waits for the next event. Safe to cancel.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.events.pop_front() {
                return event;
            }
            let Some(link) = &mut self.link else {
                return std::future::pending().await;
            };
            match link.responses.next().await {
                Some(Ok(response)) => self.receive(response),
                end => {
                    tracing::debug!(target: LOG, target_name = %self.target, node = link.node.0, ?end, "link ended");
                    self.unlink();
                }
            }
        }
    }

    fn receive(&mut self, LinkResponse { sequence, response }: LinkResponse) {
        let reply = match response {
            Some(Response::Wake(wake)) => {
                let spread = Duration::from_micros(wake.spread_us);
                return self.events.push_back(Event::Wake(wake.attempt, spread));
            }
            Some(Response::Answer(answer)) => {
                read_answer(answer, self.shard).map_or_else(Reply::Failed, Reply::Answer)
            }
            Some(Response::Renew(extended)) => match read_response(&extended) {
                Ok(RenewOutcome::Lent(lent)) => Reply::Lent(lent),
                Ok(RenewOutcome::Stale | RenewOutcome::Full) | Err(_) => Reply::Done,
            },
            Some(Response::Position(index)) => Reply::Position(index),
            None => Reply::Done,
        };
        if let Reply::Failed(error) = &reply
            && is_silence(error)
        {
            self.hint = error.leader.as_ref().map(|leader| NodeId(leader.node_id));
            return self.unlink();
        }
        let Some((sent_at, purpose)) = self.in_flight.remove(&sequence) else {
            return;
        };
        if let Purpose::WorkerRequest(request) = &purpose {
            self.deadlines.remove(&(request.answer_by, sequence));
        }
        // Refusals and probes need no commit, and would shorten the reply windows just when grants are slow.
        if let Reply::Position(_) = reply {
            self.round_trip = sent_at.elapsed().max(self.round_trip);
        } else if !reply.is_overloaded() {
            self.round_trip = sent_at.elapsed().max(self.round_trip / 8 * 7);
        }
        if matches!(reply, Reply::Answer(_) | Reply::Lent(_)) {
            let took = sent_at.elapsed();
            let lasts = match took > LEADER_WAIT_MAX {
                true => SLOW_LEADER_FOR,
                false => Duration::ZERO,
            };
            self.slowness.record(lasts, |it| it.committed(took));
        }
        self.silent_since = None;
        if std::mem::take(&mut self.is_cut_off) {
            self.branches.metrics.cut_off.dec();
            tracing::info!(target: LOG, target_name = %self.target, "the target's home answers this branch again");
        }
        self.events.push_back(Event::Returned(purpose, reply));
    }

    fn unlink(&mut self) {
        self.link = None;
        self.relink_at = Instant::now() + RELINK_AFTER;
        self.deadlines.clear();
        self.events.push_back(Event::Unlinked);
        for (_, purpose) in std::mem::take(&mut self.in_flight).into_values() {
            self.fail(purpose, lost());
        }
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Fails the requests whose workers would stop waiting. Their answers still measure the round trip.
    pub(super) fn give_up_overdue(&mut self) {
        while self.next_due().is_some_and(|at| at <= Instant::now())
            && let Some((_, sequence)) = self.deadlines.pop_first()
            && let Some((_, purpose)) = self.in_flight.get_mut(&sequence)
        {
            let overdue = std::mem::replace(purpose, Purpose::Unheeded);
            self.fail(overdue, lost());
        }
    }

    /// Judges the leader's silence, and sends retries again.
    pub(super) fn tick(&mut self) {
        let silent_for = self.silent_for();
        if silent_for >= CUT_OFF_AFTER && !std::mem::replace(&mut self.is_cut_off, true) {
            self.branches.metrics.cut_off.inc();
            tracing::warn!(target: LOG, target_name = %self.target, "this branch is cut off from the target's home");
        }
        // A dead leader names no successor.
        if silent_for > self.round_trip * 2
            && let Some((link, leader)) = self
                .link
                .as_ref()
                .zip(self.branches.leader_of(&self.target))
            && link.node != leader
        {
            self.unlink();
        }
        let now = Instant::now();
        let is_old =
            |(_, it): &mut (Instant, RetriedRequest)| now >= it.since + BRANCH_RETRY_AGE_MAX;
        while self.postponed.pop_front_if(is_old).is_some() {}
        // Half of the link stays free for workers.
        while !self.is_cut_off
            && self.in_flight.len() < LINK_REQUESTS_MAX / 2
            && let Some((_, retry)) = self.postponed.pop_front_if(|(at, _)| *at <= now)
        {
            self.run(retry);
        }
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.branches.metrics.cut_off.dec_by(self.is_cut_off.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_is_an_answer_whose_pause_is_kept() {
        let told = Duration::from_millis(400);
        let error = |reason| WireError::new(reason, "").retry_after(told);
        assert!(!is_silence(&error(Reason::Overloaded)));
        let refused = Reply::Failed(error(Reason::Overloaded));
        assert!(refused.may_succeed_later());
        assert_eq!(refused.overload_pause(|| 0.0), Some(told));
        assert_eq!(refused.overload_pause(|| 1.0), Some(2 * told));
        for other in [Reply::Failed(error(Reason::NoQuorum)), Reply::Done] {
            assert_eq!(other.overload_pause(|| 0.5), None);
        }
    }
}
