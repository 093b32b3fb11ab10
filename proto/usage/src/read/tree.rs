//! A whole JSON text as a tree whose nodes stand in one list, so that reading it allocates once.

use crate::json::ObjectKey;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// Nodes for which a tree has room at first: more than most usage objects have.
const USUAL_NODES: usize = 18;

/// A value, which its descendants follow in the list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    /// Empty for the root and for the items of a list.
    key: &'a str,
    value: Value<'a>,
    descendants: usize,
    /// The [`bit`] of each key of an object. Most fields of a form are absent, and this shows that without a search.
    keys: u64,
}

/// A hash of a key, as one of 64 bits.
fn bit(key: &str) -> u64 {
    let first = key.bytes().next().map_or(0, usize::from);
    1 << (key.len().wrapping_add(first * 5) % 64)
}

#[derive(Clone, Copy, Debug)]
enum Value<'a> {
    Object,
    List,
    Number(f64),
    /// A string or a flag.
    Text(&'a str),
}

/// A node with its descendants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tree<'a>(pub(crate) &'a [Node<'a>]);

/// The nodes of the first value in a text, without nulls and strings that need escapes. `None` unless that value is whole,
/// since a number that is cut off would be too small.
pub(crate) fn parse(text: &str) -> Option<Vec<Node<'_>>> {
    let mut nodes = Vec::with_capacity(USUAL_NODES);
    let mut from = serde_json::Deserializer::from_str(text);
    Walk(&mut nodes, "").deserialize(&mut from).ok()?;
    Some(nodes)
}

/// The nodes of an object with these keys and strings.
pub(crate) fn of_pairs<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Node<'a>> {
    let mut nodes = Vec::new();
    let _ = Walk(&mut nodes, "").nest::<()>(Value::Object, |nodes| {
        for (key, text) in pairs {
            Walk(nodes, key).add(Value::Text(text))?;
        }
        Ok(u64::MAX)
    });
    nodes
}

impl<'a> Tree<'a> {
    fn value(self) -> Option<Value<'a>> {
        self.0.first().map(|it| it.value)
    }

    fn children(self) -> impl Iterator<Item = (&'a str, Tree<'a>)> {
        let mut rest = self.0.get(1..).unwrap_or_default();
        std::iter::from_fn(move || {
            let first = rest.first()?;
            let (child, after) = rest.split_at_checked(first.descendants + 1)?;
            rest = after;
            Some((first.key, Tree(child)))
        })
    }

    /// The value of an object's key; the last one if the key is repeated.
    pub(crate) fn get(self, key: &str) -> Option<Tree<'a>> {
        if self.0.first()?.keys & bit(key) == 0 {
            return None;
        }
        let found = self.children().filter(|it| it.0 == key);
        found.last().map(|it| it.1)
    }

    /// True if a number above 0 stands at keys that are not known. They are then added to the `path` so far.
    pub(crate) fn find_unknown(
        self,
        path: &mut Vec<&'a str>,
        is_known: &impl Fn(&[&str]) -> bool,
    ) -> bool {
        if let Some(Value::Number(number)) = self.value() {
            return number > 0.0 && !is_known(path);
        }
        self.children().any(|(key, child)| {
            let depth = path.len();
            path.extend(Some(key).filter(|it| !it.is_empty()));
            let is_found = child.find_unknown(path, is_known);
            if !is_found {
                path.truncate(depth);
            }
            is_found
        })
    }

    /// The items of a list. Any other value is its own only item.
    pub(crate) fn items(self) -> impl Iterator<Item = Tree<'a>> {
        let is_list = matches!(self.value(), Some(Value::List));
        let items = self.children().take_while(move |_| is_list).map(|it| it.1);
        items.chain((!is_list).then_some(self))
    }

    pub(crate) fn text(self) -> Option<&'a str> {
        match self.value()? {
            Value::Text(text) => Some(text),
            Value::Object | Value::List | Value::Number(_) => None,
        }
    }

    /// A number that is not negative, also in quotes.
    pub(crate) fn number(self) -> Option<f64> {
        let number = match self.value()? {
            Value::Number(number) => number,
            Value::Text(text) => text.parse().ok()?,
            Value::Object | Value::List => return None,
        };
        (number.is_finite() && number >= 0.0).then_some(number)
    }
}

/// Appends the value that has this key.
struct Walk<'n, 'a>(&'n mut Vec<Node<'a>>, &'a str);

impl<'a> Walk<'_, 'a> {
    fn add<E>(self, value: Value<'a>) -> Result<(), E> {
        self.nest(value, |_| Ok(0))
    }

    /// Appends a value, whose descendants `fill` appends. That returns the bits of their keys.
    fn nest<E>(
        self,
        value: Value<'a>,
        fill: impl FnOnce(&mut Vec<Node<'a>>) -> Result<u64, E>,
    ) -> Result<(), E> {
        let Walk(nodes, key) = self;
        let at = nodes.len();
        nodes.push(Node {
            key,
            value,
            descendants: 0,
            keys: 0,
        });
        let keys = fill(nodes)?;
        let descendants = nodes.len() - at - 1;
        if let Some(node) = nodes.get_mut(at) {
            (node.descendants, node.keys) = (descendants, keys);
        }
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

    fn visit_bool<E: de::Error>(self, flag: bool) -> Result<(), E> {
        self.add(Value::Text(if flag { "true" } else { "false" }))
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
        self.add(Value::Text(text))
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<(), A::Error> {
        self.nest(Value::List, |nodes| {
            while items.next_element_seed(Walk(nodes, ""))?.is_some() {}
            Ok(0)
        })
    }

    fn visit_map<A: MapAccess<'a>>(self, mut entries: A) -> Result<(), A::Error> {
        self.nest(Value::Object, |nodes| {
            let mut keys = 0;
            while let Some(key) = entries.next_key_seed(ObjectKey)? {
                keys |= bit(key);
                entries.next_value_seed(Walk(nodes, key))?;
            }
            Ok(keys)
        })
    }
}
