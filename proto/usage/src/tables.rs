//! The tables of a profile that concern usage. `docs/reference/providers.md` explains their keys.

use crate::List;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where a provider's usage objects have their numbers, and what its limits count of them.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Tables {
    /// The first form that applies counts.
    pub usage: Vec<UsageFormat>,
    /// How the provider's limits count a call, by the names of its dimensions.
    pub dimension: BTreeMap<String, Counting>,
}

impl Tables {
    /// The tables as JSON, in which form a prepaid grant carries them.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Parses tables from JSON; `None` unless all of the text is understood.
    pub fn from_json(text: &str) -> Option<Tables> {
        serde_json::from_str(text).ok()
    }
}

/// One form of usage objects. Of each list, the first that is present counts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UsageFormat {
    /// The form applies if one of these is present; without them, one of `input`, `output` and `total`.
    #[serde(skip_serializing_if = "is_empty")]
    pub when: List<Field>,
    /// Tokens of the prompt.
    #[serde(skip_serializing_if = "is_empty")]
    pub input: List<Field>,
    /// Fields with further input tokens, which are added to `input`.
    #[serde(skip_serializing_if = "is_empty")]
    pub more_input: List<Field>,
    /// Input that was read from a cache.
    #[serde(skip_serializing_if = "is_empty")]
    pub cache_read: List<Field>,
    /// Input that was written to one.
    #[serde(skip_serializing_if = "is_empty")]
    pub cache_write: List<Field>,
    /// Tokens of the answer.
    #[serde(skip_serializing_if = "is_empty")]
    pub output: List<Field>,
    /// Output that was reasoning.
    #[serde(skip_serializing_if = "is_empty")]
    pub reasoning: List<Field>,
    /// All tokens.
    #[serde(skip_serializing_if = "is_empty")]
    pub total: List<Field>,
    /// What the provider says the call cost.
    #[serde(skip_serializing_if = "is_empty")]
    pub cost_usd: List<Field>,
    /// True if `input` has the cached tokens too.
    pub input_includes_cache: bool,
    /// True if `reasoning` has to be added to `output`.
    pub output_excludes_reasoning: bool,
}

fn is_empty(fields: &List<Field>) -> bool {
    fields.is_empty()
}

/// A number in a usage object: `key`, or `parent.key`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Field {
    /// The key of the object that has the number; empty at the top.
    pub(crate) parent: String,
    pub(crate) key: String,
}

impl TryFrom<String> for Field {
    type Error = String;

    fn try_from(path: String) -> Result<Field, String> {
        let (parent, key) = path.split_once('.').unwrap_or(("", &path));
        if key.is_empty() || key.contains('.') {
            return Err(format!(
                "{path:?} is no field; write \"key\" or \"parent.key\""
            ));
        }
        let (parent, key) = (parent.to_owned(), key.to_owned());
        Ok(Field { parent, key })
    }
}

impl From<Field> for String {
    fn from(Field { parent, key }: Field) -> String {
        if parent.is_empty() {
            key
        } else {
            format!("{parent}.{key}")
        }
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
