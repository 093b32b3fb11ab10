//! Prepaid grants over gRPC, and what the node counts of them.

use super::*;
use crate::command::run;
use crate::frontend::metric;
use crate::observe::http;
use tonic::Code;

const PRICED: &str = "
    prices.model.small = { tokens = '2' }
    limit = [{ dimension = 'requests', cap = 600_000, per = '60s' }]";

fn for_calls(gate: &Gate, id: &str, calls: u32) -> wire::AdmitRequest {
    wire::AdmitRequest {
        calls,
        ask: 1,
        labels: [("model".into(), "small".into())].into(),
        ..gate.call(id, "acme", &[("requests", 1), ("tokens", 10)])
    }
}

/// A step of 60 calls, of which two have drawn a 429 and the other `ended` ones have used 5 tokens.
fn step(grant: wire::Grant, step: u32, ended: u32) -> wire::ReleaseRequest {
    let (served, running) = (u64::from(ended - 2), u64::from(60 - ended));
    let prepaid = wire::PrepaidUse {
        step,
        started: 60,
        ended,
        running: units(&[("requests", running), ("tokens", 10 * running)]),
        throttled: 2,
        cost: units(&[("requests", served), ("tokens", 10 * served)]),
        used: units(&[("tokens", 5 * served)]),
        ..Default::default()
    };
    wire::ReleaseRequest {
        actual: units(&[("requests", ended.into()), ("tokens", 5 * served + 20)]),
        outcome: wire::CallOutcome::Unspecified.into(),
        // Its usage is that of one call.
        response: Some(wire::ProviderResponse {
            status: 200,
            usage: r#"{"total_tokens": 5, "prompt_tokens": 4, "completion_tokens": 1}"#.into(),
            ..Default::default()
        }),
        prepaid: Some(Box::new(prepaid)),
        ..release(grant)
    }
}

/// The sum of a column over all minutes of the history.
async fn in_history(cluster: &Cluster, column: &str) -> u64 {
    let server = cluster.client_addresses().remove(0);
    let (code, stdout, stderr) = run(&[
        "ctl", "--server", &server, "--output", "json", "history", TARGET,
    ])
    .await;
    assert_eq!(code, 0, "{stderr}");
    let history: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    let points = history["points"].as_array().unwrap();
    points.iter().filter_map(|it| it[column].as_u64()).sum()
}

#[tokio::test]
async fn only_the_rejection_of_a_single_call_is_counted() {
    let cluster = start(1).await;
    let limit = "limit = [{ dimension = 'requests', cap = 10, per = '1h' }]";
    let node = leader(&cluster);
    let mut raw = admission(&cluster, node);
    for (rejected, prepaid) in [(1, true), (2, false)] {
        let keys = format!("{HIGH}\nprepaid = {prepaid}\n{limit}");
        let gate = Gate::with(&cluster, TARGET, &keys).await;
        for calls in [100, 0] {
            let mut ask = gate.call(&format!("{prepaid}{calls}"), "acme", &[("requests", 11)]);
            (ask.ask, ask.calls) = (1, calls);
            let decision = raw.admit(ask).await.unwrap().into_inner().decision;
            assert!(matches!(decision, Some(Decision::Rejected(_))));
        }
        let target = gate.client.get_target(TARGET).await.unwrap();
        assert_eq!(target.priorities[0].rejected, rejected);
        assert_eq!(in_history(&cluster, "rejected").await, rejected);
        for name in ["weir_rejections_total", "weir_admit_decisions_total"] {
            assert_eq!(metric(&cluster, node, name).await, rejected, "{name}");
        }
    }
}

#[tokio::test]
async fn the_ledger_the_history_and_the_metrics_count_calls() {
    let cluster = start(1).await;
    let gate = Gate::with(&cluster, TARGET, &format!("{HIGH}{PRICED}")).await;
    let node = leader(&cluster);
    let mut raw = admission(&cluster, node);
    let answer = raw
        .admit(for_calls(&gate, "many", 100))
        .await
        .unwrap()
        .into_inner();
    let admitted = admitted(&answer);
    let window = (
        admitted.calls,
        admitted.validity_us,
        admitted.reply_window_us,
    );
    assert_eq!(window, (100, 100_000, 5_100_000));
    assert_eq!(admitted.charged["tokens"], 1_000);

    let grant = admitted.grant.unwrap();
    let refused = raw.release(step(grant, 0, 30)).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    for (request, status, micro_usd) in [
        (step(grant, 1, 30), wire::ReleaseStatus::Applied, 280),
        (step(grant, 1, 30), wire::ReleaseStatus::Already, 280),
        (step(grant, 3, 60), wire::ReleaseStatus::Applied, 580),
        (step(grant, 2, 40), wire::ReleaseStatus::Already, 580),
    ] {
        let answer = raw.release(request).await.unwrap().into_inner();
        assert_eq!(
            (answer.status(), answer.price_pico_usd),
            (status, Some(micro_usd * 1_000_000))
        );
    }

    assert_eq!(gate.ledger().await, [("acme".into(), 580_000_000)]);
    assert_eq!(in_history(&cluster, "admitted").await, 60);
    assert_eq!(in_history(&cluster, "throttled").await, 2);
    let (_, _, metrics) = http(&cluster, node, "/metrics").await;
    for line in [
        r#"weir_prepaid_grants_total{target="demo/chat"} 1"#,
        r#"weir_prepaid_granted_calls_total{target="demo/chat"} 100"#,
        r#"weir_prepaid_started_calls_total{target="demo/chat"} 60"#,
        r#"weir_admit_decisions_total{target="demo/chat",priority="high",outcome="admitted"} 60"#,
        r#"weir_upstream_429_total{target="demo/chat",dimension=""} 2"#,
    ] {
        assert!(
            metrics.lines().any(|it| it == line),
            "{line} is not in\n{metrics}"
        );
    }

    gate.put(&format!("prepaid = false\n{HIGH}{PRICED}")).await;
    let single = gate.admitted(&mut for_calls(&gate, "forbidden", 100)).await;
    assert_eq!(
        (single.calls, single.validity_us, single.charged["tokens"]),
        (0, 0, 10)
    );
    cluster.shutdown().await;
}
