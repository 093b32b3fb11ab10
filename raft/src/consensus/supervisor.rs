//! Supervises one group: publishes its leader, moves its replicas and a misplaced lead, detects a dead core.

use crate::consensus::leader_balance::{Balance, Check, Losses};
use crate::consensus::{Consensus, TransferReason};
use crate::limits::{MOVE_CHECK_EVERY, SILENCE_LEASES, SUPERVISE_EVERY, SYNC_SLOW};
use crate::membership::catalog::CatalogHandle;
use crate::membership::placement::mover::Mover;
use crate::types::{LogId, ServerMetrics, Vote};
use crate::{Failure, Leadership, NodeId};
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use openraft::{Instant, ServerState};
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};

/// The released name of this module in log filters.
const LOG: &str = "weir_raft::supervisor";

/// The metrics on which the published leader depends: a core's vote, role, leader and membership.
fn standing(server: &ServerMetrics) -> (Vote, ServerState, Option<u64>, Option<LogId>) {
    let membership = *server.membership_config.log_id();
    (server.vote, server.state, server.current_leader, membership)
}

/// Supervises one group.
pub(crate) struct Supervisor {
    pub(crate) group: Consensus,
    pub(crate) catalog: CatalogHandle,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Receives the failure when the core ends.
    pub(crate) failure: watch::Sender<Option<Failure>>,
}

impl Supervisor {
    /// Runs until the group's core ends, and returns why it did.
    pub(crate) async fn run(&self) -> String {
        let mover = Mover {
            consensus: &self.group,
            catalog: &self.catalog,
        };
        // A transfer waits until the new leader is published, so these run concurrently.
        tokio::select! {
            () = self.publish_leaders() => {}
            () = self.follow_cluster() => {}
            () = self.check_periodically() => {}
            () = mover.run() => {}
            () = self.group.succeed_dead_leaders() => {}
        }
        match self.group.metrics().running_state {
            Err(error) => error.to_string(),
            Ok(()) => "its core is gone".to_owned(),
        }
    }

    /// Publishes every change of the leader, until the core has ended.
    async fn publish_leaders(&self) {
        let mut server = self.group.raft().server_metrics();
        loop {
            let published = standing(&server.borrow_watched());
            self.group.follow_core();
            let is_unconfirmed = server.borrow_watched().current_leader.is_some()
                && self.group.is_voter()
                && !self.has_met_leader();
            self.publish(true);
            // On a follower these metrics also change with every append.
            let changed = async {
                while standing(&server.borrow_watched()) == published {
                    server.changed().await.ok()?;
                }
                Some(())
            };
            tokio::select! {
                changed = changed => if changed.is_none() {
                    return;
                },
                () = sleep(MOVE_CHECK_EVERY), if is_unconfirmed => {}
            }
        }
    }

    /// Follows the vote fence, and the leader where this node only hears of it.
    async fn follow_cluster(&self) {
        let (mut catalog, mut leaders) = (
            self.catalog.watch(),
            self.group.connections().peer_view().leaders(),
        );
        loop {
            self.group.update_campaigning();
            if !self.group.is_voter() {
                self.publish(false);
            }
            let is_behind = self.group.is_replica() && !self.group.reaches_vote_fence();
            tokio::select! {
                _ = catalog.changed() => {}
                _ = leaders.changed() => {}
                () = sleep(MOVE_CHECK_EVERY), if is_behind => {}
            }
        }
    }

    /// Checks the group periodically, until its core has ended.
    async fn check_periodically(&self) {
        let (mut balance, mut preferred, mut available) = (Balance::new(), None, None);
        let mut losses = Losses::default();
        while self.group.is_running() {
            self.publish(self.in_contact().await);
            self.group.update_campaigning();
            let now = self.group.preferred_leader();
            let peer_view = self.group.connections().peer_view();
            let available_now = now.and_then(|node| peer_view.available_since(node));
            let has_returned = std::mem::replace(&mut available, available_now) != available_now;
            let is_new_plan = std::mem::replace(&mut preferred, now) != now;
            // A new plan overrules earlier transfers. So does a restart or a drain, which may fall between two checks.
            if is_new_plan || has_returned {
                balance = Balance::new();
            }
            if is_new_plan {
                losses = Losses::default();
                self.take_deliberate_transfer(preferred);
            }
            let transferred = self.group.contact().last_transfer().map(|(_, term)| term);
            losses.check(*self.leadership.borrow(), preferred, transferred);
            self.rebalance((&mut balance, &losses), preferred).await;
            self.group.show_life().await;
            sleep_until(self.group.next_check()).await;
        }
    }

