//! A node's certificate is good for that node alone.

use super::commands::ends;
use super::rig::*;
use futures::stream;
use tonic::Code;
use weir_node::exit::Exit;
use weir_proto::peer::v1::Envelope;
use weir_proto::peer::v1::peer_service_client::PeerServiceClient;

#[tokio::test]
async fn a_node_can_neither_speak_nor_join_as_another() {
    let rig = Rig::started(1).await;
    let mut peer = PeerServiceClient::new(rig.channel(Port::Peer, Some("node-2"), Some(1)));
    for from in [2, 3] {
        let envelope = || Envelope {
            from,
            to: 1,
            ..Envelope::default()
        };
        let answers = peer.append(stream::iter([envelope()])).await.unwrap();
        for status in [
            answers.into_inner().message().await.unwrap_err(),
            peer.snapshot(stream::iter([envelope()])).await.unwrap_err(),
            peer.vote(envelope()).await.unwrap_err(),
            peer.pre_vote(envelope()).await.unwrap_err(),
            peer.takes_lead(envelope()).await.unwrap_err(),
            peer.newest_rules(envelope()).await.unwrap_err(),
            peer.transfer_leader(envelope()).await.unwrap_err(),
            peer.greet(envelope()).await.unwrap_err(),
            peer.fetch(envelope()).await.unwrap_err(),
            peer.catalog(envelope()).await.unwrap_err(),
            peer.join(envelope()).await.unwrap_err(),
        ] {
            // Under its own id, the empty message fails a later check.
            assert_eq!(
                status.code() == Code::Unauthenticated,
                from == 3,
                "{status:?}"
            );
            assert_eq!(
                status.message().contains("node 2, not of node 3"),
                from == 3
            );
        }
    }
}

#[tokio::test]
async fn a_node_joins_with_its_certificate_and_not_without() {
    let mut rig = Rig::started(1).await;
    let seed = rig.address(1, Port::Peer);
    ends(&mut rig.joiner(None, &seed), Exit::Usage, "requires TLS").await;
    let mut joiner = rig.joiner(Some("require"), &seed);
    rig.cluster.launch(2, &mut joiner).unwrap();
    let client = rig.worker();
    eventually("it is a member", async || {
        let status = client.status().await;
        status.is_ok_and(|it| {
            it.nodes
                .iter()
                .any(|node| node.node_id == 2 && node.reachable)
        })
    })
    .await;
}
