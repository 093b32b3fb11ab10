//! Ends the loans that no branch task of this node has: those of an earlier process, and those that lapsed in a cut.
//!
//! The leader cannot tell them from the loan of a region that goes on alone, and would keep their part of the cap idle for
//! `alone_for`. An extension with a later start shows that they have stopped, but only a target that is called again gets
//! one.

use super::Branches;
use crate::limits::{BRANCH_TARGETS_MAX, LEADER_WAIT_MAX, OLD_LOANS_RETRY};
use crate::operation::Checked;
use crate::shards::Shards;
use futures::StreamExt;
use futures::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::time::{sleep, timeout};
use tonic::Code;
use weir_admission::lean::IntoTree as _;
use weir_admission::{Amounts, BranchId, Operation, RegionName, Renew, ShardId, State, TargetName};
use weir_proto::peer::v1::link_request::Request;
use weir_proto::peer::v1::link_response::Response;
use weir_proto::peer::v1::{LinkRequest, ListLoansRequest, ListLoansResponse, ListedLoan};
use weir_raft::{NodeId, Role};

/// The loans of `node` in the shards that this node leads.
pub(crate) async fn list(shards: &Shards, node: NodeId) -> ListLoansResponse {
    let mut listed = ListLoansResponse::default();
    for group in shards.groups().all() {
        if group.positions().role != Role::Leader {
            continue;
        }
        let now = group.now();
        let of_target = |state: &State, target: &TargetName| {
            let loans = state.borrowed_view(target, now)?.loans.into_iter();
            let own = loans.filter(|loan| loan.branch.node == node.0);
            let newest = own.max_by_key(|loan| loan.branch.start)?;
            Some(ListedLoan {
                target: target.to_string(),
                region: newest.region.to_string(),
                start: newest.branch.start,
            })
        };
        let read = shards.read(group.shard(), |state| {
            Vec::from_iter(state.target_names().filter_map(|it| of_target(state, it)))
        });
        if let Ok(loans) = read.await {
            listed.shards.push(group.shard().0);
            listed.loans.extend(loans);
        }
    }
    listed
}

impl Branches {
    /// Ends old loans at the node's start, and whenever a branch task has abandoned one. Never returns.
    pub(crate) async fn keep_ending_old_loans(self: Arc<Self>) {
        self.shards.groups().founded().await;
        loop {
            self.end_old_loans().await;
            self.abandoned.notified().await;
        }
    }

    /// Resolves when the leaders of all shards have been told.
    pub(super) async fn end_old_loans(&self) {
        let groups = self.shards.groups();
        if groups.members().values().all(|it| it.region.is_empty()) {
            return;
        }
        let mut missing: BTreeSet<ShardId> = groups.all().map(|it| it.shard()).into_tree();
        let leader_of = |shard: &ShardId| groups.group(*shard)?.leadership().borrow().leader;
        loop {
            let leaders: BTreeSet<NodeId> = missing.iter().filter_map(leader_of).into_tree();
            let told = leaders.into_iter().map(|leader| async move {
                let told = timeout(2 * LEADER_WAIT_MAX, self.end_old_loans_at(leader)).await;
                told.ok().flatten().unwrap_or_default()
            });
            for shard in join_all(told).await.into_iter().flatten() {
                missing.remove(&shard);
            }
            if missing.is_empty() {
                return;
            }
            sleep(OLD_LOANS_RETRY).await;
        }
    }

    /// Returns the shards that are dealt with.
    async fn end_old_loans_at(&self, leader: NodeId) -> Option<Vec<ShardId>> {
        let groups = self.shards.groups();
        let sender = Some(groups.introduce(leader));
        let mut client = self.peers.client(leader)?;
        let listed = match client.list_loans(ListLoansRequest { sender }).await {
            Ok(listed) => listed.into_inner(),
            // An older program cannot tell. Its loans end by themselves.
            Err(status) if status.code() == Code::Unimplemented => {
                let led = groups.all().filter(|it| it.route().leader == Some(leader));
                return Some(led.map(|it| it.shard()).collect());
            }
            Err(_) => return None,
        };
        let extensions = Vec::from_iter(listed.loans.iter().filter_map(|it| self.successor_of(it)));
        for extensions in extensions.chunks(BRANCH_TARGETS_MAX) {
            self.send_extensions(leader, extensions).await?;
        }
        Some(listed.shards.into_iter().map(ShardId).collect())
    }

    /// The only extension of a branch that follows this loan and wants nothing; `None` if a branch task may have the loan.
    ///
    /// A branch task that starts later has at least this start, since the loan's own extension is in the log. So this
    /// extension does not stop it, and is stale if a branch task with the same start has extended its loan.
    fn successor_of(&self, loan: &ListedLoan) -> Option<Checked> {
        let target = TargetName::new(&loan.target).ok()?;
        if self.tasks().contains_key(&target) {
            return None;
        }
        let renew = Renew {
            target,
            branch: BranchId {
                node: self.node().0,
                start: loan.start.checked_add(1)?,
            },
            region: RegionName::new(&loan.region).ok()?,
            number: 1,
            answered: 0,
            policy_version: 0,
            call: Amounts::default(),
            holds: Amounts::default(),
            used: Vec::new(),
            used_by_age: Vec::new(),
            alone: false,
        };
        Some(Operation::from(renew).into())
    }

    /// Sends extensions of loans to the leader; `None` unless it has answered each. The next list lacks a target that
    /// was deleted meanwhile.
    async fn send_extensions(&self, leader: NodeId, extensions: &[Checked]) -> Option<()> {
        let mut link = self.peers.link(leader)?;
        for (sequence, extension) in (1..).zip(extensions) {
            let request = Some(Request::Operation(extension.write().ok()?));
            let request = LinkRequest { sequence, request };
            link.requests.try_send(request).ok()?;
        }
        for _ in extensions {
            let response = link.responses.next().await?.ok()?.response;
            matches!(response, Some(Response::Renew(_))).then_some(())?;
        }
        Some(())
    }
}
