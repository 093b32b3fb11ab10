//! `weir gateway --config`.

use super::{KEY_VARIABLE, Provider, call, gateway};
use crate::command::{file, run};
use crate::process::logs;
use crate::support::{PATIENCE, TARGET, start, start_with_target};
use tokio::net::UnixDatagram;
use tokio::time::timeout;
use weir_kit::{Network, Port, Process, Signal};

fn config(listen: &str, server: &str, prefix: &str, target: &str, upstream: &str) -> String {
    format!(
        r#"listen = "{listen}"
admin_listen = ""
drain_after = "0s"
cluster = {{ servers = ["{server}"] }}
route = [{{ prefix = "{prefix}", api = "openai", target = "{target}", upstreams = ["openai"] }}]
upstream = [{{ name = "openai", url = "{upstream}", key_env = "{KEY_VARIABLE}" }}]
"#
    )
}

/// Reads messages to systemd until one has this part.
async fn notified(systemd: &UnixDatagram, part: &str) {
    let mut message = [0; 256];
    let read = async {
        loop {
            let length = systemd.recv(&mut message).await.unwrap();
            if String::from_utf8_lossy(&message[..length]).contains(part) {
                return;
            }
        }
    };
    timeout(PATIENCE, read).await.expect(part);
}

#[tokio::test]
async fn a_gateway_is_checked_reloaded_drained_and_hurried() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), start_with_target(1).await);
    let (mut provider, server) = (
        Provider::start().await,
        cluster.client_addresses().remove(0),
    );
    let (listen, upstream) = (
        Network::unused().host(1).of(Port::Client),
        provider.url.clone(),
    );
    let write = |prefix: &str, target: &str, more: &str| {
        let text = config(&listen, &server, prefix, target, &upstream);
        file(dir.path(), "gateway.toml", &(text + more))
    };
    for (target, more, code, part) in [
        (TARGET, "", 0, "the cluster agrees"),
        ("missing", "", 1, "missing"),
        (TARGET, "wait_mux = \"1s\"", 2, "line 7"),
    ] {
        let mut check = gateway(&["--check"]);
        check.env("WEIR_GATEWAY_CONFIG", write("/a", target, more));
        let output = check.output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "{text}"
        );
    }

    let systemd = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    let mut command = gateway(&["--config", &write("/a", TARGET, "")]);
    command.env("NOTIFY_SOCKET", dir.path().join("notify"));
    let mut process = Process::start(&mut command, &dir.path().join("log")).unwrap();
    notified(&systemd, "READY=1").await;
    let [a, b] = ["a", "b"].map(|prefix| format!("http://{listen}/{prefix}"));
    for (more, line, served, gone) in [
        ("wait_mux = \"1s\"", "line 7: wait_mux", &a, &b),
        ("threads = 63", r#""keys":"threads""#, &b, &a),
    ] {
        write("/b", TARGET, more);
        process.signal(Signal::HUP).unwrap();
        notified(&systemd, "RELOADING=1").await;
        notified(&systemd, "READY=1").await;
        logs(&process, line, 1).await;
        provider.hold(served, "any").await.finish().await;
        assert_eq!(call(gone.clone(), "any".into()).await.unwrap(), 404);
    }

    let (first, second) = (
        provider.hold(&b, "any").await,
        provider.hold(&b, "any").await,
    );
    process.signal(Signal::TERM).unwrap();
    notified(&systemd, "EXTEND_TIMEOUT_USEC=").await;
    // systemd reads on, and a socket that is full would block its sender.
    tokio::spawn(async move { while systemd.recv(&mut [0; 256]).await.is_ok() {} });
    first.finish().await;
    assert!(process.terminate(PATIENCE).await.unwrap().success());
    assert!(!matches!(second.status.await.unwrap(), Ok(200)));
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_listed_server_of_another_cluster_is_named_and_not_used() {
    let (dir, real, other) = (
        tempfile::tempdir().unwrap(),
        start_with_target(3).await,
        start(1).await,
    );
    let servers = [&other, &real].map(|it| it.client_addresses().remove(0));
    let warning = format!("{} belongs to another cluster", servers[0]);
    let listen = Network::unused().host(1).of(Port::Client);
    let text = config(
        &listen,
        &servers.join("\", \""),
        "/a",
        TARGET,
        "http://127.0.0.1:9/v1",
    );
    let mut check = gateway(&[
        "--check",
        "--config",
        &file(dir.path(), "gateway.toml", &text),
    ]);
    let checked = check.output().await.unwrap();
    let stderr = String::from_utf8(checked.stderr).unwrap();
    assert!(
        checked.status.success() && stderr.contains(&warning),
        "{stderr}"
    );

    let (servers, backup) = (
        servers.join(","),
        file(dir.path(), "backup", "last night's"),
    );
    let (_, _, stderr) = run(&["ctl", "--server", &servers, "status"]).await;
    assert!(stderr.contains(&warning), "{stderr}");
    let (code, _, stderr) = run(&["ctl", "--server", &servers, "backup", &backup]).await;
    assert!(code == 2 && stderr.contains(&warning), "{stderr}");
    assert_eq!(std::fs::read_to_string(backup).unwrap(), "last night's");
}
