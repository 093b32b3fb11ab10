//! What operators do with targets and see of them: holds, new keys, removed limits, late grants, long lists.

use crate::command::file;
use crate::ctl::{ctl, ctl_json};
use crate::process::Node;
use crate::support::*;
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;
use weir_client::{Client, Options};
use weir_node::dev::Cluster;
use weir_proto::v1 as wire;

const HOUR_US: u64 = 3_600_000_000;
const TOKENS: &str = "[[target.limit]]\ndimension = \"tokens\"\ncap = 10000\nper = \"60s\"\n";

/// Applies a policy with a limit on requests and these further lines; returns stderr.
async fn apply(cluster: &Cluster, more: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let text = format!(
        "[[target]]\nname = {TARGET:?}\n{more}\n[[target.limit]]\ndimension = \"requests\"\ncap = 100\n\
         per = \"60s\"\n[[target.priority]]\nname = \"high\"\nweight = 1\n"
    );
    let policy = file(dir.path(), "policy.toml", &text);
    let (code, stdout, stderr) = ctl(cluster, &["apply", "-f", &policy]).await;
    assert_eq!(code, 0, "{stdout}{stderr}");
    stderr
}

/// Admits a call and releases it, each with these flags; returns the answer to the ask.
async fn call(cluster: &Cluster, admit: &[&str], release: &[&str]) -> Value {
    let answer = ctl_json(cluster, &[&["admit", TARGET], admit].concat()).await;
    let grant = answer["grant"].as_str().expect("a grant");
    ctl_json(cluster, &[&["release", TARGET, grant], release].concat()).await;
    answer
}

#[tokio::test]
async fn a_hold_is_bounded_and_ends_as_every_command_says() {
    let cluster = start(1).await;
    apply(&cluster, "hold_max = \"2h\"").await;
    call(&cluster, &[], &["--outcome=throttled", "--retry-after=6d"]).await;
    for said in [
        apply(&cluster, "hold_max = \"2h\"").await,
        ctl(&cluster, &["target", TARGET]).await.1,
        ctl(&cluster, &["explain", TARGET]).await.1,
        ctl(&cluster, &["admit", TARGET, "--dry-run"]).await.1,
    ] {
        assert!(said.contains("weir ctl resume demo/chat\n"), "{said}");
    }
    let resumed = ctl_json(&cluster, &["resume", TARGET]).await;
    let left = resumed["held_for_us"].as_u64().unwrap();
    assert!(HOUR_US < left && left <= 2 * HOUR_US, "{left}");
    call(&cluster, &[], &[]).await;
    let (code, stdout, _) = ctl(&cluster, &["resume", TARGET]).await;
    assert_eq!((code, &*stdout), (0, "target \"demo/chat\" is not held\n"));
    assert_eq!(ctl(&cluster, &["resume", "demo/none"]).await.0, 1);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_limit_that_counts_reservations_keeps_the_upper_bound() {
    let cluster = start(1).await;
    apply(
        &cluster,
        &format!("{TOKENS}provider_counts = \"reservation\""),
    )
    .await;
    let bounds = ["--cost=requests=1,tokens=100", "--cost-max=tokens=900"];
    call(&cluster, &bounds, &["--actual=tokens=150"]).await;
    assert_eq!(used(&cluster).await, [900, 1]);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_removed_limit_is_announced_and_restricts_nothing() {
    let cluster = start(1).await;
    assert!(!apply(&cluster, TOKENS).await.contains("warning"));
    let said = apply(&cluster, "").await;
    assert!(said.contains("no limit counts \"tokens\""), "{said}");
    call(&cluster, &["--cost=requests=1,tokens=99999"], &[]).await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn an_operator_gets_a_reply_window_of_their_own() {
    let cluster = start(1).await;
    apply(&cluster, "reply_window = \"1ms\"").await;
    let answer = call(&cluster, &[], &[]).await;
    assert!(
        answer["reply_window_us"].as_u64() > Some(100_000),
        "{answer}"
    );
    cluster.shutdown().await;
}

#[tokio::test]
async fn grants_that_come_too_late_are_counted() {
    let node = Node::start("", &[], &[]).await;
    for number in 1..=4 {
        let request = wire::AdmitRequest {
            ask: number,
            answer_within_us: 2_000,
            ..ask("slow")
        };
        let answer = node.admission().admit(request).await.unwrap();
        let grant = admitted(answer.get_ref());
        assert_eq!(grant.reply_window_us, 2_000);
        // The caller misses its window.
        sleep(Duration::from_micros(
            grant.start_in_us + 2 * grant.reply_window_us,
        ))
        .await;
    }
    let late = r#"weir_late_grants_total{target="demo/chat",priority="high"}"#;
    assert_eq!(node.metric(late).await, Some(3.0));
    node.stop().await;
}

#[tokio::test]
async fn a_list_too_large_for_one_message_comes_in_pages() {
    let cluster = start(1).await;
    let client = Client::new(Options::new(cluster.client_addresses())).unwrap();
    let weights = (0..10_000).map(|tenant| (format!("{tenant:0128}"), 1));
    let large = wire::Policy {
        tenant_weights: weights.collect(),
        ..policy()
    };
    for name in ["a/1", "a/2", "b/1", "c/1"] {
        client.put_target(name, large.clone(), None).await.unwrap();
    }
    let list = client.list_targets().await.unwrap();
    assert_eq!((list.targets.len(), list.missing_shards.len()), (4, 0));

    // This client accepts 4 MiB, as most do.
    let mut plain = targets(&cluster, leader(&cluster));
    let all = wire::ListTargetsRequest::default();
    let first = wire::ListTargetsRequest {
        page_size: 100,
        ..all.clone()
    };
    let first = plain.list_targets(first).await.unwrap().into_inner();
    assert!(first.targets.len() == 1 && !first.next_page_token.is_empty());

    // A client in another language that knows no pages gets what it can take, and sees that the shard is incomplete.
    let (_, config) = cluster
        .nodes()
        .find(|(id, _)| *id == leader(&cluster))
        .unwrap();
    let endpoint =
        tonic::transport::Endpoint::from_shared(format!("http://{}", config.listen.client));
    let channel = endpoint
        .unwrap()
        .user_agent("grpc-python")
        .unwrap()
        .connect_lazy();
    let mut other = wire::targets_service_client::TargetsServiceClient::new(channel);
    let most = other.list_targets(all.clone()).await.unwrap().into_inner();
    assert_eq!(most.targets.len(), 3);

    let mut roomy = plain.max_decoding_message_size(usize::MAX);
    let all = roomy.list_targets(all).await.unwrap().into_inner();
    assert_eq!((all.targets.len(), &*all.next_page_token), (4, ""));
    assert!(!most.shards.contains(&all.targets[3].shard));
    cluster.shutdown().await;
}
