//! A scripted cluster: three nodes, one leader, and answers chosen by the test.
//!
//! It follows the real rules for ask numbers as far as a client can notice: a higher number is decided anew and
//! undoes what the attempt held; the same or a lower one is stale.

use super::fake_sessions::Opened;
use super::net::{Link, Net};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Request, Response, Status};
use weir_client::{Client, Options};
use weir_proto::error::{LeaderHint, Reason, WireError};
use weir_proto::v1::admission_service_server::{AdmissionService, AdmissionServiceServer};
use weir_proto::v1::admit_response::Decision;
use weir_proto::v1::cluster_service_server::{ClusterService, ClusterServiceServer};
use weir_proto::v1::history_service_server::{HistoryService, HistoryServiceServer};
use weir_proto::v1::liveness_service_server::{LivenessService, LivenessServiceServer};
use weir_proto::v1::session_service_server::SessionServiceServer;
use weir_proto::v1::targets_service_server::{TargetsService, TargetsServiceServer};
use weir_proto::v1::*;

pub(crate) const NODES: [&str; 3] = ["n1.test:7400", "n2.test:7400", "n3.test:7400"];
pub(crate) const SHARDS: u32 = 4;

/// What happens to one ask at the leader.
#[derive(Clone, Debug)]
pub(crate) enum Act {
    /// Admitted, to start after this many microseconds.
    Admit {
        start_in_us: u64,
    },
    /// Deferred for this long.
    Defer {
        retry_in_us: u64,
    },
    /// Deferred with this estimated wait, for a caller that can be woken: it need not return by itself before
    /// twice the wait and a second.
    DeferUntilWoken {
        wait_us: u64,
    },
    Reject(RejectReason),
    /// Deferred or rejected, exactly so.
    Decide(Decision),
    /// Decided at once, but the answer is delayed.
    Late(Duration, Box<Act>),
    /// Decided, but no answer ever comes.
    Silent(Box<Act>),
    /// Decided, then the connection breaks, as with a proxy or a dying node.
    Broken(Box<Act>),
    /// Decided, but a proxy sent the ask twice, and the stale answer to the copy arrives first.
    Duplicated(Box<Act>),
    /// Nothing is decided.
    Error(WireError),
    Raw(Status),
}

/// What nodes answer to a liveness probe.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Evidence {
    /// The time of the last ask for the target that got its decision: a shard that decides nothing has no quorum.
    LastDecision,
    /// The quorum works, whatever happens to asks.
    Always,
    /// The quorum has worked until this time.
    Until(Instant),
    /// They do not know the probe, as in version 1.0.
    Unimplemented,
}

pub(crate) fn admit() -> Act {
    Act::Admit { start_in_us: 0 }
}

type Script = Box<dyn FnMut(&AdmitRequest) -> Act + Send>;

