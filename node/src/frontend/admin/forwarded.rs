//! The operators' calls that other nodes forward, on the peer port: see `operator.proto`.

use super::encoded::{call, descriptor_of};
use crate::access::Method;
use crate::admin::Admin;
use crate::error::internal;
use crate::limits::{ANSWER_BYTES_MAX, CALL_DURATION_MAX, OPERATOR_MESSAGE_BYTES_MAX};
use crate::region::link::message::read_credential;
use crate::shards::Shards;
use bytes::Bytes;
use prost_reflect::{DynamicMessage, Value};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use weir_proto::error::{Reason, WireError};
use weir_proto::peer::v1::operator_service_server::{OperatorService, OperatorServiceServer};
use weir_proto::peer::v1::{OperateRequest, OperateResponse};

/// Serves `OperatorService`.
pub(crate) struct Forwarded {
    admin: Admin,
    shards: Shards,
}

/// The service for the peer port.
pub(crate) fn peer_service(admin: &Admin, shards: &Shards) -> OperatorServiceServer<Forwarded> {
    let (admin, shards) = (admin.clone(), shards.clone());
    OperatorServiceServer::new(Forwarded { admin, shards })
        .max_decoding_message_size(OPERATOR_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX)
}

#[tonic::async_trait]
impl OperatorService for Forwarded {
    async fn operate(
        &self,
        request: Request<OperateRequest>,
    ) -> Result<Response<OperateResponse>, Status> {
        let (_, extensions, mut request) = request.into_parts();
        let sender = request.sender.take().unwrap_or_default();
        self.shards.groups().check_peer(&extensions, &sender)?;
        let mut answer = OperateResponse::default();
        if !request.method.is_empty() {
            match self.serve(request).await {
                Ok(response) => answer.response = response,
                Err(error) => {
                    (answer.version, answer.error) = (error.version, Some(error.to_session()))
                }
            }
        }
        Ok(Response::new(answer))
    }
}

impl Forwarded {
    async fn serve(&self, request: OperateRequest) -> Result<Bytes, WireError> {
        let deadline =
            Instant::now() + Duration::from_micros(request.timeout_us).min(CALL_DURATION_MAX);
        let method = Method::named(&request.method).ok_or_else(|| self.too_old())?;
        let credential = read_credential(request.credential.unwrap_or_default())?;
        let caller = self.shards.access().authenticate_for(method, credential);
        let caller = caller.await?;
        let message =
            DynamicMessage::decode(descriptor_of(method)?.input(), request.request.clone());
        if has_unknown_field(&message.map_err(|error| internal(&error.to_string()))?) {
            return Err(self.too_old());
        }
        let patience = deadline.saturating_duration_since(Instant::now());
        call(&self.admin, &caller, method, request.request, patience).await
    }

    fn too_old(&self) -> WireError {
        let node = self.shards.identity().node;
        let message = format!(
            "node {node} has to serve this call and is too old to know all of it: upgrade it; nothing happened"
        );
        WireError::new(Reason::RulesTooOld, message)
    }
}

/// A newer node may send one. Decoding would drop it in silence, and a policy would be put without one of its keys.
fn has_unknown_field(message: &DynamicMessage) -> bool {
    let is_or_has = |value: &Value| {
        let items = value.as_list().into_iter().flatten();
        let entries = value.as_map().into_iter().flat_map(|it| it.values());
        let all = items.chain(entries).chain([value]);
        all.filter_map(Value::as_message).any(has_unknown_field)
    };
    message.unknown_fields().next().is_some() || message.fields().any(|(_, it)| is_or_has(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_of_a_newer_node_is_found_at_any_depth() {
        let put = descriptor_of(Method::PutTarget).unwrap().input();
        let has =
            |bytes: &[u8]| has_unknown_field(&DynamicMessage::decode(put.clone(), bytes).unwrap());
        // A policy with one limit, which has `cap`, or else a field 15.
        assert!(!has(&[0x12, 4, 0x0a, 2, 0x18, 1]));
        assert!(has(&[0x12, 4, 0x0a, 2, 0x78, 1]));
        assert!(has(&[0x78, 1]));
    }
}
