//! An upstream's `drop` and `set`: changes to a request that only this upstream needs.

use crate::limits::ADAPTED_VALUES_MAX;
use crate::refusal::Refusal;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::iter::from_fn;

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
    ///
    /// # Errors
    /// More than [`ADAPTED_VALUES_MAX`] values lie on the way to the changes.
    pub(crate) fn body(&self, body: &[u8], generates: bool) -> Result<Option<Bytes>, Refusal> {
        if !self.changes_bodies() {
            return Ok(None);
        }
        let mut pass = Pass {
            sets: generates,
            values: 0,
        };
        let text = str::from_utf8(body).unwrap_or_default();
        let changed = self.body.applied(text.trim_ascii(), &mut pass);
        if pass.values > ADAPTED_VALUES_MAX {
            return Err(Refusal::malformed(format!(
                "the body has more than {ADAPTED_VALUES_MAX} values in the fields that an upstream's `drop` or `set` changes. Send fewer"
            )));
        }
        Ok(changed.map(Bytes::from))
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
    fn applied(&self, text: &str, pass: &mut Pass) -> Option<String> {
        match (&self.set, text.as_bytes().first()) {
            _ if self.is_dropped => None,
            (Some(value), _) => pass.sets.then(|| value.to_string()),
            (None, Some(b'[')) => self.applied_to_list(text, pass),
            (None, Some(b'{')) => self.applied_to_object(text, pass),
            (None, Some(b'n')) => self.applied_to_object("{}", pass),
            (None, _) => None,
        }
    }

    fn applied_to_list(&self, text: &str, pass: &mut Pass) -> Option<String> {
        let (mut items, mut has_changed) = (Vec::new(), false);
        for (_, item) in pass.members(text)? {
            let is_dropped = (self.dropped_items.iter()).any(|it| item.trim_matches('"') == it);
            // Each level of lists within lists would parse the text again.
            let changed = (!item.starts_with('['))
                .then(|| self.applied(item, pass))
                .flatten();
            has_changed |= is_dropped || changed.is_some();
            items.extend((!is_dropped).then(|| changed.unwrap_or_else(|| item.to_owned())));
        }
        has_changed.then(|| format!("[{}]", items.join(",")))
    }

    fn applied_to_object(&self, text: &str, pass: &mut Pass) -> Option<String> {
        let (old, mut new, mut has_changed) = (pass.members(text)?, Vec::new(), false);
        let is_named = |key: &str, name: &str| key.trim_matches('"') == name;
        for (key, value) in &old {
            let change = self
                .fields
                .iter()
                .find(|it| is_named(key, it.0))
                .map(|it| it.1);
            let is_dropped = change.is_some_and(|it| it.is_dropped);
            let changed = change.and_then(|it| it.applied(value, pass));
            has_changed |= is_dropped || changed.is_some();
            new.extend(
                (!is_dropped).then(|| format!("{key}:{}", changed.as_deref().unwrap_or(value))),
            );
        }
        let is_missing = |name: &str| old.iter().all(|it| !is_named(it.0, name));
        for (name, change) in self.fields.iter().filter(|it| is_missing(it.0)) {
            if let Some(value) = change.applied("null", pass) {
                new.push(format!("{}:{value}", Value::from(name.as_str())));
                has_changed = true;
            }
        }
        has_changed.then(|| format!("{{{}}}", new.join(",")))
    }
}

/// The adaptation of one body.
struct Pass {
    /// True if fields are set as well as dropped.
    sets: bool,
    /// The number of values that it has read.
    values: usize,
}

impl Pass {
    /// The keys and values of an object as they are written, or the items of a list with empty keys. `None` past the bound.
    fn members<'a>(&mut self, text: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
        let room = (ADAPTED_VALUES_MAX + 1).saturating_sub(self.values);
        let members = serde_json::Deserializer::from_str(text).deserialize_any(Members(room));
        // The text is valid, so it fails to parse only if some of it was left unread.
        self.values += members.as_ref().map_or(room, Vec::len);
        members.ok()
    }
}

/// Reads at most so many members.
struct Members(usize);

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(&'a str, &'a str)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object or a list")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let entries = from_fn(|| entries.next_entry::<&RawValue, &RawValue>().transpose());
        entries
            .take(self.0)
            .map(|it| it.map(|(key, value)| (key.get(), value.get())))
            .collect()
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let items = from_fn(|| items.next_element::<&RawValue>().transpose());
        items
            .take(self.0)
            .map(|it| it.map(|item| ("", item.get())))
            .collect()
    }
}