pub(crate) struct World {
    /// The leader of all shards; `None` while there is none.
    pub(crate) leader: Option<u64>,
    /// The leader that the other nodes believe in, if it is not the real one.
    pub(crate) believed: Option<u64>,
    pub(crate) term: u64,
    pub(crate) no_quorum: bool,
    /// Whether followers forward the asks, releases and extensions that want it.
    pub(crate) forwards: bool,
    pub(crate) cluster_id: String,
    pub(crate) reply_window_us: u64,
    /// Whether asks get the reply window that they name instead.
    pub(crate) grants_wishes: bool,
    /// The most calls in a prepaid grant; 0 if there are none.
    pub(crate) prepays: u32,
    /// What such a grant has.
    pub(crate) usage_rules: Option<Box<weir_proto::v1::UsageRules>>,
    pub(crate) confirm_after_us: u64,
    pub(crate) extend_every_us: u64,
    pub(crate) would_hold: String,
    /// The upstream in every grant; empty as with nodes from before routing.
    pub(crate) upstream: String,
    pub(crate) price_pico_usd: Option<u64>,
    pub(crate) fail_over: Option<bool>,
    /// The verdict on every response, with its `retry_in_us`.
    pub(crate) verdict: (Verdict, u64),
    /// Whether releases need an outcome, as with nodes from before responses.
    pub(crate) needs_outcome: bool,
    /// Whether a release with a use or a response is refused as malformed.
    pub(crate) refuses_results: bool,
    pub(crate) feature_level: u32,
    /// The nodes whose routes are those of an empty directory.
    pub(crate) empty: Vec<u64>,
    /// What the answers to releases say of the price, and of the names in `actual`.
    pub(crate) estimated: weir_proto::v1::EstimateCause,
    pub(crate) ignored: u32,
    /// Whether extensions find their grants ended.
    pub(crate) grants_ended: bool,
    pub(crate) script: Script,
    /// Every ask that reached the leader.
    pub(crate) asks: Vec<AdmitRequest>,
    pub(crate) probes: u64,
    pub(crate) evidence: Evidence,
    pub(crate) liveness_probes: u64,
    decided_at: BTreeMap<String, Instant>,
    /// Whether dry runs get no answer.
    pub(crate) dry_runs_hang: bool,
    /// The pause with which reports are refused for overload, if they are.
    pub(crate) sheds_reports: Option<Duration>,
    /// When each report and each release has arrived, also if it was refused.
    pub(crate) reported_at: Vec<Instant>,
    pub(crate) released_at: Vec<Instant>,
    pub(crate) releases: Vec<ReleaseRequest>,
    pub(crate) cancels: Vec<CancelRequest>,
    pub(crate) extends: Vec<ExtendRequest>,
    pub(crate) reports: Vec<ReportRequest>,
    /// Requests answered with NOT_LEADER.
    pub(crate) redirected: u64,
    /// This many releases, cancels, extensions or reports take effect but lose their answer.
    pub(crate) lose_answers: u32,
    /// How long the answer to a release takes.
    pub(crate) release_takes: Duration,
    pub(crate) report_status: ReportStatus,
    /// The status that a node gives in place of the usual one, and how long it takes for that.
    pub(crate) views: BTreeMap<u64, (Duration, StatusResponse)>,
    pub(crate) targets: BTreeMap<String, Target>,
    /// The grant that each attempt holds, with the number of its ask.
    pub(crate) held: BTreeMap<u64, (u32, Grant)>,
    /// Every grant ever given, by index.
    pub(crate) granted: BTreeMap<u64, Granted>,
    /// The highest ask number decided, by attempt.
    pub(crate) highest: BTreeMap<u64, u32>,
    /// The asks whose grants a test used, by attempt.
    pub(crate) used: BTreeMap<u64, u32>,
    /// Whether nodes started from now on support sessions.
    pub(crate) supports_sessions: bool,
    /// The in-flight limit of a session.
    pub(crate) in_flight: u32,
    /// What the hello of a session says.
    pub(crate) move_after: Duration,
    /// Every session that was opened.
    pub(crate) sessions: Vec<Opened>,
    /// Of the members, from node 1.
    pub(crate) addresses: Vec<String>,
    next_index: u64,
}

/// A grant that was given.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Granted {
    pub(crate) attempt: u64,
    pub(crate) ask: u32,
    pub(crate) start_at: Instant,
    pub(crate) reply_window_us: u64,
}

#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) net: Net,
    world: Arc<Mutex<World>>,
    next_seed: Arc<AtomicU64>,
}

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: u64,
    world: Arc<Mutex<World>>,
}

impl Fake {
    /// Starts three nodes; the first one leads and admits everything.
    pub(crate) fn start() -> Fake {
        Fake::start_nodes(true)
    }

    /// The same, but the nodes do not support sessions.
    pub(crate) fn start_without_sessions() -> Fake {
        Fake::start_nodes(false)
    }

    fn start_nodes(supports_sessions: bool) -> Fake {
        let fake = Fake::new(NODES.map(str::to_owned).to_vec());
        fake.world().supports_sessions = supports_sessions;
        for (at, address) in NODES.iter().enumerate() {
            let incoming = ReceiverStream::new(fake.net.listen(address));
            let server = fake.server(at as u64 + 1);
            tokio::spawn(server.serve_with_incoming(incoming));
        }
        fake
    }

