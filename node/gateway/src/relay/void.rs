//! Tells an answer that provably has nothing of a model in it, although its status is 200. Broken proxies and pages about
//! maintenance give those. In doubt, an answer counts as served.

use crate::limits::VOID_ANSWER_BYTES_MAX;
use memchr::memmem;
use serde_json::{Map, Value};

/// The fields that an answer has whether or not a model has worked on it.
#[rustfmt::skip]
const ENVELOPE: [&str; 6] = ["id", "object", "created", "model", "system_fingerprint", "service_tier"];

/// The first bytes of the answer to a call that asks a model to generate.
#[derive(Default)]
pub(super) struct Opening(Vec<u8>);

impl Opening {
    /// Takes the next bytes, which may be cut anywhere.
    pub(super) fn feed(&mut self, chunk: &[u8]) {
        let text = match self.0.is_empty() {
            true => chunk.trim_ascii_start(),
            false => chunk,
        };
        let room = VOID_ANSWER_BYTES_MAX.saturating_sub(self.0.len());
        self.0.extend(text.iter().take(room));
    }

    /// True if an answer that ends here has neither output nor usage.
    pub(super) fn is_void(&self) -> bool {
        let text = self.0.as_slice();
        match text.first() {
            None | Some(b'<') => true,
            Some(_) if text.len() >= VOID_ANSWER_BYTES_MAX => false,
            // This spares nearly all answers the parsing.
            Some(_) if memmem::find(text, b"_tokens\"").is_some() => false,
            Some(b'{') => has_no_choice(text),
            Some(_) => text.split(|it| *it == b'\n').all(is_void_line),
        }
    }
}

fn is_void_line(line: &[u8]) -> bool {
    match line.strip_prefix(b"data:").map(<[u8]>::trim_ascii) {
        Some(data) => data.is_empty() || data == b"[DONE]" || has_no_choice(data),
        None => line.trim_ascii().is_empty() || line.starts_with(b":"),
    }
}

fn has_no_choice(document: &[u8]) -> bool {
    let fields: Map<String, Value> = serde_json::from_slice(document).unwrap_or_default();
    let is_empty = |it: &Value| it.is_null() || it.as_array().is_some_and(Vec::is_empty);
    (fields.contains_key("choices") || fields.contains_key("candidates"))
        && (fields.iter()).all(|(name, value)| ENVELOPE.contains(&name.as_str()) || is_empty(value))
}

#[cfg(test)]
mod tests {
    use super::Opening;

    #[test]
    fn only_an_answer_without_output_and_usage_is_void() {
        #[rustfmt::skip]
        let rows = [
            (" \n", true),
            ("\n<html>Maintenance</html>", true),
            (r#"{"id":"x","choices":[]}"#, true),
            (r#"{"choices":null,"usage":null}"#, true),
            (": wait\r\n\r\ndata: [DONE]\r\n\r\n", true),
            ("data: {\"choices\":[]}\n\ndata: [DONE]\n\n", true),
            ("data: {\"choices\":[]}\n\ndata: {\"choices\":[{\"text\":\"a\"}]}\n\n", false),
            (r#"{"choices":[],"usage":{"prompt_tokens":9}}"#, false),
            (r#"{"candidates":[],"promptFeedback":{"blockReason":"SAFETY"}}"#, false),
            (r#"{"id":"r","status":"queued","output":[]}"#, false),
            ("ID3\u{4}\0", false),
        ];
        for (body, expected) in rows {
            let mut opening = Opening::default();
            for chunk in body.as_bytes().chunks(3) {
                opening.feed(chunk);
            }
            assert_eq!(opening.is_void(), expected, "{body}");
        }
    }
}
