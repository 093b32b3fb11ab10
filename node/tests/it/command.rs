//! The program: flags, exit codes and output.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Output, Stdio};
use tokio::process::Command;

pub(crate) fn weir(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .env_remove("WEIR_SERVER")
        .kill_on_drop(true);
    command
}

pub(crate) async fn run(arguments: &[&str]) -> (i32, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = weir(arguments).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().unwrap(), text(stdout), text(stderr))
}

pub(crate) fn file(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

#[tokio::test]
async fn the_default_configuration_is_printed() {
    let (code, stdout, _) = run(&["server", "--print-default-config"]).await;
    assert_eq!(code, 0);
    assert_eq!(stdout, weir_node::config::DEFAULT_CONFIG);
}

/// Exit code and stderr of a command whose stdout is redirected.
async fn run_redirected(command: &mut Command) -> (Option<i32>, String) {
    let child = command.spawn().unwrap();
    let Output { status, stderr, .. } = child.wait_with_output().await.unwrap();
    (status.code(), String::from_utf8(stderr).unwrap())
}

#[tokio::test]
async fn failing_to_write_the_output_is_an_error_but_a_closed_pipe_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let policy = format!(
        "[[target]]\nname = \"a\"\n{}",
        "[[target.limit]]\ndimension = \"x\"\ncap = 1\nper = \"1s\"\n[[target.priority]]\nname = \"p\"\nweight = 1\n"
    );
    let policy = file(dir.path(), "policy.toml", &policy);
    let check = ["ctl", "apply", "--check", "-f", &policy];
    for arguments in [&check[..], &["server", "--print-default-config"]] {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full");
        let (status, stderr) = run_redirected(weir(arguments).stdout(full.unwrap())).await;
        assert_eq!(status, Some(1), "{arguments:?}: {stderr}");
        assert!(stderr.starts_with("error: stdout: "), "{stderr}");
        // A pipe without a reader.
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let (status, stderr) = run_redirected(weir(arguments).stdout(writer)).await;
        assert_eq!((status, &*stderr), (Some(0), ""), "{arguments:?}");
    }
}

#[tokio::test]
async fn wrong_usage_exits_with_2() {
    let dir = tempfile::tempdir().unwrap();
    let cases = [
        (vec!["serve".to_owned()], "unrecognized subcommand"),
        (
            vec!["dev".into(), "--nodes".into(), "2".into()],
            "must be 1, 3 or 5",
        ),
        (
            vec!["server".into(), "--config".into(), "/nowhere.toml".into()],
            "/nowhere.toml: No such file",
        ),
        (
            vec![
                "server".into(),
                "--config".into(),
                file(dir.path(), "a.toml", "[node]\nidd = 1"),
            ],
            "unknown field `idd`",
        ),
        (
            vec![
                "server".into(),
                "--config".into(),
                file(dir.path(), "b.toml", "[listen]\nclient = \"0.0.0.0:0\""),
            ],
            "start with --insecure",
        ),
        (
            vec![
                "ctl".into(),
                "apply".into(),
                "-f".into(),
                file(dir.path(), "c.toml", "x = 1"),
            ],
            "c.toml: line 1: unknown field `x`, expected [[target]]",
        ),
        (
            ["ctl", "release", "demo/chat", "1:2"]
                .map(str::to_owned)
                .into(),
            "is not SHARD:INDEX:OFFSET",
        ),
        (
            ["ctl", "admit", "demo/chat", "--cost", "requests"]
                .map(str::to_owned)
                .into(),
            "is not dimension=units",
        ),
        (
            ["ctl", "--server", "localhost", "status"]
                .map(str::to_owned)
                .into(),
            "error: --server \"localhost\" is not host:port",
        ),
    ];
    for (arguments, message) in cases {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let (code, _, stderr) = run(&arguments).await;
        assert_eq!(code, 2, "{arguments:?}: {stderr}");
        assert!(stderr.contains(message), "{arguments:?}: {stderr}");
    }
}

#[tokio::test]
async fn what_pasting_did_to_a_file_is_named() {
    let dir = tempfile::tempdir().unwrap();
    for (text, cause) in [("a\u{a0}= 1", "no-break space"), ("```toml", "code fence")] {
        let path = file(dir.path(), "pasted.toml", text);
        for arguments in [
            &["server", "--config", &path][..],
            &["ctl", "apply", "--check", "-f", &path],
        ] {
            let (code, _, stderr) = run(arguments).await;
            assert_eq!(code, 2, "{arguments:?}: {stderr}");
            assert!(stderr.contains(cause), "{arguments:?}: {stderr}");
        }
    }
}

#[tokio::test]
async fn only_our_environment_variables_must_be_text() {
    for (variable, message) in [
        ("LS_COLORS", "node.id: must be one of the members"),
        (
            "WEIR__LOG__FILTER",
            "variable WEIR__LOG__FILTER: must be UTF-8",
        ),
    ] {
        let mut server = weir(&["server", "--node-id", "9"]);
        let server = server.env(variable, OsStr::from_bytes(b"\xff"));
        let (code, stderr) = run_redirected(server).await;
        assert_eq!(code, Some(2), "{variable}: {stderr}");
        assert!(stderr.contains(message), "{variable}: {stderr}");
    }
}

#[tokio::test]
async fn all_errors_of_a_policy_file_are_listed_by_line() {
    let dir = tempfile::tempdir().unwrap();
    let policy = file(
        dir.path(),
        "policy.toml",
        r#"
[[target]]
name = "a"
[[target.limit]]
dimension = "requests"
cap = 600
per = "10ms"
[[target.priority]]
name = "p1"
weight = 0
[[target]]
name = ""
"#,
    );
    let (code, stdout, stderr) = run(&["ctl", "apply", "--file", &policy]).await;
    assert_eq!((code, stdout.as_str()), (2, ""));
    for part in [
        r#"policy.toml:7: target "a": limit[0].per: must be 1s to 31d"#,
        r#"policy.toml:10: target "a": priority[0].weight: must be"#,
        r#"policy.toml:12: target "": name: must not be empty"#,
        r#"policy.toml:11: target "": limit: must have"#,
    ] {
        assert!(stderr.contains(part), "{part}\nis missing in\n{stderr}");
    }
}

#[tokio::test]
async fn an_unavailable_cluster_exits_with_3() {
    // A free port.
    let free = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    // Longer than DNS allows, so no name server is asked.
    let unresolvable = format!("{}:7400", "n".repeat(64));
    let servers = format!("{free},http://{free},{unresolvable}");
    let (code, _, stderr) = run(&["ctl", "--server", &servers, "status"]).await;
    assert_eq!(code, 3, "{stderr}");
    let unknown = format!("--server {unresolvable} cannot be resolved on this machine");
    assert!(stderr.contains(&unknown), "{stderr}");
    assert_eq!(stderr.matches("cannot be resolved").count(), 1, "{stderr}");
    let expected = format!("waiting for the cluster\nerror: no node serves clients at {free}, ");
    assert!(stderr.starts_with(&expected), "{stderr}");
}
