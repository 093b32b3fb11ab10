//! Tells whether a model's stream is whole when its body ends. A proxy may end a body properly although the server behind it has
//! failed, and SDKs then take the part for the whole. In doubt, a stream counts as whole.

use crate::answer::is_usage;
use crate::limits::{BLOCKED_PROMPT_BYTES, FINAL_USAGE_BYTES_MAX, STREAM_FORMAT_BYTES};
use crate::request::Dialect;
use memchr::memmem;
use std::time::Duration;
use weir_client::provider::Response;

/// What has to be known of a stream beside what the call's [`Response`] reads.
pub(super) struct Ending {
    dialect: Dialect,
    /// The stream's first bytes, which show whether it is plain JSON, and whether Gemini has blocked the prompt.
    start: Vec<u8>,
    /// Its last bytes, which may be its usage.
    end: Vec<u8>,
    /// For a call that asks for several answers, a second reader that waits only for the answers which have begun. The call's own
    /// waits for all, but many servers give just one.
    begun_answers: Option<Response>,
}

impl Ending {
    /// `answers` is the number of alternative answers that the call asks for.
    pub(super) fn new(dialect: Dialect, answers: u64) -> Ending {
        let reader = || Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
        Ending {
            dialect,
            start: Vec::new(),
            end: Vec::new(),
            begun_answers: (answers > 1).then(reader),
        }
    }

    /// Takes the next bytes, which may be cut anywhere.
    pub(super) fn feed(&mut self, chunk: &[u8]) {
        let most = match self.dialect {
            Dialect::Gemini => BLOCKED_PROMPT_BYTES,
            Dialect::StopReason | Dialect::LastEvent | Dialect::OfMaker => STREAM_FORMAT_BYTES,
        };
        let room = most.saturating_sub(self.start.len());
        // A server may keep a connection alive with any number of blank lines.
        let is_first = matches!(self.start.as_slice(), [] | [0xef, 0xbb, 0xbf]);
        let text = if is_first {
            chunk.trim_ascii_start()
        } else {
            chunk
        };
        self.start.extend(text.iter().take(room));
        if self.dialect == Dialect::StopReason {
            if self.end.len() > 2 * FINAL_USAGE_BYTES_MAX {
                self.end.drain(..self.end.len() - FINAL_USAGE_BYTES_MAX);
            }
            let skipped = chunk.len().saturating_sub(FINAL_USAGE_BYTES_MAX);
            self.end
                .extend_from_slice(chunk.get(skipped..).unwrap_or_default());
        }
        if let Some(reader) = &mut self.begun_answers {
            reader.feed(chunk);
        }
    }

    /// True if the last event has only a usage, which a server sends when the model has stopped.
    fn ends_with_usage(&self) -> bool {
        let mut lines = self.end.rsplit(|it| matches!(it, b'\n' | b'\r'));
        lines
            .find(|it| it.starts_with(b"data:"))
            .is_some_and(is_usage)
    }