    /// A cluster whose nodes are not served yet.
    pub(crate) fn new(addresses: Vec<String>) -> Fake {
        let world = World {
            leader: Some(1),
            believed: None,
            term: 1,
            no_quorum: false,
            forwards: false,
            cluster_id: "fake".into(),
            reply_window_us: 100_000,
            grants_wishes: false,
            prepays: 0,
            usage_rules: None,
            confirm_after_us: 0,
            extend_every_us: 0,
            would_hold: String::new(),
            upstream: String::new(),
            price_pico_usd: None,
            fail_over: None,
            verdict: (Verdict::Unspecified, 0),
            needs_outcome: false,
            refuses_results: false,
            feature_level: 0,
            empty: Vec::new(),
            estimated: Default::default(),
            ignored: 0,
            grants_ended: false,
            script: Box::new(|_| admit()),
            asks: Vec::new(),
            probes: 0,
            evidence: Evidence::LastDecision,
            liveness_probes: 0,
            decided_at: BTreeMap::new(),
            dry_runs_hang: false,
            sheds_reports: None,
            reported_at: Vec::new(),
            released_at: Vec::new(),
            releases: Vec::new(),
            cancels: Vec::new(),
            extends: Vec::new(),
            reports: Vec::new(),
            redirected: 0,
            lose_answers: 0,
            release_takes: Duration::ZERO,
            report_status: ReportStatus::Charged,
            views: BTreeMap::new(),
            targets: BTreeMap::new(),
            held: BTreeMap::new(),
            granted: BTreeMap::new(),
            highest: BTreeMap::new(),
            used: BTreeMap::new(),
            supports_sessions: true,
            in_flight: 1_024,
            move_after: Duration::ZERO,
            sessions: Vec::new(),
            addresses,
            next_index: 1,
        };
        Fake {
            net: Net::default(),
            world: Arc::new(Mutex::new(world)),
            next_seed: Arc::new(first_seed().into()),
        }
    }

    /// Serves the first node on a real socket until the future is dropped.
    pub(crate) async fn serve_tcp(self, listener: TcpListener) {
        let incoming = TcpListenerStream::new(listener);
        self.server(1).serve_with_incoming(incoming).await.unwrap();
    }

    fn server(&self, id: u64) -> Router {
        let node = Node {
            id,
            world: self.world.clone(),
        };
        let sessions = self.world().supports_sessions;
        let sessions = sessions.then(|| SessionServiceServer::new(node.clone()));
        Server::builder()
            .add_service(AdmissionServiceServer::new(node.clone()))
            .add_optional_service(sessions)
            .add_service(TargetsServiceServer::new(node.clone()))
            .add_service(HistoryServiceServer::new(node.clone()))
            .add_service(LivenessServiceServer::new(node.clone()))
            .add_service(ClusterServiceServer::new(node))
    }

    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// Decides all asks from now on.
    pub(crate) fn script(&self, script: impl FnMut(&AdmitRequest) -> Act + Send + 'static) {
        self.world().script = Box::new(script);
    }

    /// Decides the next asks, in order; later ones are admitted.
    pub(crate) fn acts(&self, acts: impl IntoIterator<Item = Act>) {
        let mut acts = acts.into_iter().collect::<Vec<_>>().into_iter();
        self.script(move |_| acts.next().unwrap_or_else(admit));
    }

    /// The options of one more client, which has a seed of its own.
    pub(crate) fn options(&self) -> Options {
        Options::new(NODES)
            .random_seed(self.next_seed.fetch_add(1, Ordering::Relaxed))
            .connector(self.net.connector())
            .transport(super::TRANSPORT)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.options()).unwrap()
    }

    /// Moves leadership; the old leader knows about it.
    pub(crate) fn elect(&self, leader: u64) {
        let mut world = self.world();
        world.leader = Some(leader);
        world.believed = None;
        world.term += 1;
    }

    /// Kills the leader. There is no new one, and the other nodes believe that it still leads.
    pub(crate) fn kill_leader(&self) -> u64 {
        let dead = self.world().leader.take().unwrap();
        self.world().believed = Some(dead);
        self.net.set(address(dead), Link::Dead);
        dead
    }
}

/// The clients' jitter follows the seed of all generated tests, so that a failure can be repeated.
fn first_seed() -> u64 {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1_u64, |it| it.parse().unwrap());
    // Far from the small seeds that tests give to other clients of the same cluster.
    seed.rotate_left(32)
}

pub(crate) fn address(node: u64) -> &'static str {
    NODES[usize::try_from(node).unwrap() - 1]
}

