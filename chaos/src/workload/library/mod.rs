//! Callers that use the client library as workers do.
//!
//! Those here make short calls one at a time. A `slot_holder` makes long ones, and a `prepayer` very many.

mod prepayer;
mod slot_holder;

use super::reporter;
use super::scene::{CallId, Scene, until};
use super::targets::{BATCH, LARGE, LOCAL_SHARE_PPM, REQUESTS, SMALL, Tenant, UNGATED_AFTER};
use crate::sim::connector;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use weir_client::{Answer, Call, Client, Error, Guard, Mode, Options, Outcome};
use weir_kit::history::{Basis, End};

/// The workers of one host at the fair target: with two hosts, each tenant has a call queued while another is served.
const FAIR_WORKERS: [(Tenant, Waits); 4] = [
    (LARGE, Waits::Woken),
    (LARGE, Waits::Woken),
    (SMALL, Waits::Woken),
    (BATCH, Waits::Asleep),
];

/// How a worker spends a deferral.
#[derive(Clone, Copy)]
pub(super) enum Waits {
    /// In its process, where a wake reaches it.
    Woken,
    /// On an engine's timer.
    Asleep,
}

/// What is special about a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quirk {
    /// Its future is dropped while it waits.
    Impatient,
    /// Its worker stalls between grant and send.
    Stalls,
    /// Its worker dies after sending.
    Dies,
    /// It takes so long that the library confirms when it was sent.
    Slow,
}

const QUIRKS: [Quirk; 4] = [Quirk::Impatient, Quirk::Stalls, Quirk::Dies, Quirk::Slow];

/// Runs the workers of one host for ever. That of the lenient target has this outage `mode`.
pub(super) async fn run(scene: &Rc<Scene>, mode: Mode) -> turmoil::Result {
    let waits = if scene.draw(0..2) == 0 {
        Waits::Woken
    } else {
        Waits::Asleep
    };
    let closed = start(scene, Mode::Closed, &scene.targets.fair, &FAIR_WORKERS)?;
    slot_holder::start(scene, &closed);
    if scene.setting.follows_providers {
        reporter::start(scene, &closed);
    }
    let prepaying = scene
        .setting
        .prepays
        .then(|| prepayer::start(scene))
        .transpose()?;
    let clients = [
        closed,
        start(scene, mode, &scene.targets.lenient, &[(LARGE, waits)])?,
    ];
    sleep(until(
        scene.setting.end.saturating_sub(scene.round_trips(1)),
    ))
    .await;
    for stats in clients.iter().map(Client::stats) {
        scene.reports_lost(stats.reports_lost);
        scene.add("wake", stats.woken);
        scene.add("late-grant", stats.late_answers);
        scene.add("client-outage", stats.outages);
        scene.add("ungated-open", stats.ungated_open);
        scene.add("ungated-local", stats.ungated_local);
        scene.add("refused-closed", stats.refused);
    }
    if let Some(client) = &prepaying {
        scene.add("prepaid-call", client.prepaid_stats().calls);
        scene.prepaid_releases_lost(client.stats().releases_lost);
    }
    std::future::pending().await
}

/// Starts workers that share a new client.
fn start(
    scene: &Rc<Scene>,
    mode: Mode,
    target: &str,
    workers: &[(Tenant, Waits)],
) -> turmoil::Result<Client> {
    let options = Options::new(&scene.setting.endpoints)
        .mode(mode)
        .ungated_after(UNGATED_AFTER)
        .local_share_ppm(LOCAL_SHARE_PPM)
        .connector(connector())
        .random_seed(scene.draw(0..u64::MAX));
    let client = Client::new(options)?;
    for &(tenant, waits) in workers {
        let worker = Worker {
            scene: scene.clone(),
            client: client.clone(),
            mode,
            target: target.into(),
            tenant,
            waits,
        };
        spawn_local(worker.keep_calling());
    }
    Ok(client)
}

