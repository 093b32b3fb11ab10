//! Callers of the HTTP API. They release at any node, so an ungated call often ends at another one than it began at.

use super::provider::{Answer, Request};
use super::record::Keeper;
use super::scene::{BURST, BURSTS_AT_S, Scene, Started, now, sleep_until};
use super::tariff::PRIORITY;
use super::{Ending, LEAP, LEAP_AT, PRICES_CHANGE, Route, TARGET};
use crate::sim::Connections;
use crate::workload::http::{ADMIT, RELEASE};
use crate::workload::record::{micros, now_us};
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use weir_client::limits::RETRY_MAX;

/// How long a caller waits for an answer ...
const PATIENCE: Duration = Duration::from_millis(1_500);
/// ... and for one that a node gives only after it has noticed an outage.
const ADMIT_PATIENCE: Duration = Duration::from_secs(5);
/// Requests for one call, after which its caller gives up.
const ASKS_MAX: u64 = 4;
/// Callers that make one call after another. In an outage, most of them wait at a node that has yet to notice it.
const CALLERS: usize = 2;
/// The workers of a burst, as for the library.
const BURST_WORKERS: usize = 6;
/// Time from the end of the faults until every node has noticed it.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
/// The fields of a response that version 1.0 does not know.
const NEW_FIELDS: [&str; 4] = ["model", "service_tier", "output_bytes", "background"];

struct Caller {
    scene: Rc<Scene>,
    connections: Connections,
}

/// How the cluster is told of a call.
enum Handle {
    /// By releases of this grant, at this node or else at any.
    Grant(Value, Option<usize>),
    /// By reports with these fields, of a call that was sent at this time.
    Report(Value, Duration),
}

/// Starts all callers.
pub(super) fn start(scene: &Rc<Scene>) {
    let caller = Rc::new(Caller {
        scene: scene.clone(),
        connections: Connections::to(&scene.endpoints),
    });
    for _ in 0..CALLERS {
        spawn_local(caller.clone().keep_calling());
    }
    if !scene.setting.is_at_level_4 {
        spawn_local(caller.clone().keep_reporting());
    }
    for second in BURSTS_AT_S {
        spawn_local(caller.clone().burst(Duration::from_secs(second)));
    }
}

impl Caller {
    async fn keep_calling(self: Rc<Self>) {
        while self.scene.goes_on() {
            let (tenant, request) = self.scene.new_tenant(None);
            let (mut ask, mut answer) = (named_fields(&tenant, &request), None);
            for sequence in 1..=ASKS_MAX {
                (ask["sequence"], ask["wait_ms"]) = (sequence.into(), 1_000.into());
                let node = self.scene.any_node();
                match self.post(node, ADMIT, &ask, ADMIT_PATIENCE).await {
                    Some((200, body)) => answer = Some((node, body)),
                    Some((409, _)) => {}
                    Some(_) | None => continue,
                }
                break;
            }
            let is_ungated = answer.as_ref().is_some_and(|it| it.1["ungated"] == true);
            self.send((&tenant, &request), answer, None);
            let pause_ms = if is_ungated { 100..400 } else { 500..1_500 };
            self.scene.pause_ms(pause_ms).await;
        }
    }

    /// Makes calls without ids at one node, so densely that it prepays them.
    async fn burst(self: Rc<Self>, at: Duration) {
        sleep_until(at).await;
        // A node keeps the sums of prepaid calls only in memory, and does not tell what it has given up.
        let is_calm = now() >= self.scene.setting.healed_at + NOTICED_WITHIN;
        let keeper = if is_calm {
            Keeper::Cluster
        } else {
            Keeper::Unsure
        };
        let (tenant, request) = self.scene.new_tenant(Some(keeper));
        let (node, until) = (self.scene.any_node(), now() + BURST);
        let mut ask = fields(&tenant, &request);
        (ask["failover"], ask["wait_ms"]) = (true.into(), 500.into());
        let worker = || async {
            while now() < until {
                let answer = self.post(node, ADMIT, &ask, PATIENCE).await;
                let admitted = answer.filter(|it| it.0 == 200).map(|it| (node, it.1));
                let pause_ms = if admitted.is_some() { 1..20 } else { 200..400 };
                self.send((&tenant, &request), admitted, Some(keeper));
                self.scene.pause_ms(pause_ms).await;
            }
        };
        join_all((0..BURST_WORKERS).map(|_| worker())).await;
    }

    /// Sends a call if a node has admitted it, and ends it in the background.
    fn send(
        self: &Rc<Self>,
        whose: (&str, &Request),
        admitted: Option<(usize, Value)>,
        prepayer: Option<Keeper>,
    ) {
        let Some((node, answer)) = admitted else {
            return self.scene.unanswered(whose, Route::HttpGated);
        };
        let (route, start) = if answer["ungated"] == true {
            let since_us = now_us();
            (Route::HttpUngated, Keeper::Node { node, since_us })
        } else if answer["prepaid"] == true {
            (Route::HttpPrepaid, Keeper::Cluster)
        } else {
            (Route::HttpGated, Keeper::Cluster)
        };
        let ending = self.scene.deal(route, prepayer.is_some());
        let started = self.scene.start(whose, (route, ending), start);
        let handle = Handle::Grant(answer["grant"].clone(), prepayer.map(|_| node));
        let prepayer = prepayer.filter(|_| route == Route::HttpPrepaid);
        spawn_local(self.clone().end(started, handle, prepayer));
    }

