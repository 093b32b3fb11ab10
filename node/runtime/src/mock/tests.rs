//! Tests the mock provider over real HTTP.

use super::limits::{BODY_BYTES_MAX, MODELS_MAX};
use reqwest::Response;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;

const CHAT: &str = "/v1/chat/completions";
const RESPONSES: &str = "/v1/responses";
const EMBEDDINGS: &str = "/v1/embeddings";
const MESSAGES: &str = "/v1/messages";

struct Mock {
    url: String,
    http: reqwest::Client,
}

impl Mock {
    async fn with(settings: Value) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(super::serve(listener));
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let mock = Mock { url, http };
        mock.set(settings).await;
        mock
    }

    async fn post(&self, path: &str, body: impl ToString) -> Response {
        let request = self.http.post(format!("{}{path}", self.url));
        request.body(body.to_string()).send().await.unwrap()
    }

    async fn set(&self, settings: Value) -> Value {
        let answer = self.post("/mock", settings).await;
        assert_eq!(answer.status(), 200);
        answer.json().await.unwrap()
    }

    /// A call of 3 tokens for at most 5, which every endpoint takes, with these changes.
    async fn call(&self, path: &str, changes: Value) -> Response {
        let mut body = json!({
            "model": "a",
            "messages": [{ "role": "user", "content": "12345678" }],
            "input": "123456789",
            "max_tokens": 5,
            "max_output_tokens": 5,
        });
        let changes = changes.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(changes);
        self.post(path, body).await
    }
}

fn header<'a>(answer: &'a Response, name: &str) -> &'a str {
    answer.headers()[name].to_str().unwrap()
}

async fn status_and_error(answer: Response) -> (u16, String) {
    let status = answer.status().as_u16();
    let body: Value = answer.json().await.unwrap();
    (status, body["error"].to_string())
}

#[tokio::test]
async fn a_stream_has_the_text_and_usage_of_the_whole_answer() {
    let mock = Mock::with(json!({ "token_ms": 10 })).await;
    for (path, text, piece, usage, output) in [
        (
            CHAT,
            "/choices/0/message/content",
            "/choices/0/delta/content",
            "/usage",
            "completion_tokens",
        ),
        (
            RESPONSES,
            "/output/0/content/0/text",
            "/delta",
            "/response/usage",
            "output_tokens",
        ),
        (
            MESSAGES,
            "/content/0/text",
            "/delta/text",
            "/usage",
            "output_tokens",
        ),
    ] {
        let began = Instant::now();
        let whole: Value = mock.call(path, json!({})).await.json().await.unwrap();
        assert_eq!(whole.pointer(text).unwrap(), "This is the mock provider.");
        assert_eq!(whole["usage"][output], 5);
        let streamed = json!({ "stream": true, "stream_options": { "include_usage": true } });
        let stream = mock.call(path, streamed).await;
        assert!(header(&stream, "content-type").starts_with("text/event-stream"));
        let stream = stream.text().await.unwrap();
        assert!(began.elapsed() >= Duration::from_millis(100));
        let data = stream.lines().filter_map(|it| it.strip_prefix("data: "));
        let events = data.filter(|it| *it != "[DONE]");
        let events: Vec<Value> = events.map(|it| serde_json::from_str(it).unwrap()).collect();
        let pieces = events.iter().filter_map(|it| it.pointer(piece)?.as_str());
        assert_eq!(whole.pointer(text).unwrap(), &String::from_iter(pieces));
        let last = events.iter().rev().find_map(|it| it.pointer(usage));
        assert_eq!(last, Some(&whole["usage"]));
    }
    let unasked = mock.call(CHAT, json!({ "stream": true })).await;
    let unasked = unasked.text().await.unwrap();
    assert!(!unasked.contains("usage") && unasked.ends_with("data: [DONE]\n\n"));
}

#[tokio::test]
async fn each_model_has_buckets_that_the_headers_describe() {
    let mock = Mock::with(json!({ "requests_per_minute": 1, "tokens_per_minute": 9 })).await;
    for (path, remaining, left) in [
        (CHAT, "x-ratelimit-remaining-tokens", "1"),
        (MESSAGES, "anthropic-ratelimit-output-tokens-remaining", "4"),
    ] {
        for model in ["a", "b"] {
            let served = mock.call(path, json!({ "model": model })).await;
            assert_eq!(served.status(), 200);
            assert_eq!(header(&served, remaining), left);
            assert!(served.headers().contains_key("date"));
        }
        let refused = mock.call(path, json!({})).await;
        let wait: u64 = header(&refused, "retry-after").parse().unwrap();
        assert!((30..=60).contains(&wait), "{wait}");
        let (status, error) = status_and_error(refused).await;
        assert!(
            status == 429 && error.contains("requests per min"),
            "{error}"
        );
    }
    let status = mock.set(json!({ "requests_per_minute": 6_000 })).await;
    assert_eq!(
        status["calls"],
        json!({ "served": 4, "throttled": 2, "failed": 0 })
    );
    let refused = mock.call(CHAT, json!({})).await;
    assert_eq!(header(&refused, "x-ratelimit-limit-requests"), "6000");
    let (status, error) = status_and_error(refused).await;
    assert!(
        status == 429 && error.contains("(TPM): Limit 9, Used"),
        "{error}"
    );
}

