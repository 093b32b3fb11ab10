//! Payments count once, although each is sent twice, leaders die, and the cluster is restored from an old backup.

use crate::restore::{back_up, begin_anew, lose};
use crate::rig::{SHARDS, exclusive, program, until};
use futures::future::join;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;
use weir_chaos::credit::{CREDIT, TARGET, policy};
use weir_chaos::mix::Mix;
use weir_kit::http::Connection;
use weir_kit::{Cluster, Port};

const PAYMENTS: usize = 10_000;
const TENANTS: usize = 97;
/// The target's leader is killed once in so many payments.
const KILL_EVERY: usize = 1_000;
/// Payments that are under way at once.
const AT_ONCE: usize = 32;
/// How long one node gets to answer.
const PATIENCE: Duration = Duration::from_secs(3);

/// In micro-USD. No two are equal, so that one that is lost cannot make up for one that counts twice.
fn amount(payment: usize) -> u64 {
    1_000_000 + payment as u64
}

/// Posts a body, or gets a path if there is none, at one node after the other until one succeeds.
async fn request(addresses: &[String], first: usize, path: &str, body: Option<&str>) -> Value {
    let mut nodes = addresses.iter().cycle().skip(first % addresses.len());
    until(path, async || {
        let mut connection = Connection::open(nodes.next()?).await.ok()?;
        let answer = match body {
            Some(body) => timeout(PATIENCE, connection.post(path, body)).await,
            None => timeout(PATIENCE, connection.get(path)).await,
        };
        let answer = answer.ok()?.ok()?;
        assert!(matches!(answer.status, 200 | 503 | 504), "{answer:?}");
        (answer.status == 200).then(|| serde_json::from_str::<Value>(answer.body).unwrap())
    })
    .await
}

/// Sends a payment to two nodes at once. True if one of them says that it has applied it.
async fn pay(addresses: &[String], payment: usize) -> bool {
    let body = json!({
        "target": TARGET,
        "tenant": format!("t{}", payment % TENANTS),
        "id": format!("pay-{payment}"),
        "add": {"credit": amount(payment)},
    });
    let (path, body) = ("/v1/tenant/adjust", body.to_string());
    let (one, other) = join(
        request(addresses, payment, path, Some(&body)),
        request(addresses, payment + 1, path, Some(&body)),
    )
    .await;
    let applied = [one, other].map(|it| it["status"] == "applied");
    assert_ne!(applied, [true, true], "{body}");
    applied.contains(&true)
}

async fn pay_while_leaders_die(cluster: &mut Cluster, payments: Range<usize>) {
    let addresses = cluster.addresses();
    for first in payments.step_by(KILL_EVERY) {
        let leader = until("a leader", async || cluster.leader(TARGET).await.ok()).await;
        let paid = stream::iter(first..first + KILL_EVERY).map(|it| pay(&addresses, it));
        let (mut paid, mut count) = (paid.buffer_unordered(AT_ONCE), 0);
        while paid.next().await.is_some() {
            count += 1;
            if count == KILL_EVERY / 2 {
                cluster.take(leader).unwrap().kill().await.unwrap();
            }
        }
        cluster.start().await.unwrap();
    }
}

/// Expects that exactly the first so many payments have counted.
async fn assert_balances(addresses: &[String], payments: usize) {
    for tenant in 0..TENANTS {
        let path = format!("/v1/quota?target={TARGET}&tenant=t{tenant}");
        let quota = request(addresses, tenant, &path, None).await;
        let mut limits = quota["limits"].as_array().unwrap().iter();
        let credit = limits.find(|it| it["name"] == CREDIT.name).unwrap();
        let paid: u64 = (tenant..payments).step_by(TENANTS).map(amount).sum();
        assert_eq!(
            credit["remaining"],
            CREDIT.cap + paid,
            "t{tenant}: {credit}"
        );
    }
}

#[tokio::test]
#[ignore = "kills ten leaders, one after the other; .ci/nightly runs it"]
async fn every_balance_is_exact_through_kills_and_a_restore() {
    let _exclusive = exclusive().await;
    let mut cluster = Cluster::new(program(), SHARDS).unwrap();
    cluster.start().await.unwrap();
    let (client, addresses) = (cluster.client().unwrap(), cluster.addresses());
    client
        .put_target(TARGET, policy(Mix::default(), 0), None)
        .await
        .unwrap();
    pay_while_leaders_die(&mut cluster, 0..PAYMENTS / 2).await;
    let file = back_up(&cluster.client().unwrap(), &cluster).await;
    pay_while_leaders_die(&mut cluster, PAYMENTS / 2..PAYMENTS).await;
    assert_balances(&addresses, PAYMENTS).await;

    lose(&mut cluster).await;
    begin_anew(&mut cluster, 2, &["restore"], &file).await;
    let seed = format!("[{:?}]", cluster.address_of(2, Port::Peer));
    cluster.set_variable("WEIR__CLUSTER__JOIN", &seed);
    cluster.start().await.unwrap();
    assert_balances(&addresses, PAYMENTS / 2).await;

    let repeated = stream::iter(0..PAYMENTS).map(|it| pay(&addresses, it));
    let applied: Vec<bool> = repeated.buffered(AT_ONCE).collect().await;
    let first = applied.iter().position(|it| *it);
    assert!(
        first >= Some(PAYMENTS / 2),
        "the first to be applied is {first:?}"
    );
    assert_balances(&addresses, PAYMENTS).await;
}
