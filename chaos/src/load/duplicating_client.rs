//! A client that sends every message twice, as proxies and retries do.
//!
//! It implements the wire protocol and the client rule independently of the client library: it sends every ask
//! twice to different nodes, repeats unanswered asks with the next number, and repeats every release until it has
//! two answers. Each call must still be charged once.
//!
//! Its calls take turns in how they use reply windows, and the cap must hold for their mix.

use anyhow::{Context, bail, ensure};
use std::error::Error;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use weir_kit::history::{Basis, Costs, End, GrantName};
use weir_kit::{Entry, Recorder};
use weir_proto::v1::admission_service_client::AdmissionServiceClient;
use weir_proto::v1::admit_response::Decision;
use weir_proto::v1::{
    AdmitRequest, AdmitResponse, Admitted, CallOutcome, ReleaseRequest, ReleaseStatus,
};

/// Timeout of one message.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(400);
/// Pause after an unanswered ask.
const PAUSE: Duration = Duration::from_millis(25);

/// A client of one tenant that calls every node.
#[derive(Clone, Debug)]
pub struct DuplicatingClient {
    nodes: Vec<AdmissionServiceClient<Channel>>,
    recorder: Recorder,
    target: String,
    tenant: String,
    priority: String,
    costs: Costs,
    authorization: Option<AsciiMetadataValue>,
}

/// How a call uses its reply window.
struct Habit {
    /// The window that it names at first; zero for none.
    window: Duration,
    /// How long it waits before it sends, if it got that window.
    dawdles: Duration,
}

impl Habit {
    fn of(attempt: u64) -> Habit {
        let (window_ms, dawdles_ms) = match attempt % 3 {
            0 => (0, 0),
            // Mostly too short, so that grants are replaced.
            1 => (2, 0),
            // Later than the policy's reply window and send spread together allow for.
            _ => (900, 500),
        };
        Habit {
            window: Duration::from_millis(window_ms),
            dawdles: Duration::from_millis(dawdles_ms),
        }
    }
}

/// The combined result of the two answers to an ask.
enum Reply {
    Nothing,
    Deferred { retry_in: Duration },
    Admitted(Admitted),
}

impl DuplicatingClient {
    /// A client for `target` that knows the client addresses of all nodes.
    pub fn new(
        addresses: &[String],
        recorder: &Recorder,
        target: &str,
        (tenant, priority): (&str, &str),
        costs: &Costs,
    ) -> anyhow::Result<DuplicatingClient> {
        let mut nodes = Vec::new();
        for address in addresses {
            let endpoint =
                Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(ANSWER_TIMEOUT);
            nodes.push(AdmissionServiceClient::new(endpoint.connect_lazy()));
        }
        Ok(DuplicatingClient {
            nodes,
            recorder: recorder.clone(),
            target: target.to_owned(),
            tenant: tenant.to_owned(),
            priority: priority.to_owned(),
            costs: costs.clone(),
            authorization: None,
        })
    }

    /// Shows this token with every message.
    pub fn set_token(&mut self, token: &str) -> anyhow::Result<()> {
        self.authorization = Some(format!("Bearer {token}").parse()?);
        Ok(())
    }

    fn request<T: Clone>(&self, message: &T) -> Request<T> {
        let mut request = Request::new(message.clone());
        if let Some(value) = &self.authorization {
            request
                .metadata_mut()
                .insert("authorization", value.clone());
        }
        request
    }

    /// Asks until the call is admitted, then sends and releases it. Each id is one call.
    pub async fn call(&self, admission: &str, attempt: u64) -> anyhow::Result<()> {
        let entry = self.recorder.asks(admission, &self.target, &self.tenant);
        let (grant, sent_late_us) = self
            .ask_and_send(admission, attempt, entry)
            .await
            .with_context(|| format!("call {admission}"))?;
        self.release(grant, sent_late_us).await?;
        self.recorder.ends(entry, End::Served);
        Ok(())
    }

