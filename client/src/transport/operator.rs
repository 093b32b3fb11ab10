//! The unary requests of operators, which are sent as bytes.
//!
//! There are dozens of them. Only their encoding and decoding is generic, so that tonic's call and the retries are compiled once
//! for all, and not for each in every crate that sends it.

use super::rpc::{Rpc, Unary, too_old};
use crate::limits::ANSWER_BYTES_MAX;
use crate::{Channel, wire};
use bytes::Bytes;
use prost::Message;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response, Status};
use weir_proto::codec::{Codec, Encoded, unparsable};

/// The bytes of a message of any type.
pub(crate) type Opaque = Encoded<()>;

/// A request of the schema that knows its method and its answer type.
pub(crate) trait OperatorRpc: Message + Clone + 'static {
    /// The type of the answer.
    type Answer: Message + Default + 'static;

    const METHOD: Method;

    fn encoded(&self) -> EncodedRequest {
        EncodedRequest {
            method: Self::METHOD,
            bytes: self.encode_to_vec().into(),
        }
    }

    fn decode_answer(answer: &Opaque) -> Result<Self::Answer, Status> {
        Self::Answer::decode(answer.bytes()).map_err(unparsable)
    }
}

/// What differs between the requests, apart from their types.
#[derive(Clone, Copy)]
pub(crate) struct Method {
    pub(crate) path: &'static str,
    /// See [`Rpc::commits`].
    pub(crate) commits: bool,
    /// Turns a node's error into the one to report.
    pub(crate) explain: Option<fn(Status) -> Status>,
}

/// Any [`OperatorRpc`].
#[derive(Clone)]
pub(crate) struct EncodedRequest {
    pub(crate) method: Method,
    bytes: Bytes,
}

impl Rpc for EncodedRequest {
    type Answer = Opaque;

    fn commits(&self) -> bool {
        self.method.commits
    }

    async fn send(request: Request<Self>, channel: Channel) -> Unary<Opaque> {
        call(request, channel).await
    }
}

/// For single tries at a certain node.
impl<R: OperatorRpc> Rpc for R {
    type Answer = <R as OperatorRpc>::Answer;

    fn commits(&self) -> bool {
        R::METHOD.commits
    }

    async fn send(request: Request<Self>, channel: Channel) -> Unary<<R as OperatorRpc>::Answer> {
        let answer = call(request.map(|it| it.encoded()), channel).await?;
        let decoded = R::decode_answer(answer.get_ref())?;
        Ok(answer.map(|_| decoded))
    }
}

/// Does what a method of a generated client does.
fn call(request: Request<EncodedRequest>, channel: Channel) -> BoxFuture<Response<Opaque>, Status> {
    let Method { path, explain, .. } = request.get_ref().method;
    Box::pin(async move {
        let mut grpc =
            tonic::client::Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        let request = request.map(|it| Opaque::new(it.bytes));
        let (path, codec) = (PathAndQuery::from_static(path), Codec::default());
        let answer = grpc.unary(request, path, codec).await;
        answer.map_err(explain.unwrap_or(std::convert::identity))
    })
}

/// Implements [`OperatorRpc`] for the requests that have a `client` in the table of methods.
macro_rules! requests {
    ($(service $service:ident in $module:ident::$server:ident, takes $takes:ident, gives $gives:ident {$(
        rpc $method:ident($request:ident) -> $answer:ident by $function:ident, needs $need:ident, size $size:ident $(, client $client:tt)?;
        $(http $verb:ident $path:literal $way:ident $bytes:ident $required:tt;)*
    )+})+ $(stream $stream_service:ident $stream:ident, needs $stream_need:ident;)*) => {
        $($($(requests!($service.$method($request) -> $answer $client);)?)+)+
    };
    ($service:ident.$method:ident($request:ident) -> $answer:ident [commits $commits:literal $(, on error $explain:ident)?]) => {
        impl OperatorRpc for wire::$request {
            type Answer = wire::$answer;
            const METHOD: Method = Method {
                path: concat!("/weir.v1.", stringify!($service), "/", stringify!($method)),
                commits: $commits,
                explain: requests!(@optional $($explain)?),
            };
        }
    };
    (@optional) => { None };
    (@optional $explain:ident) => { Some($explain) };
}

weir_proto::operator_methods!(requests);
// The workers' probe is sent in the same way.
requests!(LivenessService.Liveness(LivenessRequest) -> LivenessResponse [commits false, on error too_old]);
