//! The gateway of `weir dev`.

use super::{base_port, dev};
use crate::command::{file, run};
use crate::gateway_command::call;
use crate::support::PATIENCE;
use weir_kit::until;

fn base_url(greeting: &str) -> String {
    let rest = greeting.split("OPENAI_BASE_URL=").nth(1).expect(greeting);
    rest.split(' ').next().unwrap().to_owned()
}

#[tokio::test]
async fn the_gateway_serves_before_and_under_access_control_and_after_a_restart() {
    let (port, dir) = (base_port(), tempfile::tempdir().unwrap());
    let flags = [
        "--nodes=1",
        "--port",
        &port,
        "--data",
        dir.path().to_str().unwrap(),
    ];
    let (mut child, text) = dev(&flags).await;
    let status = async |text: &str, key: &str| call(base_url(text), key.to_owned()).await.unwrap();
    assert_eq!(status(&text, "dev").await, 200);

    let server = format!("--server=127.0.0.1:{port}");
    let ctl = async |arguments: &[&str]| {
        let (code, stdout, stderr) = run(&[&["ctl", &server], arguments].concat()).await;
        assert_eq!(code, 0, "{stderr}");
        stdout.trim().to_owned()
    };
    ctl(&["access", "set", "ops", "--roles=cluster-admin"]).await;
    let token = file(
        dir.path(),
        "ops.token",
        &ctl(&["access", "token", "ops"]).await,
    );
    ctl(&["--token-file", &token, "access", "enable"]).await;
    let key = ctl(&["--token-file", &token, "key", "create", "acme"]).await;
    assert!(until(PATIENCE, async || status(&text, &key).await == 200).await);

    child.kill().await.unwrap();
    let (_child, text) = dev(&flags).await;
    assert!(text.contains("Access control is on"), "{text}");
    assert_eq!(status(&text, &key).await, 200);
    assert_eq!(status(&text, "dev").await, 401);
}
