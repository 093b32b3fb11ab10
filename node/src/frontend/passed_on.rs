//! The frontend for the releases of prepaid calls that other nodes pass on, on the peer port: see `delegate.proto`.

use crate::delegate::Delegate;
use crate::limits::FORWARD_MESSAGE_BYTES_MAX;
use crate::region::link::message::write_answer;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use weir_proto::peer::v1::delegate_service_server::{DelegateService, DelegateServiceServer};
use weir_proto::peer::v1::{SettleCallRequest, SettleCallResponse};
use weir_raft::Groups;

/// Serves `DelegateService`.
pub(crate) struct PassedOn {
    delegate: Arc<Delegate>,
    groups: Groups,
}

/// The service for the peer port.
pub(crate) fn service(
    delegate: &Arc<Delegate>,
    groups: &Groups,
) -> DelegateServiceServer<PassedOn> {
    let (delegate, groups) = (delegate.clone(), groups.clone());
    DelegateServiceServer::new(PassedOn { delegate, groups })
        .max_decoding_message_size(FORWARD_MESSAGE_BYTES_MAX)
}

#[tonic::async_trait]
impl DelegateService for PassedOn {
    async fn settle_call(
        &self,
        request: Request<SettleCallRequest>,
    ) -> Result<Response<SettleCallResponse>, Status> {
        let (_, extensions, mut request) = request.into_parts();
        let sender = request.sender.take().unwrap_or_default();
        self.groups.check_peer(&extensions, &sender)?;
        let answer = Some(write_answer(self.delegate.settle_passed_on(request).await));
        Ok(Response::new(SettleCallResponse { answer }))
    }
}
