//! Finds the JSON in a body: all of it, the data of its server-sent events, or that of AWS's binary frames.
//!
//! The first byte decides which, because servers and proxies often name the wrong content type.

use super::finder::{Finder, Progress};
use super::frames::Frames;
use super::lexer::Lexer;
use super::redact::{self, Quotes};
use crate::limits::JSON_TEXT_BYTES_MAX;
use memchr::memchr2;
use serde_json::Value;
use weir_proto::limits::RESPONSE_ERROR_BYTES_MAX;
use weir_proto::v1::ProviderResponse;

/// Enough of a line to tell `data:` and `event: error` from all others.
const LINE_START_BYTES: usize = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Format {
    #[default]
    Unknown,
    Json,
    Lines,
    Frames,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stream {
    format: Format,
    /// True if the status says that the body is an error.
    is_error: bool,
    lexer: Lexer,
    pub(super) finder: Finder,
    frames: Frames,
    line_start: Vec<u8>,
    is_in_data: bool,
    /// True if the last byte was a carriage return, so that a line feed now ends no further line.
    follows_return: bool,
    has_events: bool,
    /// The beginning of an error that is not JSON.
    plain: Vec<u8>,
}

impl Stream {
    pub(super) fn new(status: u16) -> Stream {
        let quotes = match status {
            429 => Quotes::Keep,
            _ => Quotes::Remove,
        };
        Stream {
            is_error: status >= 400,
            finder: Finder::new(status >= 400, quotes),
            ..Stream::default()
        }
    }

    pub(super) fn feed(&mut self, mut bytes: &[u8]) {
        if self.format == Format::Unknown {
            let is_padding =
                |it: &&u8| it.is_ascii_whitespace() || "\u{feff}".as_bytes().contains(it);
            (_, bytes) = bytes.split_at(bytes.iter().take_while(is_padding).count());
            self.format = match bytes.first() {
                None => Format::Unknown,
                Some(b'{' | b'[') => Format::Json,
                // The highest byte of a frame's length.
                Some(0 | 1) => Format::Frames,
                Some(_) => Format::Lines,
            };
        }
        match self.format {
            Format::Unknown => {}
            Format::Json => self.lexer.feed(bytes, &mut self.finder),
            Format::Lines => self.feed_lines(bytes),
            Format::Frames => self.frames.feed(bytes, &mut self.lexer, &mut self.finder),
        }
    }

    fn feed_lines(&mut self, mut bytes: &[u8]) {
        if self.is_error {
            let room = JSON_TEXT_BYTES_MAX - self.plain.len();
            self.plain.extend(bytes.iter().take(room));
        }
        while !bytes.is_empty() {
            if std::mem::take(&mut self.follows_return) {
                bytes = bytes.strip_prefix(b"\n").unwrap_or(bytes);
            }
            let end = memchr2(b'\n', b'\r', bytes).unwrap_or(bytes.len());
            let (part, rest) = bytes.split_at(end);
            self.continue_line(part);
            let Some((ending, rest)) = rest.split_first() else {
                return;
            };
            self.end_line();
            (self.follows_return, bytes) = (*ending == b'\r', rest);
        }
    }

    fn continue_line(&mut self, mut part: &[u8]) {
        while !self.is_in_data
            && self.line_start.len() < LINE_START_BYTES
            && let Some((byte, rest)) = part.split_first()
        {
            self.line_start.push(*byte);
            (self.is_in_data, part) = (self.line_start == b"data:", rest);
        }
        if self.is_in_data {
            self.has_events = true;
            self.lexer.feed(part, &mut self.finder);
        }
    }

    fn end_line(&mut self) {
        match self.line_start.as_slice() {
            b"" => {
                self.lexer.reset();
                self.finder.break_off();
                self.finder.expects_error = self.is_error;
            }
            b"data:" => self.lexer.feed(b"\n", &mut self.finder),
            b"event: error" | b"event:error" => self.finder.expects_error = true,
            _ => {}
        }
        self.line_start.clear();
        self.is_in_data = false;
    }

    /// False if the body so far shows that more must follow. `needs_last_event` says that its kind of stream has one.
    pub(super) fn may_end_here(&self, needs_last_event: bool) -> bool {
        if !self.has_events && !self.frames.has_events {
            return self.format != Format::Json || !self.finder.is_within_json();
        }
        match self.finder.progress {
            Progress::Counted | Progress::Finished => true,
            Progress::Begun => self.finder.error.is_some(),
            Progress::Unknown => self.finder.error.is_some() || !needs_last_event,
        }
    }

    /// What the body says. `has_ended`: it was read to its end.
    pub(super) fn finish(mut self, has_ended: bool) -> ProviderResponse {
        self.finder.break_off();
        let (finder, has_events) = (self.finder, self.has_events || self.frames.has_events);
        let is_complete = match (has_events, finder.progress) {
            // SDKs close a stream at its last event.
            (_, Progress::Counted | Progress::Finished) => true,
            (true, Progress::Begun) => false,
            (true, Progress::Unknown) => has_ended && (self.is_error || finder.error.is_none()),
            (false, _) => has_ended,
        };
        let is_stream = has_events || finder.is_array || finder.documents > 1;
        // A whole stream without output more likely has it in a place that is not known here.
        let is_empty = has_events && (!is_complete || finder.error.is_some());
        let output_bytes = Some(finder.output.bytes())
            .filter(|bytes| is_stream && !self.is_error && (*bytes > 0 || is_empty));
        let mut error = match finder.error {
            Some(error) => Value::Object(error).to_string(),
            None if has_events => String::new(),
            None => {
                let is_cut = !has_ended || self.plain.len() == JSON_TEXT_BYTES_MAX;
                let text = String::from_utf8_lossy(&self.plain);
                redact::message(text.trim_end(), finder.quotes, is_cut)
            }
        };
        error.truncate(error.floor_char_boundary(RESPONSE_ERROR_BYTES_MAX));
        let goes_on = finder.is_detached && !(has_events && is_complete);
        // The usage of one choice lacks the output of the others.
        let lacks_choices = finder.usage.is_of_choices && finder.choices.are_several();
        let (usage, is_cut) = finder.usage.finish();
        let partial = !is_complete || is_cut || lacks_choices;
        ProviderResponse {
            usage,
            background: error.is_empty() && (finder.is_batch || goes_on),
            error,
            partial,
            model: finder.model,
            service_tier: finder.service_tier,
            output_bytes,
            ..ProviderResponse::default()
        }
    }
}
