//! The handler as a new frontend meets it: without gRPC, on a node that does not lead.

mod line;

use crate::observe::http;
use crate::support::*;
use futures::FutureExt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use weir_admission::{CancelOutcome, ExtendOutcome, RegionName, ReportOutcome};
use weir_client::{Client, Options};
use weir_node::access::{Credential, TokenHash};
use weir_node::dev::{Cluster, ClusterOptions, Network};
use weir_node::limits::{FORWARD_ANSWER_WAIT_MAX, FORWARD_OPERATIONS_MAX};
use weir_node::request::{Context, Handler, Routing};
use weir_node::tls::Presented;
use weir_proto::call::{Ask, Cancel, Extend, UngatedCall};
use weir_proto::error::{Reason, Retry, WireError};
use weir_proto::limits::REPORT_CALLS_MAX;
use weir_proto::v1 as wire;
use weir_proto::v1::change_access_request::Change;
use weir_proto::v1::set_principal::Tenancy;
use weir_raft::NodeId;

/// Gives a principal its rights, and its name as its token.
pub(crate) async fn add(
    ops: &Client,
    name: &str,
    role: wire::Role,
    targets: &str,
    tenancy: Option<Tenancy>,
) {
    let set = wire::SetPrincipal {
        name: name.into(),
        roles: vec![role.into()],
        targets: Some(names(targets)),
        tenancy,
        ..wire::SetPrincipal::default()
    };
    let token = wire::AddToken {
        principal: name.into(),
        sha256: TokenHash::of(name).as_bytes().to_vec().into(),
        ..wire::AddToken::default()
    };
    for change in [Change::SetPrincipal(set), Change::AddToken(token)] {
        ops.change_access(change).await.unwrap();
    }
}

fn names(name: &str) -> wire::NameList {
    let names = vec![name.into()];
    wire::NameList { names }
}

/// Turns access control on, with the worker `fleet` for the tenant `acme`. Returns the client of the admin `ops`.
pub(crate) async fn secure(cluster: &Cluster) -> Client {
    let ops = Client::new(Options::new(cluster.client_addresses()).token("ops")).unwrap();
    let acme = Some(Tenancy::Tenants(names("acme")));
    // Together, because each change waits until all nodes have it.
    tokio::join!(
        add(&ops, "ops", wire::Role::ClusterAdmin, "*", None),
        add(&ops, "fleet", wire::Role::Client, "demo/*", acme),
    );
    ops.change_access(Change::Enabled(true)).await.unwrap();
    ops
}

async fn tokens_used(ops: &Client, target: &str) -> u64 {
    ops.get_target(target).await.unwrap().limits[1].used
}

/// A client of the [`line`] frontend on one node.
struct Lines(SocketAddr);

impl Lines {
    async fn on(cluster: &Cluster, node: NodeId, timeout: Duration) -> Lines {
        let handler = cluster.handler(node).unwrap().clone();
        Lines(line::listen(handler, timeout).await.unwrap())
    }

    async fn say(&self, line: &str) -> String {
        let mut stream = TcpStream::connect(self.0).await.unwrap();
        stream
            .write_all(format!("{line}\n").as_bytes())
            .await
            .unwrap();
        let mut lines = BufReader::new(stream).lines();
        lines.next_line().await.unwrap().unwrap()
    }

    /// Expects a reply that begins like this, and returns its rest.
    async fn expect(&self, line: &str, start: &str) -> String {
        let reply = self.say(line).await;
        let rest = reply.strip_prefix(start);
        rest.unwrap_or_else(|| panic!("{line}: {reply}"))
            .trim()
            .into()
    }

    /// Repeats a line while it is told to try later, which an election on a busy machine can cause.
    async fn insist(&self, line: &str) -> String {
        let later = ["error NO_QUORUM", "error OUTCOME_UNKNOWN"];
        let deadline = Instant::now() + PATIENCE;
        loop {
            let reply = self.say(line).await;
            if !later.iter().any(|it| reply.starts_with(it)) || Instant::now() > deadline {
                return reply;
            }
        }
    }
}

