//! Callers that use the client library, which scans the provider's bytes itself.

use super::provider::{Answer, Request};
use super::record::Keeper;
use super::scene::{BURST, BURSTS_AT_S, Scene, Started, now, sleep_until};
use super::tariff::PRIORITY;
use super::{BOOKS_CLOSE, Ending, Route, TARGET};
use crate::sim::connector;
use futures::future::join_all;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use weir_client::provider::Response;
use weir_client::{Call, Client, Guard, Mode, Options, Settlement};

/// The workers of a burst. While each call still waits for the leader, they must start more than 80 a second.
const BURST_WORKERS: usize = 6;
/// When the process that is killed begins its burst.
const KILLED_BURST_AT: Duration = Duration::from_secs(44);

/// A client, and its number in the record.
#[derive(Clone)]
struct Caller {
    scene: Rc<Scene>,
    client: Client,
    number: u64,
}

/// Makes single calls in the open mode and bursts in the closed one, and never returns.
pub(super) async fn run(scene: Rc<Scene>) -> turmoil::Result {
    let single = Caller::new(&scene, Mode::Open, false)?;
    spawn_local(single.clone().keep_calling());
    let mut callers = vec![single];
    for second in BURSTS_AT_S {
        sleep_until(Duration::from_secs(second)).await;
        // A client of its own, so that what an earlier one has given up excuses nothing.
        let prepayer = Caller::new(&scene, Mode::Closed, true)?;
        spawn_local(prepayer.clone().burst());
        callers.push(prepayer);
    }
    sleep_until(BOOKS_CLOSE).await;
    for Caller { client, number, .. } in &callers {
        let stats = client.stats();
        if stats.releases_lost + stats.reports_lost == 0 {
            scene.bills().reliable_clients.insert(*number);
        }
    }
    std::future::pending().await
}

/// The software of a host that ends within a burst. None of its tasks runs again, and its connections stay silent.
pub(super) async fn prepay_and_die(scene: Rc<Scene>) -> turmoil::Result {
    sleep_until(KILLED_BURST_AT).await;
    if scene.is_open.get() {
        spawn_local(Caller::new(&scene, Mode::Closed, true)?.burst());
        scene.pause_ms(400..800).await;
    }
    Ok(())
}

impl Caller {
    fn new(scene: &Rc<Scene>, mode: Mode, prepays: bool) -> turmoil::Result<Caller> {
        let options = Options::new(&scene.endpoints)
            .mode(mode)
            .prepaid(prepays)
            .connector(connector())
            .random_seed(scene.draw(0..u64::MAX));
        Ok(Caller {
            scene: scene.clone(),
            client: Client::new(options)?,
            number: scene.next_serial(),
        })
    }

    async fn keep_calling(self) {
        while self.scene.goes_on() {
            let (tenant, request) = self.scene.new_tenant(None);
            self.call(&tenant, &request, false).await;
            self.scene.pause_ms(100..600).await;
        }
    }

    async fn burst(self) {
        let (tenant, request) = self.scene.new_tenant(Some(Keeper::Client(self.number)));
        let until = now() + BURST;
        let worker = || async {
            while now() < until {
                self.call(&tenant, &request, true).await;
                self.scene.pause_ms(10..30).await;
            }
        };
        join_all((0..BURST_WORKERS).map(|_| worker())).await;
    }

    /// Asks, sends, and ends the call in the background.
    async fn call(&self, tenant: &str, request: &Request, is_in_burst: bool) {
        let call = Call::new(TARGET, tenant, PRIORITY)
            .label("model", request.model.names().0)
            .cost("requests", 1)
            .cost("input_tokens", request.prompt_min)
            .cost_max("input_tokens", request.prompt_max)
            .cost("output_tokens", 0)
            .cost_max("output_tokens", request.output_max);
        let Ok(guard) = self.client.admit_wait(&call).await else {
            return self
                .scene
                .unanswered((tenant, request), Route::LibraryGated);
        };
        let (route, start) = if guard.is_ungated() {
            (Route::LibraryUngated, Keeper::Client(self.number))
        } else if guard.is_prepaid() {
            (Route::LibraryPrepaid, Keeper::Cluster)
        } else {
            (Route::LibraryGated, Keeper::Cluster)
        };
        let ending = self.scene.deal(route, is_in_burst);
        let started = self.scene.start((tenant, request), (route, ending), start);
        spawn_local(self.clone().end(started, guard));
    }

    async fn end(self, started: Started, guard: Guard) -> Option<()> {
        let (scene, last) = (&self.scene, started.handled.last.as_ref());
        let keeper = if started.ending == Ending::NeverReleased {
            return guard.detach().map(drop);
        } else if matches!(started.ending, Ending::Background | Ending::Repeated) {
            let grant = guard.detach()?;
            let resumed = || self.client.resume(TARGET, grant).ok();
            if let Some(first) = &started.handled.first {
                self.settle(resumed()?, Some(first)).await;
            }
            scene.wait_for_end(&started).await;
            let keeper = self.settle(resumed()?, last).await;
            if started.ending == Ending::Repeated {
                scene.wait_for_repeat(&started).await;
                self.settle(resumed()?, last).await;
            }
            keeper
        } else {
            scene.wait_for_end(&started).await;
            scene.amend(&started, |it| it.end = Some(Keeper::Unsure));
            self.settle(guard, last).await
        };
        scene.amend(&started, |it| it.end = Some(keeper));
        Some(())
    }

    /// Ends a guard with an answer, or as not sent, and returns who now knows of that.
    async fn settle(&self, guard: Guard, answer: Option<&Answer>) -> Keeper {
        let has_own_grant = !guard.is_ungated() && !guard.is_prepaid();
        let settlement = match answer {
            Some(answer) => {
                let settled = guard.settle_response(response(answer), None::<(String, u64)>);
                settled.await.map(|it| it.receipt.settlement)
            }
            None => guard.not_sent().await,
        };
        if has_own_grant && settlement.is_ok_and(|it| it != Settlement::Pending) {
            Keeper::Cluster
        } else {
            Keeper::Client(self.number)
        }
    }
}

fn response(answer: &Answer) -> Response {
    if answer.status == 0 {
        return Response::missing();
    }
    let after = Duration::from_millis(1);
    let mut response = Response::new("POST", answer.status, [("", ""); 0], after);
    response.feed(answer.body.as_bytes());
    if answer.has_ended {
        response.end();
    }
    response
}
