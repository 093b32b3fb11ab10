//! A liveness check: asks nodes whether a silent shard still has its quorum.
//!
//! A node answers a *probe* from memory, with the age of its latest evidence of a quorum, however busy it is. A check probes one
//! node, and a further one only if that has no newer evidence or is slow to say so. Nodes that had none are probed again when the
//! outage is due, because an election may have ended meanwhile. A probe that is not answered stays under way until then.

use crate::limits::{
    KEEP_ALIVE_WITHIN, LIVENESS_GRACE_PART, LIVENESS_STALLS_MAX, LIVENESS_TICK, OUTAGE_NEAR,
    RECENT, TICK,
};
use crate::lock::lock;
use crate::routing::leaders::Address;
use crate::routing::shard_table::ShardKey;
use crate::shared::Shared;
use crate::transport::connections::Try;
use crate::transport::failure::{Cause, Failure};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use weir_proto::v1::LivenessRequest;

/// A check to make.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(crate) shard: ShardKey,
    /// A target of the shard.
    pub(crate) target: String,
    /// The shard has been silent since then, and that is an outage `after` this long.
    pub(crate) since: Instant,
    pub(crate) after: Duration,
    /// The part of that which allows for slow answers to probes.
    pub(crate) slack: Duration,
}

/// What a probe or a whole check has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The shard had a quorum at this time.
    Evidence(Instant),
    /// No node has answered with newer evidence.
    Nothing,
    /// The same, but a node does not know the probe, or does not let this client send it.
    Unsupported,
    /// The check has ended early, because its silence has.
    Obsolete,
}

/// The node of a probe, when that was sent, and what it has shown.
type Probed = (Address, Instant, Finding);

/// A check under way.
struct Run {
    shared: Arc<Shared>,
    check: Check,
    /// When the silence becomes an outage, and how much longer answers are awaited.
    due_at: Instant,
    grace: Duration,
    until: Instant,
    /// The check lasts at least until then, because it has found evidence from just after the silence began.
    not_before: Instant,
    /// The nodes that have not been probed yet. The first is, if no answer has come by `next_at`.
    unprobed: VecDeque<Address>,
    next_at: Instant,
    stagger: Duration,
    /// The nodes that are probed again, each with its time, the earliest first.
    again: VecDeque<(Instant, Address)>,
    probes: JoinSet<Probed>,
    is_out: bool,
    stalls: u32,
    finding: Finding,
}

/// Makes a check. It finds [`Finding::Nothing`] no earlier than when the outage is due.
pub(crate) async fn check(shared: Arc<Shared>, check: Check) -> Finding {
    // A probe may open a connection, which a client in a crowd must not do before its time.
    if let Some(at) = shared.crowd_wait_ends_at() {
        sleep_until(at).await;
    }
    let (shard, since) = (check.shard, check.since);
    let mut run = Run::new(shared, check, Instant::now());
    loop {
        if !(run.shared.shard_table).with(shard, |it| it.breaker.is_unheard(since, Instant::now()))
        {
            return Finding::Obsolete;
        }
        let wake_at = run.send_due(Instant::now());
        if run.probes.is_empty() && run.again.is_empty() && run.not_before <= Instant::now() {
            return run.finding;
        }
        tokio::select! {
            biased;
            Some(Ok(probed)) = run.probes.join_next() => {
                if let Some(finding) = run.note(probed) {
                    return finding;
                }
            }
            () = sleep_until(wake_at) => {}
        }
        if run.is_over(wake_at, Instant::now()) {
            return run.finding;
        }
    }
}

impl Run {
    fn new(shared: Arc<Shared>, check: Check, now: Instant) -> Run {
        let scale = shared.options.ungated_after.min(OUTAGE_NEAR);
        let (due_at, grace) = (check.since + check.after, scale / LIVENESS_GRACE_PART);
        // Timeouts do not lengthen this, as they do a try: a node answers a probe at once, or not at all.
        let round_trip = shared.shard_table.latency(check.shard, |it| it.shortest());
        let least = (scale / 3).max(round_trip * 2).min(OUTAGE_NEAR / 3);
        let least = least.max(shared.options.try_timeout.shortest()) + check.slack / 2;
        // In an outage nothing waits for the check, and probes that were given up would keep a slow node too busy for the next.
        let is_out = shared.shard_table.is_out(check.shard);
        let patient = if is_out { KEEP_ALIVE_WITHIN } else { least };
        let unprobed = VecDeque::from(shared.nodes_to_probe(check.shard));
        let nodes = u32::try_from(unprobed.len()).unwrap_or(u32::MAX).max(1);
        Run {
            due_at,
            grace,
            until: (due_at + grace).max(now + patient),
            not_before: now,
            unprobed,
            next_at: now,
            stagger: least / nodes,
            again: VecDeque::new(),
            probes: JoinSet::new(),
            is_out,
            stalls: 0,
            finding: Finding::Nothing,
            shared,
            check,
        }
    }

