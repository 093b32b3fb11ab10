//! Assembles a node: groups, batchers, services, listeners.
//!
//! Everything that touches the outside world is injected ([`Parts`]), so that tests run the same code.

use crate::access::AccessLayer;
use crate::admin::Admin;
use crate::admin::members::departure;
use crate::delegate::Delegate;
use crate::frontend::client_port::{AcceptRate, ClientPort, Grpc};
use crate::frontend::envoy::Envoy;
use crate::frontend::forward::Forwards;
use crate::frontend::http::{Api, Operators};
use crate::frontend::peer::Links;
use crate::frontend::session::Sessions;
use crate::frontend::unary::Unary;
use crate::limits::{
    CLIENT_MESSAGE_BYTES_MAX, CLOSE_WITHIN, DRAIN_WITHIN, FORWARD_MESSAGE_BYTES_MAX,
    HAND_OVER_WITHIN, OTLP_CLOSE_WITHIN, STOP_WITHIN,
};
use crate::monitor::admin_port::{self, AdminConnections};
use crate::monitor::health::{Health, Readiness};
use crate::monitor::late_grants;
use crate::monitor::scrape::{ShardCollector, SpaceCollector};
use crate::notices::{Notices, Post};
use crate::region::branch::Branches;
use crate::region::home_region;
use crate::request::Handler;
use crate::shards::{LoadedProfiles, Recordings, Shards};
use crate::telemetry::metrics::{Metrics, SpanMetrics};
use crate::wakes::Wakes;
use std::future::Future;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;
use weir_config::Config;
use weir_history::History;
use weir_net::descriptors::peer_connections_max;
use weir_net::listen::{Connections, Incoming, TrackCallsLayer};
use weir_net::metrics::PortMetrics;
use weir_net::tls::{Port, PresentLayer, Transport};
use weir_proto::frame::service::session_service_server::SessionServiceServer;
use weir_proto::limits::FRAME_BYTES_MAX;
use weir_proto::peer::v1::branch_service_server::BranchServiceServer;
use weir_proto::peer::v1::forward_service_server::ForwardServiceServer;
use weir_proto::v1::admission_service_server::AdmissionServiceServer;
use weir_raft::{Failure, Groups, Host, Retention, StartError, peer_server};

/// The dependencies of a node.
pub struct Parts<C, P> {
    /// The node's configuration.
    pub config: Config,
    /// Incoming client connections.
    pub client: C,
    /// Maximum number of client connections.
    pub connections_max: usize,
    /// Incoming connections of other nodes.
    pub peer: P,
    /// Listener for metrics and probes; `None` disables them.
    pub admin: Option<TcpListener>,
    /// Disk, clocks, randomness, threads, and the way to other nodes.
    pub host: Host,
    /// How much log is kept. Only tests depart from the default.
    pub retention: Retention,
    /// Counts of exported spans, to be included in the node's metrics.
    pub spans: SpanMetrics,
}

/// Directory of the usage history within the data directory.
const HISTORY_DIR: &str = "history";

/// Why a node ended.
#[derive(Debug)]
pub enum Ended {
    /// The node was asked to stop, or was removed from its cluster.
    Stopped,
    /// The node failed and cannot continue.
    Failed(Failure),
}

/// A running node. Dropping it acts like a crash: connections are cut and leaderships are not handed over.
pub struct Server {
    shards: Shards,
    handler: Arc<Handler>,
    delegate: Arc<Delegate>,
    operators: Admin,
    health: Health,
    history: History,
    branches: Arc<Branches>,
    /// The listener for clients.
    client: AbortOnDropHandle<()>,
    /// The listeners for peers and for metrics and probes.
    _others: [AbortOnDropHandle<()>; 2],
    _background: [AbortOnDropHandle<()>; 9],
    _space: AbortOnDropHandle<()>,
    _duties: AbortOnDropHandle<()>,
    _notices: AbortOnDropHandle<()>,
    /// Notes for the history when this node leads.
    _leading: AbortOnDropHandle<()>,
    /// Cancelled to close the client port: clients are asked to disconnect, and no new ones are accepted.
    closing: CancellationToken,
    /// Cancelled to close the peer port, as `closing` does the client port.
    closing_peer: CancellationToken,
    _cut_when_dropped: DropGuard,
}

