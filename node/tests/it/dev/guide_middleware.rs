use reqwest_middleware::ClientBuilder;
use weir_reqwest::{CallOptions, WeirMiddleware};

async fn chat(
    weir: weir_client::Client,
    http: reqwest::Client,
    base_url: &str,
) -> Result<String, reqwest_middleware::Error> {
    // Build this once, and clone it freely.
    let http = ClientBuilder::new(http)
        .with(WeirMiddleware::new(weir, "llm").tenant("acme"))
        .build();
    let response = http
        .post(format!("{base_url}/responses"))
        .with_extension(CallOptions::new().tenant("globex")) // only for this request
        .header("content-type", "application/json")
        .body(r#"{"model": "gpt-5", "input": "Hello", "stream": true}"#)
        .send()
        .await?;
    Ok(response.error_for_status()?.text().await?)
}
