//! Records administrative operations that take effect outside the catalog, in a shard or on a node.
//!
//! They cannot be atomic with a record in group 0, so each gets two: the intent before anything happens, then the outcome.
//! If the node dies in between, the intent stands alone. Changes of the catalog bring their own record.

pub(crate) mod targets;

use crate::limits::{AUDIT_INTENT_WITHIN, AUDIT_OUTCOME_WAIT};
use crate::request::error::internal;
use tokio::time::timeout;
use tracing::Instrument;
use weir_proto::error::{Reason, WireError};
use weir_raft::Groups;
use weir_raft::catalog::{Audit, CatalogError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::audit";

/// The answer to an operation.
pub(crate) trait Described: Send + 'static {
    /// What it tells beyond the intent.
    fn describe(&self) -> String {
        String::new()
    }
}

impl Described for () {}

/// Records `intent`, runs `operation`, and records its result. An operation that has begun is
/// finished and recorded even if the caller leaves. A cluster without a catalog has no trail, and just runs it.
///
/// # Errors
/// Those of the operation, or `NO_QUORUM` if it was not run because the intent could not be recorded.
pub(crate) async fn audited<T: Described>(
    groups: &Groups,
    intent: Audit,
    operation: impl Future<Output = Result<T, WireError>> + Send + 'static,
) -> Result<T, WireError> {
    let (who, what) = (intent.who.clone(), intent.what.clone());
    let begin = Audit {
        what: format!("begin {what}"),
        ..intent
    };
    let Ok(Ok(())) = timeout(AUDIT_INTENT_WITHIN, write(groups, begin)).await else {
        let message = "the nodes that keep the audit trail have no quorum; nothing happened";
        return Err(WireError::new(Reason::NoQuorum, message));
    };
    let groups = groups.clone();
    let finish = async move {
        let result = operation.await;
        let (outcome, after) = match &result {
            Ok(answer) => ("done", answer.describe()),
            Err(error) if error.reason.may_have_happened() => ("unknown", error.to_string()),
            Err(error) => ("failed", error.to_string()),
        };
        let (what, before) = (format!("{outcome} {what}"), String::new());
        record(
            &groups,
            Audit {
                who,
                what,
                before,
                after,
            },
        )
        .await;
        result
    };
    let finished = tokio::spawn(finish.in_current_span()).await;
    finished.map_err(|error| internal(&error.to_string()))?
}

/// Records what happens whether or not it can be recorded, and waits only briefly. What the trail does not take is logged.
pub(crate) async fn record(groups: &Groups, audit: Audit) {
    let groups = groups.clone();
    let recorded = tokio::spawn(async move {
        if let Err(error) = write(&groups, audit.clone()).await {
            tracing::warn!(target: LOG, ?audit, %error, "a record may be missing from the audit trail");
        }
    });
    drop(timeout(AUDIT_OUTCOME_WAIT, recorded).await);
}

async fn write(groups: &Groups, audit: Audit) -> Result<(), CatalogError> {
    match groups.catalog().record(vec![audit]).await {
        Err(CatalogError::Absent) => Ok(()),
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::{Cluster, ClusterOptions};
    use std::time::Duration;
    use tokio::sync::oneshot;
    use weir_raft::NodeId;

    #[tokio::test]
    async fn nothing_begins_before_a_quorum_has_its_intent() {
        let mut cluster = Cluster::start(ClusterOptions::default()).await.unwrap();
        cluster.ready(Duration::from_secs(40)).await.unwrap();
        let [first, second] = [1, 2].map(|id| cluster.shards(NodeId(id)).unwrap().groups().clone());
        let intent = Audit::by_node(NodeId(1), "it".into(), "old".into(), "new".into());

        let (begin, begun) = oneshot::channel();
        let endless = async {
            begin.send(()).unwrap();
            std::future::pending().await
        };
        tokio::select! {
            ended = audited::<()>(&first, intent.clone(), endless) => panic!("{ended:?}"),
            Ok(()) = begun => cluster.kill(NodeId(1)).await.unwrap(),
        }
        let trail = second.catalog().trail(u64::MAX, 10).await.unwrap();
        let own = trail.iter().filter(|it| it.audit.what.ends_with(" it"));
        let own = Vec::from_iter(own.map(|it| [&it.audit.what, &it.audit.before, &it.audit.after]));
        assert_eq!(own, [["begin it", "old", "new"]]);

        cluster.kill(NodeId(3)).await.unwrap();
        let refused = audited(&second, intent, async { Ok(()) }).await;
        assert_eq!(refused.unwrap_err().reason, Reason::NoQuorum);
    }
}