async fn context(handler: &Handler, token: &str, routing: Routing) -> Context {
    let credential = Credential::new(Some(token), Presented::Plain);
    Context::new(
        handler.authenticate(credential, None).await.unwrap(),
        routing,
    )
}

fn plain_ask(id: &str) -> Ask {
    ask(id).into()
}

fn ungated(target: &str, id: &str) -> UngatedCall {
    let mut call = UngatedCall::default();
    (call.target, call.tenant) = (target.into(), "acme".into());
    (call.admission_id, call.attempt) = (id.into(), 1);
    call.actual = units(&[("tokens", 1)]);
    call
}

/// The sum of the series that begin like this, on one node.
pub(crate) async fn metric(cluster: &Cluster, node: NodeId, start: &str) -> u64 {
    let (_, _, text) = http(cluster, node, "/metrics").await;
    let series = text.lines().filter(|line| line.starts_with(start));
    let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    series.map(value).sum()
}

#[tokio::test]
async fn a_follower_serves_a_caller_as_the_leader_would() {
    let cluster = start_with_target(3).await;
    let ops = secure(&cluster).await;
    let bound = Some(Tenancy::BoundTenant("acme".into()));
    tokio::join!(
        add(&ops, "other", wire::Role::Client, "*", None),
        add(&ops, "bound", wire::Role::Client, "*", bound),
    );
    cluster.settled(PATIENCE).await.unwrap();
    let (leader, follower) = (leader(&cluster), follower(&cluster));
    let lines = Lines::on(&cluster, follower, PATIENCE).await;

    let grant = lines
        .expect("fleet admit demo/chat acme high a 10", "admitted")
        .await;
    let release = format!("release demo/chat {grant} 7");
    #[rustfmt::skip]
    let refusals = [
        ("- admit demo/chat acme high b 10", "UNAUTHENTICATED: this cluster requires a credential"),
        ("guess admit demo/chat acme high b 10", "UNAUTHENTICATED: token"),
        ("ops admit demo/chat acme high b 10", "FORBIDDEN: principal \"ops\" lacks the role client"),
        ("fleet admit secret acme high b 10", "FORBIDDEN: principal \"fleet\" may not use target"),
        ("fleet admit demo/chat globex high b 0", "FORBIDDEN: principal \"fleet\" may not use tenant"),
        ("fleet admit demo/chat acme high b 0", "MALFORMED: cost must have at least one unit"),
        ("fleet admit demo/chat acme - b 10", "MALFORMED: priority must be given"),
        ("fleet admit demo/chit acme high b 10", "TARGET_UNKNOWN: target \"demo/chit\" has no policy; the targets include \"demo/chat\""),
        (&format!("other {release}"), "NOT_OWNER"),
        // Its tenant is replaced, so this is the id of the first call.
        ("bound admit demo/chat globex high a 10", "NOT_OWNER"),
    ];
    for (line, error) in refusals {
        lines.expect(line, &format!("error {error}")).await;
    }
    lines
        .expect(&format!("fleet {release}"), "released Applied")
        .await;
    assert_eq!(tokens_used(&ops, TARGET).await, 7);

    let mut counts = Vec::new();
    for start in [
        "weir_admit_decisions_total",
        "weir_refused_calls_total{reason=\"NOT_OWNER\"}",
    ] {
        for node in [leader, follower] {
            counts.push(metric(&cluster, node, start).await);
        }
    }
    assert_eq!(counts, [1, 0, 0, 2]);

    let at_leader = Lines::on(&cluster, leader, PATIENCE).await;
    at_leader
        .expect(&format!("fleet {release}"), "released Already")
        .await;
    let handler = cluster.handler(follower).unwrap();
    let redirected = context(handler, "fleet", Routing::Redirect).await;
    let error = handler
        .admit(&redirected, plain_ask("c"))
        .await
        .unwrap_err();
    assert_eq!(error.leader.map(|it| it.node_id), Some(leader.0));

    // The follower goes by what it knew of the caller, as one does whose copy of the policy lags. The leader does not.
    let stale = context(handler, "fleet", Routing::Forward).await;
    add(&ops, "fleet", wire::Role::Client, "elsewhere", None).await;
    let error = handler.admit(&stale, plain_ask("c")).await.unwrap_err();
    assert_eq!(error.reason, Reason::Forbidden);
    let revoke = Change::RevokeToken(TokenHash::of("fleet").id());
    ops.change_access(revoke).await.unwrap();
    let error = handler.admit(&stale, plain_ask("c")).await.unwrap_err();
    assert_eq!(error.reason, Reason::Unauthenticated);
    assert_eq!(tokens_used(&ops, TARGET).await, 7);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_call_outlasts_its_leader_and_nothing_is_admitted_without_a_quorum() {
    let mut cluster = start_with_target(3).await;
    let ops = secure(&cluster).await;
    cluster.settled(PATIENCE).await.unwrap();
    let (first, node) = (leader(&cluster), follower(&cluster));
    let lines = Lines::on(&cluster, node, PATIENCE).await;
    let grant = lines
        .expect("fleet admit demo/chat acme high a 10", "admitted")
        .await;

    cluster.kill(first).await.unwrap();
    let released = lines
        .insist(&format!("fleet release demo/chat {grant} 7"))
        .await;
    assert_eq!(released, "released Applied");
    assert_eq!(tokens_used(&ops, TARGET).await, 7);

    let third = (1..=3).map(NodeId).find(|it| ![first, node].contains(it));
    cluster.kill(third.unwrap()).await.unwrap();
    // Until the last node knows that it is alone, it may still propose.
    let hasty = Lines::on(&cluster, node, Duration::from_millis(300)).await;
    let alone = async {
        loop {
            let reply = hasty.say("fleet admit demo/chat acme high b 10").await;
            if reply.starts_with("error NO_QUORUM") {
                return reply;
            }
            let is_open = ["error OUTCOME_UNKNOWN", "error DEADLINE_EXCEEDED"];
            assert!(is_open.iter().any(|it| reply.starts_with(it)), "{reply}");
        }
    };
    let reply = timeout(PATIENCE, alone).await.unwrap();
    assert!(reply.ends_with("nothing happened"), "{reply}");
}

/// One founder, and a node without replicas in the region `eu`, with access control on.
async fn with_edge(network: &Network) -> (Cluster, Client, NodeId) {
    let options = ClusterOptions {
        nodes: 1,
        ..options()
    };
    let cluster = Cluster::start_in_regions(options, network.clone(), "us", ["eu"]);
    let cluster = cluster.await.unwrap();
    cluster.settled(PATIENCE).await.unwrap();
    let ops = secure(&cluster).await;
    ops.put_target(TARGET, policy(), None).await.unwrap();
    assert!(
        cluster
            .shards(NodeId(2))
            .unwrap()
            .groups()
            .all()
            .all(|it| !it.is_replica())
    );
    (cluster, ops, NodeId(2))
}

#[tokio::test]
async fn the_leader_normalizes_what_a_node_without_a_replica_cannot() {
    let (cluster, ops, edge) = with_edge(&Network::new([])).await;
    let (composed, decomposed) = ("demo/caf\u{e9}", "demo/cafe\u{301}");
    let mut policy = policy();
    policy.priorities.truncate(1);
    policy.priorities[0].name = "sp\u{e4}ter".into();
    ops.put_target(composed, policy, None).await.unwrap();
    let lines = Lines::on(&cluster, edge, PATIENCE).await;
    let mut grants = Vec::new();
    for (target, priority) in [
        (composed, "sp\u{e4}ter"),
        (decomposed, "spa\u{308}ter"),
        (composed, "-"),
    ] {
        let line = format!("fleet admit {target} acme {priority} a 10");
        grants.push(lines.expect(&line, "admitted").await);
    }
    // With another target or priority, the id would have got a second grant or a conflict.
    grants.dedup();
    let [grant] = grants.as_slice() else {
        panic!("{grants:?}")
    };
    lines
        .expect(
            &format!("fleet release {decomposed} {grant} 7"),
            "released Applied",
        )
        .await;
    assert_eq!(tokens_used(&ops, composed).await, 7);
    cluster.shutdown().await;
}

#[tokio::test]
async fn every_kind_of_request_is_forwarded_or_served_by_the_branch() {
    let (cluster, ops, edge) = with_edge(&Network::new([])).await;
    let handler = cluster.handler(edge).unwrap();
    let mut context = context(handler, "fleet", Routing::Forward).await;
    for (id, region) in [("a", None), ("b", RegionName::new("eu").ok())] {
        context.region = region;
        let decision = handler.admit(&context, plain_ask(id)).await.unwrap();
        assert_eq!(decision.leader_within_us > 0, context.region.is_some());
        let mut extend = Extend::default();
        (extend.target, extend.grant) = (TARGET.into(), decision.grant());
        let extended = handler.extend(&context, extend).await.unwrap();
        assert!(matches!(extended, ExtendOutcome::Extended { .. }));
        let mut cancel = Cancel::default();
        (cancel.target, cancel.tenant) = (TARGET.into(), "acme".into());
        (cancel.admission_id, cancel.attempt, cancel.ask) = (id.into(), 1, 1);
        let cancelled = handler.cancel(&context, cancel).await;
        assert_eq!(cancelled, Ok(CancelOutcome::GrantRefunded));
        let calls = [TARGET, "demo/gone"].map(|it| ungated(it, &format!("ungated-{id}")));
        let reported = handler.report(&context, calls.into()).await;
        assert_eq!(
            reported,
            Ok(vec![Some(ReportOutcome::Charged).into(), None.into()])
        );
    }
    assert_eq!(tokens_used(&ops, TARGET).await, 2);
    cluster.shutdown().await;
}

/// Waits until a request gets through again.
async fn admit_eventually(handler: &Handler, context: &Context, id: &str) -> Result<(), WireError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match handler.admit(context, plain_ask(id)).await {
            Err(error) if error.reason.retry() == Retry::Later && Instant::now() < deadline => {
                sleep(Duration::from_millis(20)).await;
            }
            done => return done.map(drop),
        }
    }
}

