//! Joining a cluster that has TLS and access control.

use super::rig::*;
use crate::command::run;

#[tokio::test]
async fn a_node_may_name_the_client_port_of_a_member() {
    let mut rig = Rig::started(1).await;
    let (ca, server) = (rig.authority.path("ca.crt"), rig.address(1, Port::Client));
    let (cert, key) = rig.authority.pair("worker");
    let ctl = [
        "ctl", "--server", &server, "--ca", &ca, "--cert", &cert, "--key", &key,
    ];
    for line in [
        "access set ops --roles cluster-admin --certificates worker",
        "access enable",
    ] {
        let (code, _, stderr) = run(&[&ctl[..], &Vec::from_iter(line.split(' '))].concat()).await;
        assert_eq!(code, 0, "{line}: {stderr}");
    }
    let mut joiner = rig.joiner(Some("require"), &server);
    rig.cluster.launch(2, joiner.arg("--edge")).unwrap();
    let client = rig.worker();
    eventually("it is a member", async || {
        client.members().await.is_ok_and(|it| it.members.len() == 2)
    })
    .await;
}
