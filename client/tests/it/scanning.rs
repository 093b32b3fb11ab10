//! What is gathered from responses. The cases are in `tests/provider/bodies.jsonl`; the twin parses whole documents.

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, Value, json};
use std::time::Duration;
use weir_client::provider::Response;
use weir_client::wire::ProviderResponse;
use weir_proto::limits::{
    RESPONSE_ERROR_BYTES_MAX, RESPONSE_HEADERS_MAX, RESPONSE_USAGE_BYTES_MAX,
};

const NO_HEADERS: [(&str, &str); 0] = [];

/// Feeds a body in chunks of these sizes, in turn.
fn scan(status: u16, mut body: &[u8], sizes: &[usize], ended: bool) -> ProviderResponse {
    let mut response = Response::new("POST", status, NO_HEADERS, Duration::ZERO);
    let mut sizes = sizes.iter().cycle();
    while !body.is_empty() {
        let chunk;
        (chunk, body) = body.split_at(body.len().min(*sizes.next().unwrap()));
        response.feed(chunk);
        response.feed(&[]);
    }
    if ended {
        response.end();
    }
    response.into()
}

/// Null for no text, and a string for one that is not JSON.
fn parsed(text: &str) -> Value {
    match text {
        "" => Value::Null,
        _ => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
    }
}

#[test]
fn bodies_give_their_usage_and_errors_in_chunks_of_any_size() {
    for line in include_str!("../provider/bodies.jsonl").lines() {
        let case: Value = serde_json::from_str(line).unwrap();
        let status = u16::try_from(case["status"].as_u64().unwrap()).unwrap();
        let body = case["body"].as_str().unwrap().as_bytes();
        for size in 1..=body.len() {
            let found = scan(status, body, &[size], case["ended"] == true);
            let found = json!([parsed(&found.usage), parsed(&found.error), found.partial]);
            let expected = json!([case["usage"], case["error"], case["partial"]]);
            assert_eq!(found, expected, "{}, by {size}", case["claim"]);
        }
    }
}

#[test]
fn only_headers_about_limits_are_kept() {
    let long = "9".repeat(513);
    let headers = [
        ("Date", "Tue, 01 Sep 2026 10:00:00 GMT"),
        ("Authorization", "Bearer secret"),
        ("RateLimit", "\"day\";r=1"),
        ("ratelimit", " \"hour\";r=2 "),
        ("X-Amzn-ErrorType", "ThrottlingException"),
        ("x-ratelimit-key", "sk-secret123"),
        ("x-ratelimit-long", &long),
    ];
    let found = ProviderResponse::from(Response::new("GET", 200, headers, Duration::ZERO));
    let expected = json!({
        "date": "Tue, 01 Sep 2026 10:00:00 GMT",
        "ratelimit": "\"day\";r=1, \"hour\";r=2",
        "x-amzn-errortype": "ThrottlingException",
        "x-ratelimit-key": "...",
    });
    assert_eq!(json!(found.headers), expected);

    let many = (0..100).map(|it| format!("x-ratelimit-{it}"));
    let many = many.chain(["retry-after".to_owned()]).map(|it| (it, "1"));
    let found = ProviderResponse::from(Response::new("GET", 429, many, Duration::ZERO));
    assert_eq!(found.headers.len(), RESPONSE_HEADERS_MAX);
    assert!(found.headers.contains_key("retry-after"));
}

#[test]
fn a_stored_answer_is_not_charged_again() {
    let mut response = Response::new("GET", 200, NO_HEADERS, Duration::ZERO);
    response.feed(br#"{"usage":{"n":1},"error":{"code":"rate_limit_exceeded"}}"#);
    let found = ProviderResponse::from(response);
    assert_eq!([found.usage, found.error], ["", ""]);
}

#[test]
fn huge_errors_and_usage_stay_json_within_their_bounds() {
    let echo = "é\n".repeat(100_000);
    let error =
        json!({"a": {"input": echo}, "details": vec![&echo; 9], "message": "m", "type": "t"});
    let found = scan(400, error.to_string().as_bytes(), &[1_000], true);
    assert!(found.error.len() <= RESPONSE_ERROR_BYTES_MAX);
    assert_eq!(parsed(&found.error)["type"], "t");

    let event = |it| {
        format!(
            "data: {}\n\n",
            json!({"usage": {"n": it, format!("{it:060}"): 1}})
        )
    };
    let found = scan(
        200,
        String::from_iter((0..500).map(event)).as_bytes(),
        &[999],
        true,
    );
    assert!(found.usage.len() <= RESPONSE_USAGE_BYTES_MAX);
    assert_eq!(parsed(&found.usage)["n"], 499);

    let deep = format!(
        r#"{{"a":{}{},"usage":{{"n":1}}}}"#,
        "[".repeat(9_999),
        "]".repeat(9_999)
    );
    assert_eq!(scan(200, deep.as_bytes(), &[7], true).usage, r#"{"n":1}"#);
}

fn object_of(values: impl Strategy<Value = Value>) -> impl Strategy<Value = Value> {
    let names = select(&["usage", "usageMetadata", "error", "a", "b", "n", "model"][..]);
    let fields = prop::collection::vec((names.prop_map(str::to_owned), values), 0..5);
    fields.prop_map(|it| Value::Object(Map::from_iter(it)))
}

/// JSON whose names and strings look like what is searched for.
pub(crate) fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<u32>().prop_map(Value::from),
        any::<u8>().prop_map(Value::from),
        "(\"usage\":\\{|data: |[\"\\\\{}\\[\\],:\r\né]){0,6}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 40, 5, |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            4 => object_of(inner),
        ]
    })
}

