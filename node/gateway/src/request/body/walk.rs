//! One pass over a JSON body, in which serde_json judges the syntax and bounds the depth.
//!
//! serde_json would copy a string with escapes to show it to a visitor. So the walk keeps its own place in the text, looks there
//! whether a container comes next, and takes every other value as a slice.

use super::rules::{Object, Reader, Value};
use super::schema::{Field, Shape, folded, is_other_spelling};
use super::{Context, Facts};
use crate::config::Api;
use crate::limits::{JSON_KEY_BYTES_MAX, JSON_KEYS_MAX};
use crate::refusal::{Refusal, quoted};
use crate::request::endpoint::Work;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;

/// Adds what a JSON object says to the facts.
pub(super) fn read(context: Context<'_>, facts: Facts, body: &[u8]) -> Result<Facts, Refusal> {
    let invalid = |why: &dyn fmt::Display| {
        Refusal::malformed(format!("the body is not a valid JSON object: {why}"))
    };
    let text = str::from_utf8(body).map_err(|error| invalid(&error))?;
    if text.starts_with('\u{feff}') {
        return Err(invalid(
            &"it begins with a byte order mark. Save it as UTF-8 without one",
        ));
    }
    if !text.trim_ascii_start().starts_with('{') {
        return Err(invalid(&"it does not begin with {"));
    }
    let has_two_spellings = match context.endpoint.work {
        Work::GenerateContent | Work::Invoke => true,
        Work::Reads | Work::Other => context.route.api == Api::Gemini,
        Work::Chat | Work::Completions | Work::Responses | Work::Messages | Work::Converse => false,
    };
    let mut walk = Walk {
        text,
        at: 0,
        has_two_spellings,
        reader: Reader::new(context, facts),
        refusal: None,
    };
    let mut parser = serde_json::Deserializer::from_str(text);
    let next = Next {
        walk: &mut walk,
        shape: Shape::Top,
    };
    match next.deserialize(&mut parser).and_then(|_| parser.end()) {
        Ok(()) => Ok(walk.reader.facts),
        Err(error) => Err(walk.refusal.unwrap_or_else(|| invalid(&error))),
    }
}

struct Walk<'a, 'c> {
    text: &'a str,
    /// Where the last token ends.
    at: usize,
    /// True if the provider takes a name in `snake_case` as well as in `camelCase`.
    has_two_spellings: bool,
    reader: Reader<'c>,
    /// Why the walk has stopped, unless the syntax is wrong.
    refusal: Option<Refusal>,
}

/// The keys that an object has had.
#[derive(Default)]
struct Seen {
    /// A bit for each field of its shape.
    fields: u64,
    /// All keys of a strict object, folded.
    keys: BTreeSet<String>,
}

impl<'a> Walk<'a, '_> {
    /// Moves to the next token that is no separator, and returns its first byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.text.as_bytes().get(self.at) {
                Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | b':') => self.at += 1,
                other => return other.copied(),
            }
        }
    }

    /// Moves past a key or a scalar that the parser has just read.
    fn pass(&mut self, raw: &'a RawValue) -> &'a str {
        self.peek();
        self.at += raw.get().len();
        raw.get()
    }

    /// Moves past the end of the container that begins at `start`.
    fn close(&mut self, start: usize, texts: u64) -> Value<'a> {
        self.peek();
        self.at += 1;
        Value {
            raw: self.text.get(start..self.at).unwrap_or_default(),
            start,
            texts,
        }
    }

    fn stop<E: de::Error>(&mut self, refusal: Refusal) -> E {
        self.refusal = Some(refusal);
        E::custom("refused")
    }

    /// The field that a key in its quotes names, if every server would agree on that.
    fn field(&self, shape: Shape, raw: &str, seen: &mut Seen) -> Result<Option<Field>, Refusal> {
        if shape.fields().is_empty() {
            return Ok(None);
        }
        let key = raw.get(1..raw.len() - 1).unwrap_or_default();
        let wrong = |fault: &str| {
            Refusal::malformed(format!("the key {} in the body {fault}", quoted(key)))
        };
        let repeated = || wrong("is repeated, perhaps in another spelling. Send it once");
        if key.len() > JSON_KEY_BYTES_MAX {
            return Err(wrong(&format!("has more than {JSON_KEY_BYTES_MAX} bytes")));
        }
        if key.contains('\\') {
            let plain = serde_json::from_str::<String>(raw);
            let matters =
                shape.is_strict() || plain.ok().is_none_or(|it| shape.find(&it).is_some());
            return if matters {
                Err(wrong("has an escape. Write it without"))
            } else {
                Ok(None)
            };
        }
        if shape.is_strict() && !self.reader.is_in_batch() {
            if seen.keys.len() == JSON_KEYS_MAX {
                return Err(wrong(&format!(
                    "follows {JSON_KEYS_MAX} others, which is the most in that object"
                )));
            }
            if !seen.keys.insert(folded(key).collect()) {
                return Err(repeated());
            }
        }
        let Some((number, field)) = shape.find(key) else {
            return Ok(None);
        };
        if key != field.0 && !(self.has_two_spellings && is_other_spelling(key, field.0)) {
            return Err(wrong(&format!("must be spelled {:?}", field.0)));
        }
        if seen.fields & (1 << number) != 0 {
            return Err(repeated());
        }
        seen.fields |= 1 << number;
        Ok(Some(field))
    }
}

