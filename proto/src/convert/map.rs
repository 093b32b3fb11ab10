//! The maps of messages, however they were decoded.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// A map from texts to `V`.
pub(crate) trait Map<V: ?Sized> {
    /// The map's entries in order of their keys, each of which occurs once.
    fn entries<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a str, &'a V)>
    where
        V: 'a;
}

impl<V: ?Sized, Held: Borrow<V>> Map<V> for BTreeMap<String, Held> {
    fn entries<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a str, &'a V)>
    where
        V: 'a,
    {
        self.iter()
            .map(|(key, value)| (key.as_str(), value.borrow()))
    }
}

/// A list that is in that order.
impl Map<str> for [(&str, &str)] {
    fn entries<'a>(&'a self) -> impl ExactSizeIterator<Item = (&'a str, &'a str)>
    where
        str: 'a,
    {
        self.iter().map(|(key, value)| (&**key, &**value))
    }
}