/// The twin: the usage of documents, and whether one has an error.
#[derive(Default)]
struct Twin {
    usage: Map<String, Value>,
    has_error: bool,
}

impl Twin {
    fn read(&mut self, object: &Map<String, Value>, is_top: bool) {
        for (name, value) in object {
            match (name.as_str(), value) {
                ("usage" | "usageMetadata", Value::Object(usage)) => self.add(usage),
                ("error", Value::Object(_)) => self.has_error |= says_something(name, value),
                ("error", Value::String(text)) => self.has_error |= is_top && !text.is_empty(),
                (_, Value::Object(inner)) if is_top => self.read(inner, false),
                _ => {}
            }
        }
    }

    fn add(&mut self, usage: &Map<String, Value>) {
        for (name, value) in usage {
            if value.is_number() && (value != 0 || !self.usage.contains_key(name)) {
                self.usage.insert(name.clone(), value.clone());
            }
            let details = value.as_object().into_iter().flatten();
            for (detail, number) in details.filter(|(_, it)| it.is_number()) {
                let known = self.usage.entry(name).or_insert(Value::Null);
                if !known.is_object() {
                    *known = json!({});
                }
                if number != 0 || known.get(detail).is_none() {
                    known[detail] = number.clone();
                }
            }
        }
    }
}

fn says_something(name: &str, value: &Value) -> bool {
    match value {
        Value::Object(it) => it
            .iter()
            .any(|(name, it)| it.is_number() || says_something(name, it)),
        Value::Array(items) => items.iter().any(|it| says_something(name, it)),
        Value::String(_) => name == "error",
        _ => false,
    }
}

/// The documents as an array, as lines, or as events with one of the three line endings.
fn written(documents: &[Value], format: usize, is_pretty: bool) -> String {
    let text = |it: &Value| {
        if is_pretty {
            format!("{it:#}")
        } else {
            it.to_string()
        }
    };
    let Some(end) = ["\n", "\r\n", "\r"].get(format) else {
        let texts = Vec::from_iter(documents.iter().map(text));
        return if format == 3 {
            texts.join("\n")
        } else {
            format!("[{}]", texts.join(","))
        };
    };
    let event = |it| {
        let data = text(it).replace('\n', &format!("{end}data:"));
        format!("event: delta{end}data: {data}{end}{end}")
    };
    documents.iter().map(event).collect()
}

proptest! {
    #[test]
    fn the_scanner_finds_what_the_twin_finds(
        documents in prop::collection::vec(object_of(json()), 0..4),
        format in 0..5_usize,
        is_pretty: bool,
        sizes in prop::collection::vec(1..40_usize, 1..8),
    ) {
        let mut twin = Twin::default();
        documents.iter().for_each(|it| twin.read(it.as_object().unwrap(), true));
        let found = scan(200, written(&documents, format, is_pretty).as_bytes(), &sizes, true);
        let usage = parsed(&found.usage).as_object().cloned().unwrap_or_default();
        prop_assert_eq!((usage, !found.error.is_empty()), (twin.usage, twin.has_error));
    }

    #[test]
    fn chunks_change_nothing_for_any_bytes(
        body in "(data:|event: error|\"(error|usage|type|message)\":?|DONE|[\"\\\\{}\\[\\],:1é'\r\n ]){0,60}",
        status in select(&[200_u16, 400, 429][..]),
        sizes in prop::collection::vec(1..9_usize, 1..8),
    ) {
        let whole = scan(status, body.as_bytes(), &[usize::MAX], true);
        prop_assert_eq!(scan(status, body.as_bytes(), &sizes, true), whole);
    }
}
