//! Callers so busy that the library prepays their calls.
//!
//! Each grant costs the simulation two log entries, so they call in bursts, which are long enough to fill a window.

use crate::sim::connector;
use crate::workload::record::{Prepaid, now_us};
use crate::workload::scene::{Scene, until};
use crate::workload::targets::{BATCH, LARGE, REQUESTS, TOKENS, Tenant};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use weir_client::{Call, Client, Guard, Mode, Options, Outcome};

/// Time from the start of one burst to the next.
const BURST_EVERY: Duration = Duration::from_secs(11);
/// The length of a burst: more than a period of the target's limits.
const BURST: Duration = Duration::from_millis(1_500);
/// Within a burst, all workers rest this often, so that grants go back unused.
const REST_EVERY_US: u64 = 700_000;
/// For longer than most windows.
const REST_US: u64 = 120_000;
/// The workers of one host. Together they would start a call several times as often as the cap allows.
const WORKERS: [Tenant; 6] = [LARGE, LARGE, LARGE, LARGE, BATCH, BATCH];

/// Starts the workers of one host, and returns their client.
pub(super) fn start(scene: &Rc<Scene>) -> turmoil::Result<Client> {
    let options = Options::new(&scene.setting.endpoints)
        .mode(Mode::Closed)
        .prepaid(true)
        .connector(connector())
        .random_seed(scene.draw(0..u64::MAX));
    let client = Client::new(options)?;
    for tenant in WORKERS {
        spawn_local(keep_calling(scene.clone(), client.clone(), tenant));
    }
    Ok(client)
}

async fn keep_calling(scene: Rc<Scene>, client: Client, tenant: Tenant) {
    scene.accounts_opened().await;
    let bursts = (1..).map(|burst| BURST_EVERY * burst);
    for begins_at in bursts.skip_while(|at| until(*at + BURST).is_zero()) {
        sleep(until(begins_at)).await;
        if !scene.goes_on_scoped() {
            return;
        }
        // The call that waits at the end is abandoned.
        let burst = call_often(&scene, &client, tenant);
        let _ = timeout(until(begins_at + BURST), burst).await;
    }
}

async fn call_often(scene: &Rc<Scene>, client: &Client, tenant: Tenant) {
    loop {
        for _ in 0..scene.draw(1..8) {
            let tokens = scene.draw(5..15);
            let reserved = tokens + scene.draw(0..10);
            let call = Call::new(&scene.targets.prepaid, tenant.name, tenant.priority)
                .cost(REQUESTS, 1)
                .cost(TOKENS, tokens / 2)
                .cost_max(TOKENS, reserved);
            if let Ok(guard) = client.admit_wait(&call).await {
                send(scene, guard, tenant, tokens);
            }
        }
        scene.pause_ms(1..5).await;
        if let rest_us @ 1.. = REST_US.saturating_sub(now_us() % REST_EVERY_US) {
            sleep(Duration::from_micros(rest_us)).await;
        }
    }
}

/// Sends now, and settles in the background. A few calls are not sent after all, and a few outlast their grant's window by far.
fn send(scene: &Rc<Scene>, guard: Guard, tenant: Tenant, tokens: u64) {
    if scene.draw(0..50) == 0 {
        spawn_local(guard.settle(Outcome::NotSent, [(TOKENS, 0)]));
        return;
    }
    scene.prepaid(Prepaid {
        tenant: tenant.name,
        sent_us: now_us(),
        at_us: scene.arrival_us(),
        tokens,
    });
    let scene = scene.clone();
    spawn_local(async move {
        let is_slow = scene.draw(0..100) == 0;
        scene
            .pause_ms(if is_slow { 1_000..3_000 } else { 1..30 })
            .await;
        guard
            .settle(Outcome::Ok, [(REQUESTS, 1), (TOKENS, tokens)])
            .await
    });
}