#[tokio::test]
async fn forwarding_is_bounded_in_time_and_in_requests() {
    let network = Network::new([]);
    let (cluster, ops, edge) = with_edge(&network).await;
    let handler = cluster.handler(edge).unwrap();
    let patient = context(handler, "fleet", Routing::Forward).await;
    let within = |ms| {
        let mut context = patient.clone();
        context.deadline = Some(Instant::now() + Duration::from_millis(ms));
        context
    };
    let late = handler.admit(&within(0), plain_ask("late")).await;
    assert_eq!(late.unwrap_err().reason, Reason::DeadlineExceeded);

    // These are waiting for the link to open when they are dropped. Without the cut, the nodes' threads could open it sooner.
    network.cut_off("eu");
    let calls = Vec::from_iter((0..REPORT_CALLS_MAX).map(|n| ungated(TARGET, &n.to_string())));
    let mut reports = Vec::new();
    for _ in 0..FORWARD_OPERATIONS_MAX / REPORT_CALLS_MAX {
        let mut report = Box::pin(handler.report(&patient, calls.clone()));
        assert!(report.as_mut().now_or_never().is_none());
        reports.push(report);
    }
    let surplus = handler.admit(&patient, plain_ask("surplus")).await;
    assert_eq!(surplus.unwrap_err().reason, Reason::Overloaded);
    drop(reports);
    network.heal();
    admit_eventually(handler, &patient, "a").await.unwrap();
    assert_eq!(tokens_used(&ops, TARGET).await, 10);

    admit_eventually(handler, &patient, "a").await.unwrap();
    network.cut_off("eu");
    let sent = Instant::now();
    let lost = handler.admit(&within(200), plain_ask("b")).await;
    assert_eq!(lost.unwrap_err().reason, Reason::OutcomeUnknown);
    assert!(sent.elapsed() < FORWARD_ANSWER_WAIT_MAX);
    network.heal();
    admit_eventually(handler, &patient, "b").await.unwrap();
    assert_eq!(tokens_used(&ops, TARGET).await, 20);
    cluster.shutdown().await;
}
