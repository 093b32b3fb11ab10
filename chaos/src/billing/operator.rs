//! The operator: puts the policy, takes the ledger, and in the end reads the spend.

use super::record::Spend;
use super::scene::{Scene, now, sleep_until};
use super::tariff::policy;
use super::{BOOKS_CLOSE, ESTIMATES_TAKEN, LAST_CALL, PRICES_CHANGE, TARGET};
use crate::sim::{Connections, connector};
use crate::workload::record::now_us;
use serde_json::Value;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use weir_proto::v1;
use weir_proto::v1::accounts_service_client::AccountsServiceClient;
use weir_proto::v1::targets_service_client::TargetsServiceClient;

/// How long the operator waits for one node.
const PATIENCE: Duration = Duration::from_millis(600);
/// All targets in the month of the run. A filter would hide the amount that is missing.
const SPEND: &str = "/v1/spend?from_day=2027-01-01&to_day=2027-01-31&by=SPEND_BY_TARGET";

/// Returns when the target exists.
pub(super) async fn open(scene: &Scene) {
    put(scene, 1, 0).await;
    scene.is_open.set(true);
}

pub(super) async fn run(scene: Rc<Scene>) {
    while now() < LAST_CALL {
        scene.pause_ms(3_000..9_000).await;
        take(&scene).await;
        if scene.setting.mix.policy_changes {
            put(&scene, 1, scene.draw(1..1_000)).await;
        }
    }
    sleep_until(PRICES_CHANGE).await;
    put(&scene, 2, 0).await;
    sleep_until(ESTIMATES_TAKEN).await;
    take(&scene).await;
    sleep_until(BOOKS_CLOSE).await;
    // The judge is shown the books after each of the operator's changes, and a take may find nothing to change.
    put(&scene, 1, 0).await;
    let spend = read_spend(&scene).await;
    scene.bills().spend = spend;
}

async fn put(scene: &Scene, factor: u64, raise: u64) {
    let request = v1::PutTargetRequest {
        target: TARGET.into(),
        policy: Some(policy(&scene.setting, factor, raise)),
        ..v1::PutTargetRequest::default()
    };
    let put = async |node: Channel| {
        TargetsServiceClient::new(node)
            .put_target(request.clone())
            .await
    };
    while at_leader(scene, &put).await.is_none() {
        scene.pause_ms(50..200).await;
    }
}

/// Reads the ledger, and takes what it has read a little later.
async fn take(scene: &Scene) -> Option<v1::TakeLedgerResponse> {
    let read = v1::ReadLedgerRequest {
        target: TARGET.into(),
        ..v1::ReadLedgerRequest::default()
    };
    let read = async |node: Channel| {
        AccountsServiceClient::new(node)
            .read_ledger(read.clone())
            .await
    };
    let page = at_leader(scene, &read).await?;
    scene.pause_ms(1..300).await;
    let take = v1::TakeLedgerRequest {
        target: TARGET.into(),
        number: page.takes + 1,
        rows: page.rows,
    };
    let take = async |node: Channel| {
        AccountsServiceClient::new(node)
            .take_ledger(take.clone())
            .await
    };
    at_leader(scene, &take).await
}

/// Tries each node once, until one answers.
async fn at_leader<T>(
    scene: &Scene,
    send: &impl AsyncFn(Channel) -> tonic::Result<tonic::Response<T>>,
) -> Option<T> {
    for address in &scene.endpoints {
        let node = connector()(Endpoint::from_shared(format!("http://{address}")).ok()?);
        match timeout(PATIENCE, send(node)).await {
            Ok(Ok(answer)) => return Some(answer.into_inner()),
            Ok(Err(status)) => tracing::debug!("{address} refuses the operator: {status}"),
            Err(_) => {}
        }
    }
    None
}

/// The answer of the first node that has heard from all members.
async fn read_spend(scene: &Scene) -> Option<Spend> {
    let connections = Connections::to(&scene.endpoints);
    for node in 0..scene.endpoints.len() {
        let asked_us = now_us();
        if let Some((200, body)) = connections.send(node, SPEND, None, PATIENCE).await
            && body["missing_nodes"].get(0).is_none()
        {
            let mut rows = body["rows"].as_array().into_iter().flatten();
            let own: &Value = rows
                .find(|it| it["target"] == TARGET)
                .unwrap_or(&Value::Null);
            return Some(Spend {
                read_us: asked_us..=now_us(),
                micro_usd: number(&body["micro_usd"])?,
                calls: number(&body["calls"])?,
                missing_micro_usd: number(&body["missing_micro_usd"])?,
                missing_calls: number(&body["missing_calls"])?,
                own_micro_usd: number(&own["micro_usd"])?,
                own_calls: number(&own["calls"])?,
            });
        }
    }
    None
}

/// A number of protobuf's JSON, which may be text, and is left out if it is 0.
fn number<T: std::str::FromStr>(value: &Value) -> Option<T> {
    let text = Some(value).filter(|it| !it.is_null()).map(Value::to_string);
    text.as_deref()
        .unwrap_or("0")
        .trim_matches('"')
        .parse()
        .ok()
}
