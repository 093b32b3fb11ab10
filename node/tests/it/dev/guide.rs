//! The programs of `docs/guides/rust.md` run against `weir dev`. Only the port differs.

use super::{base_port, dev};
use crate::support::TARGET;
use std::sync::LazyLock;
use std::time::Duration;

static PORT: LazyLock<String> = LazyLock::new(base_port);
static SEED: LazyLock<String> = LazyLock::new(|| format!("127.0.0.1:{}", *PORT));

include!("guide_first_call.rs");

mod deferral {
    include!("guide_deferral.rs");

    /// Runs a job as an engine would, and returns how often it slept.
    pub(super) async fn run_to_its_end(client: &Client) -> u32 {
        let (mut sleeps, mut ticket) = (0, None);
        while let Some((retry_in, next)) =
            run_job(client, "job-1", ticket.as_deref()).await.unwrap()
        {
            tokio::time::sleep(retry_in).await;
            (sleeps, ticket) = (sleeps + 1, Some(next));
        }
        sleeps
    }
}

mod middleware {
    include!("guide_middleware.rs");

    #[tokio::test]
    async fn a_gated_call_teaches_the_cluster_the_provider_s_limits() {
        let port = super::base_port();
        let arguments = ["--port", &port, "--nodes=1", "--provider-port=0"];
        let (_child, greeting) = super::dev(&arguments).await;
        let options = weir_client::Options::new([format!("127.0.0.1:{port}")]);
        let weir = weir_client::Client::new(options).unwrap();
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let base_url = crate::dev::provider::base_url(&greeting);
        let answer = chat(weir.clone(), http, base_url).await.unwrap();
        assert!(answer.contains("response.completed"), "{answer}");
        weir.clone().shutdown().await;
        let accounts = weir.get_target("llm").await.unwrap().provider_accounts;
        assert_eq!(accounts[0].models, ["gpt-5"]);
        let is_learned = accounts[0].limits.iter().any(|it| it.reported.is_some());
        assert!(is_learned, "{accounts:?}");
    }
}

#[test]
fn the_guide_shows_exactly_the_programs_that_are_run() {
    let guide = include_str!("../../../../docs/guides/rust.md");
    let blocks = guide.split("```rust\n").skip(1);
    let shown = Vec::from_iter(blocks.map(|rest| rest.split_once("```").unwrap().0));
    let first_call =
        include_str!("guide_first_call.rs").replace("SEED.as_str()", "\"127.0.0.1:7400\"");
    let middleware = include_str!("guide_middleware.rs");
    assert_eq!(
        shown,
        [middleware, &first_call, include_str!("guide_deferral.rs")]
    );
}

#[tokio::test]
async fn the_programs_run_as_written() {
    let data = tempfile::tempdir().unwrap();
    let (mut child, _) = dev(&["--port", &PORT, "--data", data.path().to_str().unwrap()]).await;
    tokio::task::spawn_blocking(|| main().unwrap())
        .await
        .unwrap();
    let client = Client::new(Options::new([SEED.as_str()])).unwrap();
    let limits = client.get_target(TARGET).await.unwrap().limits;
    assert_eq!(limits[0].used, 1, "the cluster decided the call");

    // A hold makes the job wait.
    let call = Call::new(TARGET, "acme", "batch").cost("requests", 1);
    let throttled = Outcome::Throttled {
        retry_after: Duration::from_secs(2),
        dimension: None,
    };
    let guard = client.admit_wait(&call).await.unwrap();
    guard.settle(throttled, [("requests", 1)]).await.unwrap();
    assert!(
        deferral::run_to_its_end(&client).await > 0,
        "it never slept"
    );
    let limits = client.get_target(TARGET).await.unwrap().limits;
    assert_eq!(limits[0].used, 3, "the job was charged once");
    child.kill().await.unwrap();
}