    /// True while there is contact with the leader: a quorum answers if this node leads, otherwise this node hears
    /// from the leader. A new leader has time to get its first answers.
    async fn in_contact(&self) -> bool {
        let silence_max = SILENCE_LEASES * self.group.lease();
        if self.group.pulsed_within(silence_max)
            || self.group.election().has_just_ended(silence_max)
        {
            return true;
        }
        let metrics = self.group.metrics();
        if self.group.leads() {
            let alone = metrics.membership_config.voter_ids().nth(1).is_none();
            let acked = metrics.last_quorum_acked;
            return alone || acked.is_some_and(|at| at.elapsed() < silence_max);
        }
        // The core does not answer while its disk hangs. What it heard before says nothing then.
        let raft = self.group.raft();
        let last_contact = raft.with_raft_state(|state| state.vote_last_modified());
        let last_contact = tokio::time::timeout(SUPERVISE_EVERY, last_contact).await;
        matches!(last_contact, Ok(Ok(Some(at))) if at.elapsed() < silence_max)
    }

    /// True if this node leads, or has heard from a leader since it started. Until then the core names the leader of
    /// its stored vote, which a rolling restart must not take for readiness.
    fn has_met_leader(&self) -> bool {
        self.group.contact().last_at().is_some() || self.group.leads()
    }

    fn publish(&self, in_contact: bool) {
        let (id, own, peer_view) = (
            self.group.id(),
            self.group.node(),
            self.group.connections().peer_view(),
        );
        let metrics = self.group.raft().server_metrics().borrow_watched().clone();
        let is_voter = self.group.is_voter();
        let mut now = Leadership {
            leader: metrics
                .current_leader
                .map(NodeId)
                .filter(|_| in_contact && is_voter && self.has_met_leader()),
            term: metrics.vote.leader_id.term(),
        };
        peer_view.set_lead(id, (now.leader == Some(own)).then_some(now.term));
        if !is_voter {
            now = peer_view
                .leaders()
                .borrow()
                .get(&id)
                .copied()
                .unwrap_or(now);
        }
        self.leadership
            .send_if_modified(|current| std::mem::replace(current, now) != now);
    }

    /// True once in a term that this node leads by an operator's choice, unless the preferred leader has been away since that.
    fn take_deliberate_transfer(&self, preferred: Option<NodeId>) -> bool {
        let group = &self.group;
        let term = group.leads().then(|| group.metrics().current_term);
        let chosen_at = term.and_then(|term| group.contact().take_choice(term));
        let since = preferred.and_then(|it| group.connections().peer_view().available_since(it));
        chosen_at.zip(since).is_some_and(|(at, since)| since <= at)
    }

    async fn rebalance(
        &self,
        (balance, losses): (&mut Balance, &Losses),
        preferred: Option<NodeId>,
    ) {
        let (group, gate) = (&self.group, self.group.gate());
        // An election that began before a drain may be won after it. And a leader that nothing can connect to keeps its
        // quorum over its own connections, while branches, changes of the catalog and perhaps all clients fail to reach it.
        if group.leads() && (gate.is_drained() || group.is_blocked_from_quorum()) {
            group.hand_over().await;
        }
        let elsewhere = preferred
            .filter(|to| *to != group.node() && gate.accepts_leadership() && group.leads());
        let is_ready = |to| {
            let peer_view = group.connections().peer_view();
            // A transfer is an election, during which a slow group would serve nobody for seconds.
            group.election().sync() <= SYNC_SLOW
                && group.ready_peers().contains(&to)
                && peer_view.available_since(to).is_some()
                && peer_view.gossip_arrives(to)
        };
        let ready = elsewhere.is_some_and(is_ready);
        let check = Check {
            misplaced: elsewhere.is_some(),
            ready,
            // Until the preferred leader has answered this new one, it would seem to have been away since the transfer.
            transferred: ready && self.take_deliberate_transfer(preferred),
            ready_checks: losses.ready_checks(),
        };
        if let (true, Some(to)) = (balance.check(check), elsewhere)
            && let Err(error) = group.transfer(to, TransferReason::Routine).await
        {
            tracing::info!(target: LOG, shard = group.id().shard(), %error, "leadership not transferred to the preferred node");
        }
    }

    /// Ends the node, unless it is stopping.
    pub(crate) fn report_end(&self, why: String) {
        let shard = self.group.id().shard();
        if self.group.gate().is_stopping() {
            tracing::debug!(target: LOG, shard, why, "group stopped");
            return;
        }
        tracing::error!(target: LOG, shard, why, "group failed");
        let failure = Failure {
            what: format!("group of {}", self.group.id()),
            why,
        };
        self.failure.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert(failure);
            first
        });
    }
}