/// The ask numbers, in order of arrival.
pub(crate) fn numbers(asks: &[AdmitRequest]) -> Vec<u32> {
    asks.iter().map(|ask| ask.ask).collect()
}

impl World {
    fn address(&self, node: u64) -> String {
        self.addresses[usize::try_from(node).unwrap() - 1].clone()
    }

    fn believed(&self) -> Option<u64> {
        self.believed.or(self.leader)
    }

    fn decide(&mut self, ask: &AdmitRequest, act: &Act) -> Result<AdmitResponse, Status> {
        let decision = match act {
            Act::Admit { start_in_us } => self.grant(ask, *start_in_us),
            Act::Defer { retry_in_us } => {
                self.decided(ask);
                Decision::Deferred(Deferred {
                    retry_in_us: *retry_in_us,
                    earliest_in_us: 2 * retry_in_us,
                    place: 3,
                    limit: "rpm".into(),
                    place_until_us: 10_000_000,
                    own_limit: None,
                })
            }
            Act::DeferUntilWoken { wait_us } => {
                self.decided(ask);
                Decision::Deferred(Deferred {
                    retry_in_us: 2 * wait_us + 1_000_000,
                    earliest_in_us: *wait_us,
                    place: 3,
                    limit: "rpm".into(),
                    place_until_us: 60_000_000,
                    own_limit: None,
                })
            }
            Act::Reject(reason) => {
                self.decided(ask);
                rejected(*reason)
            }
            Act::Decide(decision) => {
                self.decided(ask);
                decision.clone()
            }
            Act::Late(_, act) | Act::Silent(act) | Act::Broken(act) => {
                return self.decide(ask, act);
            }
            Act::Duplicated(act) => {
                self.decide(ask, act)?;
                rejected(RejectReason::Stale)
            }
            Act::Error(error) => return Err(error.to_status()),
            Act::Raw(status) => return Err(status.clone()),
        };
        Ok(AdmitResponse {
            home_within_us: 0,
            decision: Some(decision),
            policy_version: 1,
        })
    }

    /// A higher number undoes what the attempt holds.
    fn decided(&mut self, ask: &AdmitRequest) {
        self.highest.insert(ask.attempt, ask.ask);
        self.held.remove(&ask.attempt);
    }

    fn grant(&mut self, ask: &AdmitRequest, start_in_us: u64) -> Decision {
        self.decided(ask);
        let grant = Grant {
            shard: 0,
            index: self.next_index,
            offset: 0,
        };
        self.next_index += 1;
        self.held.insert(ask.attempt, (ask.ask, grant));
        let start_at = Instant::now() + Duration::from_micros(start_in_us);
        let reply_window_us = if self.grants_wishes {
            ask.answer_within_us
        } else {
            self.reply_window_us
        };
        let granted = Granted {
            attempt: ask.attempt,
            ask: ask.ask,
            start_at,
            reply_window_us,
        };
        self.granted.insert(grant.index, granted);
        let calls = ask.calls.min(self.prepays);
        let mut charged = ask.cost.clone();
        for units in charged.values_mut() {
            *units *= u64::from(calls.max(1));
        }
        Decision::Admitted(Admitted {
            start_in_us,
            reply_window_us,
            confirm_after_us: self.confirm_after_us,
            grant: Some(grant),
            charged,
            extend_every_us: self.extend_every_us,
            would_hold: self.would_hold.clone(),
            calls,
            validity_us: if calls > 0 { 90_000 } else { 0 },
            usage_rules: self.usage_rules.clone().filter(|_| calls > 0),
            expires_in_us: 0,
            remaining: Vec::from_iter(ask.with_remaining.then(|| weir_proto::v1::Remaining {
                limit: "credit".into(),
                remaining: 7,
                ..Default::default()
            })),
            upstream: self.upstream.clone(),
        })
    }
}

fn rejected(reason: RejectReason) -> Decision {
    Decision::Rejected(Rejected {
        reason: reason.into(),
        message: "no".into(),
        ..Rejected::default()
    })
}

impl Node {
    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// The leader if the request is forwarded, and otherwise this node.
    fn decider<T>(&self, request: &Request<T>) -> Node {
        let world = self.world();
        let is_forwarded = world.forwards && request.metadata().contains_key("weir-forward");
        Node {
            id: world.leader.filter(|_| is_forwarded).unwrap_or(self.id),
            world: self.world.clone(),
        }
    }

