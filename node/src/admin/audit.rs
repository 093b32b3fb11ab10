//! Reads the audit trail, and records the operations that take effect outside the catalog, in a shard or on a node.
//!
//! Those cannot be atomic with a record in the catalog's group, so each gets two: the intent before anything happens, then
//! the outcome. If the node dies in between, the intent stands alone. Changes of the catalog bring their own record.

use super::{Admin, Authorized};
use crate::error::{catalog_error, internal};
use crate::limits::{AUDIT_INTENT_WITHIN, AUDIT_OUTCOME_WAIT, AUDIT_PAGE_RECORDS_MAX};
use std::num::{NonZeroU32, NonZeroU64};
use tokio::time::timeout;
use tracing::Instrument;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1 as wire;
use weir_raft::Groups;
use weir_raft::catalog::{Audit, CatalogError};

/// The released name of this module in log filters.
const LOG: &str = "weir_node::audit";

impl Admin {
    /// One page of the trail, newest first: the records with numbers below `before`, or else the newest. A page has at most
    /// `page_size` and at most [`AUDIT_PAGE_RECORDS_MAX`] records, and is empty only if there are no more.
    ///
    /// # Errors
    /// The cluster has no catalog, or that has no quorum.
    pub(crate) async fn read_audit(
        &self,
        _: Authorized,
        request: wire::ReadAuditRequest,
    ) -> Result<wire::ReadAuditResponse, WireError> {
        let before = NonZeroU64::new(request.before).map_or(u64::MAX, NonZeroU64::get);
        let wanted =
            NonZeroU32::new(request.page_size).map_or(usize::MAX, |size| size.get() as usize);
        let most = wanted.min(AUDIT_PAGE_RECORDS_MAX);
        let page = self.groups().catalog().trail(before, most).await;
        let page = page.map_err(catalog_error)?.into_iter();
        let records = page.map(|record| wire::AuditRecord {
            number: record.number,
            node_id: record.node.0,
            at_unix_us: record.at_us,
            who: record.audit.who,
            what: record.audit.what,
            before: record.audit.before,
            after: record.audit.after,
        });
        let records = records.collect();
        Ok(wire::ReadAuditResponse { records })
    }
}

/// Records `intent`, runs `operation`, and records its result, with what `describe` says of a success. An operation that
/// has begun is finished and recorded even if the caller leaves. A cluster without a catalog has no trail, and just runs it.
///
/// # Errors
/// Those of the operation, or `NO_QUORUM` if it was not run because the intent could not be recorded.
pub(super) async fn audited<T: Send + 'static>(
    groups: &Groups,
    intent: Audit,
    operation: impl Future<Output = Result<T, WireError>> + Send + 'static,
    describe: fn(&T) -> String,
) -> Result<T, WireError> {
    let (who, what) = (intent.who.clone(), intent.what.clone());
    begin(groups, intent).await?;
    let groups = groups.clone();
    let finish = async move {
        let result = operation.await;
        let (outcome, after) = match &result {
            Ok(answer) => ("done", describe(answer)),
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

/// Records an intent.
///
/// # Errors
/// `NO_QUORUM` if that is not confirmed in time. The operation must then not be run.
pub(super) async fn begin(groups: &Groups, intent: Audit) -> Result<(), WireError> {
    let begin = Audit {
        what: format!("begin {}", intent.what),
        ..intent
    };
    let Ok(Ok(())) = timeout(AUDIT_INTENT_WITHIN, write(groups, begin)).await else {
        let message = "the nodes that keep the audit trail have no quorum; nothing happened. Start those that \
                       `weir ctl status` shows as down";
        return Err(WireError::new(Reason::NoQuorum, message));
    };
    Ok(())
}

/// Describes a success that tells nothing beyond its intent.
pub(super) fn as_intended<T>(_: &T) -> String {
    String::new()
}

/// Records what happens whether or not it can be recorded, and waits only briefly. What the trail does not take is logged.
pub(super) async fn record(groups: &Groups, audit: Audit) {
    let groups = groups.clone();
    let recorded = tokio::spawn(async move { record_or_log(&groups, audit).await });
    drop(timeout(AUDIT_OUTCOME_WAIT, recorded).await);
}

/// Stores a record, or else logs it.
pub(super) async fn record_or_log(groups: &Groups, audit: Audit) {
    if let Err(error) = write(groups, audit.clone()).await {
        tracing::warn!(target: LOG, ?audit, %error, "a record may be missing from the audit trail");
    }
}

/// Stores a record, unless the cluster has no catalog and therefore no trail.
pub(super) async fn write(groups: &Groups, audit: Audit) -> Result<(), CatalogError> {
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
            ended = audited::<()>(&first, intent.clone(), endless, as_intended) => panic!("{ended:?}"),
            Ok(()) = begun => cluster.kill(NodeId(1)).await.unwrap(),
        }
        let trail = second.catalog().trail(u64::MAX, 10).await.unwrap();
        let own = trail.iter().filter(|it| it.audit.what.ends_with(" it"));
        let own = Vec::from_iter(own.map(|it| [&it.audit.what, &it.audit.before, &it.audit.after]));
        assert_eq!(own, [["begin it", "old", "new"]]);

        cluster.kill(NodeId(3)).await.unwrap();
        let refused = audited(&second, intent, async { Ok(()) }, as_intended).await;
        assert_eq!(refused.unwrap_err().reason, Reason::NoQuorum);
    }
}
