//! The cases of `cases.txt`, and what does not fit into its lines.

mod encodings;
mod properties;
mod routing;

use super::*;
use crate::config::{Config, Route};
use crate::refusal::Refusal;
use bytes::Bytes;
use http::request::Parts;
use std::path::Path;
use std::sync::{Arc, LazyLock};

static ROUTES: LazyLock<Vec<Arc<Route>>> = LazyLock::new(|| {
    let config = Config::parse(include_str!("routes.toml"), Path::new("routes.toml"), false);
    config.unwrap().routes
});

/// The head of a request with this method and URL, and these lines of headers.
fn head(call: &str, headers: &[&str]) -> Parts {
    let (method, uri) = call.split_once(' ').unwrap();
    let mut request = http::Request::builder().method(method).uri(uri);
    for (name, value) in headers.iter().map(|it| it.split_once(": ").unwrap()) {
        request = request.header(name, value.as_bytes());
    }
    request.body(()).unwrap().into_parts().0
}

/// The key has all models but those that begin with `big`.
fn prepared(parts: Parts, body: Bytes) -> Result<Prepared, Refusal> {
    let (route, endpoint) = route_of(&ROUTES, &parts).map_err(|(_, it)| it)?;
    let permits = |it: &str| it != "*" && !it.starts_with("big");
    prepare(route, &endpoint, parts, body, &permits, None)
}

/// All that the gateway makes of a request, as one text.
fn outcome(parts: Parts, body: &str) -> Result<String, Refusal> {
    let (route, endpoint) = route_of(&ROUTES, &parts).map_err(|(_, it)| it)?;
    let head = format!("key={:?} {:?}", key_of(&parts)?, wishes_of(&parts.headers)?);
    if endpoint.lists_models() {
        let response = models_response(route, &endpoint, &["m".into(), "ali*".into()])?;
        return Ok(format!("200 {}", str::from_utf8(response.body()).unwrap()));
    }
    let it = prepared(parts, Bytes::copy_from_slice(body.as_bytes()))?;
    let request = it.request();
    let sent = str::from_utf8(request.body()).unwrap().replace("\r\n", "~");
    let call = format!(
        "{:?}",
        it.call(weir_client::Call::new("t", "a", "p"), &|_| true)
    );
    Ok(format!(
        "ok {head} url={} model={} stream={} hides={} answers={} output={} {:?} body={} {call}",
        request.uri(),
        it.model.as_deref().unwrap_or("-"),
        it.is_stream,
        it.hides_usage,
        it.answers,
        it.output_tokens_max(),
        request.headers(),
        if request.body() == body.as_bytes() {
            "same"
        } else {
            &sent
        },
    ))
}

