//! Joining a cluster that has TLS and access control.

use super::rig::*;
use crate::command::run;
use std::process::Stdio;

#[tokio::test]
async fn a_node_may_name_the_client_port_of_a_member() {
    let rig = Rig::started(1).await;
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
    let mut command = rig.command(2, Some("require"));
    command.args(["--edge", "--join", &server]);
    command.args(["--client-address", &rig.address(2, Port::Client)]);
    command.args(["--peer-address", &rig.address(2, Port::Peer)]);
    command.args(["--admin-address", &rig.address(2, Port::Admin)]);
    let _node = command.stderr(Stdio::null()).spawn().unwrap();
    let client = rig.worker();
    eventually("it is a member", async || {
        client.members().await.is_ok_and(|it| it.members.len() == 2)
    })
    .await;
}
