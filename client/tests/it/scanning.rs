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
fn scan(status: u16, body: &[u8], sizes: &[usize], ended: bool) -> ProviderResponse {
    let response = Response::new("POST", status, NO_HEADERS, Duration::ZERO);
    feed(response, body, sizes, ended)
}

fn feed(mut response: Response, mut body: &[u8], sizes: &[usize], ended: bool) -> ProviderResponse {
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
            let response = Response::new("POST", status, NO_HEADERS, Duration::ZERO)
                .with_answers(case["answers"].as_u64().unwrap_or(1));
            let found = feed(response, body, &[size], case["ended"] == true);
            let mut seen = case.clone();
            seen["usage"] = parsed(&found.usage);
            seen["error"] = parsed(&found.error);
            seen["partial"] = found.partial.into();
            seen["model"] = parsed(&found.model);
            seen["service_tier"] = parsed(&found.service_tier);
            seen["output_bytes"] = found.output_bytes.into();
            seen["background"] = found.background.then_some(true).into();
            for (name, value) in seen.as_object().unwrap() {
                assert_eq!(*value, case[name], "{name} of {}, by {size}", case["claim"]);
            }
        }
    }
}

#[test]
fn more_queries_than_are_counted_make_a_call_partial() {
    for (count, is_partial) in [(256, false), (257, true)] {
        let queries = Vec::from_iter((0..count).map(|it: u32| it.to_string()));
        let candidate = json!({"groundingMetadata": {"webSearchQueries": queries}});
        let body = json!({"candidates": [candidate], "usageMetadata": {"n": 1}});
        let found = scan(200, body.to_string().as_bytes(), &[99], true);
        assert_eq!(parsed(&found.usage)["web_search_queries"], 256);
        assert_eq!(found.partial, is_partial);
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
    for (method, path) in [
        ("GET", "/v1/batches/b"),
        ("GET", "/v1/projects/p/locations/l/batchPredictionJobs"),
        ("POST", "/v1/batches/b/cancel"),
        ("POST", "/v1beta/batches/b:cancel"),
        (
            "POST",
            "/v1/publishers/google/models/veo:fetchPredictOperation",
        ),
    ] {
        let headers = [("x-amzn-bedrock-input-token-count", "9")];
        let mut response = Response::new(method, 200, headers, Duration::ZERO).at_path(path);
        response.feed(br#"{"usage":{"n":1},"error":{"code":"x"},"object":"batch","model":"m"}"#);
        let served = ProviderResponse {
            status: 200,
            ..ProviderResponse::default()
        };
        assert_eq!(ProviderResponse::from(response), served, "{path}");
    }
}

#[test]
fn an_endpoint_with_prices_of_its_own_is_named_in_the_tier() {
    #[rustfmt::skip]
    let rows = [
        ("api.openai.com", "/v1/responses", "flex", "flex"),
        ("api.openai.com", "/v1/decisions", "", "decisions"),
        ("EU.api.openai.com", "/v1/decisions/", "default", "decisions+regional"),
        ("us.api.openai.com", "/v1/responses", "flex", "flex+regional"),
        ("mtls.api.openai.com", "/v1/responses", "", ""),
        ("us-east5-aiplatform.googleapis.com", "/models/claude:rawPredict", "", "standard+regional"),
        ("aiplatform.eu.rep.googleapis.com", "/models/claude:rawPredict", "", "standard+regional"),
        ("aiplatform.googleapis.com", "/models/claude:rawPredict", "", ""),
        ("us-east5-aiplatform.googleapis.com", "/models/gemini-2.5-pro:generateContent", "", ""),
    ];
    for (host, path, tier, expected) in rows {
        let response = Response::new("POST", 200, NO_HEADERS, Duration::ZERO);
        let mut response = response.at_endpoint(host, path);
        response.feed(json!({"service_tier": tier}).to_string().as_bytes());
        let found = ProviderResponse::from(response).service_tier;
        assert_eq!(found, expected, "{host}{path}");
    }
}

/// A frame of AWS's event stream, with a header of each size of value. The scanner checks no checksum.
fn frame(header: &str, kind: &str, payload: &str) -> Vec<u8> {
    let mut headers = b"\x01a\x00\x01b\x04\0\0\0\x07".to_vec();
    headers.push(u8::try_from(header.len()).unwrap());
    headers.extend(
        header
            .bytes()
            .chain([7, 0, u8::try_from(kind.len()).unwrap()]),
    );
    headers.extend(kind.bytes());
    let lengths = [16 + headers.len() + payload.len(), headers.len(), 0];
    let prelude = lengths.map(|it| u32::try_from(it).unwrap().to_be_bytes());
    [
        prelude.as_flattened(),
        &headers,
        payload.as_bytes(),
        &[0; 4],
    ]
    .concat()
}

#[test]
fn the_frames_of_bedrock_give_their_usage_output_and_errors_in_chunks_of_any_size() {
    let event = |kind, payload| frame(":event-type", kind, payload);
    let start = event("messageStart", r#"{"role":"assistant"}"#);
    let text = event(
        "contentBlockDelta",
        r#"{"delta":{"text":"Hello"},"p":"abc"}"#,
    );
    let stop = event("messageStop", r#"{"stopReason":"end_turn"}"#);
    let usage = event("metadata", r#"{"usage":{"inputTokens":7}}"#);
    // {"generation":"???","amazon-bedrock-invocationMetrics":{"inputTokenCount":7}}
    let chunk = event(
        "chunk",
        r#"{"bytes":"eyJnZW5lcmF0aW9uIjoiPz8\/IiwiYW1hem9uLWJlZHJvY2staW52b2NhdGlvbk1ldHJpY3MiOnsiaW5wdXRUb2tlbkNvdW50Ijo3fX0=","p":"abc"}"#,
    );
    let refusal = frame(
        ":exception-type",
        "throttlingException",
        r#"{"message":"Slow down"}"#,
    );
    let error = json!({"type": "throttlingException", "message": "Slow down"});
    let video = b"\0\0\0\x18ftypmp42{\"usage\":{\"n\":1}}".to_vec();
    // The frames, and whether they were read to their end; then usage, error, output and whether the stream is partial.
    let cases = [
        (
            vec![&start, &text, &stop, &usage],
            false,
            json!([{"inputTokens": 7}, null, 5, false]),
        ),
        (
            vec![&start, &text, &stop],
            true,
            json!([null, null, 5, true]),
        ),
        (
            vec![&chunk],
            false,
            json!([{"inputTokenCount": 7}, null, 3, false]),
        ),
        (vec![&refusal], true, json!([null, error, 0, true])),
        (vec![&video], true, json!([null, null, null, false])),
    ];
    for (frames, ended, expected) in cases {
        let body = Vec::from_iter(frames.into_iter().flatten().copied());
        for size in 1..=body.len() {
            let it = scan(200, &body, &[size], ended);
            let found = json!([
                parsed(&it.usage),
                parsed(&it.error),
                it.output_bytes,
                it.partial
            ]);
            assert_eq!(found, expected, "by {size}");
        }
    }
}

#[test]
fn output_beyond_the_longest_kept_text_counts_whole() {
    let args = json!({"parts": [{"text": "é\n".repeat(9_000)}, {"functionCall": {"name": "f", "args": {"ab": [12, "c"]}}}]});
    let event = format!("data: {}\n\n", json!({"candidates": [{"content": args}]}));
    for size in [1, 7, usize::MAX] {
        let found = scan(200, event.as_bytes(), &[size], false);
        assert_eq!(found.output_bytes, Some(27_005));
    }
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

    let long = json!({"usage": {"a": vec![json!({"n": 1}); 9_999], "total": 7}});
    let found = scan(200, long.to_string().as_bytes(), &[999], true);
    assert!(found.usage.len() <= RESPONSE_USAGE_BYTES_MAX && found.partial);
    assert_eq!(parsed(&found.usage)["total"], 7);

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
                ("usage" | "usageMetadata", Value::Object(usage)) => {
                    merge(&mut self.usage, kept(usage, 3))
                }
                ("error", Value::Object(_)) => self.has_error |= says_something(name, value),
                ("error", Value::String(text)) => self.has_error |= is_top && !text.is_empty(),
                (_, Value::Object(inner)) if is_top => self.read(inner, false),
                _ => {}
            }
        }
    }
}

/// What is kept of an object in which so many further levels may be.
fn kept(object: &Map<String, Value>, levels: usize) -> Map<String, Value> {
    let each = object.iter();
    each.filter_map(|(name, it)| Some((name.clone(), kept_value(it, levels)?)))
        .collect()
}

fn kept_value(value: &Value, levels: usize) -> Option<Value> {
    let kept = match value {
        Value::Object(it) => kept(it, levels.checked_sub(1)?).into(),
        Value::Array(items) => {
            let levels = levels.checked_sub(1)?;
            items
                .iter()
                .filter_map(|it| kept_value(it, levels))
                .collect()
        }
        Value::String(text) if text.len() > 64 || text.contains(char::is_whitespace) => Value::Null,
        _ => value.clone(),
    };
    (![json!(null), json!(""), json!([]), json!({})].contains(&kept)).then_some(kept)
}

fn merge(known: &mut Map<String, Value>, later: Map<String, Value>) {
    for (name, value) in later {
        match (known.get_mut(&name), value) {
            (Some(Value::Object(known)), Value::Object(later)) => merge(known, later),
            (Some(_), value) if value == 0 => {}
            (_, value) => drop(known.insert(name, value)),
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
    fn chunks_change_nothing_for_damaged_frames(
        damage in prop::collection::vec((0..200_usize, any::<u8>()), 0..4),
        sizes in prop::collection::vec(1..40_usize, 1..8),
    ) {
        let mut body = frame(":event-type", "chunk", r#"{"bytes":"eyJ1c2FnZSI6eyJuIjoxfX0="}"#).repeat(3);
        damage.into_iter().for_each(|(at, byte)| body[at] = byte);
        prop_assert_eq!(scan(200, &body, &sizes, true), scan(200, &body, &[usize::MAX], true));
    }

    #[test]
    fn chunks_change_nothing_for_any_bytes(
        body in "(data:|event: error|\"(error|usage|type|message|delta|text|meta)\":?|DONE|u00e9|[\"\\\\{}\\[\\],:1é'\r\n ]){0,60}",
        status in select(&[200_u16, 400, 429][..]),
        sizes in prop::collection::vec(1..9_usize, 1..8),
    ) {
        let whole = scan(status, body.as_bytes(), &[usize::MAX], true);
        prop_assert_eq!(scan(status, body.as_bytes(), &sizes, true), whole);
    }
}