    /// Sends calls without asking, as a client does in an outage.
    async fn keep_reporting(self: Rc<Self>) {
        let (scene, route) = (&self.scene, Route::HttpReported);
        while scene.goes_on() {
            let (tenant, request) = scene.new_tenant(None);
            let way = (route, scene.deal(route, false));
            let started = scene.start((&tenant, &request), way, Keeper::Unsure);
            let handle = Handle::Report(named_fields(&tenant, &request), now());
            let caller = self.clone();
            spawn_local(async move {
                let outlasts = matches!(started.ending, Ending::NeverReleased | Ending::Late);
                if outlasts || caller.scene.draw(0..3) == 0 {
                    let start = caller.tell(&handle, json!({"running": true})).await;
                    caller.scene.amend(&started, |it| it.start = start);
                }
                caller.end(started, handle, None).await;
            });
            scene.pause_ms(300..1_200).await;
        }
    }

    /// Tells of a call's end. Of a prepaid call only the `prepayer` learns.
    async fn end(self: Rc<Self>, started: Started, handle: Handle, prepayer: Option<Keeper>) {
        let (scene, handled) = (&self.scene, &started.handled);
        if started.ending == Ending::NeverReleased {
            return;
        }
        if let Some(first) = &handled.first {
            self.tell(&handle, self.end_fields(Some(first))).await;
        }
        scene.wait_for_end(&started).await;
        let last = self.end_fields(handled.last.as_ref());
        let keeper = match self.tell(&handle, last.clone()).await {
            Keeper::Node { .. } if started.route != Route::HttpUngated => {
                prepayer.unwrap_or(Keeper::Cluster)
            }
            keeper @ (Keeper::Node { .. }
            | Keeper::Cluster
            | Keeper::Client(_)
            | Keeper::Unsure) => keeper,
        };
        scene.amend(&started, |it| it.end = Some(keeper));
        if started.ending == Ending::Repeated {
            scene.wait_for_repeat(&started).await;
            self.tell(&handle, last).await;
        }
    }

    /// The fields of a release or a report for this answer, or for a call that was not sent.
    fn end_fields(&self, answer: Option<&Answer>) -> Value {
        let Some(answer) = answer else {
            return json!({"outcome": "not_sent"});
        };
        let mut response = answer.found.as_object().cloned().unwrap_or_default();
        if self.scene.setting.is_at_level_4 {
            response.retain(|field, _| !NEW_FIELDS.contains(&field.as_str()));
        }
        if answer.status == 0 {
            return json!({"outcome": "failed", "response": {"partial": true}});
        }
        response.insert("status".into(), answer.status.into());
        json!({"response": response})
    }

    /// Repeats a release or a report until it is answered, or its caller gives up. Returns who has answered: for a
    /// report the cluster, and for a release the node.
    async fn tell(&self, handle: &Handle, mut body: Value) -> Keeper {
        let until = match handle {
            Handle::Grant(..) => now() + RETRY_MAX,
            // A report gets the prices that are in force when it first arrives.
            Handle::Report(..) => (now() + RETRY_MAX).max(PRICES_CHANGE),
        };
        while now() < until {
            let any = self.scene.any_node();
            match handle {
                Handle::Grant(grant, node) => {
                    let node = node.unwrap_or(any);
                    body["grant"] = grant.clone();
                    if let Some((200, _)) = self.post(node, RELEASE, &body, PATIENCE).await {
                        let since_us = now_us();
                        return Keeper::Node { node, since_us };
                    }
                }
                Handle::Report(fields, sent_at) => {
                    let leapt = LEAP * u32::from(now() >= LEAP_AT);
                    body["age_ms"] = (micros(now() - *sent_at + leapt) / 1_000).into();
                    let both = [fields, &body].into_iter().filter_map(Value::as_object);
                    let call: BTreeMap<_, _> = both.flatten().collect();
                    let report = json!({"calls": [call]});
                    if let Some((200, _)) = self.post(any, "/v1/report", &report, PATIENCE).await {
                        return Keeper::Cluster;
                    }
                }
            }
            self.scene.pause_ms(100..400).await;
        }
        Keeper::Unsure
    }

    /// Sends once, and returns the status and the body of the answer. Hangs up if none comes within `patience`.
    async fn post(
        &self,
        node: usize,
        path: &str,
        body: &Value,
        patience: Duration,
    ) -> Option<(u16, Value)> {
        let connections = &self.connections;
        connections.send(node, path, Some(body), patience).await
    }
}

/// What an ask and a report both say of a call.
fn fields(tenant: &str, request: &Request) -> Value {
    json!({
        "target": TARGET,
        "tenant": tenant,
        "priority": PRIORITY,
        "labels": {"model": request.model.names().0},
        "cost": {"requests": 1, "input_tokens": request.prompt_min, "output_tokens": 0},
        "cost_max": {"input_tokens": request.prompt_max, "output_tokens": request.output_max},
    })
}

/// The same with an id, for a tenant that has only this call.
fn named_fields(tenant: &str, request: &Request) -> Value {
    let mut fields = fields(tenant, request);
    (fields["id"], fields["attempt"]) = (tenant.into(), "1".into());
    fields
}
