//! Builds a small copy of a usage object or an error from its tokens, with only what may reach Weir.

use super::field::Field;
use super::lexer::{Container, Token, unescaped};
use super::redact::{self, Quotes};
use crate::limits::{
    ERROR_DEPTH_MAX, FIELD_NAME_BYTES_MAX, JSON_TEXT_BYTES_MAX, USAGE_DEPTH_MAX,
    USAGE_TEXT_BYTES_MAX, USAGE_TOTALS_BYTES,
};
use serde_json::{Map, Value};
use weir_proto::limits::{RESPONSE_ERROR_BYTES_MAX, RESPONSE_USAGE_BYTES_MAX};

/// The part of a response that an excerpt copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Numbers, flags and single words, in objects and lists.
    Usage,
    Error(Quotes),
}

#[derive(Clone, Debug)]
pub(super) struct Excerpt {
    pub(super) subject: Subject,
    /// The open containers, each with its name in its parent.
    open: Vec<(String, Value)>,
    /// The name of the next value. The items of an array have the array's.
    key: String,
    /// Bytes of JSON that may still be added.
    room: usize,
    /// True if something was left out for lack of room.
    pub(super) is_cut: bool,
    /// The levels of usage that are kept, with its own.
    usage_depth_max: usize,
}

impl Excerpt {
    /// Begins inside an object.
    pub(super) fn new(subject: Subject) -> Excerpt {
        Excerpt {
            subject,
            open: vec![(String::new(), Value::Object(Map::new()))],
            key: String::new(),
            is_cut: false,
            usage_depth_max: USAGE_DEPTH_MAX,
            room: match subject {
                Subject::Usage => RESPONSE_USAGE_BYTES_MAX,
                // The rest is for the object that is put around it.
                Subject::Error(_) => RESPONSE_ERROR_BYTES_MAX - 16,
            },
        }
    }

    /// Begins inside an object that will become a field of the usage.
    pub(super) fn within_usage() -> Excerpt {
        Excerpt {
            usage_depth_max: USAGE_DEPTH_MAX - 1,
            ..Excerpt::new(Subject::Usage)
        }
    }

    /// True if the next [`Token::Close`] ends the excerpt.
    pub(super) fn is_at_top(&self) -> bool {
        self.open.len() == 1
    }

    /// As [`Sink::take`](super::lexer::Sink::take), for all tokens but the last.
    pub(super) fn take(&mut self, token: Token<'_>) -> bool {
        match (token, self.subject) {
            (Token::Key(key), _) => {
                self.key = unescaped(key.get(..FIELD_NAME_BYTES_MAX).unwrap_or(key));
            }
            (Token::Open(container), _) => return self.enter(container),
            (Token::Close, _) => self.leave(),
            (Token::Text(raw), Subject::Error(quotes)) if redact::may_hold_text(&self.key) => {
                let is_cut = raw.len() >= JSON_TEXT_BYTES_MAX;
                self.add(redact::message(&unescaped(raw), quotes, is_cut).into());
            }
            (Token::Text(raw), Subject::Usage) => {
                let word = if Field::named(self.key.as_bytes()) == Field::Tier {
                    redact::cut_word(raw, USAGE_TEXT_BYTES_MAX)
                } else {
                    redact::word(raw, USAGE_TEXT_BYTES_MAX)
                };
                if let Some(word) = word {
                    self.add(word.into());
                }
            }
            (Token::Text(_), Subject::Error(_)) => {}
            (Token::Atom(raw), subject) => {
                // A list of numbers in an error may be a prompt's tokens.
                let is_named = matches!(self.open.last(), Some((_, Value::Object(_))));
                let is_allowed =
                    subject == Subject::Usage || (is_named && !redact::is_echo(&self.key));
                match serde_json::from_slice(raw) {
                    Ok(value @ (Value::Number(_) | Value::Bool(_))) if is_allowed => {
                        self.add(value);
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        }
        true
    }

    /// An upper bound of the bytes that a copy of usage takes as JSON, unless its names need escapes.
    pub(super) fn usage_bytes(&self) -> usize {
        RESPONSE_USAGE_BYTES_MAX.saturating_sub(self.room)
    }

    /// The fields that were copied so far, even if the JSON broke off.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        while self.open.len() > 1 {
            self.leave();
        }
        match self.open.pop() {
            Some((_, Value::Object(fields))) => fields,
            Some(_) | None => Map::new(),
        }
    }

    fn enter(&mut self, container: Container) -> bool {
        let is_wanted = match self.subject {
            Subject::Usage => self.open.len() < self.usage_depth_max,
            Subject::Error(_) => self.open.len() < ERROR_DEPTH_MAX && !redact::is_echo(&self.key),
        };
        if !is_wanted || !self.pay(2) {
            return false;
        }
        let empty = match container {
            Container::Object => Value::Object(Map::new()),
            Container::Array => Value::Array(Vec::new()),
        };
        self.open.push((self.key.clone(), empty));
        true
    }

    fn leave(&mut self) {
        let Some((key, value)) = self.open.pop() else {
            return;
        };
        self.key = key;
        let is_empty = value.as_object().is_some_and(Map::is_empty)
            || value.as_array().is_some_and(Vec::is_empty);
        if is_empty {
            self.room += self.price(2);
        } else {
            self.insert(value);
        }
    }

    fn add(&mut self, value: Value) {
        if self.pay(value.to_string().len()) {
            self.insert(value);
        }
    }

    /// The bytes that a value takes with its name, quotes, colon and comma.
    fn price(&self, value_bytes: usize) -> usize {
        value_bytes + self.key.len() + 4
    }

    fn pay(&mut self, value_bytes: usize) -> bool {
        let is_detail = self.subject == Subject::Usage && !self.is_at_top();
        let kept = if is_detail { USAGE_TOTALS_BYTES } else { 0 };
        let left = self.room.checked_sub(self.price(value_bytes));
        let left = left.filter(|it| *it >= kept);
        self.is_cut |= left.is_none();
        self.room = left.unwrap_or(self.room);
        left.is_some()
    }

    fn insert(&mut self, value: Value) {
        match self.open.last_mut() {
            Some((_, Value::Object(fields))) => {
                fields.insert(redact::without_keys(&self.key), value);
            }
            Some((_, Value::Array(items))) => items.push(value),
            Some(_) | None => {}
        }
    }
}
