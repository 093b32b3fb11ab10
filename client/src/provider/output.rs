//! Counts the bytes that a model has generated, in the events of a stream.
//!
//! Formats differ in where they put text, reasoning and arguments, but use few names for those places. Some events repeat what
//! earlier ones have brought, and say so in a field that may come last. So an event's bytes count only once it has ended.

/// What a field's name says about output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OutputPlace {
    #[default]
    Elsewhere,
    /// A string here is generated, and a container leads to further places.
    Generated,
    /// A container here leads to further places.
    Leads,
    /// All that is here is generated, as are Gemini's arguments of a function.
    Whole,
}

impl OutputPlace {
    /// The place of a field of an event itself.
    pub(super) fn at_top(key: &[u8]) -> OutputPlace {
        match key {
            b"delta" | b"text" | b"completion" | b"generation" | b"outputText" => {
                OutputPlace::Generated
            }
            b"choices" | b"candidates" | b"outputs" | b"generations" | b"message" | b"token"
            | b"contentBlockDelta" => OutputPlace::Leads,
            // Ollama has its text here, and others the whole answer as an object.
            b"response" | b"thinking" => OutputPlace::Generated,
            _ => OutputPlace::Elsewhere,
        }
    }

    /// The place of a field in a container that leads to output, whose own name was `delta` or not.
    pub(super) fn within(key: &[u8], is_in_delta: bool) -> OutputPlace {
        match key {
            b"content" | b"text" | b"reasoning" | b"reasoning_content" | b"thinking"
            | b"refusal" | b"arguments" | b"partial_json" | b"input" | b"transcript"
            | b"tool_plan" | b"code" => OutputPlace::Generated,
            b"delta" | b"parts" | b"tool_calls" | b"function" | b"function_call"
            | b"functionCall" | b"executableCode" | b"toolUse" | b"reasoningContent" | b"audio" => {
                OutputPlace::Leads
            }
            // Cohere wraps each piece so. Beside a `delta`, Perplexity repeats the whole message.
            b"message" if is_in_delta => OutputPlace::Leads,
            b"args" => OutputPlace::Whole,
            _ => OutputPlace::Elsewhere,
        }
    }
}

/// True for the type of an event that brings no new text: it repeats earlier ones, or has sound or an image in base64.
pub(super) fn brings_no_text(kind: &[u8]) -> bool {
    kind.ends_with(b".done") || kind.ends_with(b"audio.delta")
}

/// How far the count is within an escape.
#[derive(Clone, Copy, Debug, Default)]
enum Escape {
    #[default]
    Outside,
    Begun,
    /// The digits of `\u` that have come, and their value.
    Digits(u8, u32),
}

/// The bytes of output in UTF-8, without JSON's escapes.
#[derive(Clone, Debug, Default)]
pub(super) struct Output {
    of_ended_events: u64,
    of_event: u64,
    escape: Escape,
}

impl Output {
    pub(super) fn bytes(&self) -> u64 {
        self.of_ended_events
    }

    /// Counts a piece of a string.
    pub(super) fn add(&mut self, piece: &[u8]) {
        if matches!(self.escape, Escape::Outside) && memchr::memchr(b'\\', piece).is_none() {
            self.of_event += piece.len() as u64;
            return;
        }
        for byte in piece {
            let bytes;
            (self.escape, bytes) = match (self.escape, byte) {
                (Escape::Outside, b'\\') => (Escape::Begun, 0),
                (Escape::Begun, b'u') => (Escape::Digits(0, 0), 0),
                (Escape::Outside | Escape::Begun, _) => (Escape::Outside, 1),
                (Escape::Digits(count, value), _) => {
                    let value = value << 4 | char::from(*byte).to_digit(16).unwrap_or(0);
                    // Half of a pair of surrogates is no character, and stands for two of its four bytes.
                    let bytes = char::from_u32(value).map_or(2, char::len_utf8);
                    match count {
                        3 => (Escape::Outside, bytes as u64),
                        _ => (Escape::Digits(count + 1, value), 0),
                    }
                }
            };
            self.of_event += bytes;
        }
    }

    /// Ends an event, whose bytes count if they are new.
    pub(super) fn end_event(&mut self, is_new: bool) {
        let bytes = std::mem::take(&mut self.of_event);
        self.of_ended_events += if is_new { bytes } else { 0 };
        self.escape = Escape::Outside;
    }
}
