//! The API for the audit trail.

use crate::limits::AUDIT_PAGE_RECORDS_MAX;
use crate::request::error::catalog_error;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::audit_service_server::AuditService;
use weir_raft::Groups;

/// Serves `AuditService`.
pub(crate) struct AuditApi(pub(crate) Groups);

impl AuditApi {
    /// Methods with large responses.
    pub(crate) const LARGE: &'static [&'static str] = &["ReadAudit"];
}

#[tonic::async_trait]
impl AuditService for AuditApi {
    async fn read_audit(
        &self,
        request: Request<wire::ReadAuditRequest>,
    ) -> Result<Response<wire::ReadAuditResponse>, Status> {
        let wire::ReadAuditRequest { before, page_size } = request.into_inner();
        let before = if before == 0 { u64::MAX } else { before };
        let most = match page_size as usize {
            size @ 1..=AUDIT_PAGE_RECORDS_MAX => size,
            _ => AUDIT_PAGE_RECORDS_MAX,
        };
        let page = self.0.catalog().trail(before, most).await;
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
        Ok(Response::new(wire::ReadAuditResponse { records }))
    }
}
