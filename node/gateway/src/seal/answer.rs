//! Seals the ids in an answer while it passes. A seal goes before the quote that ends its id, so no byte is held back.
//! A link is dropped as it passes, and written anew at its end.

use super::Sealer;
use crate::description::SealedIds;
use crate::limits::{SEALED_ID_BYTES_MAX, SEALED_PLACE_BYTES_MAX};
use crate::upstream::Upstream;
use bytes::Bytes;
use memchr::memchr2;
use std::borrow::Cow;
use std::sync::Arc;

/// Follows JSON, which may be cut anywhere and be framed as server-sent events.
pub(crate) struct AnswerSealer {
    sealer: Sealer,
    upstream: Arc<Upstream>,
    ids: Vec<Arc<SealedIds>>,
    state: State,
    /// The keys that lead to the present value, each followed by a dot.
    place: Vec<u8>,
    /// The open containers that may have an id, each with the length of its own place and whether it is an object.
    open: Vec<(usize, bool)>,
    /// The depth within a container that has none.
    skipped: usize,
    expects_key: bool,
    id: Vec<u8>,
    /// The last id and its seal, since each event of a stream names its item.
    last: (Vec<u8>, String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Between,
    /// Outside any document, and before the data of an event. The flag is true at the start of a line.
    Framing(bool),
    Comment,
    /// The flag is true after a backslash.
    Text(Role, bool),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Key,
    Id,
    Link,
    Other,
}

impl AnswerSealer {
    pub(crate) fn new(
        sealer: Sealer,
        upstream: Arc<Upstream>,
        ids: Vec<Arc<SealedIds>>,
    ) -> AnswerSealer {
        AnswerSealer {
            sealer,
            upstream,
            ids,
            state: State::Framing(true),
            place: Vec::new(),
            open: Vec::new(),
            skipped: 0,
            expects_key: false,
            id: Vec::new(),
            last: (Vec::new(), String::new()),
        }
    }

    /// The next chunk with its seals. One that ends no id is not copied.
    pub(crate) fn pass(&mut self, chunk: Bytes) -> Bytes {
        let (mut sealed, mut copied, mut at) = (Vec::new(), 0, 0);
        while let Some(rest @ [byte, ..]) = chunk.get(at..) {
            let State::Text(role, is_escaped) = self.state else {
                self.step(*byte);
                at += 1;
                continue;
            };
            let length = if is_escaped {
                1
            } else {
                memchr2(b'"', b'\\', rest).unwrap_or(rest.len())
            };
            self.collect(role, rest.get(..length).unwrap_or_default(), is_escaped);
            if role == Role::Link {
                sealed.extend_from_slice(chunk.get(copied..at).unwrap_or_default());
                copied = at + length + usize::from(!is_escaped && rest.get(length) == Some(&b'\\'));
            }
            at += length;
            match rest.get(length).filter(|_| !is_escaped) {
                None => self.state = State::Text(role, false),
                Some(b'\\') => (self.state, at) = (State::Text(role, true), at + 1),
                Some(_) => {
                    if let Some(seal) = self.end_text(role) {
                        sealed.reserve(rest.len() + at - copied + seal.len());
                        sealed.extend_from_slice(chunk.get(copied..at).unwrap_or_default());
                        sealed.extend_from_slice(seal.as_bytes());
                        copied = at;
                    }
                    at += 1;
                }
            }
        }
        if sealed.is_empty() && copied == 0 {
            return chunk;
        }
        sealed.extend_from_slice(chunk.get(copied..).unwrap_or_default());
        sealed.into()
    }

    /// Takes a byte outside of strings.
    fn step(&mut self, byte: u8) {
        match (self.state, byte) {
            (State::Framing(_) | State::Comment, b'\n' | b'\r') => {
                self.state = State::Framing(true)
            }
            (State::Framing(true), b':') | (State::Comment, _) => self.state = State::Comment,
            (_, b'{' | b'[') => self.enter(byte == b'{'),
            (State::Framing(_), _) => self.state = State::Framing(false),
            (_, b'}' | b']') => self.leave(),
            (_, b',') if self.skipped == 0 => {
                self.expects_key = self.open.last().is_some_and(|it| it.1)
            }
            (_, b'"') => self.begin_text(),
            _ => {}
        }
    }