    fn leads(&self) -> Result<MutexGuard<'_, World>, Status> {
        let mut world = self.world();
        if world.leader != Some(self.id) {
            world.redirected += 1;
            let hint = world.believed().filter(|believed| *believed != self.id);
            let hint = hint.map(|id| LeaderHint {
                node_id: id,
                address: world.address(id),
            });
            return Err(WireError::not_leader(hint).to_status());
        }
        if world.no_quorum {
            return Err(WireError::new(Reason::NoQuorum, "no quorum").to_status());
        }
        Ok(world)
    }

    /// Performs something at the leader whose answer may be lost.
    fn deliver<T>(&self, act: impl FnOnce(&mut World) -> T) -> Result<Response<T>, Status> {
        let mut world = self.leads()?;
        let answer = act(&mut world);
        if world.lose_answers > 0 {
            world.lose_answers -= 1;
            return Err(Status::unavailable("connection reset by peer"));
        }
        Ok(Response::new(answer))
    }
}

#[tonic::async_trait]
impl AdmissionService for Node {
    async fn admit(
        &self,
        request: Request<AdmitRequest>,
    ) -> Result<Response<AdmitResponse>, Status> {
        let decider = self.decider(&request);
        let ask = request.into_inner();
        if ask.dry_run && self.world().dry_runs_hang {
            std::future::pending::<()>().await;
        }
        let (mut act, answer) = {
            let mut world = decider.leads()?;
            if ask.dry_run {
                world.probes += 1;
                let admitted = Decision::Admitted(Admitted::default());
                let answer = AdmitResponse {
                    home_within_us: 0,
                    decision: Some(admitted),
                    policy_version: 1,
                };
                return Ok(Response::new(answer));
            }
            world.asks.push(ask.clone());
            let highest = world.highest.get(&ask.attempt).copied().unwrap_or(0);
            let act = if ask.ask <= highest {
                Act::Reject(RejectReason::Stale)
            } else {
                (world.script)(&ask)
            };
            let answer = if ask.ask <= highest {
                let decision = Some(rejected(RejectReason::Stale));
                Ok(AdmitResponse {
                    home_within_us: 0,
                    decision,
                    policy_version: 1,
                })
            } else {
                world.decide(&ask, &act)
            };
            if answer.is_ok() && !matches!(act, Act::Silent(_) | Act::Broken(_)) {
                world.decided_at.insert(ask.target.clone(), Instant::now());
            }
            (act, answer)
        };
        loop {
            match act {
                Act::Late(by, then) => {
                    tokio::time::sleep(by).await;
                    act = *then;
                }
                Act::Silent(_) => std::future::pending().await,
                Act::Broken(_) => return Err(Status::unavailable("connection reset by peer")),
                Act::Admit { .. }
                | Act::Defer { .. }
                | Act::DeferUntilWoken { .. }
                | Act::Duplicated(_)
                | Act::Reject(_)
                | Act::Decide(_)
                | Act::Error(_)
                | Act::Raw(_) => return answer.map(Response::new),
            }
        }
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        if self.world().needs_outcome && request.get_ref().outcome() == CallOutcome::Unspecified {
            return Err(WireError::new(Reason::Malformed, "outcome must be set").to_status());
        }
        let has_result =
            !request.get_ref().actual.is_empty() || request.get_ref().response.is_some();
        if self.world().refuses_results && has_result {
            return Err(WireError::new(Reason::Malformed, "actual is wrong").to_status());
        }
        let takes = self.world().release_takes;
        let answer = self.decider(&request).deliver(|world| {
            let release = request.into_inner();
            let again = world
                .releases
                .iter()
                .any(|other| other.grant == release.grant);
            world.releases.push(release);
            world.released_at.push(Instant::now());
            let status = if again {
                ReleaseStatus::Already
            } else {
                ReleaseStatus::Applied
            };
            ReleaseResponse {
                status: status.into(),
                price_pico_usd: world.price_pico_usd,
                verdict: world.verdict.0.into(),
                retry_in_us: world.verdict.1,
                estimated: world.estimated.into(),
                ignored: world.ignored,
                fail_over: world.fail_over,
            }
        });
        tokio::time::sleep(takes).await;
        answer
    }

