//! Finds the JSON in AWS's binary event stream, in which Bedrock answers.
//!
//! A frame has a prelude with its length and that of its headers, the headers, a payload and a checksum. The payload is an event
//! as JSON, or in a frame of the type `chunk` an envelope whose field `bytes` has the model's own event in base64.

use super::finder::{Finder, Progress};
use super::lexer::{Container, Lexer, Sink, Token};
use crate::limits::FRAME_HEADERS_BYTES_MAX;

const PRELUDE_BYTES: usize = 12;
const CHECKSUM_BYTES: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Prelude,
    Headers,
    Payload,
    Checksum,
    /// The body is no event stream, such as a video.
    Lost,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Frames {
    part: Part,
    /// The bytes of the part that have come.
    passed: usize,
    header_bytes: usize,
    payload_bytes: usize,
    /// The prelude or the headers, as far as they have come.
    head: Vec<u8>,
    /// True once the headers of a frame have named its type.
    pub(super) has_events: bool,
    /// The reader of the payload's envelope, if it has one.
    envelope: Option<(Lexer, Base64)>,
    /// The name of the exception that the frame carries.
    exception: Option<Vec<u8>>,
}

impl Frames {
    pub(super) fn feed(&mut self, mut bytes: &[u8], lexer: &mut Lexer, finder: &mut Finder) {
        loop {
            let length = match self.part {
                Part::Prelude => PRELUDE_BYTES,
                Part::Headers => self.header_bytes,
                Part::Payload => self.payload_bytes,
                Part::Checksum => CHECKSUM_BYTES,
                Part::Lost => return,
            };
            let piece;
            (piece, bytes) = bytes.split_at(bytes.len().min(length - self.passed));
            self.passed += piece.len();
            match (self.part, &mut self.envelope) {
                (Part::Prelude | Part::Headers, _) => self.head.extend(piece),
                (Part::Payload, Some((outer, base64))) => {
                    let (lexer, finder) = (&mut *lexer, &mut *finder);
                    let mut envelope = Envelope {
                        base64,
                        lexer,
                        finder,
                    };
                    outer.feed(piece, &mut envelope);
                }
                (Part::Payload, None) => lexer.feed(piece, finder),
                (Part::Checksum | Part::Lost, _) => {}
            }
            if self.passed < length {
                return;
            }
            self.part = self.end_part(lexer, finder);
            self.passed = 0;
            self.head.clear();
        }
    }

    /// Returns the next part.
    fn end_part(&mut self, lexer: &mut Lexer, finder: &mut Finder) -> Part {
        match self.part {
            Part::Prelude => self.read_prelude().map_or(Part::Lost, |()| Part::Headers),
            Part::Headers => {
                self.read_headers(finder);
                Part::Payload
            }
            Part::Payload => {
                lexer.reset();
                finder.break_off();
                if let Some(name) = self.exception.take() {
                    finder.name_error(&name);
                }
                Part::Checksum
            }
            Part::Checksum => Part::Prelude,
            Part::Lost => Part::Lost,
        }
    }

    fn read_prelude(&mut self) -> Option<()> {
        let (total, rest) = self.head.split_first_chunk()?;
        let number = |bytes: &[u8; 4]| usize::try_from(u32::from_be_bytes(*bytes)).ok();
        self.header_bytes =
            number(rest.first_chunk()?).filter(|it| *it <= FRAME_HEADERS_BYTES_MAX)?;
        let around = PRELUDE_BYTES + self.header_bytes + CHECKSUM_BYTES;
        self.payload_bytes = number(total)?.checked_sub(around)?;
        Some(())
    }

    fn read_headers(&mut self, finder: &mut Finder) {
        let mut rest = self.head.as_slice();
        self.envelope = None;
        while let Some((name, value, after)) = split_header(rest) {
            rest = after;
            match (name, value) {
                (b":event-type", b"chunk") => self.envelope = Some(Default::default()),
                (b":event-type", b"messageStart") => finder.progress = Progress::Begun,
                (b":exception-type" | b":error-code", _) => self.exception = Some(value.to_vec()),
                _ => {}
            }
            self.has_events |= name == b":event-type" || self.exception.is_some();
        }
        finder.expects_error = self.exception.is_some();
    }
}

/// The name and the value of the first header, and what follows it.
fn split_header(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (name_bytes, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked((*name_bytes).into())?;
    let (kind, mut rest) = rest.split_first()?;
    // The kinds are two flags, four sizes of integers, bytes, text, a time and a UUID.
    let value_bytes = match kind {
        0 | 1 => 0,
        2..=5 => 1 << (kind - 2),
        6 | 7 => {
            let length;
            (length, rest) = rest.split_first_chunk()?;
            u16::from_be_bytes(*length).into()
        }
        8 => 8,
        9 => 16,
        _ => return None,
    };
    let (value, rest) = rest.split_at_checked(value_bytes)?;
    Some((name, value, rest))
}

/// The state of decoding an envelope's field `bytes`.
#[derive(Clone, Debug, Default)]
struct Base64 {
    is_in_field: bool,
    /// The bits that make no whole byte yet are the lowest `count` of these.
    bits: u16,
    count: u8,
}

impl Base64 {
    /// Passes over all that is no digit, such as padding and the backslash that JSON may put before a slash.
    fn decode(&mut self, digit: u8) -> Option<u8> {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        (self.bits, self.count) = (self.bits << 6 | u16::from(value), self.count + 6);
        self.count = self.count.checked_sub(8)?;
        let [byte, _] = (self.bits >> self.count).to_le_bytes();
        Some(byte)
    }
}

/// Passes the event in an envelope on to the stream's lexer.
struct Envelope<'a> {
    base64: &'a mut Base64,
    lexer: &'a mut Lexer,
    finder: &'a mut Finder,
}

impl Sink for Envelope<'_> {
    fn take(&mut self, token: Token<'_>) -> bool {
        self.base64.is_in_field = matches!(token, Token::Key(b"bytes"));
        matches!(token, Token::Open(Container::Object))
    }

    fn pass(&mut self, piece: &[u8]) {
        if !self.base64.is_in_field {
            return;
        }
        let mut decoded = [0; 256];
        for digits in piece.chunks(decoded.len()) {
            let bytes = digits.iter().filter_map(|it| self.base64.decode(*it));
            let filled = bytes.zip(&mut decoded).map(|(byte, slot)| *slot = byte);
            let length = filled.count();
            (self.lexer).feed(decoded.get(..length).unwrap_or_default(), self.finder);
        }
    }
}
