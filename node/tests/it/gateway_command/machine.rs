//! `weir gateway --data`, from its first start to a cluster of three.

use super::{KEY_VARIABLE, PROVIDER_KEY, Provider, TOKENS, call, gateway, start};
use crate::command::{file, run, weir};
use crate::dev::base_port;
use crate::port::post_once;
use crate::process::logs;
use crate::support::PATIENCE;
use rustix::process::{Pid, kill_process, kill_process_group};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use weir_client::{Client, Options, QuotaQuery};
use weir_kit::{Network, Port, Process, Signal, until};

const POLICY: &str = r#"
[[target]]
name = "chat"
provider = "any"
limit = [{ name = "own", dimension = "tokens", cap = 1_000, per = "1d", each = "tenant", enforced_by = "us" }]
"#;

/// What the greeting exports under this name.
fn exported(process: &Process, variable: &str) -> String {
    let output = process.output();
    let (_, rest) = output.split_once(&format!("{variable}=")).expect(&output);
    rest.split_whitespace().next().unwrap().to_owned()
}

/// The id of the node that the command has started last.
fn node_of(process: &Process) -> Pid {
    let output = process.output();
    let line = output.lines().rfind(|it| it.contains(r#""node started""#));
    let line: Value = serde_json::from_str(line.expect(&output)).unwrap();
    Pid::from_raw(line["pid"].as_i64().unwrap().try_into().unwrap()).unwrap()
}

/// Checks that only the owner can read anything below `path`, and that nothing there has the provider's key.
fn assert_private(path: &Path) {
    let mode = path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{path:?}");
    match fs::read_dir(path) {
        Ok(entries) => entries.for_each(|it| assert_private(&it.unwrap().path())),
        Err(_) => assert!(!has_key(path), "{path:?}"),
    }
}

fn has_key(file: &Path) -> bool {
    String::from_utf8_lossy(&fs::read(file).unwrap()).contains(PROVIDER_KEY)
}

/// Waits until the first tenant has been charged exactly for this many calls.
async fn assert_charged(options: Options, data: &Path, calls: u64) {
    let token = fs::read_to_string(data.join("admin.token")).unwrap();
    let admin = Client::new(options.token(token.trim())).unwrap();
    let used = async || {
        let quota = admin.quota(QuotaQuery::new("chat", "first")).await.ok()?;
        Some(quota.limit("own")?.used)
    };
    let is_exact = until(PATIENCE, async || used().await == Some(calls * TOKENS)).await;
    assert!(is_exact, "{:?} for {calls} calls", used().await);
}

async fn assert_refused(flags: &[&str], code: i32, remedy: &str) {
    let output = gateway(flags).env("IS_EMPTY", " ").output().await.unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.code() == Some(code) && stderr.contains(remedy),
        "{stderr}"
    );
}

async fn refuses_a_second_directory(dir: &Path, upstream: &str, busy_ports: &[&str]) {
    let data = format!("--data={}", dir.join("other").display());
    let other = [data.as_str(), "--upstream", upstream];
    let (busy, empty) = (
        [&other[..], busy_ports].concat(),
        [&other[..], &["--key-env=IS_EMPTY"]].concat(),
    );
    assert_refused(&busy, 1, "choose another with --listen").await;
    assert_refused(&empty, 2, "IS_EMPTY is empty").await;
}

#[tokio::test]
async fn the_file_is_bounded_with_and_without_a_node() {
    let dir = tempfile::tempdir().unwrap();
    file(dir.path(), "node.toml", "");
    for (text, rule) in [
        ("#".repeat((4 << 20) + 1), "at most 4194304 bytes"),
        // Parsing it before counting would complain of the fence.
        (
            format!("```\n{}", "a.".repeat(100_001)),
            "at most 100000 dots",
        ),
    ] {
        let config = file(dir.path(), "gateway.toml", &text);
        for flags in [
            ["--config", &config],
            ["--data", dir.path().to_str().unwrap()],
        ] {
            let output = gateway(&flags).output().await.unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && stderr.contains(rule),
                "{stderr}"
            );
        }
    }
}

