//! Streams an answer from the mock provider of `weir dev`, through Weir.

use std::io::Write;
use weir_client::{Client, Options};
use weir_reqwest::WeirMiddleware;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let weir = Client::new(Options::new(["127.0.0.1:7400"]))?;
    let http = reqwest_middleware::ClientBuilder::new(reqwest::Client::new())
        .with(WeirMiddleware::new(weir.clone(), "llm").tenant("acme"))
        .build();
    let response = http
        .post("http://127.0.0.1:7500/v1/responses")
        .header("content-type", "application/json")
        .body(r#"{"model": "gpt-5", "input": "Hello", "stream": true}"#)
        .send()
        .await?;
    let mut response = response.error_for_status()?;
    while let Some(chunk) = response.chunk().await? {
        std::io::stdout().write_all(&chunk)?;
    }
    weir.shutdown().await;
    Ok(())
}
