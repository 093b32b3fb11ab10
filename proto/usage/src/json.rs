//! The strings and numbers of a JSON text as a flat list. Of a text that is cut off or damaged, those before the damage.

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::borrow::Cow;
use std::fmt;

/// A string or number, and where it stands. The items of an array stand where the array does.
#[derive(Debug)]
pub struct Leaf<'a> {
    /// Where the leaf stands in the document.
    pub place: LeafPlace<'a>,
    /// The leaf's string or number.
    pub value: Value<'a>,
}

/// Where a leaf stands.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeafPlace<'a> {
    /// The key of the object that has the leaf; empty at the top.
    pub parent: &'a str,
    /// The leaf's own key.
    pub key: &'a str,
    /// The objects and arrays around it.
    pub depth: u8,
    /// A number that all leaves of one object share.
    pub object: u32,
}

/// The value of a leaf.
#[derive(Debug)]
pub enum Value<'a> {
    /// A string, without escapes.
    Text(Cow<'a, str>),
    /// A number.
    Number(f64),
}

impl Leaf<'_> {
    /// True if the leaf's key is one of `fields`, ignoring case.
    pub fn is_in(&self, fields: &[String]) -> bool {
        fields
            .iter()
            .any(|it| it.eq_ignore_ascii_case(self.place.key))
    }

    /// The leaf's string; `None` for a number.
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            Value::Number(_) => None,
        }
    }

    /// A number that is not negative, also in quotes.
    pub fn number(&self) -> Option<f64> {
        let number = match &self.value {
            Value::Text(text) => text.parse().ok()?,
            Value::Number(number) => *number,
        };
        (number.is_finite() && number >= 0.0).then_some(number)
    }
}

/// The leaves of the first value in a text, and whether that was whole.
pub fn leaves(text: &str) -> (Vec<Leaf<'_>>, bool) {
    let mut found = Found {
        leaves: Vec::with_capacity(16),
        objects: 0,
    };
    let walk = Walk(&mut found, LeafPlace::default());
    let result = walk.deserialize(&mut serde_json::Deserializer::from_str(text));
    (found.leaves, result.is_ok())
}

struct Found<'a> {
    leaves: Vec<Leaf<'a>>,
    objects: u32,
}

struct Walk<'f, 'a>(&'f mut Found<'a>, LeafPlace<'a>);

impl<'a> Walk<'_, 'a> {
    fn add<E>(self, value: Value<'a>) -> Result<(), E> {
        let place = self.1;
        self.0.leaves.push(Leaf { place, value });
        Ok(())
    }
}

impl<'a> DeserializeSeed<'a> for Walk<'_, 'a> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'a> Visitor<'a> for Walk<'_, 'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<(), E> {
        self.add(Value::Number(number as f64))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<(), E> {
        self.add(Value::Number(number as f64))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<(), E> {
        self.add(Value::Number(number))
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'a str) -> Result<(), E> {
        self.add(Value::Text(Cow::Borrowed(text)))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.add(Value::Text(Cow::Owned(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<(), A::Error> {
        let Walk(found, mut place) = self;
        place.depth = place.depth.saturating_add(1);
        while items.next_element_seed(Walk(found, place))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<(), A::Error> {
        let Walk(found, outer) = self;
        found.objects += 1;
        let object = found.objects;
        while let Some(key) = entries.next_key_seed(ObjectKey)? {
            let place = LeafPlace {
                parent: outer.key,
                key,
                depth: outer.depth.saturating_add(1),
                object,
            };
            entries.next_value_seed(Walk(found, place))?;
        }
        Ok(())
    }
}

/// Reads a key without copying it. No profile asks for one that needs escapes.
pub(crate) struct ObjectKey;

impl<'a> DeserializeSeed<'a> for ObjectKey {
    type Value = &'a str;

    fn deserialize<D: Deserializer<'a>>(self, from: D) -> Result<&'a str, D::Error> {
        from.deserialize_str(self)
    }
}

impl<'a> Visitor<'a> for ObjectKey {
    type Value = &'a str;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_borrowed_str<E: de::Error>(self, key: &'a str) -> Result<&'a str, E> {
        Ok(key)
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<&'a str, E> {
        Ok("?")
    }
}
