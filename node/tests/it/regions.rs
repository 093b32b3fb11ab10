//! Workers in `eu`, whose target's home is 80 ms away in `us`.

mod block;
mod commands;
mod faults;
mod http;
mod leaving;
mod prepaid;
mod responses;

use crate::support::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};
use weir_client::{Call, Client, Guard, Options, Outcome, Transport};
use weir_node::config::Config;
use weir_node::dev::{Cluster, ClusterOptions, Network};
use weir_proto::error::Reason;
use weir_proto::peer::v1 as peer;
use weir_proto::peer::v1::branch_service_client::BranchServiceClient;
use weir_proto::region::{ASK_STRIDE, REGION_HEADER};
use weir_proto::v1 as wire;
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::admit_response::Decision;
use weir_raft::NodeId;

struct Fleet {
    cluster: Cluster,
    network: Network,
    /// The edge node in `eu`.
    edge: NodeId,
    /// A connection to it.
    branch: AdmissionServiceClient<Channel>,
}

/// Waits for the first value.
async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

fn from_region<T>(region: &[u8], message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert_bin(REGION_HEADER, MetadataValue::from_bytes(region));
    request
}

fn from_eu<T>(message: T) -> Request<T> {
    from_region(b"eu", message)
}

/// The `nth` ask of a call that may start on the block.
fn nth_ask(id: &str, nth: u32) -> wire::AdmitRequest {
    wire::AdmitRequest {
        ask: nth * ASK_STRIDE,
        ..ask(id)
    }
}

fn cancel_of(ask: wire::AdmitRequest) -> wire::CancelRequest {
    wire::CancelRequest {
        target: ask.target,
        tenant: ask.tenant,
        admission_id: ask.admission_id,
        attempt: ask.attempt,
        ask: ask.ask,
    }
}

/// The grant, if the branch gave it.
fn own_grant(answer: &wire::AdmitResponse) -> Option<wire::Grant> {
    let Some(Decision::Admitted(admitted)) = &answer.decision else {
        return None;
    };
    admitted.grant.filter(|grant| grant.index >= 1 << 62)
}

async fn start_call(client: &Client) -> Guard {
    let call = Call::new(TARGET, "acme", "high")
        .cost("requests", 1)
        .cost("tokens", 10);
    let admitted = timeout(PATIENCE, client.admit_wait(&call)).await;
    admitted.expect("the call starts").unwrap()
}

/// Makes a call that turns out to use 7 tokens.
async fn make_call(client: &Client) {
    let guard = start_call(client).await;
    guard.settle(Outcome::Ok, [("tokens", 7)]).await.unwrap();
}

/// The usual policy with this many requests in a shorter period.
fn requests_per(cap: u64, period: Duration) -> wire::Policy {
    let mut policy = wire::Policy {
        reply_window_us: None,
        ..policy()
    };
    policy.limits[0].cap = cap;
    for limit in &mut policy.limits {
        limit.per_us = period.as_micros().try_into().unwrap();
        limit.burst_us = Some(limit.per_us);
    }
    policy
}

impl Fleet {
    /// Its branch has a block, which under [`policy`] holds five calls, and nothing is used.
    async fn start(nodes: usize, policy: wire::Policy) -> Fleet {
        let fleet = Fleet::start_with(nodes, policy, |_| {}).await;
        fleet.await_block().await;
        fleet.await_use([0, 0]).await;
        fleet
    }

    /// Its branch has had no request yet.
    async fn start_with(nodes: usize, policy: wire::Policy, configure: fn(&mut Config)) -> Fleet {
        let network = Network::new([("eu", Duration::from_millis(80))]);
        let options = ClusterOptions {
            nodes,
            shards: 1,
            ..options()
        };
        let cluster =
            Cluster::start_in_regions_with(options, network.clone(), "us", ["eu"], configure)
                .await
                .unwrap();
        cluster.settled(PATIENCE).await.unwrap();
        let operator = Client::new(Options::new(cluster.client_addresses())).unwrap();
        operator.put_target(TARGET, policy, None).await.unwrap();
        let (edge, _) = cluster.nodes().last().unwrap();
        let branch = admission(&cluster, edge);
        Fleet {
            cluster,
            network,
            edge,
            branch,
        }
    }

