//! The tables of a profile that concern usage. `docs/reference/providers.md` explains their keys.

use crate::UsageFormat;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Where a provider's usage objects have their numbers, and what its limits count of them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Tables {
    /// The first form that applies counts.
    pub usage: Vec<UsageFormat>,
    /// How the provider's limits count a call, by the names of its dimensions.
    pub dimension: BTreeMap<String, Counting>,
    /// What clients of version 1.1 would refuse, and so travels apart; `None` from their nodes.
    #[serde(skip)]
    pub further: Option<FurtherTables>,
}

/// What a profile says of usage beside its forms. Readers pass over keys that they do not know.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct FurtherTables {
    /// The keys below which no number of a usage object has a price of its own.
    pub free: BTreeSet<String>,
    /// How many of the first forms add to the others.
    pub added_forms: usize,
}

impl FurtherTables {
    /// The form in which a prepaid grant carries them.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Reverses [`FurtherTables::to_json`].
    pub fn from_json(text: &str) -> Option<FurtherTables> {
        serde_json::from_str(text).ok()
    }
}

impl Tables {
    /// The tables as JSON that clients of version 1.0 can read. Those refuse unknown keys and paths, so all that they lack
    /// is left out.
    pub fn to_json(&self) -> String {
        let usage = self.usage.iter().filter_map(UsageFormat::simplified);
        let simple = Tables {
            usage: usage.collect(),
            dimension: self.dimension.clone(),
            further: None,
        };
        simple.to_full_json()
    }

    /// The whole tables as JSON, in which form a prepaid grant carries them.
    pub fn to_full_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Parses tables from either form of JSON; `None` unless all of the text is understood.
    pub fn from_json(text: &str) -> Option<Tables> {
        serde_json::from_str(text).ok()
    }
}

/// How a provider's limits count a call in one dimension.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Counting {
    /// The weight of each kind of token; `None` if a response does not tell what is counted.
    pub weights: Option<Weights>,
    /// True if a refused call without usage keeps its charge.
    pub counts_refused: bool,
    /// True if a call without usage that failed or met overload keeps its charge.
    pub counts_failed: bool,
}

/// Units for each call, and for each token of a kind.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Weights {
    pub(crate) call: u16,
    pub(crate) input: u16,
    pub(crate) cache_read: u16,
    pub(crate) cache_write: u16,
    pub(crate) output: u16,
}