struct Worker {
    scene: Rc<Scene>,
    client: Client,
    mode: Mode,
    target: String,
    tenant: Tenant,
    waits: Waits,
}

impl Worker {
    /// Makes one call after another. Quirks end with the faults, so that shares can be measured.
    async fn keep_calling(self) {
        let Worker {
            scene,
            target,
            tenant,
            ..
        } = &self;
        while scene.goes_on() {
            let quirk = scene
                .choose(&QUIRKS)
                .filter(|_| !scene.is_healed() && scene.draw(0..5) == 0);
            let call = Call::new(target, tenant.name, tenant.priority)
                .id(scene.new_admission())
                .cost(REQUESTS, 1);
            let id = scene.begin(call.admission_id(), target, *tenant, Some(self.mode));
            let admitted = self.admit(&call, quirk).await;
            let is_gated = admitted.as_ref().is_ok_and(|guard| !guard.is_ungated());
            match admitted {
                Ok(guard) => self.send(id, guard, quirk),
                Err(Error::Unavailable {
                    may_have_happened, ..
                }) => scene.amend(id, |call| {
                    call.end = End::GivenUp;
                    // A sleeper is told only about its last try.
                    call.is_refused = !may_have_happened && matches!(self.waits, Waits::Woken);
                }),
                Err(Error::DeadlinePassed) => scene.end(id, End::GivenUp),
                Err(_) => scene.end(id, End::Rejected),
            }
            // In an outage nothing else slows a worker down.
            scene
                .pause_ms(if is_gated { 1..10 } else { 200..600 })
                .await;
        }
    }

    async fn admit(&self, call: &Call, quirk: Option<Quirk>) -> Result<Guard, Error> {
        if quirk == Some(Quirk::Impatient) {
            let patience = Duration::from_millis(self.scene.draw(1..400));
            return timeout(patience, wait(&self.client, call, self.waits))
                .await
                .unwrap_or_else(|_| {
                    self.scene.count("abandoned-call");
                    Err(Error::DeadlinePassed)
                });
        }
        let mut guard = wait(&self.client, call, self.waits).await?;
        if quirk == Some(Quirk::Stalls) && !guard.is_ungated() {
            self.scene.count("stalled-worker");
            self.scene.pause_ms(1..500).await;
            while !guard.is_current() {
                guard = guard.renew().await?;
            }
        }
        Ok(guard)
    }

    /// Sends now, and settles in the background.
    fn send(&self, id: CallId, guard: Guard, quirk: Option<Quirk>) {
        let basis = if guard.is_ungated() {
            Basis::Ungated
        } else {
            Basis::Granted
        };
        self.scene.send(id, 1, basis, [(REQUESTS.into(), 1)].into());
        self.scene.end(id, End::Served);
        if quirk == Some(Quirk::Dies) {
            guard.detach();
            return self.scene.count("dead-worker");
        }
        let scene = self.scene.clone();
        spawn_local(async move {
            scene
                .pause_ms(if quirk == Some(Quirk::Slow) {
                    1_000..3_000
                } else {
                    1..100
                })
                .await;
            guard.settle(Outcome::Ok, [(REQUESTS, 1)]).await
        });
    }
}

/// Asks until the call may be sent.
pub(super) async fn wait(client: &Client, call: &Call, waits: Waits) -> Result<Guard, Error> {
    if let Waits::Woken = waits {
        return client.admit_wait(call).await;
    }
    let mut ticket = None;
    loop {
        let deferral = match client.try_admit(call, ticket).await? {
            Answer::Admitted(guard) => return Ok(guard),
            Answer::Rejected(rejection) => return Err(rejection.into()),
            Answer::Deferred(deferral) => deferral,
        };
        // An engine stores its ticket as text, which makes the next ask a new attempt.
        let is_stored = ticket.is_none() && !deferral.is_local();
        ticket = if is_stored {
            deferral.ticket.to_string().parse().ok()
        } else {
            Some(deferral.ticket)
        };
        sleep(deferral.retry_in).await;
    }
}
