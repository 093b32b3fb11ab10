//! The unary services, made of the table in `proto/src/operators.rs`.

use super::AdminService;
use super::encoded::{Encoded, Encoder};
use super::large_responses::{LargeResponses, Size};
use crate::access::Method;
use crate::admin::Admin;
use crate::error::internal;
use crate::limits::{
    ANSWER_BYTES_MAX, CLIENT_MESSAGE_BYTES_MAX, GATEWAY_REPORT_BYTES_MAX, POLICY_MESSAGE_BYTES_MAX,
};
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use weir_proto::error::WireError;
use weir_proto::v1 as wire;

// The most bytes that a service `takes` in a request ...
const SMALL: usize = CLIENT_MESSAGE_BYTES_MAX;
const POLICY: usize = POLICY_MESSAGE_BYTES_MAX;
const REPORT: usize = GATEWAY_REPORT_BYTES_MAX + SMALL;
// ... and `gives` in a response.
const BOUNDED: usize = ANSWER_BYTES_MAX;
const UNBOUNDED: usize = usize::MAX;

macro_rules! services {
    ($(service $service:ident in $module:ident::$server:ident, takes $takes:ident, gives $gives:ident {$(
        rpc $method:ident($request:ident) -> $response:ident by $function:ident, needs $need:ident, size $size:ident $(, client $client:tt)?;
        $(http $verb:ident $path:literal $way:ident $answer:ident $required:tt;)*
    )+})+ $(stream $stream_service:ident $stream:ident, needs $stream_need:ident;)*) => {
        $(#[tonic::async_trait]
        impl wire::$module::$service for AdminService {
            $(async fn $function(
                &self,
                request: Request<wire::$request>,
            ) -> Result<Response<wire::$response>, Status> {
                let authorized = self.authorize(&request, Method::$method)?;
                Ok(Response::new(self.0.$function(authorized, request.into_inner()).await?))
            })+
        })+

        /// Adds the services to those of the client port. Each has a budget of its own for large responses.
        pub(super) fn add_to(routes: Routes, admin: &Admin) -> Routes {
            routes $(.add_service(LargeResponses::new(
                wire::$module::$server::new(AdminService(admin.clone()))
                    .max_decoding_message_size($takes)
                    .max_encoding_message_size($gives),
                response_size,
            )))+
        }

        /// How large a method's response may be.
        pub(super) fn response_size(method: Method) -> Size {
            match method {
                $($(Method::$method => Size::$size,)+)+
                $(Method::$stream => Size::Small,)*
            }
        }

        /// Passes an encoded request to its method.
        pub(super) async fn dispatch(
            service: &AdminService,
            method: Method,
            call: Encoded<'_>,
        ) -> Result<Encoder, WireError> {
            match method {
                $($(Method::$method => call.to(|it| wire::$module::$service::$function(service, it)).await,)+)+
                $(Method::$stream => Err(internal("a stream has no single response")),)*
            }
        }
    };
}

weir_proto::operator_methods!(services);
