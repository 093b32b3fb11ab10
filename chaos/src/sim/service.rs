//! What the callers of one service share: randomness, connections to the nodes, and a record.

use super::{Connections, connector};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Endpoint;
use weir_proto::error::{Reason, WireError};
use weir_proto::v1;
use weir_proto::v1::targets_service_client::TargetsServiceClient;

/// How long a service waits for one node.
const PATIENCE: Duration = Duration::from_millis(1_200);
/// The pause before a request that has failed is repeated.
pub(crate) const RETRY_MS: Range<u64> = 100..300;
/// The pause between two health checks: short, so that a node gets requests again before the next fault strikes it.
const HEALTH_CHECK_PAUSE: Duration = Duration::from_millis(250);

/// A service that uses the HTTP API, and keeps a record `R` for its judge.
///
/// Like a load balancer, it avoids a node that has not answered, until a [health check](Service::check_health) reaches it.
/// The endpoints include machines that have left the cluster for good. Each request to one costs a whole timeout, and a few
/// of those in a row would use up the time that a run leaves after its faults.
pub(crate) struct Service<R> {
    endpoints: Vec<String>,
    connections: Connections,
    /// The indices of the nodes whose latest request has ended without an answer.
    silent: RefCell<BTreeSet<usize>>,
    rng: RefCell<StdRng>,
    record: RefCell<R>,
}

impl<R: Default> Service<R> {
    pub(crate) fn new(seed: u64, endpoints: Vec<String>) -> Service<R> {
        Service {
            connections: Connections::to(&endpoints),
            endpoints,
            silent: RefCell::default(),
            rng: RefCell::new(StdRng::seed_from_u64(seed)),
            record: RefCell::default(),
        }
    }

    pub(crate) fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    pub(crate) async fn pause_ms(&self, range: Range<u64>) {
        sleep(Duration::from_millis(self.draw(range))).await;
    }

    pub(crate) fn record(&self) -> RefMut<'_, R> {
        self.record.borrow_mut()
    }

    pub(crate) fn finish(&self) -> R {
        self.record.take()
    }

    /// Repeats a put until it has taken effect. A target has one operator, so a conflict of versions means that an earlier
    /// copy of the request has.
    pub(crate) async fn put(&self, request: v1::PutTargetRequest) {
        let is_conflict = |status: &Status| {
            WireError::from_status(status).is_some_and(|it| it.reason == Reason::VersionConflict)
        };
        for address in self.endpoints.iter().cycle() {
            if let Ok(endpoint) = Endpoint::from_shared(format!("http://{address}")) {
                let mut node = TargetsServiceClient::new(connector()(endpoint));
                match timeout(PATIENCE, node.put_target(request.clone())).await {
                    Ok(Ok(_)) => return,
                    Ok(Err(status)) if is_conflict(&status) => return,
                    answer => tracing::debug!("{address} does not put the policy: {answer:?}"),
                }
            }
            self.pause_ms(RETRY_MS).await;
        }
    }

    /// Asks the silent nodes about a target again and again, so that each is used once it answers. Never returns.
    pub(crate) async fn check_health(self: Rc<Self>, target: &'static str) {
        let path = format!("/v1/liveness?target={target}");
        loop {
            sleep(HEALTH_CHECK_PAUSE).await;
            let silent: BTreeSet<usize> = self.silent.borrow().clone();
            join_all(silent.iter().map(|node| self.send_to(*node, &path, None))).await;
        }
    }

    /// The index of a random node that is not silent, or of any if all are.
    pub(crate) fn any_node(&self) -> usize {
        let silent = self.silent.borrow();
        let mut nodes: Vec<usize> = (0..self.endpoints.len()).collect();
        if silent.len() < nodes.len() {
            nodes.retain(|node| !silent.contains(node));
        }
        let drawn: usize = self.rng.borrow_mut().random_range(0..nodes.len());
        nodes.get(drawn).copied().unwrap_or(0)
    }

    /// Sends once to the node with this index, which wraps around. Returns the status and the body of its answer.
    pub(crate) async fn send_to(
        &self,
        node: usize,
        path: &str,
        body: Option<&Value>,
    ) -> Option<(u16, Value)> {
        let node = node % self.endpoints.len();
        let answer = self.connections.send(node, path, body, PATIENCE).await;
        if answer.is_some() {
            self.silent.borrow_mut().remove(&node);
        } else {
            self.silent.borrow_mut().insert(node);
        }
        answer
    }

    /// The same with [any node](Service::any_node).
    pub(crate) async fn send(&self, path: &str, body: Option<&Value>) -> Option<(u16, Value)> {
        self.send_to(self.any_node(), path, body).await
    }

    /// Repeats a request until it succeeds, and returns the answer.
    pub(crate) async fn deliver(&self, path: &str, body: Option<&Value>) -> Value {
        loop {
            if let Some((200, answer)) = self.send(path, body).await {
                return answer;
            }
            self.pause_ms(RETRY_MS).await;
        }
    }
}

/// What a row of `GET /v1/ledger` adds up to, in pico-USD.
pub(crate) fn net_pico_usd(row: &Value) -> i128 {
    let [settled, estimated, refund] = ["settled", "estimated", "refund"]
        .map(|sum| row[format!("{sum}_pico_usd")].as_str())
        .map(|text| text.and_then(|it| it.parse::<i128>().ok()).unwrap_or(0));
    settled + estimated - refund
}
