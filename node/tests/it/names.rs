//! Names that are wrong or left out: each is filled in, refused with the valid ones, or draws a warning.

use crate::command::file;
use crate::ctl::ctl;
use crate::support::*;
use tonic_reflection::pb::v1alpha as reflection;
use weir_client::{Call, Client, Error, Mode, Options, Outcome};
use weir_node::dev::Cluster;
use weir_proto::error::Reason;
use weir_proto::v1 as wire;

const SINGLE: &str = "other/single";

/// A node with [`TARGET`], which has two priorities, and [`SINGLE`], which has only `high`.
async fn start_with_both() -> (Cluster, Client) {
    let cluster = start_with_target(1).await;
    let options = Options::new(cluster.client_addresses());
    let client = Client::new(options.mode(Mode::Closed)).unwrap();
    let mut single = policy();
    single.priorities.truncate(1);
    client.put_target(SINGLE, single, None).await.unwrap();
    (cluster, client)
}

#[tokio::test]
async fn a_refusal_lists_the_valid_names_in_a_call_and_in_a_session() {
    let (cluster, client) = start_with_both().await;
    let mut unary = admission(&cluster, leader(&cluster));
    for (priority, dimension, reason, expected) in [
        (
            "hihg",
            "tokens",
            Reason::PriorityUnknown,
            r#"(it has "high", "low")"#,
        ),
        (
            "",
            "tokens",
            Reason::Malformed,
            r#"has several: "high", "low""#,
        ),
        (
            "low",
            "token",
            Reason::DimensionUnknown,
            r#"(they count "requests", "tokens")"#,
        ),
    ] {
        let request = wire::AdmitRequest {
            priority: priority.into(),
            cost: units(&[(dimension, 1)]),
            ..ask("a")
        };
        let refusal = error(&unary.admit(request).await.unwrap_err());
        assert_eq!(refusal.reason, reason);
        assert!(refusal.message.ends_with(expected), "{refusal}");

        let call = Call::new(TARGET, "acme", priority).cost(dimension, 1);
        let Err(Error::Invalid { message }) = client.try_admit(&call, None).await else {
            panic!("{call:?} is not refused")
        };
        assert!(message.ends_with(expected), "{message}");
    }
    let request = wire::AdmitRequest {
        target: "other/signle".into(),
        ..ask("a")
    };
    let refusal = error(&unary.admit(request).await.unwrap_err());
    let expected = r#"the targets include "other/single", "demo/chat"; `weir ctl targets`"#;
    assert!(refusal.message.contains(expected), "{refusal}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_call_without_a_priority_has_the_only_one_and_a_report_the_lowest() {
    let (cluster, client) = start_with_both().await;
    let call = Call::new(SINGLE, "acme", "").cost("tokens", 10);
    let guard = client.admit_wait(&call).await.unwrap();
    guard.settle(Outcome::Ok, [("tokens", 7)]).await.unwrap();
    assert_eq!(client.get_target(SINGLE).await.unwrap().limits[1].used, 7);

    let spelt_out = Call::new(SINGLE, "acme", "(unnamed)").cost("tokens", 1);
    let guard = client.admit_wait(&spelt_out).await.unwrap();
    guard.not_sent().await.unwrap();

    let explain = wire::ExplainRequest {
        target: SINGLE.into(),
        tenant: "acme".into(),
        cost: units(&[("tokens", 1)]),
        ..wire::ExplainRequest::default()
    };
    let node = leader(&cluster);
    let explained = targets(&cluster, node).explain(explain).await.unwrap();
    assert_eq!(explained.get_ref().priorities[0].name, "high");

    let calls = vec![wire::UngatedCall {
        target: TARGET.into(),
        tenant: "acme".into(),
        admission_id: "a".into(),
        attempt: 1,
        actual: units(&[("tokens", 9)]),
        ..wire::UngatedCall::default()
    }];
    let mut unary = admission(&cluster, node);
    unary.report(wire::ReportRequest { calls }).await.unwrap();
    assert_eq!(used(&cluster).await, [0, 9]);
    cluster.shutdown().await;
}

#[tokio::test]
async fn commands_say_which_of_their_names_name_nothing() {
    let (cluster, _client) = start_with_both().await;
    let dir = tempfile::tempdir().unwrap();
    let far = "[[target]]\nname = \"far\"\nhome = \"mars\"\nheadroom = \"on\"\n\
               [[target.limit]]\ndimension = \"x\"\ncap = 1\nper = \"1s\"\n[[target.priority]]\nname = \"p\"\nweight = 1\n";
    let far = file(dir.path(), "far.toml", far);
    let (_, grant, _) = ctl(&cluster, &["admit", TARGET, "--quiet"]).await;
    let release = format!("release {TARGET} {} --actual tokns=5", grant.trim());
    let (check, dry_run) = (
        format!("apply -f {far} --check"),
        format!("apply -f {far} --dry-run"),
    );
    let targets = r#"the targets are "demo/chat", "other/single""#;
    for (command, code, expected) in [
        ("target demo/caht", 1, targets),
        ("admit demo/caht", 1, targets),
        ("versions demo/caht", 1, targets),
        ("resume demo/caht", 1, targets),
        ("delete demo/caht --yes", 1, targets),
        ("history demo/caht", 0, targets),
        (
            "history demo/chat --priority hihg",
            0,
            r#"no priority "hihg" now; it has "high", "low""#,
        ),
        (
            "explain demo/chat --cost tokns=1",
            2,
            "no such dimension; it has requests, tokens",
        ),
        (
            "access set bot --roles client --targets demo/*,dmeo/*",
            0,
            r#"no target matches "dmeo/*""#,
        ),
        (
            &release,
            0,
            r#"counts "tokns", so it was left out; they count "requests", "tokens""#,
        ),
        (&check, 0, "far: headroom = \"on\" has no effect"),
        (&dry_run, 0, "far: home = \"mars\" has no effect"),
    ] {
        let (exit, _, stderr) = ctl(&cluster, &Vec::from_iter(command.split(' '))).await;
        assert!(
            exit == code && stderr.contains(expected),
            "{command}: {exit}: {stderr}"
        );
    }
    for command in [
        "history demo/chat --priority low",
        "access set bot --targets demo/*,other/single",
    ] {
        let (exit, _, stderr) = ctl(&cluster, &Vec::from_iter(command.split(' '))).await;
        assert!(
            exit == 0 && !stderr.contains("warning"),
            "{command}: {stderr}"
        );
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn reflection_knows_the_details_of_errors() {
    use reflection::server_reflection_client::ServerReflectionClient;
    use reflection::server_reflection_request::MessageRequest;
    use reflection::server_reflection_response::MessageResponse;
    let cluster = start(1).await;
    let (node, _) = cluster.nodes().next().unwrap();
    let mut client = ServerReflectionClient::new(channel(&cluster, node));
    for detail in ["ErrorInfo", "BadRequest", "RetryInfo", "ResourceInfo"] {
        let request = reflection::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(MessageRequest::FileContainingSymbol(format!(
                "google.rpc.{detail}"
            ))),
        };
        let answers = client
            .server_reflection_info(tokio_stream::once(request))
            .await;
        let answer = answers
            .unwrap()
            .into_inner()
            .message()
            .await
            .unwrap()
            .unwrap();
        let found = matches!(
            answer.message_response,
            Some(MessageResponse::FileDescriptorResponse(_))
        );
        assert!(found, "{detail}: {answer:?}");
    }
    cluster.shutdown().await;
}
