//! What a node makes of its surroundings, and says about them in the first lines of its log.

use crate::command::{file, weir};
use crate::process::logs;
use crate::support::PATIENCE;
use serde_json::Value;
use std::path::{Path, PathBuf};
use weir_kit::Process;

const NEW: &str = "new, empty";

struct Log(Vec<Value>);

impl Log {
    /// The first line with this text in this field.
    fn find(&self, field: &str, part: &str) -> Option<&Value> {
        let has = |line: &&Value| line[field].as_str().is_some_and(|it| it.contains(part));
        self.0.iter().find(has)
    }

    fn warns(&self, part: &str) -> bool {
        self.find("message", part)
            .is_some_and(|line| line["level"] == "WARN")
    }

    fn data_dir(&self) -> &Path {
        let line = self.find("message", "starting node").unwrap();
        Path::new(line["data_dir"].as_str().unwrap())
    }
}

fn scratch() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().canonicalize().unwrap();
    (dir, path)
}

/// Starts a node in `dir`, with `dir/home` as its home, and stops it. Both must succeed.
async fn run_in(dir: &Path, config: &str, variables: &[(&str, &str)]) -> Log {
    file(dir, "weir.toml", config);
    let ports =
        ["CLIENT", "PEER", "ADMIN"].map(|it| (format!("WEIR__LISTEN__{it}"), "127.0.0.1:0"));
    let mut server = weir(&["server", "--config", "weir.toml", "--node-id", "1"]);
    server
        .current_dir(dir)
        .env_clear()
        .env("HOME", dir.join("home"))
        .env("WEIR__CLUSTER__SHARDS", "1")
        .envs(ports)
        .envs(variables.iter().copied());
    let mut node = Process::start(&mut server, &dir.join("log")).unwrap();
    // From that line on, a signal takes effect when the start is complete.
    logs(&node, "starting node", 1).await;
    let (status, text) = (node.terminate(PATIENCE).await.unwrap(), node.output());
    assert!(status.success(), "{text}");
    Log(text.lines().map(|line| line.parse().unwrap()).collect())
}

#[tokio::test]
async fn the_log_says_where_the_data_is_and_whether_it_is_new() {
    let (_kept, dir) = scratch();
    for is_new in [true, false] {
        let log = run_in(&dir, "", &[]).await;
        assert_eq!(log.data_dir(), dir.join("weir-data"));
        assert_eq!(log.warns(NEW), is_new);
    }
}

#[tokio::test]
async fn the_log_says_where_each_setting_came_from() {
    let (_kept, dir) = scratch();
    let config = "node.id = 2\ncluster.shards = 2\ncluster.name = \"east\"";
    let log = run_in(&dir, config, &[]).await;
    for (key, source) in [
        ("node.id", "--node-id"),
        ("cluster.shards", "WEIR__CLUSTER__SHARDS"),
        ("cluster.name", dir.join("weir.toml").to_str().unwrap()),
        ("node.data_dir", "defaults"),
    ] {
        assert_eq!(log.find("keys", key).unwrap()["source"], source);
    }
    assert!(!log.warns("sets nothing"));
}

#[tokio::test]
async fn a_file_that_sets_nothing_causes_a_warning() {
    let (_kept, dir) = scratch();
    for config in ["", "[node]\n# id = 2\n"] {
        assert!(run_in(&dir, config, &[]).await.warns("sets nothing"));
    }
}

#[tokio::test]
async fn a_tilde_means_home_unless_the_data_is_in_a_directory_of_that_name() {
    let (_kept, dir) = scratch();
    let config = "node.data_dir = \"~/data\"";
    let log = run_in(&dir, config, &[]).await;
    assert_eq!(log.data_dir(), dir.join("home/data"));
    assert!(!dir.join("~").exists());

    std::fs::rename(dir.join("home"), dir.join("~")).unwrap();
    let log = run_in(&dir, config, &[]).await;
    assert_eq!(log.data_dir(), dir.join("~/data"));
    assert!(log.warns("move the data") && !log.warns(NEW));
}

#[tokio::test]
async fn opentelemetry_variables_for_other_programs_cause_a_warning() {
    let (_kept, dir) = scratch();
    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = collector.local_addr().unwrap();
    let config = format!("trace.otlp_endpoint = \"http://{address}\"");
    let tls = format!("https://{address}");
    #[rustfmt::skip]
    let cases = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*tls, "OTEL_EXPORTER_OTLP_ENDPOINT is ignored"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://<placeholder>:4317", "without exporting spans"),
        ("OTEL_SDK_DISABLED", "true", "trace.otlp_endpoint is ignored"),
    ];
    for (variable, value, warning) in cases {
        let log = run_in(&dir, &config, &[(variable, value)]).await;
        assert!(log.warns(warning), "{variable}: {:?}", log.0);
    }
}
