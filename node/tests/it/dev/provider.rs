//! The mock provider of `weir dev`, and its target.

use super::{base_port, dev};
use crate::command::run;
use serde_json::{Value, json};
use std::net::TcpListener;

/// The mock provider's URL for OpenAI's SDK.
pub(super) fn base_url(greeting: &str) -> &str {
    let (_, rest) = greeting.split_once("of OpenAI, at ").expect(greeting);
    rest.split(',').next().unwrap()
}

#[tokio::test]
async fn the_mock_provider_gives_way_to_whoever_has_its_port() {
    let port = base_port();
    let usual = port.parse::<u16>().unwrap() + 100;
    // If this fails, another test has the port.
    let taken = TcpListener::bind(("127.0.0.1", usual));
    let (_child, text) = dev(&["--port", &port, "--nodes", "1"]).await;
    let moved = format!("Port {usual} is not available");
    assert!(taken.is_err() || text.contains(&moved), "{text}");
    assert_eq!(
        text.contains(&moved),
        !base_url(&text).contains(&format!(":{usual}/")),
        "{text}"
    );

    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let call = http.post(format!("{}/responses", base_url(&text)));
    let answer = call
        .json(&json!({ "model": "a", "input": "b" }))
        .send()
        .await;
    assert_eq!(answer.unwrap().status(), 200);

    let server = format!("--server=127.0.0.1:{port}");
    let (code, stdout, stderr) = run(&["ctl", &server, "--output=json", "target", "llm"]).await;
    assert_eq!(code, 0, "{stderr}");
    let target: Value = serde_json::from_str(&stdout).unwrap();
    assert!(
        target.to_string().contains(r#""provider":"any""#),
        "{target}"
    );
}

#[tokio::test]
async fn a_named_port_must_be_free_and_the_mock_provider_can_be_left_out() {
    let (port, taken) = (base_port(), TcpListener::bind("127.0.0.1:0").unwrap());
    let taken = taken.local_addr().unwrap().port().to_string();
    let (code, _, stderr) = run(&[
        "dev",
        "--port",
        &port,
        "--nodes=1",
        "--provider-port",
        &taken,
    ])
    .await;
    assert!(
        code == 1 && stderr.contains(&format!("port {taken}; --provider-port 0")),
        "{stderr}"
    );

    let (_child, text) = dev(&["--port", &port, "--nodes=1", "--no-provider"]).await;
    assert!(
        !text.contains("BASE_URL") && text.contains("Target llm learns"),
        "{text}"
    );
}
