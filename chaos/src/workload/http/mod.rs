//! Callers of the HTTP API. Each request goes to a random node, so most are forwarded to the leader.
//!
//! They keep the rules of docs/reference/http.md on which the cap depends: they number the requests of an attempt, use only
//! the answer to the highest, and send no call late. Otherwise they do what retries, proxies and crashes do to real ones.
//! `wire` carries their requests.

mod wire;

pub(crate) use self::wire::grant_in;

use self::wire::{PATIENCE, Wire};
use super::record::{HttpReply, micros};
use super::scene::{CallId, Scene};
use super::targets::{LARGE, REQUESTS, TENANTS, TOKENS, Tenant, UNGATED_AFTER};
use serde_json::{Value, json};
use std::iter::repeat_with;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};
use weir_kit::history::{Basis, Costs, End};
use weir_node::limits::SEND_WITHIN_MAX;

pub(crate) const ADMIT: &str = "/v1/admit";
pub(crate) const RELEASE: &str = "/v1/release";
pub(crate) const EXTEND: &str = "/v1/extend";
pub(crate) const CANCEL: &str = "/v1/cancel";

/// Callers of one host: enough that some always wait.
const CALLERS: usize = 2;
/// Attempts of one call that may end as stale. Only the report of an ungated answer that was lost ends one.
const STALE_MAX: u32 = 3;
/// The lengths of long polls, in milliseconds. Some end before their call's turn, and without any the caller sleeps.
const WAITS_MS: [u64; 4] = [0, 400, 1_500, 1_500];

/// What is special about a call.
#[derive(Clone, Copy)]
enum Quirk {
    /// Each request has a twin with a lower number, at another node or the same.
    Hedged,
    /// Its first grant is lost on the way.
    LostAnswer,
    /// The same, and a cancel of that grant arrives after the next.
    StragglingCancel,
    /// Its first request arrives between its sending and its release.
    StragglingRequest,
    /// It is cancelled after one request.
    Cancelled,
    /// Its caller hangs up on a long poll.
    HungUp,
    /// It has no id, and keeps its place by tickets.
    Unnamed,
    /// Its worker dies after sending, and another runs it again.
    Rerun,
    /// It costs more than the cap.
    Oversized,
    /// Its grant is returned.
    NotSent,
    /// It is extended, and released when it no longer counts.
    LateRelease,
    /// A second release claims that it was not sent.
    DoubleRelease,
}

const QUIRKS: [(Quirk, &str); 12] = [
    (Quirk::Hedged, "http-hedged-call"),
    (Quirk::LostAnswer, "http-lost-answer"),
    (Quirk::StragglingCancel, "http-straggling-cancel"),
    (Quirk::StragglingRequest, "http-straggling-request"),
    (Quirk::Cancelled, "http-cancelled-call"),
    (Quirk::HungUp, "http-hang-up"),
    (Quirk::Unnamed, "http-unnamed-call"),
    (Quirk::Rerun, "http-rerun"),
    (Quirk::Oversized, "http-oversized-call"),
    (Quirk::NotSent, "http-unused-grant"),
    (Quirk::LateRelease, "http-late-release"),
    (Quirk::DoubleRelease, "http-double-release"),
];

/// Starts the callers of one host.
pub(super) fn start(scene: &Rc<Scene>) {
    let wire = Wire::new(scene.clone());
    for _ in 0..CALLERS {
        spawn_local(keep_calling(wire.clone()));
    }
}

/// Makes one call after another. Quirks are dealt like cards, and end with the faults.
async fn keep_calling(wire: Rc<Wire>) {
    let scene = &*wire.scene;
    let dealt = repeat_with(|| scene.shuffled(QUIRKS)).flatten();
    let mut quirks = dealt.take_while(|_| !scene.is_healed());
    while scene.goes_on() {
        let (mut call, quirk) = (HttpCall::begin(&wire), quirks.next());
        let end = call.run(quirk.map(|(quirk, _)| quirk)).await;
        if let (Some((_, name)), Some(_)) = (quirk, end) {
            scene.count(name);
        }
        scene.end(call.id, end.unwrap_or(End::Rejected));
        // In an outage nothing else slows a caller down.
        let pause_ms = if call.was_ungated { 500..1_500 } else { 1..30 };
        scene.pause_ms(pause_ms).await;
    }
}

/// By what a node recognises the requests of a call.
enum Name {
    Id(String),
    /// It has no id, and was not deferred yet.
    Nothing,
    Ticket(Value),
}

