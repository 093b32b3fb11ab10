//! How the maps of a policy travel on the wire, beyond its weights: tiers, selectors, caps and prices.
//!
//! Only their names are checked here. Their sizes are checked with the policy as a whole, and the size of a request
//! bounds the work until then.

use super::keys::{KeyPlace, Wire};
use crate::convert::Violations;
use crate::convert::fields::{Fields, entry};
use crate::name::Name;
use crate::v1;
use std::collections::{BTreeMap, BTreeSet};
use weir_admission::lean::IntoTree as _;
use weir_admission::{
    LabelName, LabelValue, PolicyKey, PriceDetails, PriceRow, TierName, UnitPrices,
};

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
        self.iter().map(named).into_tree()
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

wrapped! {
    UnitPrices: UnitPrices.pico_usd;
    BTreeMap<LabelValue, UnitPrices>: LabelPrices.values;
}

impl Entry<String> for Option<LabelValue> {
    fn read(wire: &String, path: &dyn Fn() -> String, fields: &mut Fields<'_>) -> Self {
        let name = LabelValue::new(wire);
        name.map_err(|rule| fields.refuse(&path(), &rule.to_string()))
            .ok()
    }

    fn write(&self) -> String {
        self.as_ref().map(ToString::to_string).unwrap_or_default()
    }
}

impl Wire<BTreeMap<String, String>> for BTreeMap<LabelValue, LabelValue> {
    fn read(&mut self, wire: &BTreeMap<String, String>, at: &mut KeyPlace<'_, '_>) {
        let field = at.field();
        let all: BTreeMap<_, Option<_>> = Entry::read(wire, &|| field.clone(), at.fields);
        let valid = |(alias, name): (LabelValue, Option<LabelValue>)| Some((alias, name?));
        *self = all.into_iter().filter_map(valid).into_tree();
    }

    fn write(&self, _: &PolicyKey) -> BTreeMap<String, String> {
        let named =
            |(alias, name): (&LabelValue, &LabelValue)| (alias.to_string(), name.to_string());
        self.iter().map(named).into_tree()
    }
}

impl Entry<v1::PriceDetails> for PriceDetails {
    fn read(wire: &v1::PriceDetails, path: &dyn Fn() -> String, fields: &mut Fields<'_>) -> Self {
        let in_extra = || format!("{}.extra_pico_usd", path());
        let extra = Entry::read(&wire.extra_pico_usd, &in_extra, fields);
        let when = wire.when.iter().enumerate().map(|(i, row)| {
            let path = |field: &str| format!("{}.when[{i}].{field}", path());
            let tier = row.service_tier.as_ref();
            PriceRow {
                service_tier: tier.and_then(|it| Entry::read(it, &|| path("service_tier"), fields)),
                above_input_tokens: row.above_input_tokens,
                from_day: row.from_day,
                prices: Entry::read(&row.pico_usd, &|| path("pico_usd"), fields),
            }
        });
        PriceDetails {
            estimated: wire.estimated,
            extra,
            when: when.collect(),
        }
    }

    fn write(&self) -> v1::PriceDetails {
        let when = self.when.iter().map(|row| v1::PriceRow {
            service_tier: row.service_tier.as_ref().map(ToString::to_string),
            above_input_tokens: row.above_input_tokens,
            from_day: row.from_day,
            pico_usd: Entry::write(&row.prices),
        });
        v1::PriceDetails {
            estimated: self.estimated,
            extra_pico_usd: Entry::write(&self.extra),
            when: when.collect(),
        }
    }
}

/// Reads the details of one entry of prices. Their sizes and amounts are checked only as part of a policy.
///
/// # Errors
/// Every name that is invalid.
pub fn read_price_details(wire: &v1::PriceDetails) -> Result<PriceDetails, Violations> {
    let mut fields = Fields::new();
    let details = Entry::read(wire, &|| "details".to_owned(), &mut fields);
    fields.finish(Some(details))
}

/// Converts the details of one entry of prices.
pub fn write_price_details(details: &PriceDetails) -> v1::PriceDetails {
    Entry::write(details)
}

/// Reads prices in pico-USD for each unit.
///
/// # Errors
/// Every name that is invalid.
pub fn read_unit_prices(pico_usd: &BTreeMap<String, u64>) -> Result<UnitPrices, Violations> {
    let mut fields = Fields::new();
    let prices = Entry::read(pico_usd, &|| "pico_usd".to_owned(), &mut fields);
    fields.finish(Some(prices))
}

/// Converts prices in pico-USD for each unit.
pub fn write_unit_prices(prices: &UnitPrices) -> BTreeMap<String, u64> {
    Entry::write(prices)
}

/// Makes the maps by these names keys of a policy.
macro_rules! keys_by {
    ($($name:ty),+) => {$(
        impl<W, V: Entry<W>> Wire<BTreeMap<String, W>> for BTreeMap<$name, V> {
            fn read(&mut self, wire: &BTreeMap<String, W>, at: &mut KeyPlace<'_, '_>) {
                let field = at.field();
                *self = Entry::read(wire, &|| field.clone(), at.fields);
            }

            fn write(&self, _: &PolicyKey) -> BTreeMap<String, W> {
                Entry::write(self)
            }
        }
    )+};
}

keys_by!(LabelName, LabelValue, TierName);
