//! Workers whose calls hold slots. The library sends their heartbeats.

use super::{Waits, wait};
use crate::workload::scene::Scene;
use crate::workload::targets::{BATCH, LARGE, REQUESTS, SMALL, Tenant};
use std::ops::Range;
use std::rc::Rc;
use tokio::task::spawn_local;
use weir_client::{Call, Client, Error, Guard, Mode, Outcome, QueueFullCause};
use weir_kit::history::{Basis, End};

/// How long a call runs, in milliseconds ...
const SHORT_MS: Range<u64> = 300..2_000;
/// ... and one that would lose its slot without heartbeats.
const LONG_MS: Range<u64> = 11_000..14_000;
/// One in so many calls is its worker's last. Each costs a slot for a whole TTL.
const DIES_EVERY: u64 = 8;

/// The workers of one host. Only one makes long calls, so that those never have all slots.
const WORKERS: [(Tenant, Waits, Range<u64>); 3] = [
    (LARGE, Waits::Woken, LONG_MS),
    (SMALL, Waits::Woken, SHORT_MS),
    (BATCH, Waits::Asleep, SHORT_MS),
];

/// Starts the workers of one host on a client in closed mode.
pub(super) fn start(scene: &Rc<Scene>, client: &Client) {
    for worker in WORKERS {
        spawn_local(keep_calling(scene.clone(), client.clone(), worker));
    }
}

async fn keep_calling(
    scene: Rc<Scene>,
    client: Client,
    (tenant, waits, runs_ms): (Tenant, Waits, Range<u64>),
) {
    let target = &scene.targets.hosted;
    scene.accounts_opened().await;
    while scene.goes_on_scoped() {
        let call = Call::new(target, tenant.name, tenant.priority)
            .id(scene.new_admission())
            .cost(REQUESTS, 1);
        let id = scene.begin(call.admission_id(), target, tenant, Some(Mode::Closed));
        match wait(&client, &call, waits).await {
            Ok(guard) => {
                let basis = if guard.is_ungated() {
                    Basis::Ungated
                } else {
                    Basis::Granted
                };
                scene.send(id, 1, basis, [(REQUESTS.into(), 1)].into());
                scene.end(id, End::Served);
                run(&scene, guard, runs_ms.clone()).await;
            }
            Err(error) => scene.end(id, end_of(&scene, &error)),
        }
        scene.pause_ms(500..3_000).await;
    }
}

async fn run(scene: &Scene, guard: Guard, runs_ms: Range<u64>) {
    scene.pause_ms(runs_ms).await;
    if !scene.is_healed() && scene.draw(0..DIES_EVERY) == 0 {
        guard.detach();
        return scene.count("dead-slot-holder");
    }
    drop(guard.settle(Outcome::Ok, [(REQUESTS, 1)]).await);
}

fn end_of(scene: &Scene, error: &Error) -> End {
    if let Error::Unavailable { .. } = error {
        return End::GivenUp;
    }
    let Error::Rejected(rejection) = error else {
        return End::Rejected;
    };
    match rejection.cause() {
        Some(QueueFullCause::Shed) => scene.count("shed-call"),
        Some(QueueFullCause::QueueMax) => scene.count("queue-full"),
        _ => return End::Rejected,
    }
    End::GivenUp
}