/// An answer that lets a call be sent now.
struct Permit {
    basis: Basis,
    release: Value,
}

struct HttpCall<'a> {
    wire: &'a Rc<Wire>,
    scene: &'a Scene,
    id: CallId,
    name: Name,
    tenant: Tenant,
    attempt: u64,
    /// The number of the last request of this attempt; 0 before the first.
    sequence: u64,
    /// The tokens that it uses, and their upper bound.
    tokens: u64,
    tokens_max: u64,
    send_within: Duration,
    /// True if it leaves outages to the node, which then lets it through.
    takes_ungated: bool,
    hedges: bool,
    was_ungated: bool,
}

impl<'a> HttpCall<'a> {
    fn begin(wire: &'a Rc<Wire>) -> HttpCall<'a> {
        let scene = &*wire.scene;
        let (admission, tokens) = (scene.new_admission(), scene.draw(40..120));
        let tenant = scene.choose(&TENANTS).unwrap_or(LARGE);
        HttpCall {
            wire,
            scene,
            id: scene.begin(&admission, &scene.targets.http, tenant, None),
            name: Name::Id(admission),
            tenant,
            attempt: 1,
            sequence: 0,
            tokens,
            tokens_max: tokens + scene.draw(0..40),
            send_within: scene.round_trips(2),
            takes_ungated: scene.draw(0..2) == 0,
            hedges: false,
            was_ungated: false,
        }
    }

    /// `None` if it is rejected.
    async fn run(&mut self, quirk: Option<Quirk>) -> Option<End> {
        let mut straggler = None;
        match quirk {
            Some(Quirk::Hedged) => self.hedges = true,
            Some(Quirk::Unnamed) => self.name = Name::Nothing,
            Some(Quirk::LostAnswer) => drop(self.wait().await?),
            Some(Quirk::StragglingRequest) => straggler = Some((ADMIT, self.next_request(0))),
            Some(Quirk::StragglingCancel) => {
                self.wait().await?;
                straggler = Some((CANCEL, self.names()));
            }
            Some(Quirk::Rerun) => {
                self.wait_and_send().await?;
                self.next_attempt();
            }
            Some(Quirk::Cancelled) => {
                self.ask().await;
                self.later(0, vec![(CANCEL, self.names())]);
                return Some(End::GivenUp);
            }
            Some(Quirk::HungUp) => {
                let patience = Duration::from_millis(self.scene.draw(1..400));
                let request = self.next_request(1_500);
                self.wire.post(ADMIT, request, patience).await;
                return Some(End::GivenUp);
            }
            Some(Quirk::Oversized) => {
                (self.tokens_max, self.takes_ungated) = (1_000_000, false);
                let (_, reply) = self.decision().await;
                return (reply.reason() == "NEVER_FITS").then_some(End::GivenUp);
            }
            Some(Quirk::NotSent) => {
                let permit = self.wait().await?;
                self.later(0, vec![not_sent(permit.release)]);
                return Some(End::GivenUp);
            }
            Some(Quirk::LateRelease | Quirk::DoubleRelease) | None => {}
        }
        let release = self.wait_and_send().await?;
        let mut requests = Vec::from_iter(straggler);
        requests.push((RELEASE, release.clone()));
        if let Some(Quirk::LateRelease) = quirk {
            let extend =
                json!({"grant": release["grant"], "sent_late_ms": release["sent_late_ms"]});
            self.later(500, vec![(EXTEND, extend)]);
            self.later(2_500, requests);
        } else {
            requests.extend(matches!(quirk, Some(Quirk::DoubleRelease)).then(|| not_sent(release)));
            self.later(0, requests);
        }
        Some(End::Served)
    }

    /// Sends the call when it may, and returns its release.
    async fn wait_and_send(&mut self) -> Option<Value> {
        let Permit { basis, release } = self.wait().await?;
        self.scene.send(self.id, self.attempt, basis, self.costs());
        let is_ungated = basis == Basis::Ungated;
        self.was_ungated |= is_ungated;
        self.scene.count(if is_ungated {
            "http-call-ungated"
        } else {
            "http-call-granted"
        });
        Some(release)
    }

    /// Returns at the moment when the call may be sent. `None` if it is rejected.
    async fn wait(&mut self) -> Option<Permit> {
        let mut stale = 0;
        while stale < STALE_MAX {
            let (sent_at, reply) = self.decision().await;
            match (reply.status, reply.reason()) {
                (200, _) => {
                    let late = sent_at.elapsed().saturating_sub(reply.time("waited_ms"));
                    let permit = self.permit(&reply, late)?;
                    if late <= reply.time("send_within_ms") {
                        return Some(permit);
                    }
                    self.scene.count("http-late-answer");
                    self.send_within = SEND_WITHIN_MAX.min(2 * late);
                    if let Name::Nothing = self.name {
                        // No later request can take this grant back.
                        self.later(0, vec![not_sent(permit.release)]);
                    }
                }
                (_, "DEFERRED") => {
                    if !matches!(self.name, Name::Id(_)) {
                        self.name = Name::Ticket(reply.body["ticket"].clone());
                    }
                    if self.scene.draw(0..2) == 0 {
                        sleep(reply.time("retry_in_ms")).await;
                    }
                }
                (_, "STALE") => {
                    self.scene.count("http-attempt-ended");
                    self.next_attempt();
                    stale += 1;
                }
                _ => break,
            }
        }
        None
    }

    /// `None` if the answer has no grant that can be read.
    fn permit(&self, reply: &HttpReply, late: Duration) -> Option<Permit> {
        let basis = if reply.is_ungated() {
            Basis::Ungated
        } else {
            Basis::Grant(grant_in(&reply.body)?)
        };
        let release = json!({
            "grant": reply.body["grant"],
            "actual": self.costs(),
            "sent_late_ms": millis(late),
        });
        Some(Permit { basis, release })
    }

    /// Asks until there is a decision. Returns it, and when its request was sent.
    async fn decision(&mut self) -> (Instant, HttpReply) {
        loop {
            if let Some(decided) = self.ask().await.filter(|(_, reply)| reply.is_decided()) {
                return decided;
            }
            self.scene.pause_ms(50..250).await;
        }
    }

    async fn ask(&mut self) -> Option<(Instant, HttpReply)> {
        let wait_ms = self.scene.choose(&WAITS_MS).unwrap_or(0);
        let mut patience = PATIENCE + Duration::from_millis(wait_ms);
        if self.takes_ungated && !self.scene.is_healed() {
            patience += UNGATED_AFTER;
        }
        if self.hedges {
            let (wire, twin) = (self.wire.clone(), self.next_request(wait_ms));
            spawn_local(async move { wire.post(ADMIT, twin, patience).await });
        }
        let request = self.next_request(wait_ms);
        self.wire.post(ADMIT, request, patience).await
    }

    fn next_request(&mut self, wait_ms: u64) -> Value {
        self.sequence += 1;
        let mut request = self.names();
        request["priority"] = self.tenant.priority.into();
        request["cost"] = json!({REQUESTS: 1, TOKENS: self.tokens / 2});
        request["cost_max"] = json!({TOKENS: self.tokens_max});
        request["wait_ms"] = wait_ms.into();
        request["send_within_ms"] = millis(self.send_within).into();
        request["failover"] = (!self.takes_ungated).into();
        request
    }

    /// The fields that name the last request. Alone, they cancel it.
    fn names(&self) -> Value {
        let mut names = json!({"target": self.scene.targets.http, "tenant": self.tenant.name});
        match &self.name {
            Name::Nothing => return names,
            Name::Ticket(ticket) => names["ticket"] = ticket.clone(),
            Name::Id(id) => {
                names["id"] = id.as_str().into();
                names["attempt"] = self.attempt.to_string().into();
            }
        }
        names["sequence"] = self.sequence.into();
        names
    }

    fn next_attempt(&mut self) {
        (self.attempt, self.sequence) = (self.attempt + 1, 0);
        if let Name::Ticket(_) = self.name {
            self.name = Name::Nothing;
        }
    }

    fn costs(&self) -> Costs {
        [(REQUESTS.into(), 1), (TOKENS.into(), self.tokens)].into()
    }

    /// Delivers requests in order, in the background, beginning a little more than `after_ms` from now.
    fn later(&self, after_ms: u64, requests: Vec<(&'static str, Value)>) {
        let wire = self.wire.clone();
        spawn_local(async move {
            wire.scene.pause_ms(after_ms..after_ms + 200).await;
            for (path, body) in requests {
                // A second release is harmless only after the first.
                if !wire.deliver(path, body).await {
                    break;
                }
            }
        });
    }
}

fn not_sent(mut release: Value) -> (&'static str, Value) {
    release["outcome"] = "not_sent".into();
    (RELEASE, release)
}

fn millis(time: Duration) -> f64 {
    micros(time) as f64 / 1_000.0
}