    /// Sends the probes whose time has come. Returns when to look again.
    fn send_due(&mut self, now: Instant) -> Instant {
        if (self.next_at <= now || self.probes.is_empty())
            && let Some(node) = self.unprobed.pop_front()
        {
            self.next_at = now + self.stagger;
            self.send(node);
        }
        while let Some((_, node)) = self.again.pop_front_if(|(at, _)| *at <= now) {
            self.send(node);
        }
        let next_at = self.unprobed.front().map(|_| self.next_at);
        let again_at = self.again.front().map(|(at, _)| *at);
        let latest = self.until.min(now + LIVENESS_TICK);
        (next_at.into_iter().chain(again_at)).fold(latest, Instant::min)
    }

    fn send(&mut self, node: Address) {
        lock(&self.shared.overload_counts).liveness_probes += 1;
        let (shared, check) = (self.shared.clone(), self.check.clone());
        self.probes.spawn(probe(shared, check, node));
    }

    /// Records the answer to a probe. Returns the finding of the check, if that ends it.
    fn note(&mut self, (node, sent_at, finding): Probed) -> Option<Finding> {
        if let Finding::Evidence(at) = finding {
            // The time of the same evidence seems to move by as much as answers differ in their delay, so a small step is not
            // worth another check.
            if at > self.check.since + self.grace {
                let now = Instant::now();
                (self.shared.shard_table).probe_took(self.check.shard, now - sent_at, now);
                self.shared.watch_leader(self.check.shard, node);
                return Some(finding);
            }
            self.not_before = self.not_before.max(at + self.check.after);
        }
        match finding {
            Finding::Obsolete => return Some(finding),
            Finding::Unsupported => self.finding = Finding::Unsupported,
            Finding::Evidence(_) | Finding::Nothing if sent_at < self.due_at => {
                let at = self.due_at.min(Instant::now() + OUTAGE_NEAR);
                self.again.push_back((at, node));
            }
            // A node that hangs must not keep the others from showing that the quorum is back.
            Finding::Evidence(_) | Finding::Nothing if self.is_out && !self.probes.is_empty() => {
                self.again.push_back((Instant::now() + RECENT, node));
            }
            Finding::Evidence(_) | Finding::Nothing => {}
        }
        None
    }

    /// True if the time of the check is used up. Time in which this process did not run does not count: timers are then over
    /// before the answers are read.
    fn is_over(&mut self, wake_at: Instant, now: Instant) -> bool {
        let late_by = now.saturating_duration_since(wake_at);
        if late_by > TICK && self.stalls < LIVENESS_STALLS_MAX {
            self.stalls += 1;
            self.until = self.until.max(now + self.grace.max(LIVENESS_TICK));
        }
        now >= self.until
    }
}

/// Probes one node. That teaches nothing about routes, because every node answers.
async fn probe(shared: Arc<Shared>, check: Check, node: Address) -> Probed {
    let (target, at) = (check.target, Try::at(&node, KEEP_ALIVE_WITHIN));
    let (request, sent_at) = (LivenessRequest { target }, at.sent_at);
    let finding = match shared.connections.send(at, &request).await {
        Ok(timed) => (timed.answer.quorum_age_us)
            .and_then(|age_us| Instant::now().checked_sub(Duration::from_micros(age_us)))
            .map_or(Finding::Nothing, Finding::Evidence),
        Err(failure) => finding_of(&shared, check.shard, &failure),
    };
    (node, sent_at, finding)
}

fn finding_of(shared: &Shared, shard: ShardKey, failure: &Failure) -> Finding {
    if failure.cause == Cause::Shortage {
        (shared.shard_table).shortage(shard, &failure.message, Instant::now());
        Finding::Obsolete
    } else if failure.cause == Cause::Overloaded {
        Finding::Evidence(Instant::now())
    } else if failure.is_fault() {
        Finding::Unsupported
    } else {
        Finding::Nothing
    }
}
