//! Supervises one group: publishes its leader, bounds its log, moves a misplaced lead back, upgrades its rules,
//! detects a dead core.

use crate::balance::{Balance, Check};
use crate::leadership_gate::LeadershipGate;
use crate::limits::{LOG_BYTES_SHARES_MAX, SUPERVISE_EVERY, TAIL_ENTRIES_MIN};
use crate::log::GroupLog;
use crate::peer::ForcedPurge;
use crate::types::{Metrics, ServerMetrics};
use crate::{Failure, Group, Leadership, NodeId};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// Supervises one group.
pub(crate) struct GroupSupervisor {
    pub(crate) group: Group,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Receives the failure when the core ends.
    pub(crate) failure: watch::Sender<Option<Failure>>,
    pub(crate) gate: LeadershipGate,
    /// Set when leadership was transferred to this node.
    pub(crate) transferred: Arc<AtomicBool>,
    /// The node that should lead.
    pub(crate) preferred: Option<NodeId>,
    pub(crate) me: NodeId,
    pub(crate) log: GroupLog,
    pub(crate) forced_purge: ForcedPurge,
    /// A leader silent for longer than this is no longer reported.
    pub(crate) silence_max: Duration,
}

impl GroupSupervisor {
    /// Runs until the group's core ends.
    pub(crate) async fn run(self) {
        // A transfer waits until the new leader is published, so these run concurrently.
        tokio::select! {
            () = self.publish_leaders() => {}
            () = self.check_periodically() => {}
            () = self.upgrade() => {}
        }
        self.report_end();
    }

    /// Switches the group to the newest rules. Never returns.
    async fn upgrade(&self) {
        self.group.upgrade_when_possible().await;
        std::future::pending().await
    }

    /// Publishes every change of the leader, until the core has ended.
    async fn publish_leaders(&self) {
        let mut server = self.group.raft().server_metrics();
        loop {
            let now = server.borrow_watched().clone();
            self.publish(&now, true);
            if server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Checks the group periodically, until its core has ended.
    async fn check_periodically(&self) {
        let mut ticks = tokio::time::interval(SUPERVISE_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut balance = Balance::new();
        loop {
            ticks.tick().await;
            if self.is_dead() {
                return;
            }
            let in_contact = self.in_contact().await;
            let now = self.group.raft().server_metrics().borrow_watched().clone();
            self.publish(&now, in_contact);
            self.group.note_first_commit();
            self.snapshot_if_due().await;
            self.bound_log().await;
            self.rebalance(&mut balance).await;
        }
    }

    /// True while there is contact with the leader: a quorum answers if this node leads, otherwise this node hears
    /// from the leader.
    async fn in_contact(&self) -> bool {
        let metrics = self.metrics();
        if self.group.leads() {
            let alone = metrics.membership_config.voter_ids().nth(1).is_none();
            let acked = metrics.last_quorum_acked;
            return alone || acked.is_some_and(|at| at.elapsed() < self.silence_max);
        }
        // The core does not answer while its disk hangs. What it heard before says nothing then.
        let raft = self.group.raft();
        let heard = raft.with_raft_state(|state| state.vote_last_modified());
        let heard = tokio::time::timeout(SUPERVISE_EVERY, heard).await;
        matches!(heard, Ok(Ok(Some(at))) if at.elapsed() < self.silence_max)
    }

    fn publish(&self, metrics: &ServerMetrics, in_contact: bool) {
        let now = Leadership {
            leader: metrics.current_leader.map(NodeId).filter(|_| in_contact),
            term: metrics.vote.leader_id.term(),
        };
        self.leadership
            .send_if_modified(|current| std::mem::replace(current, now) != now);
    }

    fn metrics(&self) -> Metrics {
        self.group.raft().metrics().borrow_watched().clone()
    }

    fn is_dead(&self) -> bool {
        self.metrics().running_state.is_err()
    }

    /// Takes a snapshot if one is due. While another is taken nothing happens, and the next check tries again.
    /// openraft's own policy would miss that one, and knows neither bytes nor failures.
    async fn snapshot_if_due(&self) {
        if self.group.replica().snapshot_is_due() {
            // An error means that the core has ended, which the next check detects.
            drop(self.group.raft().trigger().snapshot().await);
        }
    }

    /// Purges a log that is too long because a peer lags behind the snapshots.
    async fn bound_log(&self) {
        let due_after = self.group.replica().snapshot_due_after();
        let too_long = self.log.bytes() > due_after.saturating_mul(LOG_BYTES_SHARES_MAX);
        let metrics = self.metrics();
        let snapshot = metrics.snapshot.map_or(0, |id| id.index);
        let upto = snapshot.saturating_sub(TAIL_ENTRIES_MIN);
        let due = too_long && upto > metrics.purged.map_or(0, |id| id.index);
        self.forced_purge.set(if due { upto } else { 0 });
        if due {
            tracing::warn!(
                shard = self.group.shard().0,
                upto,
                "the log is too long and is purged although a peer lags"
            );
            drop(self.group.raft().trigger().purge_log(upto).await);
        }
    }

    async fn rebalance(&self, balance: &mut Balance) {
        if self.gate.is_drained() && self.group.leads() {
            // An election that began before the drain was won after it.
            self.group.hand_over().await;
        }
        let check = self.check();
        let (true, Some(to)) = (balance.check(check), self.preferred) else {
            return;
        };
        if let Err(error) = self.group.transfer(to).await {
            tracing::info!(shard = self.group.shard().0, %error, "leadership not transferred to the preferred node");
        }
    }

    fn check(&self) -> Check {
        let transferred = self.transferred.swap(false, Ordering::Relaxed);
        let elsewhere = self.preferred.filter(|preferred| *preferred != self.me);
        match elsewhere {
            Some(preferred) if self.gate.accepts_leadership() && self.group.leads() => {
                let ready = self.group.ready_peers().contains(&preferred);
                Check {
                    misplaced: true,
                    ready,
                    transferred,
                }
            }
            Some(_) | None => Check {
                misplaced: false,
                ready: false,
                transferred,
            },
        }
    }

    fn report_end(&self) {
        let shard = self.group.shard().0;
        let why = match self.metrics().running_state {
            Err(error) => error.to_string(),
            Ok(()) => "its core is gone".to_owned(),
        };
        if self.gate.is_stopping() {
            tracing::debug!(shard, why, "group stopped");
            return;
        }
        tracing::error!(shard, why, "group failed");
        let failure = Failure {
            what: format!("group of shard {shard}"),
            why,
        };
        self.failure.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert(failure);
            first
        });
    }
}
