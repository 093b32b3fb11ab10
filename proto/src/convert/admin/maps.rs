//! How the maps of a policy travel on the wire, beyond its weights: tiers, selectors, caps and prices.
//!
//! Only their names are checked here. Their sizes are checked with the policy as a whole, and the size of a request
//! bounds the work until then.

use super::keys::{Place, Wire};
use crate::convert::fields::{Fields, entry};
use crate::name::Name;
use crate::v1;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::{DimensionName, Key, LabelName, LabelValue, TierName};

/// A value in a map, and its type `W` on the wire.
trait Entry<W> {
    /// `path` gives the path of the value, which is built only for a violation.
    fn read(wire: &W, path: &dyn Fn() -> String, fields: &mut Fields<'_>) -> Self;
    fn write(&self) -> W;
}

impl Entry<u64> for u64 {
    fn read(wire: &u64, _: &dyn Fn() -> String, _: &mut Fields<'_>) -> u64 {
        *wire
    }

    fn write(&self) -> u64 {
        *self
    }
}

impl<N: Name + Ord, W, V: Entry<W>> Entry<BTreeMap<String, W>> for BTreeMap<N, V> {
    fn read(
        wire: &BTreeMap<String, W>,
        path: &dyn Fn() -> String,
        fields: &mut Fields<'_>,
    ) -> Self {
        let mut map = BTreeMap::new();
        for (text, value) in wire {
            let path = || entry(&path(), text);
            match N::check(text) {
                Ok(name) => _ = map.insert(name, V::read(value, &path, fields)),
                Err(rule) => fields.refuse(&path(), &rule.to_string()),
            }
        }
        map
    }

    fn write(&self) -> BTreeMap<String, W> {
        let named = |(name, value): (&N, &V)| (name.text().to_owned(), value.write());
        self.iter().map(named).collect()
    }
}

impl<N: Name + Ord> Entry<v1::Names> for BTreeSet<N> {
    fn read(wire: &v1::Names, path: &dyn Fn() -> String, fields: &mut Fields<'_>) -> Self {
        let mut set = BTreeSet::new();
        for (i, text) in wire.names.iter().enumerate() {
            let rule = match N::check(text).map(|name| set.insert(name)) {
                Ok(true) => continue,
                Ok(false) => format!("must be listed once, {text:?} appears twice"),
                Err(rule) => rule.to_string(),
            };
            fields.refuse(&format!("{}.names[{i}]", path()), &rule);
        }
        set
    }

    fn write(&self) -> v1::Names {
        let names = self.iter().map(|name| name.text().to_owned()).collect();
        v1::Names { names }
    }
}

/// Implements [`Entry`] from rows of: a map, the message that wraps it on the wire, and that message's field.
macro_rules! wrapped {
    ($($map:ty: $message:ident.$field:ident;)+) => {$(
        impl Entry<v1::$message> for $map {
            fn read(wire: &v1::$message, path: &dyn Fn() -> String, fields: &mut Fields<'_>) -> Self {
                Entry::read(&wire.$field, &|| format!("{}.{}", path(), stringify!($field)), fields)
            }

            fn write(&self) -> v1::$message {
                v1::$message { $field: Entry::write(self) }
            }
        }
    )+};
}

type UnitPrices = BTreeMap<DimensionName, u64>;

wrapped! {
    UnitPrices: UnitPrices.pico_usd;
    BTreeMap<LabelValue, UnitPrices>: LabelPrices.values;
}

/// Makes the maps by these names keys of a policy.
macro_rules! keys_by {
    ($($name:ty),+) => {$(
        impl<W, V: Entry<W>> Wire<BTreeMap<String, W>> for BTreeMap<$name, V> {
            fn read(&mut self, wire: &BTreeMap<String, W>, at: &mut Place<'_, '_>) {
                let field = at.field();
                *self = Entry::read(wire, &|| field.clone(), at.fields);
            }

            fn write(&self, _: &Key) -> BTreeMap<String, W> {
                Entry::write(self)
            }
        }
    )+};
}

keys_by!(LabelName, LabelValue, TierName);
