//! One pass over a JSON body, in which serde_json judges the syntax and bounds the depth.
//!
//! serde_json would copy a string with escapes to show it to a visitor. So the walk keeps its own place in the text, looks there
//! whether a container comes next, and takes every other value as a slice.

use super::rules::{Object, Reader, Value};
use super::schema::{Field, Rule, Shape, is_other_spelling};
use super::{Context, Facts};
use crate::config::Api;
use crate::description::{self, FieldClass, Reference, folded};
use crate::limits::{JSON_KEY_BYTES_MAX, JSON_KEYS_MAX};
use crate::refusal::{Refusal, quoted};
use crate::request::endpoint::Work;
use crate::seal::SEAL_BYTES;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;

/// Adds what a JSON object says to the facts.
pub(super) fn read<'a>(
    context: Context<'a>,
    facts: Facts,
    body: &'a [u8],
) -> Result<Facts, Refusal> {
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
        place: BodyPlace {
            shape: Shape::Top,
            key: "",
            zone: Zone::Guarded,
            guard: None,
        },
    };
    match next.deserialize(&mut parser).and_then(|_| parser.end()) {
        Ok(()) => Ok(walk.reader.facts),
        Err(error) => Err(walk.refusal.unwrap_or_else(|| invalid(&error))),
    }
}

struct Walk<'a> {
    text: &'a str,
    /// Where the last token ends.
    at: usize,
    /// True if the provider takes a name in `snake_case` as well as in `camelCase`.
    has_two_spellings: bool,
    reader: Reader<'a>,
    /// Why the walk has stopped, unless the syntax is wrong.
    refusal: Option<Refusal>,
}

/// What a value is, by the keys that lead to it. The items of a list have the list's place.
#[derive(Clone, Copy)]
struct BodyPlace<'a> {
    shape: Shape,
    /// The last of the keys, without its quotes. It is empty at the top.
    key: &'a str,
    zone: Zone,
    /// The entry of a field whose ids or models are checked one by one, if the value is its list or an item of that.
    guard: Option<&'a description::Field>,
}

/// What the API's description means within a part of the body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Zone {
    Guarded,
    /// Ids lose their seals, and nothing is refused.
    Repeated,
    /// Nothing.
    Own,
}

/// The keys that an object has had.
#[derive(Default)]
struct Seen {
    /// A bit for each field of its shape.
    fields: u64,
    /// All keys of a strict object, folded.
    keys: BTreeSet<String>,
}

impl<'a> Walk<'a> {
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
            sealed_at: None,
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

impl<'a> Walk<'a> {
    /// The entry of the API's description for a key in its quotes, and that key as it may be a parent.
    fn entry(
        &self,
        outer: BodyPlace<'a>,
        raw: &'a str,
    ) -> Result<(&'a str, Option<&'a description::Field>), Refusal> {
        let key = raw.get(1..raw.len() - 1).unwrap_or_default();
        if outer.zone != Zone::Guarded {
            return Ok((key, None));
        }
        if key.contains('\\') {
            // Some encoders escape all beyond ASCII, but only a key within it can be a field, its parent or its type.
            let plain: String = serde_json::from_str(raw).unwrap_or_default();
            if folded(&plain).all(|it| it.is_ascii_alphanumeric()) {
                let message = format!(
                    "the key {} in the body has an escape. Write it without",
                    quoted(key)
                );
                return Err(Refusal::malformed(message));
            }
        }
        let description = &self.reader.context.route.description;
        // A request within a batch, and fields that a proxy puts at the top, are guarded as if they were there.
        let is_top = matches!(outer.shape, Shape::Inner | Shape::Extra | Shape::Additional);
        let entry = description.field(outer.key, key);
        Ok((
            key,
            entry.or_else(|| description.field("", key).filter(|_| is_top)),
        ))
    }