    async fn cancel(
        &self,
        request: Request<CancelRequest>,
    ) -> Result<Response<CancelResponse>, Status> {
        if request.get_ref().target.starts_with("stuck/") {
            std::future::pending::<()>().await;
        }
        self.deliver(|world| {
            let cancel = request.into_inner();
            let held = world.held.remove(&cancel.attempt);
            world.cancels.push(cancel);
            let status = match held {
                Some(_) => CancelStatus::GrantRefunded,
                None => CancelStatus::PlaceDropped,
            };
            CancelResponse {
                status: status.into(),
            }
        })
    }

    async fn extend(
        &self,
        request: Request<ExtendRequest>,
    ) -> Result<Response<ExtendResponse>, Status> {
        self.decider(&request).deliver(|world| {
            world.extends.push(request.into_inner());
            let status = if world.grants_ended {
                ExtendStatus::Ended
            } else {
                ExtendStatus::Extended
            }
            .into();
            ExtendResponse {
                status,
                expires_in_us: 60_000_000,
            }
        })
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ReportResponse>, Status> {
        self.leads()?.reported_at.push(Instant::now());
        if let Some(pause) = self.world().sheds_reports {
            let error = WireError::new(Reason::Overloaded, "no reports now");
            return Err(error.retry_after(pause).to_status());
        }
        self.deliver(|world| {
            let report = request.into_inner();
            let statuses = vec![world.report_status.into(); report.calls.len()];
            world.reports.push(report);
            ReportResponse {
                statuses,
                ignored: Vec::new(),
            }
        })
    }
}

#[tonic::async_trait]
impl TargetsService for Node {
    async fn put_target(
        &self,
        request: Request<PutTargetRequest>,
    ) -> Result<Response<PutTargetResponse>, Status> {
        let put = request.into_inner();
        let mut world = self.leads()?;
        let version = world
            .targets
            .get(&put.target)
            .map_or(0, |target| target.version);
        if put
            .expected_version
            .is_some_and(|expected| expected != version)
        {
            let mut error = WireError::new(Reason::VersionConflict, "another version");
            error.version = Some(version);
            return Err(error.to_status());
        }
        let name = put.target.clone();
        let mut target = Target {
            name,
            version: version + 1,
            policy: put.policy,
            ..Target::default()
        };
        target.weights = weir_proto::weights::of(&target);
        world.targets.insert(put.target, target);
        Ok(Response::new(PutTargetResponse {
            version: version + 1,
            changed: true,
        }))
    }

    async fn get_target(
        &self,
        request: Request<GetTargetRequest>,
    ) -> Result<Response<GetTargetResponse>, Status> {
        let name = request.into_inner().target;
        let world = self.leads()?;
        match world.targets.get(&name) {
            Some(target) => Ok(Response::new(GetTargetResponse {
                target: Some(target.clone()),
            })),
            None => Err(WireError::target_unknown(&name).to_status()),
        }
    }

    async fn list_targets(
        &self,
        _: Request<ListTargetsRequest>,
    ) -> Result<Response<ListTargetsResponse>, Status> {
        let world = self.world();
        let leads = world.leader == Some(self.id);
        Ok(Response::new(ListTargetsResponse {
            targets: if leads {
                world.targets.values().cloned().collect()
            } else {
                Vec::new()
            },
            shards: if leads {
                (0..SHARDS).collect()
            } else {
                Vec::new()
            },
            next_page_token: String::new(),
        }))
    }

    async fn delete_target(
        &self,
        request: Request<DeleteTargetRequest>,
    ) -> Result<Response<DeleteTargetResponse>, Status> {
        let name = request.into_inner().target;
        self.deliver(|world| world.targets.remove(&name))?
            .into_inner()
            .map(|_| Response::new(DeleteTargetResponse {}))
            .ok_or_else(|| WireError::target_unknown(&name).to_status())
    }

    async fn resume_target(
        &self,
        _: Request<ResumeTargetRequest>,
    ) -> Result<Response<ResumeTargetResponse>, Status> {
        self.deliver(|_| ResumeTargetResponse::default())
    }

