//! Responses of providers that reach the leader through a branch.

use super::*;
use crate::responses::{following, served, throttled, told, with};
use wire::{ReleaseStatus::Applied, Verdict};

#[tokio::test]
async fn a_branch_parses_those_to_its_own_calls_and_passes_on_the_others() {
    let fleet = Fleet::start(1, policy()).await;
    let release = async |request| {
        let answer = fleet.branch.clone().release(from_eu(request)).await;
        told(answer.unwrap().get_ref())
    };
    fleet.network.cut_off("eu");
    let grant = fleet.on_block(nth_ask("own", 1)).await;
    assert_eq!(
        release(with(served(), grant)).await,
        (Applied, Verdict::Ok, 0)
    );
    fleet.network.heal();
    fleet.await_use([1, 7]).await;

    let operator = Client::new(Options::new(fleet.cluster.client_addresses())).unwrap();
    operator
        .put_target(TARGET, following("any"), None)
        .await
        .unwrap();
    let mut home = admission(&fleet.cluster, leader(&fleet.cluster));
    let mut grants = Vec::new();
    for id in ["near", "far"] {
        let answer = home.admit(ask(id)).await.unwrap();
        grants.extend(admitted(answer.get_ref()).grant);
    }
    home.release(with(served(), grants[0])).await.unwrap();
    let relayed = eventually("the link", async || {
        let request = from_eu(with(throttled(), grants[1]));
        fleet.branch.clone().release(request).await.ok()
    });
    let (_, verdict, wait) = told(relayed.await.get_ref());
    assert_eq!((verdict, wait), (Verdict::Throttled, 2_000));
    // Both come from this machine. Without its address, the second would be another reporter.
    assert_eq!(
        target(&fleet.cluster).await.provider_accounts[0].reporters,
        1
    );
    fleet.cluster.shutdown().await;
}
