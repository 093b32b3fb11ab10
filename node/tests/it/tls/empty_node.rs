//! A founder that has lost its directory knows no token, and no member but the founders.

use super::rig::*;
use weir_client::Client;

#[tokio::test]
async fn clients_with_a_token_go_on_to_the_other_nodes() {
    let mut rig = Rig::started(3).await;
    let (ca, servers) = (
        rig.authority.path("ca.crt"),
        [1, 2, 3].map(|node| rig.address(node, Port::Client)),
    );
    let (cert, key) = rig.authority.pair("worker");
    let ctl = async |line: &str| {
        let all = servers.join(",");
        let mut words = vec!["ctl", "--server", &all, "--ca", &ca];
        words.extend(["--cert", &cert, "--key", &key]);
        words.extend(line.split(' '));
        let (code, stdout, stderr) = crate::command::run(&words).await;
        assert_eq!(code, 0, "{line}: {stderr}");
        stdout
    };
    ctl("access set fleet --roles client,observer").await;
    let token = ctl("access token fleet").await;

    let data = rig.cluster.data(1);
    std::fs::rename(&data, data.with_extension("lost")).unwrap();
    rig.restart(1, Some("require")).await;

    // The random seed decides at which node a client begins.
    let client = |token: &str, seed: u64| {
        let options = rig.plain().ca(&ca).token(token);
        Client::new(options.random_seed(seed)).unwrap()
    };
    for seed in 0..8 {
        admit(&client(&token, seed)).await.unwrap();
        let known = client(&token, seed).who_am_i().await.unwrap().principal;
        assert_eq!(known.unwrap().name, "fleet");
        let members = client(&token, seed).members().await.unwrap();
        assert!(members.version > 0, "{members:?}");
        denied(&client("weir_0123", seed), "unknown or revoked").await;
        let certified = rig.showing(rig.authority.pair("worker")).random_seed(seed);
        eventually("the status of the other nodes", async || {
            let status = Client::new(certified.clone()).unwrap().status().await;
            status.is_ok_and(|it| it.nodes[1..].iter().all(|node| node.reachable))
        })
        .await;
    }
}