    /// Returns the grant, and how late its call was sent in microseconds.
    async fn ask_and_send(
        &self,
        admission: &str,
        attempt: u64,
        entry: Entry,
    ) -> anyhow::Result<(Admitted, u64)> {
        let habit = Habit::of(attempt);
        let mut request = AdmitRequest {
            target: self.target.clone(),
            tenant: self.tenant.clone(),
            priority: self.priority.clone(),
            admission_id: admission.to_owned(),
            attempt,
            cost: self.costs.clone(),
            answer_within_us: u64::try_from(habit.window.as_micros())?,
            ..AdmitRequest::default()
        };
        loop {
            request.ask += 1;
            let asked = Instant::now();
            match self.ask_twice(&request).await? {
                Reply::Nothing => sleep(PAUSE).await,
                Reply::Deferred { retry_in } => sleep(retry_in).await,
                Reply::Admitted(admitted) => {
                    let start_in = Duration::from_micros(admitted.start_in_us);
                    sleep(start_in).await;
                    if Duration::from_micros(admitted.reply_window_us) >= habit.window {
                        sleep(habit.dawdles).await;
                    }
                    // The client rule.
                    let late_us = u64::try_from((asked.elapsed() - start_in).as_micros())? + 1;
                    if late_us > admitted.reply_window_us {
                        if !habit.window.is_zero() {
                            request.answer_within_us = 2 * late_us;
                        }
                        continue;
                    }
                    let grant = name_of(&admitted)?;
                    self.recorder
                        .arrives(entry, attempt, Basis::Grant(grant), &self.costs);
                    return Ok((admitted, late_us));
                }
            }
        }
    }

    /// Sends one ask as two messages.
    async fn ask_twice(&self, request: &AdmitRequest) -> anyhow::Result<Reply> {
        let (mut first, mut second) = self.two_nodes(request.ask)?;
        let (one, two) = tokio::join!(
            timeout(ANSWER_TIMEOUT, first.admit(self.request(request))),
            timeout(ANSWER_TIMEOUT, second.admit(self.request(request))),
        );
        let mut reply = Reply::Nothing;
        for answer in [one, two].into_iter().flatten() {
            reply = self.combine(reply, self.read_answer(answer)?)?;
        }
        Ok(reply)
    }

    /// The two nodes for an ask. Every other time it is the same one, so that duplicates also meet within a batch.
    fn two_nodes(
        &self,
        ask: u32,
    ) -> anyhow::Result<(
        AdmissionServiceClient<Channel>,
        AdmissionServiceClient<Channel>,
    )> {
        let ask = usize::try_from(ask)?;
        let count = self.nodes.len();
        ensure!(count > 0, "no node to ask");
        let first = (ask / 2) % count;
        let second = if ask.is_multiple_of(2) {
            first
        } else {
            (first + 1) % count
        };
        match (self.nodes.get(first), self.nodes.get(second)) {
            (Some(one), Some(two)) => Ok((one.clone(), two.clone())),
            (None, _) | (_, None) => bail!("no such node"),
        }
    }

    fn read_answer(
        &self,
        answer: Result<tonic::Response<AdmitResponse>, Status>,
    ) -> anyhow::Result<Reply> {
        let decision = match answer {
            Ok(response) => response.into_inner().decision,
            Err(status) if is_not_now(&status) => return Ok(Reply::Nothing),
            Err(status) => return Err(status.into()),
        };
        self.recorder.answered();
        match decision {
            Some(Decision::Admitted(admitted)) => Ok(Reply::Admitted(admitted)),
            Some(Decision::Deferred(deferred)) => Ok(Reply::Deferred {
                retry_in: Duration::from_micros(deferred.retry_in_us),
            }),
            // Stale: the duplicate, or the next ask, arrived first.
            Some(Decision::Rejected(rejected)) if is_stale(&rejected) => Ok(Reply::Nothing),
            Some(Decision::Rejected(rejected)) => bail!("rejected: {rejected:?}"),
            None => bail!("an answer without a decision"),
        }
    }