/// The value that comes next.
struct Next<'w, 'a, 'c> {
    walk: &'w mut Walk<'a, 'c>,
    shape: Shape,
}

impl<'a> DeserializeSeed<'a> for Next<'_, 'a, '_> {
    type Value = Value<'a>;

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> Result<Value<'a>, D::Error> {
        match self.walk.peek() {
            Some(b'{') => parser.deserialize_map(self),
            Some(b'[') => parser.deserialize_seq(self),
            first => {
                let start = self.walk.at;
                let raw = self.walk.pass(<&RawValue>::deserialize(parser)?);
                if first == Some(b'"') {
                    let (facts, is_text) = (&mut self.walk.reader.facts, self.shape.is_text());
                    facts.text_bytes += if is_text { raw.len() as u64 } else { 0 };
                    facts.opening.note_string(raw, start, is_text);
                }
                Ok(Value {
                    raw,
                    start,
                    texts: 0,
                })
            }
        }
    }
}

impl<'a> Visitor<'a> for Next<'_, 'a, '_> {
    type Value = Value<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Value<'a>, A::Error> {
        let Next { walk, shape } = self;
        // A list in place of settings is refused when it ends.
        let shape = if shape.is_strict() {
            Shape::Opaque
        } else {
            shape
        };
        let (start, mut texts) = (walk.at, 0);
        walk.at += 1;
        while let Some(item) = items.next_element_seed(Next { walk, shape })? {
            texts += u64::from(item.raw.starts_with(['"', '[']));
            walk.reader.facts.opening.end_item(start);
        }
        Ok(walk.close(start, texts))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<Value<'a>, A::Error> {
        let Next { walk, shape } = self;
        let (start, mut seen) = (walk.at, Seen::default());
        let mut object: Object<'a> = walk.reader.open(shape);
        walk.at += 1;
        while let Some(key) = entries.next_key::<&RawValue>()? {
            let key = walk.pass(key);
            let field = walk
                .field(shape, key, &mut seen)
                .map_err(|it| walk.stop::<A::Error>(it))?;
            if shape == Shape::Top {
                walk.peek();
                walk.reader.facts.opening.enter(key, walk.at);
            }
            let inner = field.map_or(shape.of_others(), |(_, rule)| rule.shape());
            let value = entries.next_value_seed(Next { walk, shape: inner })?;
            if value.raw.starts_with('"') && value.raw.len() > 2 {
                let facts = &mut walk.reader.facts;
                facts.opening.note_entry(key, value.raw, value.start);
                facts.is_signed |= shape.has_signature_at(key);
            }
            if let Some(field) = field {
                walk.reader
                    .note(field, value, &mut object)
                    .map_err(|it| walk.stop::<A::Error>(it))?;
            }
        }
        walk.reader
            .close(shape, object)
            .map_err(|it| walk.stop::<A::Error>(it))?;
        Ok(walk.close(start, 0))
    }
}
