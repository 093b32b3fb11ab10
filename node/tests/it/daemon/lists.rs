//! Spaces and stray commas in lists, and empty variables.

use super::*;
use crate::support::start;
use weir_client::{Client, Options};
use weir_node::config::{Config, DEFAULT_CONFIG, Overlay, env_overlay};

/// One list in all the ways in which people type it.
fn spellings(first: &str, second: &str) -> [String; 3] {
    [
        format!("{first}, {second}"),
        format!("{first},{second},"),
        format!(" {first} ,,\n{second} , "),
    ]
}

/// Exit code, stdout and stderr.
async fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.unwrap())
}

fn configured(file: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<Config, String> {
    let mut under = Overlay::default();
    for (key, value) in file {
        under.set("file", key, value).unwrap();
    }
    let variables = env_overlay(
        variables
            .iter()
            .map(|(name, value)| (name.into(), value.into())),
    );
    let config = variables.and_then(|over| Config::from_overlays([under, over]));
    config.map_err(|error| error.to_string())
}

#[tokio::test]
async fn every_flag_reads_a_list_however_it_is_typed() {
    let dir = tempfile::tempdir().unwrap();
    // Each command gets past its lists, and ends soon after.
    #[rustfmt::skip]
    let flags = [
        ("certs", "--node", "1", "2"),
        ("certs", "--client", "a", "b"),
        ("certs --node 1", "--host", "a", "b"),
        ("dev --regions 2", "--delay", "1ms", "2ms"),
        ("server --node-id 2", "--join", "a:1", "b:1"),
        ("recover absent", "--abandon", "1", "2"),
        ("ctl policy-keys", "--server", "a:1", "b:1"),
        ("ctl --token-file absent upgrade", "--lost", "1", "2"),
        ("ctl --token-file absent access set p", "--roles", "client", "observer"),
        ("ctl --token-file absent admit t", "--cost", "a=1", "b=2"),
    ];
    for (command, flag, first, second) in flags {
        let run = async |list: &[&str]| {
            let words = Vec::from_iter(command.split(' ').chain(list.iter().copied()));
            let fresh = tempfile::tempdir_in(&dir).unwrap();
            let (code, text) = outcome(weir(&words).current_dir(&fresh)).await;
            (code, text.replace(fresh.path().to_str().unwrap(), ""))
        };
        let plain = run(&[flag, &format!("{first},{second}")]).await;
        assert!(!plain.1.contains("--help"), "{flag}: {plain:?}");
        let [spaced, trailing, wild] = spellings(first, second);
        for list in [
            &[flag, &spaced][..],
            &[flag, &trailing],
            &[&format!("{flag}={wild}")],
        ] {
            assert_eq!(run(list).await, plain, "{list:?}");
        }
    }
    let mut nobody = weir(&["server", "--join", " , "]);
    let (code, text) = outcome(nobody.current_dir(&dir)).await;
    assert!(code == Some(2) && text.contains("cluster.join"), "{text}");
}

#[tokio::test]
async fn commands_and_clients_read_their_variables_alike() {
    let cluster = start(1).await;
    let address = cluster.client_addresses().join("");
    for list in spellings(&address, &address) {
        let mut status = weir(&["ctl", "status"]);
        let empty = ["WEIR_CA", "WEIR_CERT", "WEIR_KEY", "WEIR_TOKEN"].map(|name| (name, ""));
        let (code, text) = outcome(status.env("WEIR_SERVER", &list).envs(empty)).await;
        assert_eq!(code, Some(0), "{list:?}: {text}");
        for options in [Options::new([&list]), Options::new(list.split(','))] {
            Client::new(options).unwrap().status().await.unwrap();
        }
    }
    cluster.shutdown().await;
}

#[test]
fn an_empty_variable_counts_as_unset_for_every_key() {
    let file = [
        ("node.zone", "'a'"),
        ("log.filter", "'debug'"),
        ("cluster.join", "['a:1']"),
    ];
    let unset = configured(&file, &[]);
    assert!(unset.is_ok());
    let sections: toml::Table = toml::from_str(DEFAULT_CONFIG).unwrap();
    for (section, keys) in &sections {
        for key in keys.as_table().unwrap().keys() {
            let variable = format!("WEIR__{section}__{key}").to_uppercase();
            assert_eq!(configured(&file, &[(&variable, "")]), unset, "{variable}");
        }
    }
    let cleared = configured(&file, &[("WEIR__NODE__ZONE", "\"\"")]).unwrap();
    assert_eq!(cleared.membership.zone, "");
    let misspelt = configured(&[], &[("WEIR__NODE__ZOME", "")]).unwrap_err();
    assert!(misspelt.contains("unknown field `zome`"), "{misspelt}");
}

#[test]
fn a_variable_holds_a_list_with_commas_or_in_toml() {
    let in_toml = "['[::1]:1', 'b:1']".to_owned();
    for list in spellings("[::1]:1", "b:1").into_iter().chain([in_toml]) {
        let config = configured(&[], &[("WEIR__CLUSTER__JOIN", &list)]).unwrap();
        assert_eq!(config.membership.join, ["[::1]:1", "b:1"], "{list:?}");
    }
    let text = configured(&[], &[("WEIR__CLUSTER__NAME", "a, b")]).unwrap();
    assert_eq!(text.cluster, "a, b");
}

#[tokio::test]
async fn an_empty_variable_for_traces_hides_no_headers_from_the_collector() {
    let collector = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!(" http://{} ", collector.local_addr().unwrap());
    let (sender, mut requests) = tokio::sync::mpsc::channel(1);
    let record = move |headers: http::HeaderMap| {
        let _full = sender.try_send(headers);
        std::future::ready(())
    };
    let served = tonic::transport::Server::builder()
        .add_routes(axum::Router::new().fallback(record).into())
        .serve_with_incoming(tokio_stream::wrappers::TcpListenerStream::new(collector));
    tokio::spawn(served);
    let variables = [
        ("OTEL_SDK_DISABLED", ""),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", " "),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
        ("OTEL_EXPORTER_OTLP_HEADERS", "a=1, key=Basic%20x+y==,"),
    ];
    let node = crate::process::Node::start("", &[], &variables).await;
    let asked = node.admission().admit(crate::support::ask("job")).await;
    asked.unwrap();
    let headers = timeout(PATIENCE, requests.recv()).await.unwrap().unwrap();
    assert_eq!([&headers["a"], &headers["key"]], ["1", "Basic x+y=="]);
}
