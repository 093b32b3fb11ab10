//! Stores the shards' weights in a catalog of format 1.
//!
//! An older program must be able to read a catalog whose level is too high for it: that is how it learns to stop, and what to
//! tell its operator. So the weights get no field of their own. They stand in the home of group 0, which has none otherwise, as
//! a list of numbers in its `pool`. Its `place` is empty, and so means nothing to any planner.

use super::{Catalog, Chosen, Home};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

// `Catalog::serialize` and `Catalog::deserialize` are the derived functions, which leave the weights out.
impl Serialize for Catalog {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.weights.is_empty() {
            return Catalog::serialize(self, serializer);
        }
        let mut stored = self.clone();
        stored.own.home = Some(Home {
            place: String::new(),
            pool: Vec::from_iter(self.weights.iter().map(u32::to_string)).join(","),
            chosen: Chosen::Demand,
        });
        Catalog::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for Catalog {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Catalog, D::Error> {
        let mut catalog = Catalog::deserialize(deserializer)?;
        if let Some(home) = catalog.own.home.take() {
            let weights: Result<_, _> = home.pool.split(',').map(str::parse).collect();
            catalog.weights = weights.map_err(D::Error::custom)?;
        }
        Ok(catalog)
    }
}