    /// Takes a string that has just been passed.
    fn note_string(&mut self, place: BodyPlace<'a>, value: &mut Value<'a>) -> Result<(), Refusal> {
        let (facts, is_text) = (&mut self.reader.facts, place.shape.is_text());
        facts.text_bytes += if is_text { value.raw.len() as u64 } else { 0 };
        facts.opening.note_string(value.raw, value.start, is_text);
        let may_be_id = place.zone != Zone::Own && (place.guard.is_some() || !is_text);
        if may_be_id
            && value.raw.len() > SEAL_BYTES
            && self.reader.context.sealer.is_some()
            && let Some(text) = value.text()
        {
            let written = value.raw.as_bytes().strip_suffix(b"\"").unwrap_or_default();
            let at = value.start..value.start + written.len();
            value.sealed_at = self.reader.unseal(&text, (written, at))?;
        }
        Ok(())
    }

    /// Takes a member at the top of the body, in case the seals of the answer depend on it.
    fn note_condition(&mut self, key: &str, value: Value<'_>) {
        let seals = self
            .reader
            .context
            .endpoint
            .entry
            .iter()
            .flat_map(|it| &it.seals);
        let mut conditions = seals
            .flat_map(|it| [&it.if_set, &it.unless_set, &it.unless_false])
            .flatten();
        if value.raw != "null" && (key == "store" || conditions.any(|it| it == key)) {
            (self.reader.facts.conditions).push((key.to_owned(), value.raw == "false"));
        }
    }
}

/// The value that comes next.
struct Next<'w, 'a> {
    walk: &'w mut Walk<'a>,
    place: BodyPlace<'a>,
}

impl<'a> DeserializeSeed<'a> for Next<'_, 'a> {
    type Value = Value<'a>;

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> Result<Value<'a>, D::Error> {
        match self.walk.peek() {
            Some(b'{') => parser.deserialize_map(self),
            Some(b'[') => parser.deserialize_seq(self),
            first => {
                let Next { walk, place } = self;
                let start = walk.at;
                let raw = walk.pass(<&RawValue>::deserialize(parser)?);
                let mut value = Value {
                    raw,
                    start,
                    texts: 0,
                    sealed_at: None,
                };
                if first == Some(b'"') {
                    (walk.note_string(place, &mut value))
                        .map_err(|it| walk.stop::<D::Error>(it))?;
                }
                Ok(value)
            }
        }
    }
}

/// A guarded field of an object that is harmless if the object has a certain type, which may come after it.
#[derive(Default)]
struct Excepted<'a> {
    field: Option<(&'a description::Field, Value<'a>)>,
    /// The object's type, which is `Some(None)` if it has several.
    kind: Option<Option<Value<'a>>>,
}

impl<'a> Excepted<'a> {
    fn note_type(&mut self, value: Value<'a>) {
        self.kind = Some(self.kind.is_none().then_some(value));
    }

    fn guard_or_keep(
        &mut self,
        reader: &mut Reader<'_>,
        field: &'a description::Field,
        value: Value<'a>,
    ) -> Result<(), Refusal> {
        if field.except_types.is_empty() || self.field.is_some() {
            return reader.guard(field, value);
        }
        self.field = Some((field, value));
        Ok(())
    }

    fn guard(self, reader: &mut Reader<'_>) -> Result<(), Refusal> {
        let Some((field, value)) = self.field else {
            return Ok(());
        };
        let kind = self.kind.flatten().and_then(Value::text);
        match field
            .except_types
            .iter()
            .any(|it| Some(&**it) == kind.as_deref())
        {
            true => Ok(()),
            false => reader.guard(field, value),
        }
    }
}

