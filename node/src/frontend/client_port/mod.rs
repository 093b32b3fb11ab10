//! Serves the client port, which gRPC and the HTTP API share.
//!
//! The first bytes of a connection say whether it speaks HTTP/2 (`opening`), whatever a TLS handshake has agreed on. It then takes
//! a place among the connections of its protocol, and `http1` or `http2` serves it. Only HTTP/2 carries gRPC, and there each
//! request is sorted by itself, because a proxy sends both kinds over one connection.
//!
//! The first thread for clients `accepts` connections, at a limited rate.
//! A new connection goes to the thread that has the fewest, and stays there with its handshake, its requests and its sessions.
//!
//! This drives hyper without tonic's server, which would apply the timeout of a gRPC call to long polls, and keep the state of
//! HTTP/2 for each of them.

mod accepts;
mod grpc;
mod http1;
mod http2;
mod opening;

pub(crate) use self::accepts::AcceptRate;
pub(crate) use self::grpc::Grpc;

use self::opening::Opened;
use crate::frontend::http::{Api, Failure, Request};
use crate::limits::RETRY_HINT_MAX;
use futures::Stream;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::body::Body;
use tonic::transport::server::Connected;
use weir_net::listen::{Connection, ConnectionHandle, Incoming, Protocol, tell_no_room};
use weir_net::tls::{Accepted, present};
use weir_proto::error::{Reason, WireError};
use weir_raft::host::Spawner;

/// The released name of this module in log filters.
const LOG: &str = "weir_node::net::client_port";

type Response = http::Response<Body>;
type Io = weir_tls::Stream<Accepted>;
type Secured = Connection<Io>;

/// What the client port serves.
pub(crate) struct ClientPort {
    grpc: Grpc,
    api: Arc<Api>,
    /// Cancelled when no more connections are to be accepted, and open ones are to end after their requests.
    closing: CancellationToken,
}

/// One of the threads that serve the port.
struct ClientThread {
    spawner: Spawner,
    /// This thread's own copy of the port, since its connections lock the token whenever they are polled.
    port: Arc<ClientPort>,
    connections: TaskTracker,
}

impl ClientThread {
    fn serve(&self, io: Secured) {
        let connection = serve_connection(self.port.clone(), Box::new(io));
        self.spawner
            .spawn(self.connections.track_future(connection));
    }
}

/// What the requests of one connection have in common.
struct Origin {
    port: Arc<ClientPort>,
    connection: ConnectionHandle,
    accepted: Arc<OnceLock<Accepted>>,
}

impl ClientPort {
    pub(crate) fn new(grpc: Grpc, api: Arc<Api>, closing: &CancellationToken) -> ClientPort {
        let closing = closing.clone();
        ClientPort { grpc, api, closing }
    }

    /// Serves connections on `threads`, the first of which accepts them and measures their `rate`. The task ends when the port
    /// is closing and its last connection has ended.
    pub(crate) fn start(
        self,
        connections: Incoming<impl Stream<Item = io::Result<Io>> + Send + Unpin + 'static, Io>,
        threads: Vec<Spawner>,
        rate: AcceptRate,
    ) -> AbortOnDropHandle<()> {
        let first = threads.first().cloned().unwrap_or_default();
        AbortOnDropHandle::new(first.spawn(self.serve(connections, threads, rate)))
    }

    async fn serve(
        self,
        connections: Incoming<impl Stream<Item = io::Result<Io>> + Unpin, Io>,
        threads: Vec<Spawner>,
        rate: AcceptRate,
    ) {
        // The last is the last to get a connection.
        let refuser = threads.last().cloned().unwrap_or_default();
        let mut connections = connections.for_clients(no_room).refusing_on(refuser);
        let threads = Vec::from_iter(threads.into_iter().map(|spawner| {
            let closing = self.closing.child_token();
            let port = ClientPort::new(self.grpc.clone(), self.api.clone(), &closing);
            ClientThread {
                spawner,
                port: Arc::new(port),
                connections: TaskTracker::new(),
            }
        }));
        let accept = rate.pace(
            &mut connections,
            self.api.shards.overload().turns(),
            |connection| {
                let thread = threads.iter().min_by_key(|it| it.connections.len());
                match (connection, thread) {
                    (Ok(io), Some(thread)) => thread.serve(io),
                    (Ok(_), None) => tracing::error!(target: LOG, "no thread serves clients"),
                    (Err(error), _) => {
                        tracing::debug!(target: LOG, %error, "a new connection was lost")
                    }
                }
            },
        );
        self.closing.run_until_cancelled(accept).await;
        // While the socket is open, new callers would wait in its queue instead of trying another node.
        drop(connections);
        for thread in &threads {
            thread.connections.close();
            thread.connections.wait().await;
        }
    }
}

/// The answer for a caller of the HTTP API whose connection is refused at the limit.
pub fn no_room() -> crate::frontend::http::Response {
    let message = "this node has as many connections as it can; wait, or ask another node";
    let error = WireError::new(Reason::Overloaded, message);
    Failure::from(error.retry_after(RETRY_HINT_MAX)).into_response()
}

/// All but HTTP/1 is boxed, because each long poll has one of these futures.
async fn serve_connection(port: Arc<ClientPort>, io: Box<Secured>) {
    let (connection, accepted) = io.connect_info();
    let gate = port.api.shards.overload().turns().gate();
    let opened = port.closing.run_until_cancelled(Opened::read(io, gate));
    let Some(Ok(io)) = Box::pin(opened).await else {
        return;
    };
    let has_place = connection.take_place(io.protocol());
    let origin = Origin {
        port,
        connection,
        accepted,
    };
    match (io.protocol(), has_place) {
        (Protocol::Http1, _) => http1::serve(origin, io, has_place).await,
        (Protocol::Http2, true) => Box::pin(http2::serve(origin, io)).await,
        (Protocol::Http2, false) => Box::pin(tell_no_room(io, no_room)).await,
    }
}

impl Origin {
    /// Answers a request of the HTTP API.
    async fn serve_api(&self, mut request: Box<Request>) -> Response {
        let api = &self.port.api;
        if let Err(why) = present(&self.connection, &self.accepted, request.extensions_mut()) {
            let error = WireError::new(Reason::Unauthenticated, why.for_http());
            return Failure::from(error).respond(&api.metrics).map(Body::new);
        }
        api.clone().serve(request).await
    }
}
