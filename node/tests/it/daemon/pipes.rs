//! `-` and pipes in place of files, and readers that leave early.

use super::*;
use crate::support::start_with_target;
use std::process::{Output, Stdio};
use weir_raft::backup::BackupFile;
use weir_raft::disk::RealDisk;

const POLICY: &str = "[[target]]\nname = 'a'\n[[target.limit]]\ndimension = 'x'\ncap = 1\nper = '1s'\n\
                      [[target.priority]]\nname = 'p'\nweight = 1\n";

/// Exit code and stderr of a script in which `weir` is the program, and `fifo` a FIFO.
async fn bash(dir: &Path, server: &str, script: &str) -> (i32, String) {
    let weir = env!("CARGO_BIN_EXE_weir");
    let script = format!(
        "set -o pipefail; weir() {{ '{weir}' \"$@\"; }}; rm -f fifo; mkfifo fifo; {script}"
    );
    let mut bash = Command::new("bash");
    bash.args(["-c", &script]).current_dir(dir);
    bash.env("WEIR_SERVER", server).stdin(Stdio::null());
    let output = timeout(PATIENCE, bash.kill_on_drop(true).output()).await;
    let Output { status, stderr, .. } = output.expect(&script).unwrap();
    (status.code().unwrap(), String::from_utf8(stderr).unwrap())
}

/// A pipe without a reader.
fn closed() -> std::io::PipeWriter {
    std::io::pipe().unwrap().1
}

#[tokio::test]
async fn every_input_may_be_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    // Each input is wrong in a way that only shows if it was read.
    for (command, input, error) in [
        ("server --config", "node.id = 9", "is 9"),
        ("ctl apply --check -f", "mistake = 1", "`mistake`"),
        ("ctl policy-keys --token-file", "a b", "visible ASCII"),
    ] {
        file(dir.path(), "input", input);
        for script in [
            "cat input | RUN -",
            "RUN - < input",
            "cat input | RUN /dev/stdin",
            "RUN <(cat input)",
            "cat input > fifo & RUN fifo",
        ] {
            let script = script.replace("RUN", &format!("weir {command}"));
            let (code, stderr) = bash(dir.path(), "", &script).await;
            assert!(code == 2 && stderr.contains(error), "{script}: {stderr}");
        }
    }
    for (script, error) in [
        (
            "echo t | weir ctl --token-file - apply --check -f /dev/stdin",
            "named twice",
        ),
        (
            "cat input | weir ctl --ca input --cert input --key - apply --check -f -",
            "only one of --key and --file may read standard input",
        ),
        (
            "cat input | weir ctl --ca /dev/stdin --token-file - policy-keys",
            "only one of --ca and --token-file may read standard input",
        ),
        (
            "cat input | weir restore - --config /dev/stdin",
            "only one of the backup and --config may read standard input",
        ),
        (
            "weir ctl policy-keys --token-file /dev/zero",
            "must be at most",
        ),
    ] {
        let (code, stderr) = bash(dir.path(), "", script).await;
        assert!(code == 2 && stderr.contains(error), "{script}: {stderr}");
    }
}

#[tokio::test]
async fn a_backup_goes_into_any_pipe_whole_or_fails() {
    let cluster = start_with_target(1).await;
    let (dir, server) = (
        tempfile::tempdir().unwrap(),
        cluster.client_addresses().join(","),
    );
    let copy = dir.path().join("copy");
    for script in [
        "weir ctl backup - | cat > copy",
        "weir ctl backup - --output json > copy",
        "weir ctl backup /dev/stdout | cat > copy",
        "weir ctl backup /dev/stdout > copy",
        "weir ctl backup /dev/fd/3 3> copy >&2",
        "weir ctl backup >(cat > copy) >&2 && wait $!",
        "cat fifo > copy & weir ctl backup fifo >&2 && wait $! && test -p fifo",
    ] {
        let (code, stderr) = bash(dir.path(), &server, script).await;
        assert_eq!(code, 0, "{script}: {stderr}");
        let saved = BackupFile::open(&RealDisk, &copy).expect(script);
        for part in [
            saved.head().cluster_id(),
            copy.metadata().unwrap().len().to_string(),
        ] {
            assert!(stderr.contains(&part), "{script}: {part}: {stderr}");
        }
        std::fs::remove_file(&copy).unwrap();
    }
    let full = File::options().write(true).open("/dev/full").unwrap();
    for (stdout, expected, error) in [
        (Stdio::from(closed()), 1, "incomplete"),
        (full.into(), 1, "incomplete"),
        (terminal().into(), 2, "is a terminal"),
    ] {
        let mut backup = weir(&["ctl", "--server", &server, "backup", "-"]);
        let backup = backup.current_dir(&dir).stdout(stdout).spawn().unwrap();
        let output = backup.wait_with_output().await.unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(expected), "{stderr}");
        assert!(stderr.contains(error), "{stderr}");
    }
    assert!(!dir.path().join("-").exists());

    // The plan goes to stderr before the change is made.
    let policy = file(dir.path(), "policy.toml", POLICY);
    for arguments in [&["apply", "-f", &policy][..], &["target", "a"]] {
        let mut ctl = weir(&[&["ctl", "--server", &server], arguments].concat());
        let status = ctl.stdout(closed()).stderr(closed()).status().await;
        assert_eq!(status.unwrap().code(), Some(0), "{arguments:?}");
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_node_outlives_the_reader_of_its_log() {
    let mut node = Machine::new();
    node.configure("[nod");
    let refused = node.server().stderr(closed()).status().await;
    assert_eq!(refused.unwrap().code(), Some(2));
    node.configure("");
    node.spawn(node.server().stderr(closed()));
    node.reports(200, "ready").await;
    node.ends_at(Signal::TERM).await;
}
