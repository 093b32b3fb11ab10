//! `weir ctl` on a target that has a provider and no limits of its own.

use super::commands::expect;
use super::*;
use crate::command::file;
use crate::ctl::{ctl, ctl_json};

const CALL: &str = "llm --label provider=openai --label model=m";

/// Releases a new call with these flags, and expects a text.
async fn respond(cluster: &Cluster, flags: &str, text: &str) {
    let grant = expect(cluster, &format!("admit {CALL} -q"), 0, &[]).await;
    expect(cluster, &format!("release llm {grant} {flags}"), 0, &[text]).await;
}

#[tokio::test]
async fn a_reported_limit_and_a_hold_are_shown() {
    let cluster = start(1).await;
    // The second call need not wait for the first.
    let keys =
        "provider = 'any'\nlimit = [{ dimension = 'requests', per = '1m', start_cap = 6000 }]";
    Gate::with(&cluster, "llm", keys).await;
    expect(&cluster, "target llm", 0, &["no model has been called"]).await;
    expect(
        &cluster,
        "explain llm --cost images=1",
        2,
        &["it has input_tokens"],
    )
    .await;

    let reports =
        "--header x-ratelimit-limit-requests:5000 --header x-ratelimit-remaining-requests:4999";
    respond(&cluster, &format!("--status 200 {reports}"), "verdict: ok").await;
    let target = ctl_json(&cluster, &["target", "llm"]).await;
    let limits = target["provider_accounts"][0]["limits"].as_array().unwrap();
    let requests = limits.iter().find(|it| it["name"] == "requests").unwrap();
    assert_eq!(requests["reported"], 5000, "{target}");

    let unpaid = r#"--status 429 --error {"error":{"code":"insufficient_quota","type":"insufficient_quota"}}"#;
    respond(&cluster, unpaid, "verdict: exhausted").await;
    let dir = tempfile::tempdir().unwrap();
    let exported = ctl(&cluster, &["export", "llm"]).await.1;
    let apply = format!("apply -f {}", file(dir.path(), "llm.toml", &exported));
    let (billing, advice) = ("billing refuses calls", "weir ctl resume llm");
    for (line, texts) in [
        (
            "target llm",
            &["\"m\" at \"openai\": held for", billing, advice][..],
        ),
        ("targets", &["m: held (unpaid)"]),
        (&format!("explain {CALL}"), &["binds a hold since", billing]),
        (&format!("admit {CALL} --dry-run"), &[billing, advice]),
        (
            &apply,
            &[
                "warning: llm: still held",
                billing,
                "\"m\" at \"openai\"",
                advice,
            ],
        ),
        ("rollback llm 1", &["warning: llm: still held", billing]),
        ("quota llm --tenant acme", &["tenant acme at llm"]),
        ("history llm --plot", &["no typed cap on requests"]),
        ("resume llm", &["resumed"]),
        ("target llm", &["\"m\" at \"openai\": no call waits"]),
    ] {
        expect(&cluster, line, 0, texts).await;
    }
    cluster.shutdown().await;
}