    /// Waits until a call starts on the block, and takes all such calls back.
    async fn await_block(&self) {
        eventually("a block", async || {
            let probe = nth_ask(&format!("probe-{:?}", Instant::now()), 1);
            let answer = self.ask(probe.clone()).await;
            let cancel = async || {
                self.branch
                    .clone()
                    .cancel(from_eu(cancel_of(probe.clone())))
                    .await
                    .ok()
            };
            eventually("a cancel", cancel).await;
            own_grant(&answer.ok()?)
        })
        .await;
    }

    /// Waits until home counts these requests and tokens.
    async fn await_use(&self, expected: [u64; 2]) {
        let is_counted = async || (self.used().await == expected).then_some(());
        eventually(&format!("a use of {expected:?}"), is_counted).await;
    }

    async fn used(&self) -> Vec<u64> {
        used(&self.cluster).await
    }

    async fn ask(&self, ask: wire::AdmitRequest) -> Result<wire::AdmitResponse, Status> {
        Ok(self.branch.clone().admit(from_eu(ask)).await?.into_inner())
    }

    async fn on_block(&self, ask: wire::AdmitRequest) -> wire::Grant {
        let answer = self.ask(ask).await.unwrap();
        own_grant(&answer).unwrap_or_else(|| panic!("not on the block: {answer:?}"))
    }

    /// A client in `eu`. It is patient, so that a busy machine does not pass for a dead branch.
    fn options(&self) -> Options {
        let network = self.network.clone();
        Options::new(self.cluster.client_addresses().pop())
            .region("eu")
            .try_timeout(Duration::from_secs(4))
            .answer_within(Duration::from_secs(8))
            .connector(Arc::new(move |endpoint| network.connect("eu", &endpoint)))
    }

    /// The value of the edge's series that begins so; 0 if there is none.
    async fn metric(&self, series: &str) -> u64 {
        let (_, _, text) = crate::observe::http(&self.cluster, self.edge, "/metrics").await;
        let value = text.lines().find_map(|line| line.strip_prefix(series));
        value.map_or(0, |value| value.trim().parse().unwrap())
    }

    async fn starts(&self, source: &str) -> u64 {
        self.metric(&format!(
            r#"weir_starts_total{{target="{TARGET}",priority="high",source="{source}"}}"#
        ))
        .await
    }

    /// What all nodes have recorded since the start.
    async fn history(&self) -> wire::HistoryPoint {
        let minute = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 60 * 60;
        let request = wire::ReadHistoryRequest {
            target: TARGET.into(),
            from_unix_s: minute - 600,
            to_unix_s: minute + 600,
            step_s: 1200,
            ..wire::ReadHistoryRequest::default()
        };
        let client = Client::new(Options::new(self.cluster.client_addresses())).unwrap();
        client
            .read_history(&request)
            .await
            .unwrap()
            .points
            .remove(0)
    }
}

#[tokio::test]
async fn clients_find_their_branch_and_need_no_other_region_to_start() {
    let fleet = Fleet::start(1, policy()).await;
    let before = fleet.starts("block").await;
    fleet.network.cut_off("eu");
    for transport in [Transport::Session, Transport::Unary] {
        let client = Client::new(fleet.options().transport(transport)).unwrap();
        make_call(&client).await;
        make_call(&client).await;
        assert_eq!(client.shutdown().await.admitted, 2);
    }
    fleet.network.heal();
    fleet.await_use([4, 28]).await;
    let (block, home) = (fleet.starts("block").await, fleet.starts("home").await);
    assert!(block >= before + 4);
    assert_eq!(
        fleet.history().await.starts,
        Some(wire::Starts {
            block,
            home,
            alone: 0
        })
    );

    let direct = Client::new(Options::new(fleet.cluster.client_addresses().pop())).unwrap();
    make_call(&direct).await;
    assert_eq!(
        (fleet.starts("block").await, fleet.starts("home").await),
        (block, home)
    );
}

