//! What the callers of a service that sells credit are told.

use super::outage::lose_quorum;
use super::*;
use weir_client::{Adjustment, Call, Error};

/// A unit of input costs a millionth of a dollar.
const CREDIT: &str = "
    priority = [{ name = 'high', weight = 1 }]
    prices.model.'*' = { input = '1' }
    limit = [
      { name = 'credit', each = 'tenant', kind = 'fixed', per = 'never', cap = '$0', queue_max = 0, refuse_with = 402 },
      { name = 'monthly', each = 'tenant', dimension = 'requests', kind = 'fixed', cap = 50, per = '31d' },
    ]";
const DOLLAR: i64 = 1_000_000;

/// A check of a call that costs 50 cents, repeated while the node has no decision.
async fn check(node: &Caller, tenant: &str) -> reqwest::Response {
    let request = (node.request("check"))
        .header("weir-target", TARGET)
        .header("weir-tenant", tenant)
        .header("weir-labels", "model=m")
        .header("weir-cost", "requests=1, input=500000");
    let answer = async || {
        let response = request.try_clone().unwrap().send().await.unwrap();
        Some(response).filter(|it| it.status() != 503)
    };
    eventually("a decision", answer).await
}

async fn assert_payment_required(refused: reqwest::Response) {
    let (status, headers) = (refused.status().as_u16(), refused.headers().clone());
    let problem: Value = refused.json().await.unwrap();
    assert_eq!(
        (status, &problem["status"]),
        (402, &json!(402)),
        "{problem}"
    );
    assert!(!headers.contains_key("retry-after") && !headers.contains_key("retry-after-ms"));
    assert_eq!(headers["x-weir-limit"], "credit");
    let code = format!("weir_{}", headers["x-weir-reason"].to_str().unwrap());
    assert_eq!(problem["error"]["code"], code);
    assert!(problem["message"].as_str().unwrap().contains("\"credit\""));
}

async fn top_up(client: &Client, tenant: &str) {
    let payment = Adjustment::new(TARGET, tenant, tenant).add_micro_usd("credit", 10 * DOLLAR);
    client.adjust(payment).await.unwrap();
}

async fn assert_clients_are_told(client: &Client) {
    let priced = |tenant: &str| {
        Call::new(TARGET, tenant, "high")
            .cost("input", 500_000)
            .label("model", "m")
    };
    let Err(Error::Rejected(spent)) = client.admit_wait(&priced("broke")).await else {
        panic!("not rejected");
    };
    assert_eq!(
        (spent.needs_top_up(), spent.refuse_with()),
        (true, Some(402))
    );
    top_up(client, "rust").await;
    top_up(client, "rust").await;
    let other = Adjustment::new(TARGET, "rust", "rust").add_micro_usd("credit", DOLLAR);
    assert!(matches!(
        client.adjust(other).await,
        Err(Error::Conflict { .. })
    ));
    let told = client
        .admit_wait(&priced("rust").with_remaining())
        .await
        .unwrap();
    let credit = told
        .remaining()
        .iter()
        .find(|it| it.limit == "credit")
        .unwrap();
    assert_eq!(
        (credit.cap, credit.remaining, credit.resets_in),
        (10_000_000, 9_500_000, None)
    );
    let untold = client.admit_wait(&priced("rust")).await.unwrap();
    assert!(untold.remaining().is_empty());
}

#[tokio::test]
async fn callers_learn_what_remains_and_when_to_pay_also_in_an_outage() {
    let mut cluster = start_configured(3, CREDIT, |_| {}).await;
    let options = Options::new(cluster.client_addresses()).mode(weir_client::Mode::Closed);
    let client = Client::new(options).unwrap();
    assert_clients_are_told(&client).await;

    let nodes = Vec::from_iter(cluster.nodes().map(|(node, _)| Caller::of(&cluster, node)));
    let priced =
        call(json!({"cost": {"input": 500_000}, "labels": {"model": "m"}, "failover": true}));
    let refused = nodes[0].post("admit", &priced).await;
    assert_eq!(refused.headers["retry-after"], "3600");
    let problem = refused.problem(429, "QUEUE_FULL");
    assert_eq!(
        (&problem["refuse_with"], &problem["own_limit"]["credit"]),
        (&json!(402), &json!(true))
    );
    top_up(&client, "acme").await;
    for (node, left) in nodes.iter().zip([9_500_000, 9_000_000, 8_500_000]) {
        let credit = json!({"limit": "credit", "dimension": "micro_usd", "cap": 10_000_000, "remaining": left});
        // With an id, a repeated request is not charged beside the first.
        let priced = with(priced.clone(), json!({"id": left.to_string()}));
        assert_eq!(
            node.post("admit", &priced).await.ok()["remaining"][0],
            credit
        );
    }

    let node = Caller::of(&cluster, NodeId(1));
    let passed = check(&node, "acme").await;
    assert_eq!(passed.headers()["weir-remaining-usd"], "8.00");
    let requests = passed.headers()["ratelimit"].to_str().unwrap();
    assert!(requests.starts_with("\"monthly\";r=49"), "{requests}");
    assert_payment_required(check(&node, "broke").await).await;
    // Each pays a moment after its refusal, so that a node which misjudges their order now and then shows it.
    let payers = Vec::from_iter((0..100).map(|it| format!("late-{it}")));
    for tenant in &payers {
        assert_payment_required(check(&node, tenant).await).await;
        top_up(&client, tenant).await;
    }

    lose_quorum(&mut cluster).await;
    for tenant in &payers {
        let ungated = check(&node, tenant).await;
        assert_eq!(
            ungated.status(),
            200,
            "a top-up ends the node's memory of a refusal of {tenant}"
        );
        assert!(!ungated.headers().contains_key("weir-remaining-usd"));
    }
    assert_payment_required(check(&node, "broke").await).await;
}