impl Server {
    /// Opens the data directory and starts serving. Leaders are elected later.
    pub async fn start<C: Connections, P: Connections>(
        mut parts: Parts<C, P>,
    ) -> Result<Server, StartError> {
        let transport = Transport::start(&parts.config, &mut parts.host)?;
        Server::start_with(parts, &transport, None).await
    }

    /// Like [`Server::start`], but notices go unsigned to `post` instead of the configuration's webhook. For simulations.
    pub async fn start_posting<C: Connections, P: Connections>(
        mut parts: Parts<C, P>,
        post: Arc<dyn Post>,
    ) -> Result<Server, StartError> {
        let transport = Transport::start(&parts.config, &mut parts.host)?;
        Server::start_with(parts, &transport, Some(post)).await
    }

    /// Like [`Server::start`], with the transport that was started for the parts' host, and perhaps a `post` for notices.
    pub(crate) async fn start_with<C: Connections, P: Connections>(
        parts: Parts<C, P>,
        transport: &Transport,
        post: Option<Arc<dyn Post>>,
    ) -> Result<Server, StartError> {
        let profiles = LoadedProfiles::load(&parts.config, &parts.host).await?;
        let notices = Notices::open(&parts.config, &parts.host, post).await?;
        let mut replication = parts.config.raft();
        replication.retention = parts.retention;
        let groups = Groups::start(replication, parts.host.clone()).await?;
        parts.config.threads.warn_of_idle(groups.identity().shards);
        let metrics = Metrics::new(parts.spans).with_threads(parts.host.threads.plan());
        let dir = parts.config.data_dir.join(HISTORY_DIR);
        let history = History::start(dir, parts.config.history, &parts.host, metrics.history());
        let (counts, calls) = (history.recorder(), Recordings::new(parts.config.replay));
        let shards = Shards::start(groups.clone(), &metrics, &counts, calls, profiles);
        add_collectors(&metrics, transport, &shards, &notices);
        let (reporter, health_service) = tonic_health::server::health_reporter();
        let (health, wakes) = (Health::new(reporter).await, Wakes::default());

        let [cut, closing, closing_peer] = [(); 3].map(|()| CancellationToken::new());
        let branches = Branches::new(&shards, &parts.host, &metrics, &history, &cut);
        let handler = Arc::new(Handler::new(&shards, &metrics, &wakes, &branches, &cut));
        let operators = Admin::new(&shards, &history, &branches).with_notices(&notices);
        let operators = operators.with_certificates(transport.certificates());
        let delegate = Delegate::start(&handler, &shards, &parts.config, &metrics, &cut);
        let api = Arc::new(Api {
            delegate: delegate.clone(),
            handler: handler.clone(),
            operators: Operators::new(&operators, branches.peers()),
            shards: shards.clone(),
            config: parts.config.http.clone(),
            metrics: metrics.clone(),
        });
        let accepts = AcceptRate::default();
        let routes = client_routes(health_service, &api, &closing, &operators, &accepts);
        let counters = metrics.port_metrics("client");
        let client = transport.secure(Port::Client, parts.client);
        let client = Incoming::new(client, parts.connections_max, counters, cut.clone());
        let access = AccessLayer::new(shards.access(), &metrics);
        let grpc = Grpc::new(routes, CLIENT_SERVICES, &access);
        let port = ClientPort::new(grpc, api, &closing);
        let client = port.start(client, parts.host.threads.of_clients(), accepts);
        let counters = metrics.port_metrics("peer");
        let peer = transport.secure(Port::Peer, parts.peer);
        let peers_max = peer_connections_max(parts.connections_max);
        let peer = Incoming::new(peer, peers_max, counters, cut.clone());
        let routes = peer_routes(&shards, handler.clone(), &history, &operators);
        let routes = routes.add_service(crate::frontend::passed_on::service(&delegate, &groups));
        let peer = spawn(serve_peers(routes, peer, closing_peer.clone()));
        let counters = metrics.port_metrics("admin");
        let router = admin_port::router(metrics, health.readiness(), &groups);
        let admin = spawn(serve_admin(parts.admin, router, counters, cut.clone()));
        Ok(Server {
            _background: background_tasks(&shards, &health, &wakes, &parts.config),
            _leading: spawn(history.clone().follow_leaders(groups.clone())),
            _notices: spawn(notices.deliver(shards.clone())),
            _duties: spawn(departure::keep(&groups, &branches, &history)),
            shards,
            handler,
            delegate,
            operators,
            health,
            history,
            branches,
            client,
            _others: [peer, admin],
            _space: spawn(groups.watch_space(parts.config.data_dir)),
            closing,
            closing_peer,
            _cut_when_dropped: cut.drop_guard(),
        })
    }

