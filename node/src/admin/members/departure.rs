//! Hands over what a leaving node has besides its replicas: the calls and loans of its branches, and its history of use.
//!
//! It does so last, when its replicas have moved away, and the cluster removes it only afterwards. Once removed, it
//! could reach no other node.

use crate::region::branch::Branches;
use futures::FutureExt;
use futures::future::join3;
use std::sync::Arc;
use weir_history::History;
use weir_raft::Groups;
use weir_raft::catalog::Catalog;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::departure";

/// Attends to the node's duties for as long as it runs: to those that an earlier process has left, and to their hand-over. It also
/// notes the spend that other members could not hand over.
pub(crate) fn keep(
    groups: &Groups,
    branches: &Arc<Branches>,
    history: &History,
) -> impl Future<Output = ()> + use<> {
    let departure = follow(groups.clone(), branches.clone(), history.clone());
    let removals = history.clone().follow_removals(groups.clone());
    join3(
        branches.clone().keep_ending_old_loans(),
        departure,
        removals,
    )
    .map(drop)
}

async fn follow(groups: Groups, branches: Arc<Branches>, history: History) {
    let (node, mut catalog) = (groups.identity().node, groups.catalog().watch());
    let departs = |it: &Option<Arc<Catalog>>| {
        it.as_ref()
            .is_some_and(|it| it.is_departing(node) || !it.members.contains_key(&node))
    };
    loop {
        groups.set_duties(true);
        if catalog.wait_for(departs).await.is_err() {
            return;
        }
        tracing::info!(target: LOG, "leaving: handing over calls, loans and the usage history");
        let hand_over = async {
            if !branches.leave().await {
                tracing::warn!(
                    target: LOG,
                    "not every loan was given back in time; `weir ctl target` shows when they end"
                );
            }
            // In a task, so that no rows are dropped between two nodes if the removal is taken back.
            let (history, cluster) = (history.clone(), groups.clone());
            let moved = tokio::spawn(async move { history.hand_over(&cluster).await });
            if let Ok(Err(error)) = moved.await {
                tracing::warn!(target: LOG, %error, "usage history is lost with this node");
            }
            groups.set_duties(false);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = catalog.wait_for(|it| !departs(it)).map(drop) => branches.stay(),
            () = hand_over => {}
        }
    }
}