impl<'a> Visitor<'a> for Next<'_, 'a> {
    type Value = Value<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Value<'a>, A::Error> {
        let Next { walk, mut place } = self;
        // A list in place of settings is refused when it ends.
        if place.shape.is_strict() {
            place.shape = Shape::Opaque;
        }
        let (start, mut texts) = (walk.at, 0);
        walk.at += 1;
        while let Some(item) = items.next_element_seed(Next { walk, place })? {
            texts += u64::from(item.raw.starts_with(['"', '[']));
            walk.reader.facts.opening.end_item(start);
            if let Some(field) = place.guard.filter(|_| !item.raw.starts_with('[')) {
                (walk.reader.guard(field, item)).map_err(|it| walk.stop::<A::Error>(it))?;
            }
        }
        Ok(walk.close(start, texts))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<Value<'a>, A::Error> {
        let Next { walk, place } = self;
        let (start, shape) = (walk.at, place.shape);
        let (mut seen, mut excepted) = (Seen::default(), Excepted::default());
        let mut object: Object<'a> = walk.reader.open(shape);
        walk.at += 1;
        while let Some(raw) = entries.next_key::<&RawValue>()? {
            let raw = walk.pass(raw);
            let key_at = walk.at - raw.len();
            let found = walk
                .field(shape, raw, &mut seen)
                .and_then(|it| Ok((it, walk.entry(place, raw)?)));
            let (field, (key, entry)) = found.map_err(|it| walk.stop::<A::Error>(it))?;
            // The call's own model has its own rule, and at Azure the path's overrides it.
            let is_own_model = field.is_some_and(|it| it.1 == Rule::Model);
            let entry = entry.filter(|it| !(is_own_model && it.class == FieldClass::Model));
            if shape == Shape::Top {
                walk.peek();
                walk.reader.facts.opening.enter(raw, walk.at);
            }
            let entry =
                entry.filter(|it| it.class != FieldClass::OwnObject || walk.peek() == Some(b'{'));
            let inner = BodyPlace::within(place, (key, entry), field, is_own_model);
            let value = entries.next_value_seed(Next { walk, place: inner })?;
            if value.raw.starts_with('"') && value.raw.len() > 2 {
                let facts = &mut walk.reader.facts;
                facts.opening.note_entry(raw, value.raw, value.start);
                facts.is_signed |= shape.has_signature_at(raw);
            }
            if shape == Shape::Top {
                walk.note_condition(key, value);
            } else if shape == Shape::Item {
                object.note_member((key, key_at), value, walk.text);
            }
            if folded(key).eq("type".chars()) {
                excepted.note_type(value);
            }
            let mut checked = field.map_or(Ok(()), |it| walk.reader.note(it, value, &mut object));
            if let Some(entry) =
                entry.filter(|_| inner.guard.is_none() || !value.raw.starts_with('['))
            {
                checked =
                    checked.and_then(|()| excepted.guard_or_keep(&mut walk.reader, entry, value));
            }
            checked.map_err(|it| walk.stop::<A::Error>(it))?;
        }
        let closed = excepted
            .guard(&mut walk.reader)
            .and_then(|()| walk.reader.close(shape, object));
        closed.map_err(|it| walk.stop::<A::Error>(it))?;
        Ok(walk.close(start, 0))
    }
}

impl<'a> BodyPlace<'a> {
    /// The place of the value of a `key` in an object.
    fn within(
        outer: BodyPlace<'a>,
        (key, entry): (&'a str, Option<&'a description::Field>),
        field: Option<Field>,
        is_own_model: bool,
    ) -> BodyPlace<'a> {
        let class = entry.map(|it| &it.class);
        let is_by_item = |it: &&description::Field| {
            matches!(
                it.class,
                FieldClass::Model | FieldClass::State(_, Reference::Id | Reference::Address)
            )
        };
        BodyPlace {
            shape: field.map_or(outer.shape.of_others(), |(_, rule)| rule.shape()),
            // The empty key stands for the top.
            key: if key.is_empty() { " " } else { key },
            zone: match class {
                // No two edits may overlap.
                _ if is_own_model => Zone::Own,
                Some(FieldClass::Own | FieldClass::OwnObject) => Zone::Own,
                Some(FieldClass::Repeated) => Zone::Repeated,
                Some(_) | None => outer.zone,
            },
            guard: entry.filter(is_by_item),
        }
    }
}
