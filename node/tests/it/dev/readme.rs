//! The README's program runs against `weir dev`. Only the port differs.

use super::{base_port, dev};
use crate::support::TARGET;
use std::sync::LazyLock;

static PORT: LazyLock<String> = LazyLock::new(base_port);
static SEED: LazyLock<String> = LazyLock::new(|| format!("127.0.0.1:{}", *PORT));

include!("readme_example.rs");

#[tokio::test]
async fn the_rust_example_runs_as_written() {
    let program = include_str!("readme_example.rs").replace("SEED.as_str()", "\"127.0.0.1:7400\"");
    let readme = include_str!("../../../../README.md");
    assert!(
        readme.contains(&format!("```rust\n{program}```")),
        "the README should show:\n{program}"
    );

    let data = tempfile::tempdir().unwrap();
    let (mut child, _) = dev(&["--port", &PORT, "--data", data.path().to_str().unwrap()]).await;
    tokio::task::spawn_blocking(|| main().unwrap())
        .await
        .unwrap();
    let client = Client::new(Options::new([SEED.as_str()])).unwrap();
    let limits = client.get_target(TARGET).await.unwrap().limits;
    assert_eq!(limits[0].used, 1, "the cluster decided the call");
    child.kill().await.unwrap();
}