    /// The shards of this node.
    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Serves workers' requests on this node, for a frontend of one's own.
    pub fn handler(&self) -> &Arc<Handler> {
        &self.handler
    }

    /// What `/readyz` answers.
    pub(crate) fn readiness(&self) -> watch::Receiver<Readiness> {
        self.health.readiness()
    }

    /// Serves until `shutdown` resolves or the node is removed, then stops gracefully. Returns early if the node fails.
    pub async fn run(self, shutdown: impl Future<Output = ()>) -> Ended {
        let failure = tokio::select! {
            biased;
            failure = self.shards.groups().failed() => Some(failure),
            () = shutdown => None,
            () = self.shards.groups().removed() => None,
        };
        match failure {
            Some(failure) => {
                tracing::error!(%failure, "node failed, exiting immediately");
                Ended::Failed(failure)
            }
            None => {
                self.stop().await;
                Ended::Stopped
            }
        }
    }

    /// Stops gracefully: hands over leaderships and answers accepted operations. Takes at most [`STOP_WITHIN`] minus
    /// [`OTLP_CLOSE_WITHIN`], which the process needs afterwards to export spans.
    async fn stop(mut self) {
        tracing::info!("stopping: handing over leaderships and answering accepted operations");
        let steps = async {
            self.health.stopping().await;
            self.delegate.stop();
            let groups = self.shards.groups();
            // The leader goes on counting what the branch does not hand in.
            let handed_in = timeout(HAND_OVER_WITHIN, self.branches.close());
            let audited = timeout(HAND_OVER_WITHIN, self.operators.close());
            let returned = || self.delegate.prepaid_returned();
            let prepaid = timeout(HAND_OVER_WITHIN, returned());
            let _ = tokio::join!(
                groups.hand_over(HAND_OVER_WITHIN),
                handed_in,
                audited,
                prepaid
            );
            // A branch whose leader has just moved needs longer.
            let handed_in = timeout(DRAIN_WITHIN, self.branches.close());
            let drained = timeout(DRAIN_WITHIN, self.shards.drain());
            let prepaid = timeout(DRAIN_WITHIN, returned());
            let (drained, handed_in, prepaid) = tokio::join!(drained, handed_in, prepaid);
            if prepaid.is_err() {
                tracing::warn!("not every prepaid grant was given back in time; it stays charged");
            }
            if handed_in.is_err() {
                tracing::warn!("not every loan was given back in time; the next start does that");
            }
            if drained.is_err() {
                tracing::warn!(
                    "some accepted operations were not decided in time; their callers got an error"
                );
            }
            self.history.close().await;
            // Clients get a GOAWAY, and sessions a final message. Connections still open after this are cut.
            self.closing.cancel();
            let _ = timeout(CLOSE_WITHIN, &mut self.client).await;
            // No release can come any more.
            self.delegate.save_reports().await;
            self.closing_peer.cancel();
            groups.shutdown().await;
        };
        if timeout(STOP_WITHIN - OTLP_CLOSE_WITHIN, steps)
            .await
            .is_err()
        {
            tracing::warn!("graceful stop timed out");
        } else {
            tracing::info!("stopped");
        }
    }
}

/// Adds the metrics that are computed at each scrape.
fn add_collectors(metrics: &Metrics, transport: &Transport, shards: &Shards, notices: &Notices) {
    if let Some(tls) = transport.collector() {
        metrics.collect(tls);
    }
    metrics.collect(Box::new(ShardCollector(shards.clone())));
    metrics.collect(Box::new(SpaceCollector(shards.groups().space().clone())));
    metrics.collect(notices.collector());
}

