//! Who gets in with TLS, and what the others are told.

mod access;
mod changes;
mod commands;
mod empty_node;
mod files;
mod handshake;
mod http;
mod issuing;
mod join;
mod mistakes;
mod openssl;
mod peers;
mod rig;

use self::rig::*;
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use std::time::Duration;
use tonic::Code;
use weir_client::{Answer, Client, Error, Options, Transport};
use weir_proto::v1::RoutesRequest;
use weir_proto::v1::cluster_service_client::ClusterServiceClient;

/// Checks every answer of clients that would open the gate at the first missing one.
async fn always_denied(options: Options, reason: &str) {
    for transport in [Transport::Session, Transport::Unary] {
        let options = options.clone().transport(transport);
        let client = Client::new(options.ungated_after(Duration::ZERO)).unwrap();
        for _ in 0..5 {
            let answer = client.try_admit(&call(), None).await;
            let is_told =
                matches!(&answer, Err(Error::Denied { message }) if message.contains(reason));
            assert!(is_told, "{reason}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn a_refusal_gives_its_reason_and_never_opens_the_gate() {
    let mut rig = Rig::started(1).await;
    admit(&rig.worker()).await.unwrap();
    let (ours, foreign) = (&rig.authority, Authority::new().await);
    let client_only = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (pair, reason) in [
        (foreign.pair("worker"), "not signed by a trusted authority"),
        (
            ours.odd("old", &[], |it| it.not_after = date_time_ymd(2001, 2, 13)),
            "expired on Feb 13",
        ),
        (
            ours.odd("early", &[], |it| it.not_before = date_time_ymd(3000, 1, 1)),
            "check the clocks",
        ),
        (
            ours.odd("named", &["node-2.weir"], |it| {
                it.extended_key_usages = client_only
            }),
            "nodes also serverAuth",
        ),
        (
            ours.odd("both", &["node-2.weir", "node-3.weir"], |_| ()),
            "several nodes",
        ),
        (ours.odd("node-2.weir", &[], |_| ()), "not as a DNS name"),
        (ours.odd("a\nb", &[], |_| ()), "control characters"),
    ] {
        always_denied(rig.showing(pair), reason).await;
    }
    let anonymous = rig.plain().ca(ours.path("ca.crt"));
    always_denied(anonymous.clone(), "certificate").await;
    always_denied(anonymous.clone().token("made-up"), "").await;
    always_denied(rig.plain(), "requires TLS").await;
    always_denied(rig.plain().ca(foreign.path("ca.crt")), "compare `ca`").await;
    assert!(rig.log(1).contains(r#""from":"127."#));
    assert!(!rig.log(1).contains("made-up"));
    for reason in ["expired", "not_yet_valid", "untrusted", "invalid", "plain"] {
        let sample = |port| format!("refused_calls_total{{port=\"{port}\",reason=\"{reason}\"}}");
        // Two clients have each asked five times.
        assert!(rig.metric(1, &sample("client")).await > Some(2), "{reason}");
        assert_eq!(rig.metric(1, &sample("peer")).await, Some(0), "{reason}");
    }
    rig.restart(1, None).await;
    always_denied(anonymous, "does not use TLS").await;
}

#[tokio::test]
async fn a_refusal_ends_an_outage() {
    let (mut rig, foreign) = (Rig::new(1).await, Authority::new().await);
    let clients = [rig.plain(), rig.plain().ca(foreign.path("ca.crt"))]
        .map(|it| Client::new(it.ungated_after(Duration::ZERO)).unwrap());
    for client in &clients {
        let answer = client.try_admit(&call(), None).await.unwrap();
        assert!(matches!(answer, Answer::Admitted(guard) if guard.is_ungated()));
    }
    rig.restart(1, Some("require")).await;
    for client in &clients {
        denied(client, "`ca`").await;
    }
}

#[tokio::test]
async fn clients_pass_over_a_node_that_nobody_trusts() {
    let (mut rig, foreign) = (Rig::started(3).await, Authority::new().await);
    rig.install(1, &[&foreign], foreign.pair("node-1"));
    rig.restart(1, Some("require")).await;
    put_target(&rig.worker()).await;
    // The random seed picks the first node.
    for seed in 0..12 {
        let options = rig.showing(rig.authority.pair("worker"));
        admit(&Client::new(options.random_seed(seed)).unwrap())
            .await
            .unwrap();
    }
    eventually("the reason is logged", async || {
        rig.log(1).contains("compare `ca`")
    })
    .await;
}

#[tokio::test]
async fn the_peer_port_is_for_nodes_and_the_node_reached_is_the_one_meant() {
    let rig = Rig::started(1).await;
    rig.authority
        .odd("wild", &["*.weir", "node-02.weir"], |_| ());
    for (stem, meant, code, reason) in [
        // It gets as far as the router, where this port has no such service.
        (Some("node-2"), 1, Code::Unimplemented, ""),
        (Some("node-2"), 3, Code::Unavailable, "belongs to node 1"),
        (Some("worker"), 1, Code::Unauthenticated, "peer port"),
        (Some("wild"), 1, Code::Unauthenticated, "peer port"),
        (None, 1, Code::Unauthenticated, "peer port"),
    ] {
        let mut node = ClusterServiceClient::new(rig.channel(Port::Peer, stem, Some(meant)));
        let status = node.routes(RoutesRequest::default()).await.unwrap_err();
        assert_eq!(status.code(), code, "{stem:?}: {status:?}");
        assert!(status.message().contains(reason), "{status:?}");
    }
}
