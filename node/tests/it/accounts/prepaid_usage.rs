//! The client reads the responses to prepaid calls, and the leader those to single ones. Both must count the same.

use super::*;
use std::collections::BTreeSet;
use tokio::task::JoinSet;
use weir_client::provider::Response;
use weir_client::{Call, Mode, Transport};

/// The provider's limits count upper bounds, so that they do not depend on the order of the calls.
const KEYS: &str = "
    provider = 'any'
    estimate = 'reserve'
    priority = [{ name = 'high', weight = 1 }]
    prices.model.small = { input_tokens = '3', output_tokens = '15', cache_read = '0.3', cache_write = '3.75' }
    limit = [
      { dimension = 'requests', per = '1m', start_cap = 100_000_000, min_cap = 100_000_000 },
      { dimension = 'tokens', per = '1m', start_cap = 100_000_000_000, min_cap = 100_000_000_000 },
      { name = 'theirs', dimension = 'input_tokens', per = '1h', start_cap = 1_000_000_000_000, min_cap = 1_000_000_000_000 },
      { name = 'ours', each = 'tenant', dimension = 'tokens', cap = 1_000_000_000_000, per = '1d' },
    ]";

/// The status, the body, and whether that was read to its end.
const RESPONSES: [(u16, &str, bool); 11] = [
    (
        200,
        r#"{"usage":{"input_tokens":7,"cache_read_input_tokens":900,"cache_creation_input_tokens":50,"output_tokens":11}}"#,
        true,
    ),
    (
        200,
        r#"{"usage":{"prompt_tokens":90,"prompt_tokens_details":{"cached_tokens":64},"completion_tokens":30,"completion_tokens_details":{"reasoning_tokens":20}}}"#,
        true,
    ),
    (
        200,
        r#"{"usageMetadata":{"promptTokenCount":40,"candidatesTokenCount":5,"thoughtsTokenCount":70,"totalTokenCount":115}}"#,
        true,
    ),
    (
        200,
        r#"{"usage":{"prompt_tokens":0,"completion_tokens":0}}"#,
        true,
    ),
    (200, r#"{"usage":{"total_tokens":13}}"#, true),
    (
        200,
        "data: {\"message\":{\"usage\":{\"input_tokens\":5000,\"output_tokens\":1}}}\n\n",
        false,
    ),
    (200, "data: {\"error\":{\"type\":\"api_error\"}}\n\n", true),
    (0, "", false),
    (400, r#"{"error":{"type":"invalid_request_error"}}"#, true),
    (429, r#"{"error":{"type":"rate_limit_error"}}"#, true),
    (500, "", true),
];

/// Starts 32 calls of different sizes at once, with `least` to 200 tokens of output, and gives each a response. Returns which
/// of those went to prepaid calls.
async fn burst(client: &Client, target: &str, round: usize, least: u64) -> Vec<usize> {
    let admit = |number: usize| {
        let input = 100 + 10 * number as u64;
        let call = Call::new(target, "acme", "high").label("provider", "anthropic");
        let call = call.label("model", "small").cost("requests", 1);
        let call = call.cost("input_tokens", input);
        let call = (call.cost("output_tokens", least)).cost("tokens", input + least);
        let call = call
            .cost_max("output_tokens", 200)
            .cost_max("tokens", input + 200);
        let client = client.clone();
        async move { (number, client.admit_wait(&call).await.unwrap()) }
    };
    let mut prepaid = Vec::new();
    for (number, guard) in JoinSet::from_iter((0..32).map(admit)).join_all().await {
        let case = (number + round) % RESPONSES.len();
        let (status, body, is_whole) = RESPONSES[case];
        let mut response = Response::new("POST", status, [("", ""); 0], Duration::ZERO);
        response.feed(body.as_bytes());
        if is_whole {
            response.end();
        }
        prepaid.extend(guard.is_prepaid().then_some(case));
        guard.settle_response_later(response);
    }
    prepaid
}

/// The ledger, and what our limit and the provider's count, once all grants have ended.
async fn counts(gate: &Gate) -> (Vec<weir_client::LedgerRow>, u64, u64) {
    let ended = async {
        loop {
            let target = gate.client.get_target(&gate.target).await.unwrap();
            if target.grants == 0 {
                break target;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    let target = timeout(PATIENCE, ended).await.unwrap();
    let mut followed = target.provider_accounts[0].limits.iter();
    let theirs = followed.find(|it| it.name == "theirs").unwrap().used;
    let ours = gate.quota("acme").await.limit("ours").unwrap().used;
    let ledger = gate.client.read_ledger(&gate.target).await.unwrap();
    (ledger.rows().to_vec(), ours, theirs)
}

#[tokio::test]
async fn prepaid_calls_count_exactly_as_single_ones_with_the_same_responses() {
    let cluster = start(1).await;
    let (session, unary) = (Transport::Session, Transport::Unary);
    for (transport, least) in [(session, 200), (unary, 200), (session, 0)] {
        let names = ["prepaid", "single"].map(|it| format!("{it}/{transport:?}/{least}"));
        let prepaid = Gate::with(&cluster, &names[0], KEYS).await;
        let single = Gate::with(&cluster, &names[1], KEYS).await;
        let options = Options::new(cluster.client_addresses()).transport(transport);
        let options = options
            .try_timeout(Duration::from_secs(10))
            .mode(Mode::Closed);
        let client = Client::new(options.ungated_after(PATIENCE).prepaid(true)).unwrap();
        let (mut seen, mut rounds) = (BTreeSet::new(), 0);
        let bursts = async {
            while seen.len() < RESPONSES.len() {
                seen.extend(burst(&client, &prepaid.target, rounds, least).await);
                rounds += 1;
            }
        };
        timeout(PATIENCE, bursts).await.unwrap();
        for round in 0..rounds {
            burst(&single.client, &single.target, round, least).await;
        }
        let both = [counts(&prepaid).await, counts(&single).await];
        // The estimate within a range is learned, so it depends on the order in which calls end.
        let [of_prepaid, of_single] = both.map(|(rows, own, followed)| {
            let [row] = &rows[..] else { panic!("{rows:?}") };
            let estimates = (least == 200).then_some((row.estimated_pico_usd, own));
            (row.calls, row.settled_pico_usd, followed, estimates)
        });
        assert_eq!(of_prepaid, of_single);
    }
    cluster.shutdown().await;
}
