//! SIGHUP reloads, and no signal but those that ask for it stops a node.

use super::*;
use tokio::io::{AsyncBufReadExt as _, BufReader};

const RELOADED: &str = "configuration reloaded";
const RESTART: &str = "only after a restart";

#[tokio::test]
async fn a_hangup_applies_what_can_change_and_names_the_rest() {
    // The filter has another place in the subscriber when spans are exported.
    for exports in [false, true] {
        let mut node = Machine::new();
        let collector = format!("http://{}:4317", node.host.socket(Port::Client).ip());
        let mut server = node.server();
        server.envs(exports.then_some(("WEIR__TRACE__OTLP_ENDPOINT", collector)));
        node.configure("log.filter = 'error'\nhistory.max_mib = 1000");
        node.spawn(server.env("WEIR__NODE__ZONE", "a"));
        node.reports(200, "ready").await;
        assert!(!node.log().contains("INFO"), "{}", node.log());

        // Another spelling, or a default that is written out, is no change.
        node.configure("log.filter = 'info'\nnode.id = 1\n[history]\nmax_mib = 1_000");
        node.signal(Signal::HUP);
        node.logs(RELOADED, 1).await;
        assert!(!node.log().contains("WARN"), "{}", node.log());

        node.configure("raft.heartbeat_ms = 50\nnode.zone = 'b'");
        node.signal(Signal::HUP);
        node.logs(RELOADED, 2).await;
        for part in [
            RESTART,
            r#""keys":"history.max_mib, raft.heartbeat_ms""#,
            "node.zone has changed in the file, but WEIR__NODE__ZONE overrides it",
        ] {
            assert!(node.log().contains(part), "{part}: {}", node.log());
        }
        node.ends_at(Signal::TERM).await;
    }
}

#[tokio::test]
async fn broken_files_and_stray_signals_leave_a_node_running() {
    const TLS: &str = "tls = { ca = 'c/ca.crt', cert = 'c/node-1.crt', key = 'c/node-1.key' }";
    let mut node = Machine::new();
    let certs = node
        .command(&["certs", "--dir", "c", "--node", "1"])
        .output();
    assert!(certs.await.unwrap().status.success());
    node.configure(TLS);
    node.spawn(&mut node.server());
    node.reports(200, "ready").await;

    for (more, error) in [
        ("log.filter = 'warning'", "is not a filter"),
        ("[nod", "weir.toml: TOML parse error"),
    ] {
        node.configure(more);
        node.signal(Signal::HUP);
        node.logs(error, 1).await;
    }
    std::fs::remove_file(node.dir.path().join("weir.toml")).unwrap();
    node.signal(Signal::HUP);
    node.logs("configuration not reloaded", 3).await;

    // Unasked, a node reports the same fault of its certificates only once.
    std::fs::remove_file(node.dir.path().join("c/node-1.key")).unwrap();
    node.logs("certificates not reloaded", 1).await;
    node.signal(Signal::HUP);
    node.logs("certificates not reloaded", 2).await;

    for (signal, name) in [(Signal::USR1, "SIGUSR1"), (Signal::USR2, "SIGUSR2")] {
        node.signal(signal);
        node.logs(&format!("{name} is ignored"), 1).await;
    }
    node.reports(200, "ready").await;
    node.ends_at(Signal::TERM).await;
}

#[tokio::test]
async fn a_hangup_reads_the_profiles_again_and_keeps_them_if_one_is_wrong() {
    let mut node = Machine::new();
    let dir = node.dir.path().join("profiles");
    std::fs::create_dir(&dir).unwrap();
    node.configure("");
    node.spawn(node.server().args(["--profiles-dir", "profiles"]));
    node.reports(200, "ready").await;
    std::fs::write(dir.join("ours.toml"), "hosts = 'llm.example'").unwrap();
    node.signal(Signal::HUP);
    node.logs("profiles reloaded", 1).await;
    std::fs::write(dir.join("ours.toml"), "host = 'llm.example'").unwrap();
    node.signal(Signal::HUP);
    node.logs("profiles not reloaded", 1).await;
    let client = weir_client::Options::new([node.host.of(Port::Client)]);
    let client = weir_client::Client::new(client).unwrap();
    let policy = crate::responses::following("ours");
    client.put_target("llm", policy, None).await.unwrap();
    node.ends_at(Signal::TERM).await;
}