    /// Two answers to one ask may differ in the remaining wait, but never in the grant.
    fn combine(&self, one: Reply, two: Reply) -> anyhow::Result<Reply> {
        match (one, two) {
            (Reply::Admitted(one), Reply::Admitted(two)) => {
                let (first, second) = (name_of(&one)?, name_of(&two)?);
                ensure!(
                    first == second,
                    "one ask got two grants: {first:?} and {second:?}"
                );
                Ok(Reply::Admitted(one))
            }
            (Reply::Admitted(admitted), Reply::Deferred { .. } | Reply::Nothing)
            | (Reply::Deferred { .. } | Reply::Nothing, Reply::Admitted(admitted)) => {
                Ok(Reply::Admitted(admitted))
            }
            (deferred @ Reply::Deferred { .. }, Reply::Deferred { .. } | Reply::Nothing)
            | (Reply::Nothing, deferred @ Reply::Deferred { .. }) => Ok(deferred),
            (Reply::Nothing, Reply::Nothing) => Ok(Reply::Nothing),
        }
    }

    /// Releases until there are two answers: the first one settles, the second one must change nothing.
    async fn release(&self, admitted: Admitted, sent_late_us: u64) -> anyhow::Result<()> {
        let request = ReleaseRequest {
            target: self.target.clone(),
            grant: admitted.grant,
            actual: self.costs.clone(),
            outcome: CallOutcome::Ok.into(),
            retry_after_us: 0,
            throttled_dimension: String::new(),
            sent_late_us,
            response: None,
            prepaid: None,
            connection_failed: false,
        };
        let mut applied = 0_u32;
        let mut answers = 0_u32;
        let mut turn = 0_usize;
        while answers < 2 {
            let Some(node) = self.nodes.get(turn % self.nodes.len().max(1)) else {
                bail!("no node to ask");
            };
            turn += 1;
            let answer =
                timeout(ANSWER_TIMEOUT, node.clone().release(self.request(&request))).await;
            match answer {
                Ok(Ok(response)) => match response.into_inner().status() {
                    ReleaseStatus::Applied => {
                        answers += 1;
                        applied += 1;
                    }
                    ReleaseStatus::Already => answers += 1,
                    other @ (ReleaseStatus::Unspecified
                    | ReleaseStatus::Expired
                    | ReleaseStatus::Unknown) => {
                        bail!("released {:?}: {other:?}", request.grant);
                    }
                },
                Ok(Err(status)) if is_not_now(&status) => sleep(PAUSE).await,
                Ok(Err(status)) => return Err(status.into()),
                Err(_elapsed) => {}
            }
        }
        ensure!(applied <= 1, "grant {:?} was settled twice", request.grant);
        Ok(())
    }
}

fn name_of(admitted: &Admitted) -> anyhow::Result<GrantName> {
    let grant = admitted
        .grant
        .as_ref()
        .context("an admission without a grant")?;
    Ok((grant.shard, grant.index, grant.offset))
}

fn is_stale(rejected: &weir_proto::v1::Rejected) -> bool {
    rejected.reason() == weir_proto::v1::RejectReason::Stale
}

/// True if a retry, perhaps at another node, may succeed.
fn is_not_now(status: &Status) -> bool {
    // Only a status that the transport has made has a source. Its code can be `Internal`, as when a request crosses the
    // `GOAWAY` of a node that stops.
    let connection_broke = status.source().is_some();
    // Nodes never send `Unknown`, so it means a broken connection too.
    connection_broke
        || matches!(
            status.code(),
            Code::Unavailable
                | Code::DeadlineExceeded
                | Code::Cancelled
                | Code::ResourceExhausted
                | Code::Unknown
        )
}
