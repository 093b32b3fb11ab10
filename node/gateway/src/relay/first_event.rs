//! Holds a model's answer back until its first output. Providers answer 200 before they have begun, and then report a failure in
//! the body, when the call can still go to another upstream.

use super::{BROKE, Relay};
use crate::limits::FIRST_EVENT_BYTES_MAX;
use bytes::Bytes;
use memchr::memmem;
use serde_json::{Deserializer, Value, json};
use std::future::poll_fn;
use std::time::Duration;
use tokio::time::timeout;
use weir_client::provider::Response;
use weir_client::provider::watched::Running;

/// The types of events that only announce an answer, or keep its connection alive.
#[rustfmt::skip]
const ANNOUNCEMENTS: [&str; 8] = [
    "ping", "keepalive", "message_start", "response.created", "response.queued", "response.in_progress",
    "response.content_part.added", "response.reasoning_summary_part.added",
];
/// What marks such a message of AWS: the type of Converse's first event, and `{"type":"message_star` in base64.
const AWS_ANNOUNCEMENTS: [&str; 2] = ["messageStart", "eyJ0eXBlIjoibWVzc2FnZV9zdGFy"];

/// How an answer with the status of a success has begun.
pub(crate) enum Start {
    /// It has output, or can be held back no longer.
    Served,
    /// It has ended or broken off before any output, and its call has been released.
    Broken,
    /// It has been silent for too long before any output, and its call is yet to be released.
    Silent(Box<Running>),
    Failed(Box<EarlyError>),
}

/// An error that has come before any output.
pub(crate) struct EarlyError {
    /// The call, unless it has been released.
    pub(crate) running: Option<Running>,
    /// The error in the form that it would have with an error's status.
    pub(crate) body: Vec<u8>,
    /// The error's event, if others have come before it.
    pub(crate) later_event: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Event {
    Announcement,
    Output,
    /// With the [`EarlyError::body`].
    Error(Vec<u8>),
}

impl Relay {
    /// Reads ahead to the first output or error, and in a stream for no longer than `hold_max`. In any case, the relay still gives
    /// all of the answer.
    pub(crate) async fn start(&mut self, hold_max: Option<Duration>) -> Start {
        let (mut held, mut from, is_stream) = (Vec::<u8>::new(), 0_usize, hold_max.is_some());
        self.may_move = true;
        let read = async {
            loop {
                let rest = held.get(from..).unwrap_or_default();
                match next_event(rest, is_stream, self.call.is_none()) {
                    Some((length, Event::Announcement)) => from += length,
                    Some((_, Event::Output)) => return Ok(None),
                    Some((length, Event::Error(body))) => return Ok(Some((length, body))),
                    None if self.call.is_none() || held.len() >= FIRST_EVENT_BYTES_MAX => {
                        return Ok(None);
                    }
                    None => match poll_fn(|cx| self.poll_upstream(cx)).await {
                        Ok(chunk) => held.extend_from_slice(&chunk.unwrap_or_default()),
                        Err(reason) => return Err(reason),
                    },
                }
            }
        };
        let found: Result<Option<(usize, Vec<u8>)>, &'static str> = match hold_max {
            Some(most) => timeout(most, read).await.unwrap_or(Ok(None)),
            None => read.await,
        };
        let ended = self.ended.take();
        self.broken = found.as_ref().err().copied();
        let start = match found {
            Ok(Some((length, body))) => {
                let running = ended.or_else(|| Some(self.call.as_mut()?.1.running().take()));
                let event = held.get(from..from + length).filter(|_| from > 0);
                Start::Failed(Box::new(EarlyError {
                    running,
                    body,
                    later_event: event.map(<[u8]>::to_vec),
                }))
            }
            Err(BROKE) => Start::Broken,
            Err(_) => ended.map_or(Start::Broken, |it| Start::Silent(Box::new(it))),
            Ok(None) if self.is_void => Start::Broken,
            Ok(None) => Start::Served,
        };
        (self.may_move, self.held) = (false, Bytes::from(held));
        start
    }
}

/// The length and the kind of the first event in `bytes`, once that has arrived. A whole answer is one event.
fn next_event(bytes: &[u8], is_stream: bool, is_over: bool) -> Option<(usize, Event)> {
    let text = bytes.trim_ascii_start();
    match *text.first()? {
        b'{' | b'[' | b'<' if !is_stream && !is_over => None,
        b'{' | b'[' if !is_stream && memmem::find(text, b"\"error\"").is_none() => {
            Some((bytes.len(), Event::Output))
        }
        b'{' | b'[' => {
            // Gemini streams an array.
            let first = text.strip_prefix(b"[").unwrap_or(text);
            let mut documents = Deserializer::from_slice(first).into_iter::<Value>();
            let error = match documents.next()? {
                Ok(document) => error_in(&document),
                Err(error) if error.is_eof() => return None,
                Err(_) => None,
            };
            Some((bytes.len(), error.unwrap_or(Event::Output)))
        }
        _ if !is_stream => Some((bytes.len(), Event::Output)),
        // A message of AWS begins with its length.
        0 => {
            let length = usize::try_from(u32::from_be_bytes(*bytes.first_chunk::<4>()?)).ok()?;
            Some((length, message_of_aws(bytes.get(..length)?)))
        }
        _ => server_sent_event(bytes, is_over),
    }
}