#[tokio::test]
async fn one_machine_keeps_keys_and_spend_through_every_end_and_grows_to_three() {
    let (temporary, mut provider) = (tempfile::tempdir().unwrap(), Provider::start().await);
    let (dir, port) = (temporary.path(), base_port());
    let (data, server) = (dir.join("data"), format!("127.0.0.1:{port}"));
    let (later, upstream) = (["--data", data.to_str().unwrap()], provider.url.clone());
    let listen = (port.parse::<u16>().unwrap() + 10).to_string();
    let policy = file(dir, "policy.toml", POLICY);
    let first = [
        "--upstream",
        &upstream,
        "--key-env",
        KEY_VARIABLE,
        "--policy",
        &policy,
    ];
    let ports = ["--listen", &listen, "--node-port", &port];
    let mut process = start(dir, &[&later[..], &first, &ports].concat());
    logs(&process, "Stop with Ctrl-C", 1).await;
    let (url, key) = (
        exported(&process, "OPENAI_BASE_URL"),
        exported(&process, "OPENAI_API_KEY"),
    );
    assert_eq!(call(url.clone(), "wrong".into()).await.unwrap(), 401);
    assert_eq!(run(&["ctl", "--server", &server, "targets"]).await.0, 4);
    let node = node_of(&process).as_raw_nonzero();
    assert!(!has_key(Path::new(&format!("/proc/{node}/environ"))));

    assert_refused(&later, 1, "another `weir gateway` is running").await;
    refuses_a_second_directory(dir, &upstream, &ports).await;

    // Ctrl-C reaches the node too, which still has to take the release.
    let held = provider.hold(&url, &key).await;
    let group = Pid::from_raw(process.pid().cast_signed()).unwrap();
    kill_process_group(group, Signal::INT).unwrap();
    logs(&process, "draining", 1).await;
    held.finish().await;
    assert!(process.exit(PATIENCE).await.unwrap().success());
    assert_private(&data);
    assert!(!process.output().contains(PROVIDER_KEY));

    // Without its last step, the founding is repeated. That keeps the policy.
    fs::remove_file(data.join("founded")).unwrap();
    let mut process = start(dir, &later);
    logs(&process, "Stop with Ctrl-C", 1).await;
    assert_charged(Options::new([&server]), &data, 1).await;
    kill_process(node_of(&process), Signal::KILL).unwrap();
    logs(&process, r#""node started""#, 2).await;
    assert_charged(Options::new([&server]), &data, 1).await;

    // The next start gets the node's lock and ports only if the node has ended too.
    process.kill().await.unwrap();
    let mut process = start(dir, &later);
    logs(&process, "Stop with Ctrl-C", 1).await;
    assert!(
        !process.output().contains(&key),
        "a later start keeps the key out of the log"
    );
    provider.hold(&url, &key).await.finish().await;
    process.signal(Signal::INT).unwrap();
    assert!(process.exit(PATIENCE).await.unwrap().success());

    let (mut nodes, options) = grow(dir, &data, port.parse().unwrap()).await;
    assert!(nodes[0].terminate(PATIENCE).await.unwrap().success());
    let process = start(
        dir,
        &["--config", data.join("gateway.toml").to_str().unwrap()],
    );
    logs(&process, r#""gateway started""#, 1).await;
    assert_charged(options.clone(), &data, 2).await;
    provider.hold(&url, &key).await.finish().await;
    assert_charged(options, &data, 3).await;
}

/// Runs the manual's `weir certs`, with the nodes' addresses in place of its host names.
async fn make_certs(dir: &str, client_address: impl Fn(u64) -> String) {
    let mut manual = include_str!("../../../../docs/operate/gateway.md").lines();
    let recipe = manual.find_map(|it| it.trim().strip_prefix("weir certs --dir certs "));
    let mut flags = recipe.unwrap().to_owned();
    for id in 1..=3 {
        let client: SocketAddr = client_address(id).parse().unwrap();
        flags = flags.replace(&format!("weir-{id}"), &client.ip().to_string());
    }
    let mut command = vec!["certs", "--dir", dir];
    command.extend(flags.split(' '));
    assert_eq!(run(&command).await.0, 0);
}

/// Takes the steps of "From one machine to three" in docs/operate/gateway.md. Returns the nodes, and options for the new two.
async fn grow(dir: &Path, data: &Path, port: u16) -> (Vec<Process>, Options) {
    let (network, certs) = (Network::unused(), dir.join("certs").display().to_string());
    let address = |id: u64, port: Port| network.host(id).of(port);
    make_certs(&certs, |id| address(id, Port::Client)).await;
    let read = |name: &str| fs::read_to_string(data.join(name)).unwrap();
    let (old, ca) = (format!("127.0.0.1:{port}"), format!("{certs}/ca.crt"));
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let tls = format!(
            "[tls]\nca = '{ca}'\ncert = '{certs}/node-{id}.crt'\nkey = '{certs}/node-{id}.key'\n"
        );
        let config = if id == 1 {
            let mut text = read("node.toml");
            for (kind, port) in [Port::Client, Port::Peer, Port::Admin]
                .into_iter()
                .zip(port..)
            {
                text = text.replace(&format!("127.0.0.1:{port}"), &address(1, kind));
            }
            file(data, "node.toml", &(text + &tls))
        } else {
            let (own, join) = (network.host(id).toml(), address(1, Port::Peer));
            let data_dir = dir.join(format!("node-{id}")).display().to_string();
            let text = format!(
                "[node]\nid = {id}\ndata_dir = '{data_dir}'\n{own}[cluster]\njoin = ['{join}']\n{tls}"
            );
            file(dir, &format!("node-{id}.toml"), &text)
        };
        let log = dir.join(format!("node-{id}.log"));
        nodes.push(Process::start(&mut weir(&["server", "--config", &config]), &log).unwrap());
    }
    let servers = [1, 2, 3].map(|id| address(id, Port::Client));
    let cluster = format!("servers = {servers:?}\nca = '{ca}'");
    file(
        data,
        "gateway.toml",
        &read("gateway.toml").replace(&format!("servers = [\"{old}\"]"), &cluster),
    );

    let token = data.join("admin.token").display().to_string();
    let ctl = [
        "ctl",
        "--server",
        &servers[0],
        "--ca",
        &ca,
        "--token-file",
        &token,
    ];
    let have_joined = async || {
        run(&[&ctl[..], &["member", "list"]].concat())
            .await
            .1
            .matches(" active")
            .count()
            == 3
    };
    assert!(until(PATIENCE, have_joined).await);
    let (code, _, stderr) = run(&[&ctl[..], &["placement", "--wait"]].concat()).await;
    assert_eq!(code, 0, "{stderr}");
    for server in &servers {
        let answer = post_over_https(server.parse().unwrap(), &ca).await;
        assert!(answer.contains(r#""reason":"UNAUTHENTICATED""#), "{answer}");
    }
    (nodes, Options::new(&servers[1..]).ca(&ca))
}

/// The answer to an ask without a token, for a client that checks the server's address in its certificate, as curl does.
async fn post_over_https(server: SocketAddr, ca: &str) -> String {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(ca).unwrap())
        .unwrap();
    #[allow(deprecated, reason = "as in weir-tls")]
    let crypto = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect(server).await.unwrap();
    let secured = TlsConnector::from(Arc::new(config)).connect(server.ip().into(), stream);
    post_once(secured.await.unwrap(), "/v1/admit", "{}").await
}