    fn places(&self) -> impl Iterator<Item = &[u8]> {
        self.ids
            .iter()
            .flat_map(|it| it.places.iter().chain(it.links.keys()))
            .map(String::as_bytes)
    }

    /// The path for the link at the present place, if that has one.
    fn link(&self) -> Option<&str> {
        let place = str::from_utf8(self.place.strip_suffix(b".")?).ok()?;
        let mut paths = self.ids.iter().filter_map(|it| it.links.get(place));
        paths.next().map(String::as_str)
    }

    fn is_at_id(&self) -> bool {
        let place = self.place.strip_suffix(b".").unwrap_or_default();
        self.places().any(|it| it == place)
    }

    fn enter(&mut self, is_object: bool) {
        self.state = State::Between;
        let may_have_ids = self.skipped == 0
            && self.open.len() < SEALED_PLACE_BYTES_MAX
            && (self.places().any(|it| it.starts_with(&self.place))
                || (!is_object && self.is_at_id()));
        if may_have_ids {
            self.open.push((self.place.len(), is_object));
            self.expects_key = is_object;
        } else {
            self.skipped += 1;
        }
    }

    fn leave(&mut self) {
        if self.skipped > 0 {
            self.skipped -= 1;
        } else if let Some((length, _)) = self.open.pop() {
            self.place.truncate(length);
            self.expects_key = false;
        }
        if self.open.is_empty() && self.skipped == 0 {
            self.state = State::Framing(false);
        }
    }

    fn begin_text(&mut self) {
        let role = if self.skipped > 0 {
            Role::Other
        } else if self.expects_key {
            self.place.truncate(self.open.last().map_or(0, |it| it.0));
            Role::Key
        } else if self.link().is_some() {
            Role::Link
        } else if self.is_at_id() {
            self.id.clear();
            Role::Id
        } else {
            Role::Other
        };
        self.state = State::Text(role, false);
    }

    /// Takes a piece of a string, or the one byte after a backslash.
    fn collect(&mut self, role: Role, piece: &[u8], is_escaped: bool) {
        let (text, bytes_max) = match role {
            Role::Key => (&mut self.place, SEALED_PLACE_BYTES_MAX),
            Role::Id => (&mut self.id, SEALED_ID_BYTES_MAX),
            Role::Link | Role::Other => return,
        };
        let is_plain = match role {
            Role::Key => !is_escaped && !piece.contains(&b'.'),
            Role::Id | Role::Link | Role::Other => !is_escaped || piece == b"/",
        };
        if is_plain && text.len() + piece.len() <= bytes_max {
            text.extend_from_slice(piece);
        } else if text.last() != Some(&u8::MAX) {
            // No place has this byte, and it is no UTF-8.
            text.push(u8::MAX);
        }
    }

    /// Ends a string, and returns what goes before its quote: the seal of an id, or the path of a link.
    fn end_text(&mut self, role: Role) -> Option<Cow<'_, str>> {
        self.state = State::Between;
        if role == Role::Link {
            let id = [str::from_utf8(&self.last.0).ok()?, &self.last.1].concat();
            return Some(self.link()?.replace("{id}", &id).into());
        }
        if role == Role::Key {
            self.place.push(b'.');
            self.expects_key = false;
        }
        if role != Role::Id || self.id.is_empty() {
            return None;
        }
        if self.last.0 != self.id {
            let seal = self
                .sealer
                .seal(&self.upstream, str::from_utf8(&self.id).ok()?);
            self.last = (self.id.clone(), seal);
        }
        Some(Cow::from(&self.last.1))
    }
}