#[test]
fn each_case_has_its_outcome() {
    let (mut call, mut faults) = ("", Vec::new());
    for line in include_str!("cases.txt")
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
    {
        let (request, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let mut pieces = request.trim_start().split(" | ");
        if !line.starts_with(' ') {
            call = pieces.next().unwrap();
        }
        let is_header = |it: &&str| it.starts_with(char::is_alphabetic);
        let (headers, body): (Vec<_>, Vec<_>) = pieces.partition(is_header);
        if expected.is_empty() {
            continue;
        }
        let found = outcome(head(call, &headers), &body.concat().replace('~', "\r\n"));
        let found =
            found.unwrap_or_else(|it| format!("{} {}", it.cause.status().as_u16(), it.message));
        let (status, texts) = expected.split_once(' ').unwrap_or((expected, ""));
        let holds = |text: &str| match text.strip_prefix('!') {
            Some(text) => !found.contains(text),
            None => format!("{found} ").contains(text),
        };
        if !found.starts_with(status) || !texts.split(" & ").all(holds) {
            faults.push(format!("{call}: {line}\n    {found}"));
        }
        if let Some((start, _)) = found.split_once("\" to the route's `allow`") {
            let entry = start.rsplit('"').next().unwrap();
            assert!(
                entry.contains(' ')
                    || ROUTES
                        .iter()
                        .any(|it| it.description.allowable().contains(entry)),
                "{found}"
            );
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn chat(body: String) -> Result<Prepared, Refusal> {
    prepared(head("POST /openai/v1/chat/completions", &[]), body.into())
}

#[test]
fn a_long_prompt_cannot_be_made_to_look_short() {
    let text = "word ".repeat(20_000);
    let as_attachment = format!("data:;base64,{text}");
    let marker = r#""cache_control":{"type":"ephemeral"},"#;
    for (marker, text) in [("", &text), (marker, &text), ("", &as_attachment)] {
        let body = format!(r#"{{"model":"m",{marker}"messages":[{{"content":"{text}"}}]}}"#);
        let tokens = chat(body.clone()).unwrap().tokens.unwrap();
        assert!(
            tokens.input >= 12_500 && tokens.input_max >= 25_000,
            "{tokens:?}"
        );
        let claude = prepared(head("POST /anthropic/v1/messages", &[]), body.into()).unwrap();
        assert!(claude.input_tokens_max() >= 25_000);
        assert_eq!(claude.tokens.unwrap().input == 1, !marker.is_empty());
    }
    let image = format!(
        r#"{{"image_url":{{"url":"data:image/png;base64,{}"}}}}"#,
        "A".repeat(100_000)
    );
    let with_image = chat(format!(
        r#"{{"model":"m","messages":[{{"content":[{image}]}}]}}"#
    ));
    assert!(with_image.unwrap().input_tokens_max() < 2_100);
}

#[test]
fn a_document_counts_by_its_size_if_no_usage_comes() {
    for (bytes, tokens) in [(640_000, 20_000), (8_000_000, 200_000)] {
        let data = format!("data:application/pdf;base64,{}", "A".repeat(bytes));
        let part = format!(r#"{{"file":{{"file_data":"{data}"}}}}"#);
        let body = format!(r#"{{"model":"m","messages":[{{"content":[{part}]}}]}}"#);
        let call = chat(body).unwrap();
        assert!((tokens..tokens + 2_100).contains(&call.input_tokens_max()));
        assert!(call.tokens.unwrap().input_max < 2_100);
    }
}

#[test]
fn depth_keys_and_names_are_bounded() {
    let nested = |depth| format!(r#""x":{}{}"#, "[".repeat(depth), "]".repeat(depth));
    let keys = |count| Vec::from_iter((0..count).map(|it| format!(r#""k{it}":0"#))).join(",");
    let long = |bytes| format!(r#""{}":0"#, "k".repeat(bytes));
    for (within, beyond) in [
        (nested(100), nested(100_000)),
        (keys(200), keys(300)),
        (long(200), long(300)),
    ] {
        assert!(chat(format!(r#"{{"model":"m",{within}}}"#)).is_ok());
        assert!(chat(format!(r#"{{"model":"m",{beyond}}}"#)).is_err());
    }
    let model = |bytes| chat(format!(r#"{{"model":"{}"}}"#, "m".repeat(bytes))).is_ok();
    assert_eq!([128, 129, 5_000].map(model), [true, false, false]);
}

#[test]
fn paths_batches_and_forms_are_bounded() {
    let long_path = format!("POST /wide{}", "/a".repeat(100));
    let requests = vec![r#"{"params":{"model":"m"}}"#; 100_001].join(",");
    let batch = format!(r#"{{"requests":[{requests}]}}"#);
    let part = "--b\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\nx\r\n";
    let form = format!("{}--b--\r\n", part.repeat(1_025));
    let form_type = "content-type: multipart/form-data; boundary=b";
    for (parts, body, says) in [
        (head(&long_path, &[]), String::new(), "64 segments"),
        (
            head("POST /anthropic/v1/messages/batches", &[]),
            batch,
            "100000 requests",
        ),
        (head("POST /wide/files", &[form_type]), form, "1024 parts"),
    ] {
        let refusal = prepared(parts, body.into()).err().unwrap();
        assert!(refusal.message.contains(says), "{}", refusal.message);
    }
}

#[test]
fn the_upstream_lists_the_models_if_nothing_narrows_them() {
    for (call, models, expected) in [
        ("GET /sound/models", "", "generates"),
        ("GET /sound/models", "*", "generates"),
        ("GET /sound/models", "m*", "generates"),
        ("GET /openai/v1/models", "m*", "warning"),
        ("GET /sound/models", "m1 m2", "m1"),
        ("GET /sound/models/m1", "", "m1"),
        ("GET /openai/v1/models", "", "alias"),
    ] {
        let models = Vec::from_iter(models.split_whitespace().map(str::to_owned));
        let parts = head(call, &[]);
        let (route, endpoint) = route_of(&ROUTES, &parts).map_err(|(_, it)| it).unwrap();
        let endpoint = endpoint.for_key(route, &models);
        let found = if endpoint.lists_models() {
            format!("{:?}", models_response(route, &endpoint, &models).unwrap())
        } else {
            let it = prepare(route, &endpoint, parts, Bytes::new(), &|_| true, None).unwrap();
            format!(
                "{:?}",
                it.call(weir_client::Call::new("t", "a", "p"), &|_| true)
            )
        };
        assert!(found.contains(expected), "{call} {models:?}: {found}");
        assert_eq!(found.contains("warning"), expected == "warning");
    }
}