#[tokio::test]
async fn two_regions_above_the_cap_are_woken_and_keep_it() {
    const CAP: usize = 20;
    let period = Duration::from_secs(2);
    let fleet = Fleet::start(1, requests_per(CAP as u64, period)).await;
    let us = Options::new(fleet.cluster.client_addresses()).region("us");
    let clients = [fleet.options(), us].map(|it| Client::new(it.ungated_after(PATIENCE)).unwrap());
    let calls = clients.iter().cycle().take(3 * CAP).map(async |client| {
        let guard = start_call(client).await;
        let sent = Instant::now();
        // A call that the machine has held up since may not be sent.
        let sent = guard.is_current().then_some(sent);
        guard.settle(Outcome::Ok, [("tokens", 7)]).await.unwrap();
        sent
    });
    let mut sent = Vec::from_iter(futures::future::join_all(calls).await.into_iter().flatten());
    sent.sort();
    assert!(sent.len() > 2 * CAP);
    for calls in sent.windows(CAP + 1) {
        assert!(calls[CAP] - calls[0] >= period);
    }
    assert!(clients[0].stats().woken > 0);
    assert!(fleet.starts("home").await > 0);
}

#[tokio::test]
async fn a_branch_serves_only_its_region_and_home_only_members() {
    let mut fleet = Fleet::start(1, policy()).await;
    for (region, expected) in [
        (&b"ap"[..], Reason::NotLeader),
        (b"\xff", Reason::Malformed),
        (b"", Reason::Malformed),
    ] {
        let refused = fleet.branch.admit(from_region(region, ask("a"))).await;
        assert_eq!(reason(&refused.unwrap_err()), expected);
    }
    let unknown = wire::AdmitRequest {
        target: "demo/none".into(),
        ..ask("a")
    };
    assert_eq!(
        reason(&fleet.ask(unknown).await.unwrap_err()),
        Reason::TargetUnknown
    );

    let (home, config) = fleet.cluster.nodes().next().unwrap();
    let own = fleet
        .cluster
        .shards(fleet.edge)
        .unwrap()
        .groups()
        .introduce(home);
    for (address, cluster_id, node_id, expected) in [
        (&config.listen.peer, &*own.cluster_id, 2, None),
        (
            &config.listen.peer,
            &*own.cluster_id,
            9,
            Some(tonic::Code::PermissionDenied),
        ),
        (
            &config.listen.peer,
            "other",
            2,
            Some(tonic::Code::FailedPrecondition),
        ),
        (
            &config.listen.client,
            &*own.cluster_id,
            2,
            Some(tonic::Code::Unimplemented),
        ),
    ] {
        let sender = peer::Envelope {
            cluster_id: cluster_id.into(),
            from: node_id,
            ..own.clone()
        };
        let first = peer::LinkRequest {
            sequence: 0,
            request: Some(peer::link_request::Request::Sender(sender)),
        };
        let link = BranchServiceClient::new(channel_to(address))
            .link(tokio_stream::once(first))
            .await;
        assert_eq!(link.err().map(|it| it.code()), expected);
    }
}

#[tokio::test]
async fn an_edge_takes_names_in_either_spelling() {
    let mut policy = policy();
    policy.priorities[1].name = "sp\u{e4}ter".into();
    let fleet = Fleet::start(1, policy).await;
    let decomposed = wire::AdmitRequest {
        priority: "spa\u{308}ter".into(),
        ..nth_ask("a", 1)
    };
    admitted(&fleet.ask(decomposed).await.unwrap());
}