    async fn list_versions(
        &self,
        request: Request<ListVersionsRequest>,
    ) -> Result<Response<ListVersionsResponse>, Status> {
        let name = request.into_inner().target;
        match self.leads()?.targets.get(&name) {
            Some(target) => Ok(Response::new(ListVersionsResponse {
                versions: vec![PolicyVersion {
                    version: target.version,
                    policy: target.policy.clone(),
                    ..PolicyVersion::default()
                }],
            })),
            None => Err(WireError::target_unknown(&name).to_status()),
        }
    }

    async fn explain(
        &self,
        _: Request<ExplainRequest>,
    ) -> Result<Response<ExplainResponse>, Status> {
        drop(self.leads()?);
        Ok(Response::new(ExplainResponse::default()))
    }
}

#[tonic::async_trait]
impl HistoryService for Node {
    /// One minute in which this node admitted as many calls as its number says.
    async fn read_history(
        &self,
        _: Request<ReadHistoryRequest>,
    ) -> Result<Response<ReadHistoryResponse>, Status> {
        let point = HistoryPoint {
            start_unix_s: 60,
            admitted: self.id,
            ..HistoryPoint::default()
        };
        Ok(Response::new(ReadHistoryResponse {
            points: vec![point],
            ..ReadHistoryResponse::default()
        }))
    }
}

#[tonic::async_trait]
impl LivenessService for Node {
    async fn liveness(
        &self,
        request: Request<LivenessRequest>,
    ) -> Result<Response<LivenessResponse>, Status> {
        let mut world = self.world();
        world.liveness_probes += 1;
        let at = match world.evidence {
            Evidence::LastDecision => world.decided_at.get(&request.get_ref().target).copied(),
            Evidence::Always => Some(Instant::now()),
            Evidence::Until(at) => Some(at),
            Evidence::Unimplemented => return Err(Status::unimplemented("")),
        };
        let quorum_age_us = at.map(|at| u64::try_from(at.elapsed().as_micros()).unwrap());
        Ok(Response::new(LivenessResponse { quorum_age_us }))
    }
}

#[tonic::async_trait]
impl ClusterService for Node {
    async fn routes(&self, _: Request<RoutesRequest>) -> Result<Response<RoutesResponse>, Status> {
        let world = self.world();
        let (leader, feature_level) = if world.empty.contains(&self.id) {
            (0, 1)
        } else {
            (world.believed().unwrap_or(0), world.feature_level)
        };
        let ids = 1..=world.addresses.len() as u64;
        let nodes = ids.map(|node_id| NodeAddress {
            region: String::new(),
            node_id,
            address: world.address(node_id),
        });
        let routes = (0..SHARDS).map(|shard| ShardRoute {
            shard,
            leader,
            term: world.term,
        });
        Ok(Response::new(RoutesResponse {
            cluster_id: world.cluster_id.clone(),
            drawn_id: String::new(),
            restored_at_ms: 0,
            feature_level,
            shards: SHARDS,
            nodes: nodes.collect(),
            routes: routes.collect(),
        }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let view = self.world().views.get(&self.id).cloned();
        if let Some((takes, view)) = view {
            tokio::time::sleep(takes).await;
            return Ok(Response::new(view));
        }
        let world = self.world();
        Ok(Response::new(StatusResponse {
            cluster_id: world.cluster_id.clone(),
            shards: SHARDS,
            nodes: vec![NodeStatus {
                node_id: self.id,
                // At level 0, this is the answer of a node that knows only the first rules.
                newest_rules: world.feature_level,
                ..NodeStatus::default()
            }],
        }))
    }

    async fn transfer(
        &self,
        request: Request<TransferRequest>,
    ) -> Result<Response<TransferResponse>, Status> {
        let mut world = self.leads()?;
        world.leader = Some(request.into_inner().to);
        world.term += 1;
        Ok(Response::new(TransferResponse {}))
    }

    async fn drain(&self, _: Request<DrainRequest>) -> Result<Response<DrainResponse>, Status> {
        Err(Status::unimplemented("not used by clients"))
    }

    async fn undrain(
        &self,
        _: Request<UndrainRequest>,
    ) -> Result<Response<UndrainResponse>, Status> {
        Err(Status::unimplemented("not used by clients"))
    }
}