fn message_of_aws(message: &[u8]) -> Event {
    let mut reader = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
    reader.feed(message);
    let has = |mark: &&str| memmem::find(message, mark.as_bytes()).is_some();
    if reader.has_error() {
        Event::Error(message.to_vec())
    } else if AWS_ANNOUNCEMENTS.iter().any(has) {
        Event::Announcement
    } else {
        Event::Output
    }
}

fn server_sent_event(bytes: &[u8], is_over: bool) -> Option<(usize, Event)> {
    let (mut length, mut data, mut is_error, mut is_whole) = (0, Vec::new(), false, is_over);
    for line in bytes.split_inclusive(|it| *it == b'\n') {
        length += line.len();
        if matches!(line, b"\n" | b"\r\n") {
            is_whole = true;
            break;
        }
        data.extend_from_slice(line.strip_prefix(b"data:").unwrap_or_default());
        is_error |= (line.strip_prefix(b"event:")).is_some_and(|it| it.trim_ascii() == b"error");
    }
    if !is_whole {
        return None;
    }
    let document: Value = serde_json::from_slice(&data).unwrap_or_default();
    let event = match error_in(&document) {
        Some(error) => error,
        None if is_error => Event::Error(data),
        None if data.trim_ascii().is_empty() || only_announces(&document) => Event::Announcement,
        None => Event::Output,
    };
    Some((length, event))
}

/// The error of a document that has no output.
fn error_in(document: &Value) -> Option<Event> {
    let answer = document.get("response").unwrap_or(document);
    let is_error = document["type"] == "error" || document["object"] == "error";
    // Some servers give every answer an empty error.
    let is_filled =
        |it: &&Value| has_text(it) || it["type"].is_string() || it["code"].as_u64() > Some(0);
    let named = answer.get("error").filter(is_filled);
    let error = named.or(is_error.then_some(document))?;
    let places = ["choices", "candidates", "output", "content", "data"];
    let has_output = places.iter().any(|it| has_text(&answer[*it]));
    (!has_output).then(|| Event::Error(json!({"error": error}).to_string().into_bytes()))
}

fn only_announces(event: &Value) -> bool {
    // A tool that the provider runs may cost money without any text.
    let is_for_text = |part: &Value| {
        let kind = part["type"].as_str().unwrap_or_default();
        matches!(kind, "text" | "thinking" | "message" | "reasoning")
    };
    match event["type"].as_str() {
        Some("content_block_start") => is_for_text(&event["content_block"]),
        Some("response.output_item.added") => is_for_text(&event["item"]),
        Some(kind) => ANNOUNCEMENTS.contains(&kind),
        None if event["event_type"] == "interaction.created" => true,
        None => event["choices"].is_array() && !has_text(&event["choices"]),
    }
}

/// True if a value has any text beside that which only describes an answer. The parser bounds its depth.
fn has_text(value: &Value) -> bool {
    let describes = |name: &str| {
        matches!(
            name,
            "id" | "type" | "status" | "role" | "content_filter_results"
        ) || name.ends_with("finish_reason")
    };
    match value {
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => items.iter().any(has_text),
        Value::Object(fields) => fields.iter().any(|it| !describes(it.0) && has_text(it.1)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `None` while more has to be read.
    fn fails(mut bytes: &[u8], is_stream: bool) -> Option<bool> {
        loop {
            match next_event(bytes, is_stream, !is_stream)? {
                (length, Event::Announcement) => bytes = &bytes[length..],
                (_, event) => return Some(event != Event::Output),
            }
        }
    }

    #[test]
    fn only_an_error_before_any_output_fails_an_answer() {
        let busy = r#"{"type":"error","error":{"type":"overloaded_error"}}"#;
        let role = r#"{"choices":[{"delta":{"role":"assistant","content":""}}]}"#;
        let text = r#"{"choices":[{"delta":{"content":"error"}}]}"#;
        let created = r#"{"type":"response.created","response":{"error":null}}"#;
        let failed = r#"{"type":"response.failed","response":{"error":{"code":"busy"}}}"#;
        let search = r#"{"type":"response.output_item.added","item":{"type":"web_search_call"}}"#;
        for (events, expected) in [
            ([r#"{"type":"message_start"}"#, busy], Some(true)),
            ([role, busy], Some(true)),
            ([created, failed], Some(true)),
            ([text, busy], Some(false)),
            ([search, failed], Some(false)),
            ([created, r#"{"type": "ping"}"#], None),
        ] {
            let stream = events.map(|it| format!(": wait\n\ndata: {it}\r\n\r\n"));
            let found = fails(stream.concat().as_bytes(), true);
            assert_eq!(found, expected, "{events:?}");
        }
        for (body, is_stream, expected) in [
            (r#"[{"error":{"code":503}}"#, true, Some(true)),
            (r#"[{"error":{"code":503}"#, true, None),
            (r#"  {"error":{"code":502}}"#, false, Some(true)),
            (
                r#"{"error":null,"metadata":{"error":"a"}}"#,
                false,
                Some(false),
            ),
            (
                r#"{"error":"cut","choices":[{"text":"a"}]}"#,
                false,
                Some(false),
            ),
        ] {
            assert_eq!(fails(body.as_bytes(), is_stream), expected, "{body}");
        }
    }
}
