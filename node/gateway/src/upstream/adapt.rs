//! An upstream's `drop` and `set`: changes to a request that only this upstream needs.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// What an upstream does to the requests that it gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Adaptation {
    pub(crate) body: Change,
    /// For headers that list flags, those to remove and those to add.
    pub(crate) flags: Vec<(HeaderName, Vec<String>, Vec<String>)>,
}

/// What happens to one value of a body. A change to a list applies to each of its items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) is_dropped: bool,
    /// The texts to remove, if the value is a list.
    pub(crate) dropped_items: Vec<String>,
    pub(crate) set: Option<Value>,
    pub(crate) fields: BTreeMap<String, Change>,
}

impl Adaptation {
    /// True if the upstream never gets this field at the top of a body.
    pub(crate) fn drops(&self, field: &str) -> bool {
        self.body.fields.get(field).is_some_and(|it| it.is_dropped)
    }

    pub(crate) fn changes_bodies(&self) -> bool {
        !self.body.fields.is_empty()
    }

    /// A valid JSON object with the changes; `None` if there are none. Fields are set only if the call `generates`, since
    /// the requests that count tokens or embed take few.
    pub(crate) fn body(&self, body: &[u8], generates: bool) -> Option<Bytes> {
        let text = str::from_utf8(body)
            .ok()
            .filter(|_| self.changes_bodies())?;
        self.body
            .applied(text.trim_ascii(), generates)
            .map(Bytes::from)
    }

    pub(crate) fn apply_to_headers(&self, headers: &mut HeaderMap) {
        for (name, dropped, added) in &self.flags {
            let lists = headers
                .get_all(name)
                .iter()
                .filter_map(|it| it.to_str().ok());
            let flags = lists.flat_map(|it| it.split(',')).map(str::trim);
            let is_kept =
                |flag: &&str| !flag.is_empty() && dropped.iter().chain(added).all(|it| it != flag);
            let flags = flags
                .filter(is_kept)
                .chain(added.iter().map(String::as_str));
            match HeaderValue::try_from(Vec::from_iter(flags).join(",")) {
                Ok(value) if !value.is_empty() => headers.insert(name, value),
                Ok(_) | Err(_) => headers.remove(name),
            };
        }
    }
}

impl Change {
    /// The text of a value with this change, or `None` if it stays as it is. What is not changed keeps its bytes and its order.
    fn applied(&self, text: &str, sets: bool) -> Option<String> {
        match (&self.set, text.as_bytes().first()) {
            (Some(value), _) => sets.then(|| value.to_string()),
            (None, Some(b'[')) => self.applied_to_list(text, sets),
            (None, Some(b'{')) => self.applied_to_object(text, sets),
            (None, Some(b'n')) => self.applied_to_object("{}", sets),
            (None, _) => None,
        }
    }

    fn applied_to_list(&self, text: &str, sets: bool) -> Option<String> {
        let (mut items, mut has_changed) = (Vec::new(), false);
        for item in serde_json::from_str::<Vec<&RawValue>>(text).ok()? {
            let is_dropped =
                (self.dropped_items.iter()).any(|it| item.get().trim_matches('"') == it);
            let changed = self.applied(item.get(), sets);
            has_changed |= is_dropped || changed.is_some();
            items.extend((!is_dropped).then(|| changed.unwrap_or_else(|| item.get().to_owned())));
        }
        has_changed.then(|| format!("[{}]", items.join(",")))
    }

    fn applied_to_object(&self, text: &str, sets: bool) -> Option<String> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let (old, mut new, mut has_changed) =
            (parser.deserialize_map(Members).ok()?, Vec::new(), false);
        let is_named = |key: &RawValue, name: &str| key.get().trim_matches('"') == name;
        for (key, value) in &old {
            let change = self
                .fields
                .iter()
                .find(|it| is_named(key, it.0))
                .map(|it| it.1);
            let is_dropped = change.is_some_and(|it| it.is_dropped);
            let changed = change.and_then(|it| it.applied(value.get(), sets));
            has_changed |= is_dropped || changed.is_some();
            new.extend(
                (!is_dropped)
                    .then(|| format!("{key}:{}", changed.as_deref().unwrap_or(value.get()))),
            );
        }
        for (name, change) in &self.fields {
            let is_missing = old.iter().all(|it| !is_named(it.0, name));
            if let Some(value) = change.applied("null", sets).filter(|_| is_missing) {
                new.push(format!("{}:{value}", Value::from(name.as_str())));
                has_changed = true;
            }
        }
        has_changed.then(|| format!("{{{}}}", new.join(",")))
    }
}

/// Reads the keys and values of an object as they are written.
struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(&'a RawValue, &'a RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect()
    }
}
