//! The middleware with a client that takes prepaid grants.

use crate::rig::{PATIENCE, Rig};
use tokio::task::JoinSet;

async fn rig() -> Rig {
    let options = |it: weir_client::Options| it.try_timeout(PATIENCE).answer_within(PATIENCE);
    let rig = Rig::with(|it| options(it).prepaid(true)).await;
    rig.fake.world().prepays = u32::MAX;
    rig
}

/// Sends 32 requests at once.
async fn burst(rig: &Rig, request: impl Fn() -> reqwest_middleware::RequestBuilder) {
    let send = |_| {
        rig.answer(200, &[("x-ratelimit-remaining", "5")], "{}");
        let sent = request().send();
        async { sent.await.unwrap().text().await.unwrap() }
    };
    JoinSet::from_iter((0..32).map(send)).join_all().await;
}

#[tokio::test]
async fn requests_share_grants_whose_steps_carry_a_response() {
    let rig = rig().await;
    let url = format!("http://{}/items", rig.host);
    let bursts = async {
        while rig.weir.prepaid_stats().calls < 32 {
            burst(&rig, || rig.http.get(&url)).await;
        }
    };
    tokio::time::timeout(3 * PATIENCE, bursts).await.unwrap();
    rig.weir.clone().shutdown().await;
    let steps = rig.releases().await;
    let sample = steps.into_iter().find_map(|it| it.prepaid.and(it.response));
    assert_eq!(sample.unwrap().headers["x-ratelimit-remaining"], "5");
}

#[tokio::test]
async fn requests_for_tokens_ask_singly() {
    let rig = rig().await;
    burst(&rig, || rig.chat()).await;
    assert_eq!(rig.weir.prepaid_stats().keys, 0);
}
