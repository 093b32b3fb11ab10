//! The frontend for sessions: one gRPC stream that carries many operations, see `session.proto`.
//!
//! Each session is one task (`run.rs`). After the client's hello, it decodes incoming frames (`codec.rs`) and submits them
//! to its [`Pipeline`](crate::request::Pipeline). Answers and wakes collect in the `outbox` while the previous frame is
//! being written, so frames grow with the load and need no timer. The session stops reading while its pipeline is full, and
//! for a moment after many refusals for overload (`read_throttle.rs`). It ends when its client leaves, loses its access or
//! does not read, and says goodbye when it is idle or the node stops. Its hello tells the client how long to wait before it moves
//! to another node (`places.rs`).

mod codec;
mod outbox;
mod places;
mod read_throttle;
mod run;

use self::outbox::Outgoing;
use self::places::{Places, SessionPlace};
use self::read_throttle::ReadThrottle;
use self::run::Session;
use crate::access::{Access, Caller, Shares};
use crate::frontend::client_port::AcceptRate;
use crate::frontend::metadata::region_of;
use crate::limits::SESSIONS_MAX;
use crate::request::Handler;
use crate::shards::Shards;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::traceparent::TraceParent;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use weir_net::listen::ConnectionHandle;
use weir_proto::error::{Reason, WireError};
use weir_proto::frame::Encoded;
use weir_proto::frame::service::session_service_server::SessionService;
use weir_proto::v1 as wire;
use weir_raft::Groups;

/// The name by which log filters know this module.
const LOG: &str = "weir_node::service::session";

/// Serves `SessionService`.
pub(crate) struct Sessions {
    context: Arc<Context>,
    places: Arc<Places>,
    shares: Shares,
}

/// State shared by all sessions of a node.
struct Context {
    handler: Arc<Handler>,
    access: Access,
    groups: Groups,
    metrics: Metrics,
    read_throttle: ReadThrottle,
    /// Cancelled when the node is stopping and has answered all accepted operations.
    closing: CancellationToken,
}

impl Sessions {
    /// Sessions end gracefully once `closing` is cancelled. Their clients are told to move at the pace of `accepts`.
    pub(crate) fn new(
        handler: Arc<Handler>,
        shards: &Shards,
        metrics: Metrics,
        closing: CancellationToken,
        accepts: AcceptRate,
    ) -> Sessions {
        Sessions {
            context: Arc::new(Context {
                handler,
                access: shards.access().clone(),
                groups: shards.groups().clone(),
                metrics,
                read_throttle: ReadThrottle::default(),
                closing,
            }),
            places: Arc::new(Places::new(accepts)),
            shares: Shares::new("sessions", SESSIONS_MAX),
        }
    }

    /// Counts a session on its connection and on this node until the permits are dropped. The error says where there are
    /// too many.
    fn permits(
        &self,
        connection: Option<&ConnectionHandle>,
    ) -> Result<(Option<OwnedSemaphorePermit>, SessionPlace), &'static str> {
        let on_connection = connection.map(|connection| {
            let permit = connection.session();
            permit
                .ok_or("too many sessions on this connection; one can carry all calls of a client")
        });
        Ok((
            on_connection.transpose()?,
            self.places.take().ok_or("too many sessions on this node")?,
        ))
    }
}

#[tonic::async_trait]
impl SessionService for Sessions {
    type SessionStream = Outgoing;

    async fn session(
        &self,
        request: Request<Streaming<Encoded<wire::SessionRequest>>>,
    ) -> Result<Response<Outgoing>, Status> {
        let caller = Caller::of(&request)?;
        let region = region_of(request.metadata())?;
        let parent = TraceParent::of(request.metadata());
        let connection = request.extensions().get::<ConnectionHandle>().cloned();
        let share = self.shares.take(caller.holder(), 1);
        let share = share.inspect_err(|error| self.context.handler.count_refusal(error))?;
        let (permit, place) = self.permits(connection.as_ref()).map_err(|message| {
            self.context.metrics.refused(Reason::Overloaded.as_str());
            WireError::new(Reason::Overloaded, message)
        })?;
        let (outbox, outgoing) = outbox::outbox();
        let session = Session::new(
            self.context.clone(),
            caller,
            region,
            outbox.clone(),
            parent,
            connection.clone(),
        );
        tokio::spawn(async move {
            session.run(request.into_inner(), &place).await;
            // The last frames count towards the limits of sessions until they are read.
            if !outbox.drained().await {
                tracing::warn!(
                    target: LOG,
                    "closed a connection because its client does not read the end of a session"
                );
                connection.inspect(ConnectionHandle::cut);
            }
            drop((permit, place, share));
        });
        Ok(Response::new(outgoing))
    }
}
