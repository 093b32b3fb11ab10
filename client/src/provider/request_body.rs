//! The few facts of a request's JSON or form that its cost depends on, found in one pass that jumps over strings.

use crate::limits::ATTACHMENT_BYTES_MIN;
use memchr::{memchr, memmem};
use weir_admission::limits::NAME_BYTES_MAX;

/// The facts in a request's body that bear on its cost.
#[derive(Debug, Default)]
pub(super) struct RequestBody {
    pub(super) model: Option<String>,
    /// True if the body has a field in which models take their input.
    pub(super) has_prompt: bool,
    /// The most tokens of one answer.
    pub(super) output_max: Option<u64>,
    /// How many answers the request asks for.
    pub(super) answers: Option<u64>,
    /// The body's size without attachments and numbers of tokens.
    pub(super) text_bytes: u64,
    /// Images, sounds and files in base64.
    pub(super) attachments: u64,
    /// The number of tokens that the body gives by their numbers, which are not among its text.
    pub(super) token_ids: u64,
    /// True if the request asks the provider to cache its prompt.
    pub(super) is_cached: bool,
    /// The bytes of the messages' text after the last marker for caching, which no cache has.
    pub(super) uncached_bytes: u64,
    pub(super) is_stream: bool,
    /// True if the request asks the provider to answer later.
    pub(super) is_background: bool,
    /// True if the request asks for the usage at the end of a stream.
    pub(super) includes_usage: bool,
}