    /// True if more must follow. `response` has read the same bytes.
    pub(super) fn is_early(&self, response: &Response) -> bool {
        let start = self.start.strip_prefix("\u{feff}".as_bytes());
        // JSON shows its end by its last bracket, which the client's reader checks. Gemini streams an array, and a server may
        // ignore the wish for a stream.
        let first = start.unwrap_or(&self.start).trim_ascii_start().first();
        if matches!(first, Some(b'{' | b'[')) || response.has_last_event() || response.has_error() {
            return false;
        }
        let has_stopped = self
            .begun_answers
            .as_ref()
            .unwrap_or(response)
            .has_all_output();
        match self.dialect {
            Dialect::StopReason => !has_stopped && !self.ends_with_usage(),
            // Generated text has its quotes escaped, so it cannot pass for this name.
            Dialect::Gemini => {
                !has_stopped && memmem::find(&self.start, b"\"blockReason\"").is_none()
            }
            Dialect::LastEvent => true,
            Dialect::OfMaker => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn is_early(dialect: Dialect, answers: u64, body: &[u8]) -> bool {
        let response = Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
        let (mut response, mut ending) = (
            response.with_answers(answers),
            Ending::new(dialect, answers),
        );
        for chunk in body.chunks(7) {
            response.feed(chunk);
            ending.feed(chunk);
        }
        ending.is_early(&response)
    }

    #[test]
    fn only_a_stream_that_lacks_its_end_is_early() {
        use Dialect::{Gemini, LastEvent, OfMaker, StopReason};
        let text = r#"{"choices":[{"index":0,"delta":{"content":"a"},"finish_reason":null}]}"#;
        let other = r#"{"choices":[{"index":1,"delta":{"content":"a"}}]}"#;
        let stop = r#"{"choices":[{"index":0,"delta":{},"finish_reason":"stop"}]}"#;
        let usage = r#"{"choices":[],"usage":{"prompt_tokens":9,"completion_tokens":1}}"#;
        let start = r#"{"type":"message_start","message":{"stop_reason":null}}"#;
        let part = r#"{"candidates":[{"content":{"parts":[{"text":"\"blockReason\""}]}}]}"#;
        let finish = r#"{"candidates":[{"finishReason":"STOP"}]}"#;
        let created = r#"{"type":"response.created"}"#;
        #[rustfmt::skip]
        let rows: &[(Dialect, u64, &[&str], bool)] = &[
            (StopReason, 1, &[], true),
            (StopReason, 1, &[text], true),
            (StopReason, 1, &[text, stop], false),
            (StopReason, 1, &[text, usage], false),
            (StopReason, 1, &[usage, text], true),
            (StopReason, 1, &[text, stop, text], false),
            (StopReason, 1, &[text, "[DONE]"], false),
            (StopReason, 1, &[text, r#"{"error":{"message":"busy"}}"#], false),
            (StopReason, 2, &[text, stop], false),
            (StopReason, 2, &[text, other, stop], true),
            (StopReason, 1, &[start], true),
            (StopReason, 1, &[start, r#"{"type":"message_stop"}"#], false),
            (StopReason, 1, &[start, r#"{"type":"error","error":{"type":"overloaded_error"}}"#], false),
            (Gemini, 1, &[part], true),
            (Gemini, 1, &[part, finish], false),
            (Gemini, 1, &[part, finish, part], false),
            (Gemini, 1, &[r#"{"promptFeedback":{"blockReason":"SAFETY"}}"#], false),
            (LastEvent, 1, &[created], true),
            (LastEvent, 1, &[created, r#"{"type":"response.incomplete"}"#], false),
            (LastEvent, 1, &[created, r#"{"type":"response.failed"}"#], false),
            (LastEvent, 1, &[created, r#"{"type":"error","message":"busy"}"#], false),
            (OfMaker, 1, &[r#"{"outputText":"a"}"#], false),
        ];
        for (dialect, answers, events, expected) in rows {
            let body = Vec::from_iter(events.iter().map(|it| format!("data: {it}\n\n"))).concat();
            assert_eq!(
                is_early(*dialect, *answers, body.as_bytes()),
                *expected,
                "{body}"
            );
        }
        assert!(!is_early(LastEvent, 1, br#" {"status":"completed"}"#));
        let padded = "\n ".repeat(50) + r#"{"status":"completed"}"#;
        assert!(!is_early(LastEvent, 1, padded.as_bytes()));
    }

    #[test]
    fn no_recorded_stream_is_early() {
        let mut whole = 0;
        for line in include_str!("../../../../client/conformance/usage.jsonl").lines() {
            let row: Value = serde_json::from_str(line).unwrap();
            let text = |name: &str| row[name].as_str().unwrap_or_default();
            let path = text("path").split('?').next().unwrap();
            let dialect = match path.rsplit(['/', ':']).next().unwrap() {
                _ if row["status"] != 200 => continue,
                "streamGenerateContent" => Dialect::Gemini,
                _ if !text("content_type").contains("event") => continue,
                "completions" | "messages" | "converse-stream" => Dialect::StopReason,
                "responses" => Dialect::LastEvent,
                _ => continue,
            };
            let mut body = data_encoding::BASE64
                .decode(text("body_base64").as_bytes())
                .unwrap();
            body.extend(text("body").bytes());
            assert!(!is_early(dialect, 1, &body), "{}", text("name"));
            whole += 1;
        }
        assert!(whole >= 7, "{whole}");
    }

    #[test]
    fn no_body_that_the_client_finds_whole_is_early() {
        let (mut whole, mut early) = (0, Vec::new());
        for line in include_str!("../../../../client/tests/provider/bodies.jsonl").lines() {
            let row: Value = serde_json::from_str(line).unwrap();
            let body = row["body"].as_str().unwrap_or_default();
            let dialect = match body {
                _ if row["status"] != 200 || row["partial"] != false => continue,
                _ if body.contains("\"candidates\"") => Dialect::Gemini,
                _ if body.contains("\"response.") => Dialect::LastEvent,
                _ if body.contains("\"choices\"") || body.contains("message_start") => {
                    Dialect::StopReason
                }
                _ => continue,
            };
            whole += 1;
            if is_early(dialect, 1, body.as_bytes()) {
                early.push(line);
            }
        }
        assert!(whole > 0 && early.is_empty(), "{}", early.join("\n"));
    }
}
