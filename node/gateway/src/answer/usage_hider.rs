//! Drops the event that `include_usage` adds to a stream. A caller that has not asked for it may take the first choice of
//! every event, and this one has none.

use crate::limits::USAGE_EVENT_BYTES_MAX;
use bytes::Bytes;
use memchr::{memchr2, memmem};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::LazyLock;

/// The end of a name that every usage has. Other events have `"usage":null`, and generated text has its quotes escaped.
static COUNT: LazyLock<memmem::Finder<'static>> =
    LazyLock::new(|| memmem::Finder::new("_tokens\""));

/// Passes server-sent events on, less those that have only a usage. It holds back nothing but the start of an unfinished event.
#[derive(Debug, Default)]
pub(crate) struct UsageHider {
    held: Vec<u8>,
    /// True while an event passes that is too long to be the usage.
    is_long: bool,
    /// True if the present line has text, so that its end is not that of the event.
    is_in_line: bool,
    /// If the last byte was a carriage return, where it went. A line feed after it belongs to it.
    after_return: Option<Fate>,
}

#[derive(Clone, Copy, Debug)]
enum Fate {
    Held,
    Passed,
    Dropped,
}

impl UsageHider {
    pub(crate) fn new() -> UsageHider {
        UsageHider::default()
    }

    /// Takes the next chunk, which may be cut anywhere, and returns what the caller gets now. That may be nothing.
    pub(crate) fn pass(&mut self, chunk: Bytes) -> Bytes {
        let is_between = self.held.is_empty() && !self.is_long && self.after_return.is_none();
        let is_whole = chunk.ends_with(b"\n\n") || chunk.ends_with(b"\n\r\n");
        if is_between && is_whole && COUNT.find(&chunk).is_none() {
            return chunk;
        }
        let (mut passed, mut rest) = (Vec::new(), &chunk[..]);
        while let Some((first, after)) = rest.split_first() {
            rest = match self.after_return.take().filter(|_| *first == b'\n') {
                Some(fate) => {
                    match fate {
                        Fate::Held => self.held.push(b'\n'),
                        Fate::Passed => passed.push(b'\n'),
                        Fate::Dropped => {}
                    }
                    after
                }
                None => self.take_line(rest, &mut passed),
            };
        }
        passed.into()
    }

    /// What is left for the caller when the stream has ended.
    pub(crate) fn end(&mut self) -> Bytes {
        let held = std::mem::take(self).held;
        if is_usage(&held) {
            Bytes::new()
        } else {
            held.into()
        }
    }

    /// Takes the bytes up to the first line's end, or all, and returns the others.
    fn take_line<'a>(&mut self, bytes: &'a [u8], passed: &mut Vec<u8>) -> &'a [u8] {
        let end = memchr2(b'\n', b'\r', bytes);
        let (line, rest) = bytes.split_at(end.map_or(bytes.len(), |it| it + 1));
        self.is_long |= self.held.len() + line.len() > USAGE_EVENT_BYTES_MAX;
        let mut fate = if self.is_long {
            passed.append(&mut self.held);
            passed.extend_from_slice(line);
            Fate::Passed
        } else {
            self.held.extend_from_slice(line);
            Fate::Held
        };
        if end == Some(0) && !self.is_in_line {
            self.is_long = false;
            fate = if is_usage(&self.held) {
                self.held.clear();
                Fate::Dropped
            } else {
                passed.append(&mut self.held);
                Fate::Passed
            };
        }
        self.is_in_line = end.is_none();
        self.after_return = line.ends_with(b"\r").then_some(fate);
        rest
    }
}

/// True for an event that has a usage, and neither a choice nor an error.
pub(crate) fn is_usage(event: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Data {
        choices: Option<Vec<IgnoredAny>>,
        usage: Option<IgnoredAny>,
        error: Option<IgnoredAny>,
    }
    if COUNT.find(event).is_none() {
        return false;
    }
    let lines = event.split(|it| matches!(it, b'\n' | b'\r'));
    let data = Vec::from_iter(lines.filter_map(|it| it.strip_prefix(b"data:"))).join(&b'\n');
    serde_json::from_slice::<Data>(&data).is_ok_and(|it| {
        it.usage.is_some() && it.error.is_none() && it.choices.is_none_or(|all| all.is_empty())
    })
}