#[tokio::test]
async fn overload_and_billing_errors_have_the_shape_of_their_api() {
    let mock = Mock::with(json!({})).await;
    for (state, path, status, part) in [
        ("overloaded", CHAT, 503, "server_is_overloaded"),
        ("overloaded", MESSAGES, 529, "overloaded_error"),
        ("unpaid", RESPONSES, 429, "insufficient_quota"),
        ("unpaid", MESSAGES, 400, "credit balance is too low"),
        ("ok", CHAT, 200, "null"),
    ] {
        mock.set(json!({ "state": state })).await;
        let (got, error) = status_and_error(mock.call(path, json!({})).await).await;
        assert!(got == status && error.contains(part), "{got} {error}");
    }
}

#[tokio::test]
async fn what_is_too_large_or_unknown_is_refused() {
    let mock = Mock::with(json!({})).await;
    for (path, status, part) in [
        (CHAT, 429, "Request too large for a "),
        (MESSAGES, 413, "request_too_large"),
        ("/chat/completions", 404, "It has POST /v1/chat/completions"),
    ] {
        let refused = mock.call(path, json!({ "max_tokens": u64::MAX })).await;
        let (got, error) = status_and_error(refused).await;
        assert!(got == status && error.contains(part), "{got} {error}");
    }
    let huge = "a".repeat(BODY_BYTES_MAX + 1);
    assert_eq!(mock.post(MESSAGES, huge).await.status(), 413);
}

#[tokio::test]
async fn an_invalid_request_is_told_the_key() {
    let mock = Mock::with(json!({})).await;
    for (path, key, value) in [
        (MESSAGES, "max_tokens", Value::Null),
        (CHAT, "max_tokens", json!(-1)),
        (CHAT, "model", json!("")),
        (CHAT, "messages", json!([])),
        (CHAT, "stream", json!("yes")),
        (CHAT, "n", json!(2)),
        (CHAT, "tool_choice", json!("required")),
        (RESPONSES, "text", json!({ "format": { "type": "json" } })),
        (EMBEDDINGS, "dimensions", json!(3_073)),
        (EMBEDDINGS, "input", json!(vec!["a"; 2_049])),
    ] {
        let (status, error) = status_and_error(mock.call(path, json!({ key: value })).await).await;
        let is_named = error.contains(&format!(r#""message":"{key}"#));
        assert!(status == 400 && is_named, "{key}: {error}");
    }
    assert_eq!(mock.post(CHAT, "{").await.status(), 400);
}

#[tokio::test]
async fn wrong_settings_are_named_and_change_nothing() {
    let mock = Mock::with(json!({})).await;
    let before = mock.set(json!({})).await;
    for (body, part) in [
        ("state=unpaid", "must be a JSON object"),
        (r#"{"burst_s": 9, "rpm": 5}"#, "requests_per_minute"),
        (r#"{"state": "down"}"#, "overloaded"),
        (
            r#"{"state": "unpaid", "tokens_per_minute": 0}"#,
            "tokens_per_minute: must be 1 to",
        ),
        (r#"{"token_ms": -1}"#, "token_ms: "),
    ] {
        let (status, error) = status_and_error(mock.post("/mock", body).await).await;
        assert!(status == 400 && error.contains(part), "{body}: {error}");
    }
    assert_eq!(mock.set(json!({})).await, before);
}

#[tokio::test]
async fn equal_inputs_get_equal_embeddings_in_both_encodings() {
    let mock = Mock::with(json!({})).await;
    let embed = async |format: &str| {
        let changes =
            json!({ "input": ["a", "b", "a"], "dimensions": 64, "encoding_format": format });
        let body: Value = mock.call(EMBEDDINGS, changes).await.json().await.unwrap();
        assert_eq!(body["usage"]["total_tokens"], 3);
        [0, 1, 2].map(|index| body["data"][index]["embedding"].clone())
    };
    let ([a, b, again], [encoded, ..]) = (embed("float").await, embed("base64").await);
    assert!(a == again && a != b);
    let numbers: Vec<f32> = serde_json::from_value(a).unwrap();
    assert_eq!(numbers.iter().map(|it| it * it).sum::<f32>(), 1.0);
    let bytes = Vec::from_iter(numbers.into_iter().flat_map(f32::to_le_bytes));
    assert_eq!(encoded, data_encoding::BASE64.encode(&bytes));
}

#[tokio::test]
async fn only_so_many_models_are_in_use_at_once() {
    let mock = Mock::with(json!({ "requests_per_minute": 1, "token_ms": 0 })).await;
    let call = |number: usize| mock.call(CHAT, json!({ "model": number.to_string() }));
    for number in 0..MODELS_MAX {
        assert_eq!(call(number).await.status(), 200);
    }
    assert_eq!(call(MODELS_MAX).await.status(), 400);
    assert_eq!(call(0).await.status(), 429);
}
