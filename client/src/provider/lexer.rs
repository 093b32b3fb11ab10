//! Cuts JSON into tokens as its bytes arrive, in constant memory. It checks no grammar: any bytes give some tokens.

use crate::limits::JSON_TEXT_BYTES_MAX;
use memchr::memchr2;

/// A piece of JSON. Strings are still escaped, and cut to [`JSON_TEXT_BYTES_MAX`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Token<'a> {
    Open(Container),
    Close,
    Key(&'a [u8]),
    Text(&'a [u8]),
    /// A number, `true`, `false` or `null`.
    Atom(&'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Container {
    Object,
    Array,
}

/// Takes tokens.
pub(super) trait Sink {
    /// Takes the next token. For [`Token::Open`], returning false skips the container with its `Close`. At most 64
    /// containers may be entered at a time.
    fn take(&mut self, token: Token<'_>) -> bool;

    /// Sees every byte of a string that is a value, still escaped and in pieces that may end anywhere, before its token.
    fn pass(&mut self, piece: &[u8]);
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Between,
    InString,
    AfterBackslash,
    InAtom,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lexer {
    state: State,
    /// A bit for each entered container, the innermost lowest: 1 for an object.
    objects: u64,
    /// Open containers that are being skipped.
    skipped: u64,
    expects_key: bool,
    /// The start of a token that began in an earlier chunk.
    begun: Vec<u8>,
}

impl Lexer {
    pub(super) fn feed(&mut self, mut bytes: &[u8], sink: &mut impl Sink) {
        while !bytes.is_empty() {
            bytes = match self.state {
                State::Between if self.skipped > 0 => self.skip(bytes),
                State::Between => self.between(bytes, sink),
                State::InString | State::AfterBackslash => self.string(bytes, sink),
                State::InAtom => self.atom(bytes, sink),
            };
        }
    }

    /// Forgets what is open.
    pub(super) fn reset(&mut self) {
        (self.state, self.expects_key) = (State::Between, false);
        (self.objects, self.skipped) = (0, 0);
        self.begun.clear();
    }

    fn skip<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [u8] {
        while let Some((byte, rest)) = bytes.split_first() {
            bytes = rest;
            match byte {
                b'"' => {
                    self.state = State::InString;
                    break;
                }
                b'{' | b'[' => self.skipped += 1,
                b'}' | b']' => {
                    self.skipped -= 1;
                    if self.skipped == 0 {
                        break;
                    }
                }
                _ => {}
            }
        }
        bytes
    }

    fn between<'a>(&mut self, bytes: &'a [u8], sink: &mut impl Sink) -> &'a [u8] {
        let Some((byte, rest)) = bytes.split_first() else {
            return bytes;
        };
        match byte {
            b'"' => self.state = State::InString,
            b'{' => self.open(Container::Object, sink),
            b'[' => self.open(Container::Array, sink),
            b'}' | b']' => {
                self.objects >>= 1;
                self.expects_key = false;
                sink.take(Token::Close);
            }
            b',' => self.expects_key = self.objects & 1 == 1,
            b':' => self.expects_key = false,
            b' ' | b'\t' | b'\r' | b'\n' => {}
            _ => {
                self.state = State::InAtom;
                return bytes;
            }
        }
        rest
    }

    fn open(&mut self, container: Container, sink: &mut impl Sink) {
        if sink.take(Token::Open(container)) {
            self.expects_key = container == Container::Object;
            self.objects = self.objects << 1 | u64::from(self.expects_key);
        } else {
            self.skipped = 1;
        }
    }

    fn string<'a>(&mut self, bytes: &'a [u8], sink: &mut impl Sink) -> &'a [u8] {
        let mut from = usize::from(self.state == State::AfterBackslash);
        while let Some(found) = bytes.get(from..).and_then(|it| memchr2(b'"', b'\\', it)) {
            let (text, rest) = bytes.split_at(from + found);
            if let Some(rest) = rest.strip_prefix(b"\"") {
                self.state = State::Between;
                match (self.skipped, self.expects_key) {
                    (0, true) => self.emit(text, |it| sink.take(Token::Key(it))),
                    (0, false) => {
                        sink.pass(text);
                        self.emit(text, |it| sink.take(Token::Text(it)));
                    }
                    _ => {}
                }
                return rest;
            }
            from += found + 2;
        }
        self.state = if from > bytes.len() {
            State::AfterBackslash
        } else {
            State::InString
        };
        if self.skipped == 0 {
            if !self.expects_key {
                sink.pass(bytes);
            }
            self.keep(bytes);
        }
        &[]
    }

    fn atom<'a>(&mut self, bytes: &'a [u8], sink: &mut impl Sink) -> &'a [u8] {
        let is_end = |it: &u8| b",}] \n\r\t\":{[".contains(it);
        let Some(end) = bytes.iter().position(is_end) else {
            self.keep(bytes);
            return &[];
        };
        let (atom, rest) = bytes.split_at(end);
        self.state = State::Between;
        self.emit(atom, |it| sink.take(Token::Atom(it)));
        rest
    }

    fn keep(&mut self, bytes: &[u8]) {
        let room = JSON_TEXT_BYTES_MAX - self.begun.len();
        self.begun.extend(bytes.get(..room).unwrap_or(bytes));
    }

    /// Passes on the token that ends with `end`, without a copy if it lies in one chunk.
    fn emit(&mut self, end: &[u8], take: impl FnOnce(&[u8]) -> bool) {
        if self.begun.is_empty() {
            take(end.get(..JSON_TEXT_BYTES_MAX).unwrap_or(end));
        } else {
            self.keep(end);
            take(&self.begun);
            self.begun.clear();
        }
    }
}

/// The text of a JSON string, which may have been cut inside an escape.
pub(super) fn unescaped(raw: &[u8]) -> String {
    let text = String::from_utf8_lossy(raw);
    if !text.contains('\\') {
        return text.into_owned();
    }
    // The longest escape is a pair of surrogates.
    let mut starts = (0..12).filter_map(|cut| text.get(..text.len().checked_sub(cut)?));
    let parsed = starts.find_map(|it| serde_json::from_str(&format!("\"{it}\"")).ok());
    parsed.unwrap_or_else(|| text.into_owned())
}