impl RequestBody {
    /// Reads a request's body; `None` unless it is a JSON object. Malformed JSON is read as far as it goes.
    pub(super) fn read(body: &[u8]) -> Option<RequestBody> {
        let mut rest = body.trim_ascii_start().strip_prefix(b"{")?;
        let mut found = RequestBody {
            text_bytes: body.len() as u64,
            ..RequestBody::default()
        };
        let (mut depth, mut top_key, mut key) = (1_usize, &b""[..], &b""[..]);
        // Where in the text the messages that no marker covers begin, while they are being read.
        let (mut uncached_from, mut caches_all) = (None, false);
        // A marker covers the whole block that it is in, also the fields that follow it.
        let mut marked_depth = None;
        while let Some((byte, after)) = rest.split_first().filter(|_| depth > 0) {
            rest = after;
            match byte {
                b'0'..=b'9'
                    if depth > 1 && key == top_key && matches!(key, b"input" | b"prompt") =>
                {
                    let is_of_id =
                        |it: &&u8| it.is_ascii_digit() || it.is_ascii_whitespace() || **it == b',';
                    let (ids, after) = rest.split_at(rest.iter().take_while(is_of_id).count());
                    found.token_ids += 1 + ids.iter().filter(|it| **it == b',').count() as u64;
                    found.text_bytes -= 1 + ids.len() as u64;
                    rest = after;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => {
                    if marked_depth.take_if(|it| *it == depth).is_some() {
                        uncached_from = Some(found.text_before(rest));
                    }
                    depth -= 1;
                    if let Some(from) = uncached_from.take_if(|_| depth == 1) {
                        found.uncached_bytes = found.text_before(rest).saturating_sub(from);
                    }
                }
                b'"' => {
                    let text;
                    (text, rest) = split_string(rest);
                    let Some(value) = rest.trim_ascii_start().strip_prefix(b":") else {
                        found.note_text(depth, key, text);
                        continue;
                    };
                    (key, rest) = (text, value.trim_ascii_start());
                    let is_marker =
                        matches!(key, b"cache_control" | b"cachePoint") && rest.starts_with(b"{");
                    found.is_cached |= is_marker;
                    if is_marker && uncached_from.is_some() {
                        marked_depth.get_or_insert(depth);
                    }
                    if depth == 1 {
                        caches_all |= is_marker;
                        uncached_from = (key == b"messages").then(|| found.text_before(rest));
                        top_key = key;
                        found.note_field(key, rest);
                    } else if depth == 2 {
                        found.note_setting(top_key, key, rest);
                    }
                }
                _ => {}
            }
        }
        if caches_all {
            found.uncached_bytes = 0;
        }
        Some(found)
    }

    /// Reads a multipart form, or its start; `None` for any other body. Its files are attachments.
    pub(super) fn read_form(body: &[u8]) -> Option<RequestBody> {
        let body = body.trim_ascii_start();
        let first_line = body.get(..memchr(b'\r', body)?)?;
        let boundary = first_line.starts_with(b"--").then_some(first_line)?;
        let mut found = RequestBody {
            has_prompt: true,
            ..RequestBody::default()
        };
        let mut start = 0;
        // A value counts only if a boundary follows it, since it may be cut otherwise.
        for end in memmem::find_iter(body, boundary) {
            found.note_part(body.get(start..end)?);
            start = end + boundary.len();
        }
        // So that the call has a cost, also if its files have not come yet.
        (found.text_bytes, found.attachments) = (found.text_bytes.max(1), found.attachments.max(1));
        Some(found)
    }

    fn note_part(&mut self, part: &[u8]) {
        let Some(at) = memmem::find(part, b"\r\n\r\n") else {
            return;
        };
        let (headers, value) = part.split_at(at);
        let parameters = headers.split(|it| b";\r".contains(it));
        let parameter = |name: &[u8]| {
            let value = (parameters.clone()).find_map(|it| it.trim_ascii().strip_prefix(name))?;
            let quoted = || value.strip_prefix(b"\"")?.strip_suffix(b"\"");
            Some(quoted().unwrap_or(value))
        };
        match (parameter(b"name="), value.trim_ascii()) {
            (Some(b"model" | b"model_id"), value) => {
                let start = value.get(..NAME_BYTES_MAX).unwrap_or(value);
                self.model = Some(String::from_utf8_lossy(start).into_owned());
            }
            _ if parameter(b"filename").is_some() => self.attachments += 1,
            (Some(b"n"), value) => self.answers = count(value),
            (Some(b"prompt"), value) => self.text_bytes += value.len() as u64,
            _ => {}
        }
    }

    /// The bytes of text that have been read when `rest` is left.
    fn text_before(&self, rest: &[u8]) -> u64 {
        self.text_bytes.saturating_sub(rest.len() as u64)
    }

    fn note_field(&mut self, key: &[u8], value: &[u8]) {
        match key {
            b"messages" | b"input" | b"prompt" | b"contents" | b"inputs" | b"texts"
            | b"documents" | b"document" | b"message" => self.has_prompt = true,
            // The prompt is stored at OpenAI, or consists of images for Cohere's embeddings.
            b"previous_response_id" | b"conversation" | b"input_type" => self.has_prompt = true,
            b"max_tokens" | b"max_completion_tokens" | b"max_output_tokens" => {
                self.output_max = self.output_max.max(count(value));
            }
            b"stream" => self.is_stream = value.starts_with(b"true"),
            b"background" => self.is_background = value.starts_with(b"true"),
            b"n" => self.answers = count(value),
            _ => {}
        }
    }

    fn note_setting(&mut self, parent: &[u8], key: &[u8], value: &[u8]) {
        let is_of_gemini = matches!(parent, b"generationConfig" | b"generation_config");
        let is_maximum = match key {
            b"maxOutputTokens" | b"max_output_tokens" => is_of_gemini,
            _ => key == b"maxTokens" && parent == b"inferenceConfig",
        };
        if is_maximum {
            self.output_max = self.output_max.max(count(value));
        } else if is_of_gemini && matches!(key, b"candidateCount" | b"candidate_count") {
            self.answers = count(value);
        } else if parent == b"stream_options" && key == b"include_usage" {
            self.includes_usage = value.starts_with(b"true");
        }
    }

    fn note_text(&mut self, depth: usize, key: &[u8], text: &[u8]) {
        if depth == 1 && key == b"model" {
            self.model = Some(super::lexer::unescaped(text));
        } else if is_attachment(key, text) {
            self.text_bytes -= text.len() as u64;
            self.attachments += 1;
        }
    }
}

/// The string that `rest` is in, and what follows its closing quote.
fn split_string(rest: &[u8]) -> (&[u8], &[u8]) {
    let mut from = 0;
    while let Some(found) = rest.get(from..).and_then(|it| memchr(b'"', it)) {
        let (text, after) = rest.split_at(from + found);
        if text.iter().rev().take_while(|it| **it == b'\\').count() % 2 == 0 {
            return (text, after.get(1..).unwrap_or_default());
        }
        from += found + 1;
    }
    (rest, &[])
}

/// The positive number with which `value` begins. Some servers take -1 for "no limit".
fn count(value: &[u8]) -> Option<u64> {
    let is_of_number = |it: &&u8| it.is_ascii_digit() || b".eE+".contains(it);
    let digits = value.get(..value.iter().take_while(is_of_number).count())?;
    let number: f64 = str::from_utf8(digits).ok()?.parse().ok()?;
    (number >= 1.0).then_some(number as u64)
}

fn is_attachment(key: &[u8], text: &[u8]) -> bool {
    let Some(start) = text.get(..ATTACHMENT_BYTES_MIN) else {
        return false;
    };
    if start.starts_with(b"data:") && memmem::find(start, b";base64,").is_some() {
        return true;
    }
    // A prompt is text even if it looks like base64, as a gene does.
    let is_prompt = matches!(
        key,
        b"content" | b"text" | b"prompt" | b"input" | b"inputs" | b"system" | b"instructions"
    );
    let is_base64 = |it: &u8| it.is_ascii_alphanumeric() || b"+/=-_\\".contains(it);
    !is_prompt && start.iter().all(is_base64)
}
