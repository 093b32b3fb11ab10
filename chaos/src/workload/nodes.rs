//! Plain gRPC from one host to all nodes. Every request and reply is recorded.

use super::record::{Expect, Progress, Reply, Request};
use super::scene::Scene;
use crate::sim::connector;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use weir_client::limits::RETRY_MAX;
use weir_proto::error::WireError;
use weir_proto::v1;
use weir_proto::v1::accounts_service_client::AccountsServiceClient;
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::targets_service_client::TargetsServiceClient;

/// How long a caller waits for a reply, beyond the network's delays, before it tries another node.
const PATIENCE: Duration = Duration::from_millis(300);
/// How long a reply is still recorded: longer than a node waits for room and for a commit, so that the judge sees
/// what the node then claims.
pub(super) const LISTEN: Duration = Duration::from_secs(4);

pub(super) struct Nodes {
    pub(super) scene: Rc<Scene>,
    endpoints: Vec<Endpoint>,
    channels: RefCell<BTreeMap<usize, Channel>>,
    /// The node to try next, by shard.
    leaders: RefCell<BTreeMap<u32, usize>>,
}

impl Nodes {
    pub(super) fn new(scene: Rc<Scene>) -> Result<Rc<Nodes>, tonic::transport::Error> {
        let addresses = scene.setting.endpoints.iter();
        let endpoints = addresses.map(|address| Endpoint::from_shared(format!("http://{address}")));
        let endpoints = endpoints.collect::<Result<_, _>>()?;
        Ok(Rc::new(Nodes {
            scene,
            endpoints,
            channels: RefCell::default(),
            leaders: RefCell::default(),
        }))
    }

    pub(super) fn len(&self) -> usize {
        self.endpoints.len()
    }

    pub(super) fn channel(&self, node: usize) -> Option<Channel> {
        let endpoint = self.endpoints.get(node)?;
        let mut channels = self.channels.borrow_mut();
        Some(
            channels
                .entry(node)
                .or_insert_with(|| connector()(endpoint.clone()))
                .clone(),
        )
    }

    /// The node that seems to lead a target's shard.
    pub(super) fn leader(&self, target: &str) -> usize {
        let shard = self.scene.targets.shard_of(target);
        self.leaders.borrow().get(&shard).copied().unwrap_or(0)
    }

    /// Sends once to one node. `None` if no reply comes in time; the request may then still arrive.
    pub(super) async fn send_to(
        &self,
        node: usize,
        request: Request,
        expect: Expect,
    ) -> Option<Result<Reply, WireError>> {
        let (scene, channel) = (self.scene.clone(), self.channel(node)?);
        let id = scene.requested(node, request.clone(), expect);
        let listening = spawn_local(async move {
            let result = match timeout(LISTEN, call(channel, request)).await.ok()? {
                Ok(reply) => Ok(reply),
                Err(status) => Err(WireError::from_status(&status)?),
            };
            scene.replied(id, reply_of(&result));
            Some(result)
        });
        let received = timeout(PATIENCE + self.scene.round_trips(4), listening).await;
        let result = received.ok().and_then(Result::ok).flatten();
        if result.is_none() {
            // Simulated TCP does not retransmit, so the connection may be dead for good.
            self.channels.borrow_mut().remove(&node);
        }
        result
    }

    /// Sends once to the leader, and returns a decided reply. Without one it picks the next node, and pauses.
    pub(super) async fn send(&self, request: Request, expect: Expect) -> Option<Reply> {
        let (shard, node) = (
            self.scene.targets.shard_of(request.target()),
            self.leader(request.target()),
        );
        let result = self.send_to(node, request, expect).await;
        if let Some(reply) = result.as_ref().map(reply_of).filter(Reply::is_decided) {
            return Some(reply);
        }
        let hint = result.and_then(|result| result.err()?.leader);
        let addresses = &self.scene.setting.endpoints;
        let hinted = hint.and_then(|hint| addresses.iter().position(|it| *it == hint.address));
        if hinted == Some(node) {
            // The connection was made while the leader's name led to another node.
            self.channels.borrow_mut().remove(&node);
        }
        if self
            .leaders
            .borrow()
            .get(&shard)
            .is_none_or(|it| *it == node)
        {
            self.leaders
                .borrow_mut()
                .insert(shard, hinted.unwrap_or((node + 1) % self.len()));
        }
        self.scene
            .pause_ms(if hinted.is_some() { 1..20 } else { 100..300 })
            .await;
        None
    }

    /// Repeats an idempotent request until it is decided, for as long as clients may.
    pub(super) async fn deliver(&self, request: Request) -> Option<Reply> {
        let until = Instant::now() + RETRY_MAX;
        while Instant::now() < until {
            if let Some(reply) = self.send(request.clone(), Expect::Either).await {
                return Some(reply);
            }
        }
        None
    }
}

fn reply_of(result: &Result<Reply, WireError>) -> Reply {
    result
        .as_ref()
        .map_or_else(|error| Reply::Error(error.reason), Reply::clone)
}

async fn call(channel: Channel, request: Request) -> Result<Reply, Status> {
    let mut calls = AdmissionServiceClient::new(channel.clone());
    let mut accounts = AccountsServiceClient::new(channel.clone());
    let mut targets = TargetsServiceClient::new(channel);
    Ok(match request {
        Request::Admit(it) => Reply::Admit(calls.admit(it).await?.into_inner()),
        Request::Release(it) => Reply::Release(calls.release(it).await?.into_inner()),
        Request::Cancel(it) => Reply::Cancel(calls.cancel(it).await?.into_inner()),
        Request::Extend(it) => Reply::Extend(calls.extend(it).await?.into_inner()),
        Request::Report(it) => {
            let response = calls.report(v1::ReportRequest { calls: vec![it] }).await?;
            Reply::Report(response.get_ref().statuses().collect())
        }
        Request::PutTarget(it) => Reply::PutTarget(targets.put_target(it).await?.into_inner()),
        Request::UpdateTenant(it) => {
            Reply::UpdateTenant(accounts.update_tenant(it).await?.into_inner())
        }
        Request::ReadLedger(it) => Reply::ReadLedger(accounts.read_ledger(it).await?.into_inner()),
        Request::TakeLedger(it) => Reply::TakeLedger(accounts.take_ledger(it).await?.into_inner()),
        Request::GetTarget(it) => {
            let target = targets
                .get_target(it)
                .await?
                .into_inner()
                .target
                .unwrap_or_default();
            let admitted = target.priorities.iter().map(|it| it.admitted).sum();
            Reply::GetTarget(Progress {
                version: target.version,
                admitted,
            })
        }
    })
}