/// The tasks that await a rescue, track health, wake waiting calls, choose home regions, free old recordings and warn of
/// late grants.
fn background_tasks(
    shards: &Shards,
    health: &Health,
    wakes: &Wakes,
    config: &Config,
) -> [AbortOnDropHandle<()>; 9] {
    [
        spawn(
            shards
                .access()
                .clone()
                .await_rescues(config.data_dir.clone()),
        ),
        spawn(health.clone().follow(shards.clone())),
        spawn(wakes.clone().follow(shards.clone())),
        spawn(wakes.clone().report_unreachable(shards.clone())),
        spawn(wakes.clone().watch(shards.clone())),
        spawn(wakes.clone().forget_old()),
        spawn(home_region::keep(
            shards.groups().clone(),
            shards.demand().clone(),
        )),
        spawn(shards.recordings().clone().expire(shards.groups().clone())),
        spawn(late_grants::watch(shards.clone())),
    ]
}

/// Path prefixes of the services on the client port.
const CLIENT_SERVICES: &[&str] = &["/weir.v1.", "/grpc."];
/// Path prefixes of the services on the peer port.
const PEER_SERVICES: &[&str] = &["/weir.peer."];

async fn serve_peers<C: Connections>(
    routes: Routes,
    connections: Incoming<C, C::Io>,
    closing: CancellationToken,
) {
    let served = peer_server()
        .layer(PresentLayer)
        .layer(TrackCallsLayer { own: PEER_SERVICES })
        .add_routes(routes)
        .serve_with_incoming_shutdown(connections, closing.cancelled_owned())
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "a listener failed");
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    // Boxed, so that tokio's task is compiled once for all of them.
    AbortOnDropHandle::new(tokio::spawn(futures::FutureExt::boxed(task)))
}

async fn serve_admin(
    listener: Option<TcpListener>,
    router: axum::Router,
    port_metrics: PortMetrics,
    cut: CancellationToken,
) {
    let Some(listener) = listener else { return };
    let served =
        async { axum::serve(AdminConnections::new(listener, port_metrics, cut)?, router).await };
    if let Err(error) = served.await {
        tracing::error!(%error, "the listener for metrics and probes failed");
    }
}

/// All services on the peer port.
fn peer_routes(shards: &Shards, handler: Arc<Handler>, history: &History, admin: &Admin) -> Routes {
    let (groups, shards) = (shards.groups(), shards.clone());
    let raft = groups.peer_service();
    let forwards = Forwards {
        handler: handler.clone(),
        groups: groups.clone(),
    };
    raft.add_service(history.peer_service(groups.clone()))
        .add_service(crate::frontend::admin::peer_service(admin, &shards))
        .add_service(
            ForwardServiceServer::new(forwards)
                .max_decoding_message_size(FORWARD_MESSAGE_BYTES_MAX),
        )
        .add_service(
            BranchServiceServer::new(Links { handler, shards })
                .max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX),
        )
}

/// All services on the client port. Those that decide calls share the handler and the metrics of the `api`; sessions end when
/// the port is `closing`.
fn client_routes(
    health: HealthServer<impl tonic_health::pb::health_server::Health>,
    api: &Arc<Api>,
    closing: &CancellationToken,
    admin: &Admin,
    accepts: &AcceptRate,
) -> Routes {
    let (shards, metrics, handler) = (&api.shards, &api.metrics, api.handler.clone());
    let sessions = Sessions::new(
        handler.clone(),
        shards,
        metrics.clone(),
        closing.clone(),
        accepts.clone(),
    );
    let admission = AdmissionServiceServer::new(Unary(handler))
        .max_decoding_message_size(CLIENT_MESSAGE_BYTES_MAX);
    let sessions = SessionServiceServer::new(sessions).max_decoding_message_size(FRAME_BYTES_MAX);
    let routes = Routes::new(health)
        .add_service(admission)
        .add_service(sessions)
        .add_service(Envoy(api.clone()));
    crate::frontend::admin::add_to(routes, admin)
}