#[tokio::test]
async fn signals_count_while_the_configuration_is_still_in_its_pipe() {
    for is_sent in [true, false] {
        let mut node = Machine::new();
        node.configure("");
        let fifo = node.dir.path().join("fifo");
        make_fifo(&fifo);
        node.spawn(&mut node.command(&["server", "--config", "fifo"]));
        // Opening waits for the reader.
        let opened = tokio::task::spawn_blocking(|| File::options().write(true).open(fifo));
        let mut pipe = timeout(PATIENCE, opened).await.unwrap().unwrap().unwrap();
        node.signal(Signal::HUP);
        if is_sent {
            let mut config = File::open(node.dir.path().join("weir.toml")).unwrap();
            std::io::copy(&mut config, &mut pipe).unwrap();
            drop(pipe);
            node.logs("a pipe can be read only once", 1).await;
            node.reports(200, "ready").await;
        }
        node.ends_at(Signal::TERM).await;
    }
}

#[tokio::test]
async fn a_hangup_during_the_start_reads_the_profiles_again_afterwards() {
    let mut node = Machine::new();
    node.configure("");
    std::fs::create_dir(node.dir.path().join("profiles")).unwrap();
    let fifo = node.dir.path().join("fifo");
    make_fifo(&fifo);
    let args = ["server", "--config", "fifo", "--profiles-dir", "profiles"];
    node.spawn(&mut node.command(&args));
    // The start cannot go on until the pipe is closed.
    let opened = tokio::task::spawn_blocking(|| File::options().write(true).open(fifo));
    let mut pipe = timeout(PATIENCE, opened).await.unwrap().unwrap().unwrap();
    node.signal(Signal::HUP);
    let mut config = File::open(node.dir.path().join("weir.toml")).unwrap();
    std::io::copy(&mut config, &mut pipe).unwrap();
    drop(pipe);
    node.logs("profiles reloaded", 1).await;
    node.ends_at(Signal::TERM).await;
}

#[tokio::test]
async fn dev_takes_a_hangup_for_a_closed_terminal_only_if_it_has_one() {
    for has_terminal in [true, false] {
        let mut dev = Machine::new();
        let temporary = tempfile::tempdir().unwrap();
        let mut command = dev.command(&["dev", "--nodes", "1", "--port", &crate::dev::base_port()]);
        if has_terminal {
            command.stdin(terminal());
        }
        // Empty, it leaves the default level in force.
        dev.spawn(command.env("TMPDIR", temporary.path()).env("RUST_LOG", ""));
        let stdout = dev.process.as_mut().unwrap().take_stdout().unwrap();
        let mut lines = BufReader::new(stdout).lines();
        timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap();
        assert_eq!(temporary.path().read_dir().unwrap().count(), 1);
        if has_terminal {
            dev.ends_at(Signal::HUP).await;
        } else {
            dev.signal(Signal::HUP);
            dev.logs("nothing to reload", 1).await;
            dev.ends_at(Signal::TERM).await;
        }
        assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn an_interrupted_backup_leaves_no_file() {
    let mut machine = Machine::new();
    // It accepts, and never answers.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = silent.local_addr().unwrap().to_string();
    machine.spawn(&mut machine.command(&["ctl", "--server", &server, "backup", "file"]));
    let _connection = timeout(PATIENCE, silent.accept()).await.unwrap().unwrap();
    let code = machine.code_after(Signal::INT).await;
    assert_eq!(code, Some(1), "{}", machine.log());
    let only_the_log = 1;
    assert_eq!(machine.dir.path().read_dir().unwrap().count(), only_the_log);
}
