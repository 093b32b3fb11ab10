//! The values that messages are made of.

use serde::de::{Error, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;
use utoipa::ToSchema;

/// The largest whole number up to which a floating-point number is exact.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
/// About 30 years, in milliseconds: longer than any bound on a duration, and every clock can add it.
const MILLIS_MAX: f64 = 1e12;

/// A whole number of units. `1e3` and `1000.0` are whole numbers too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct Units(pub u64);

impl<'de> Deserialize<'de> for Units {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Units, D::Error> {
        struct Whole;
        impl Visitor<'_> for Whole {
            type Value = Units;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a whole number from 0")
            }

            fn visit_u64<E: Error>(self, units: u64) -> Result<Units, E> {
                Ok(Units(units))
            }

            fn visit_f64<E: Error>(self, units: f64) -> Result<Units, E> {
                if units.fract() != 0.0 || !(0.0..=EXACT_MAX).contains(&units) {
                    return Err(E::invalid_value(Unexpected::Float(units), &self));
                }
                Ok(Units(units as u64))
            }
        }
        deserializer.deserialize_any(Whole)
    }
}

/// A duration in milliseconds, which may have a fraction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ToSchema)]
#[schema(value_type = f64)]
pub struct Millis(pub Duration);

impl Millis {
    /// Converts from microseconds.
    pub fn from_micros(micros: u64) -> Millis {
        Millis(Duration::from_micros(micros))
    }

    /// The duration in whole microseconds.
    pub fn micros(self) -> u64 {
        u64::try_from(self.0.as_micros()).unwrap_or(u64::MAX)
    }
}

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.micros() {
            micros if micros % 1000 == 0 => serializer.serialize_u64(micros / 1000),
            micros => serializer.serialize_f64(micros as f64 / 1000.0),
        }
    }
}

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Millis, D::Error> {
        struct Number;
        impl Visitor<'_> for Number {
            type Value = Millis;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number of milliseconds from 0 to 1e12")
            }

            fn visit_u64<E: Error>(self, millis: u64) -> Result<Millis, E> {
                self.visit_f64(millis as f64)
            }

            fn visit_f64<E: Error>(self, millis: f64) -> Result<Millis, E> {
                if !(0.0..=MILLIS_MAX).contains(&millis) {
                    return Err(E::invalid_value(Unexpected::Float(millis), &self));
                }
                Ok(Millis::from_micros((millis * 1000.0).round() as u64))
            }
        }
        deserializer.deserialize_any(Number)
    }
}

/// An object that has no key twice. Otherwise one of the two values would be lost in silence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Map<V>(pub BTreeMap<String, V>);

impl<V> Default for Map<V> {
    fn default() -> Map<V> {
        Map(BTreeMap::new())
    }
}

impl Map<Units> {
    /// The map with plain numbers as its values.
    pub fn numbers(self) -> BTreeMap<String, u64> {
        let pairs = self.0.into_iter();
        pairs.map(|(name, Units(units))| (name, units)).collect()
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Map<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Map<V>, D::Error> {
        let entries = Entries::deserialize(deserializer)?.0.into_iter();
        // As for the fields of a message, `null` counts as missing.
        let given = entries.filter_map(|(key, value)| Some((key, value?)));
        Ok(Map(given.collect()))
    }
}

/// Like [`Map`], with `None` for each `null`.
pub(crate) struct Entries<V>(pub(crate) BTreeMap<String, Option<V>>);

impl<'de, V: Deserialize<'de>> Deserialize<'de> for Entries<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Entries<V>, D::Error> {
        struct Pairs<V>(PhantomData<V>);
        impl<'de, V: Deserialize<'de>> Visitor<'de> for Pairs<V> {
            type Value = Entries<V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object with a value for each name")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Entries<V>, A::Error> {
                let mut map = BTreeMap::new();
                while let Some(key) = pairs.next_key::<String>()? {
                    if map.contains_key(&key) {
                        return Err(A::Error::custom(format!("has {key:?} twice")));
                    }
                    map.insert(key, pairs.next_value()?);
                }
                Ok(Entries(map))
            }
        }
        deserializer.deserialize_map(Pairs(PhantomData))
    }
}

/// A part of a provider's body: the content of a string, or any other value as it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextOrJson(pub String);

impl<'de> Deserialize<'de> for TextOrJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TextOrJson, D::Error> {
        let written = Box::<RawValue>::deserialize(deserializer)?;
        // A text that was cut within a surrogate pair is no string in Rust, and stays as it was written.
        let text = serde_json::from_str(written.get());
        Ok(TextOrJson(text.unwrap_or_else(|_| written.get().into())))
    }
}
