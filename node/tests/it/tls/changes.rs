//! Certificates, authorities and modes change while a cluster runs.

use super::rig::*;
use futures::future::join_all;
use std::time::{Duration, SystemTime};
use weir_client::Client;

const EXPIRY: &str = "expiry_timestamp_seconds{file=\"cert\"}";
/// Time to connect on a busy machine, before a certificate expires.
const SHORT_LIFE: Duration = Duration::from_secs(5);

#[tokio::test]
async fn an_authority_is_replaced_without_a_restart_and_bad_files_change_nothing() {
    let (rig, new) = (Rig::started(1).await, Authority::new().await);
    let old = &rig.authority;
    let before = rig.metric(1, EXPIRY).await.unwrap();
    let failing = async || rig.metric(1, "reload_failing").await == Some(1);
    rig.install(
        1,
        &[old, &new],
        (new.path("node-1.crt"), old.path("node-1.key")),
    );
    eventually("it notices", &failing).await;
    assert!(rig.log(1).contains("must be the key of"));
    admit(&rig.worker()).await.unwrap();

    std::fs::write(old.path("both"), old.read("ca.crt") + &new.read("ca.crt")).unwrap();
    let client =
        |of: &Authority| Client::new(rig.showing(of.pair("worker")).ca(old.path("both"))).unwrap();
    let (of_old, of_new) = (client(old), client(&new));
    denied(&of_new, "not signed").await;
    new.certs(&["--node", "1", "--days", "1"]).await;
    rig.install(1, &[old, &new], new.pair("node-1"));
    eventually("it is trusted", async || admit(&of_new).await.is_ok()).await;
    eventually("it recovers", async || !failing().await).await;
    let earlier_s = before - rig.metric(1, EXPIRY).await.unwrap();
    assert_eq!(earlier_s.div_ceil(86_400), 364);
    let overdue = "renewal_overdue_timestamp_seconds{file=\"cert\"}";
    let overdue = rig.metric(1, overdue).await.unwrap();
    // A fifth of a day and the hour by which it is backdated.
    assert_eq!(before - earlier_s - overdue, 5 * 3_600);
    admit(&of_old).await.unwrap();

    rig.install(1, &[&new], new.pair("node-1"));
    denied(&of_old, "not signed").await;
    admit(&of_new).await.unwrap();
}

#[tokio::test]
async fn a_session_ends_with_the_clients_certificate_and_returns_with_the_next() {
    let rig = Rig::started(1).await;
    let soon = SystemTime::now() + SHORT_LIFE;
    rig.authority
        .odd("worker", &[], |it| it.not_after = soon.into());
    let client = rig.worker();
    admit(&client).await.unwrap();
    denied(&client, "the caller's certificate expired").await;
    let log = rig.log(1);
    assert!(log.contains("expires soon"), "{log}");
    assert!(log.contains(r#""claims":"client \"worker\"""#), "{log}");
    rig.authority.certs(&["--client", "worker"]).await;
    eventually("it is renewed", async || admit(&client).await.is_ok()).await;
    assert_eq!(rig.metric(1, "overdue_clients").await, Some(0));
}

#[tokio::test]
async fn a_session_ends_with_the_nodes_certificate_and_returns_with_the_next() {
    let rig = Rig::started(1).await;
    let (ours, client) = (&rig.authority, rig.worker());
    admit(&client).await.unwrap();
    let soon = SystemTime::now() + SHORT_LIFE;
    rig.install(
        1,
        &[ours],
        ours.odd("short", &["node-1.weir"], |it| it.not_after = soon.into()),
    );
    denied(
        &client,
        &format!("{} expired", rig.address(1, Port::Client)),
    )
    .await;
    rig.install(1, &[ours], ours.pair("node-1"));
    eventually("it is renewed", async || admit(&client).await.is_ok()).await;
}

#[tokio::test]
async fn no_call_fails_when_the_leaders_certificate_expires() {
    let rig = Rig::started(3).await;
    let client = rig.worker();
    let leader =
        async || Some(client.routes().await.ok()?.routes.first()?.leader).filter(|it| *it > 0);
    let mut old = None;
    eventually("a leader", async || {
        old = leader().await;
        old.is_some()
    })
    .await;
    let (node, ours, soon) = (old.unwrap(), &rig.authority, SystemTime::now() + SHORT_LIFE);
    let host = format!("node-{node}.weir");
    let short = ours.odd("short", &[&host], |it| it.not_after = soon.into());
    rig.install(node, &[ours], short);
    eventually("another leader", async || {
        admit(&client).await.unwrap();
        SystemTime::now() > soon && leader().await.is_some_and(|it| it != node)
    })
    .await;
}

#[tokio::test]
async fn a_cluster_moves_to_tls_one_restart_at_a_time() {
    let mut rig = Rig::new(3).await;
    for node in 1..=3 {
        rig.restart(node, None).await;
    }
    let (plain, secure) = (Client::new(rig.plain()).unwrap(), rig.worker());
    put_target(&plain).await;
    for (mode, clients) in [
        ("allow", &[&plain][..]),
        ("prefer", &[&plain, &secure]),
        ("require", &[&secure]),
    ] {
        for node in 1..=3 {
            rig.restart(node, Some(mode)).await;
            eventually("it is back", async || {
                let (_, text) = rig.cluster.host(node).get("/readyz").await.unwrap();
                text.starts_with("ready")
            })
            .await;
            for client in clients {
                admit(client).await.unwrap();
            }
            eventually("all nodes answer", async || {
                let status = clients[0].status().await;
                status.is_ok_and(|it| it.nodes.iter().all(|node| node.reachable))
            })
            .await;
            assert_eq!(peers(&rig, node, "refused").await, 0);
        }
    }
    denied(&plain, "requires TLS").await;
    // The leader has dialled both followers. They need not have dialled it.
    let dialled = join_all([1, 2, 3].map(|node| peers(&rig, node, "node"))).await;
    assert!(
        dialled.iter().filter(|it| **it > 0).count() >= 2,
        "{dialled:?}"
    );
}

/// Connections to a node's peer port that had this result.
async fn peers(rig: &Rig, node: u64, result: &str) -> u64 {
    let sample = format!("connections_total{{port=\"peer\",result=\"{result}\"}}");
    rig.metric(node, &sample).await.unwrap_or(0)
}
