//! `AuditService`: the audit trail.

use super::AdminService;
use crate::access::Caller;
use std::num::NonZero;
use tonic::{Request, Response, Status};
use weir_proto::v1 as wire;
use weir_proto::v1::audit_service_server::AuditService;

/// The methods with large responses.
pub(super) const LARGE: &[&str] = &["ReadAudit"];

#[tonic::async_trait]
impl AuditService for AdminService {
    async fn read_audit(
        &self,
        request: Request<wire::ReadAuditRequest>,
    ) -> Result<Response<wire::ReadAuditResponse>, Status> {
        let (caller, asked) = (Caller::of(&request)?, request.into_inner());
        let (before, size) = (NonZero::new(asked.before), NonZero::new(asked.page_size));
        let records = self.0.read_audit(&caller, before, size).await?;
        Ok(Response::new(wire::ReadAuditResponse { records }))
    }
}
