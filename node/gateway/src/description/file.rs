//! The files that describe APIs, as they are written. `apis/` has the built-in ones.

use super::{FieldPattern, PathPattern};
use crate::config::Api;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The name and the text of each built-in file.
pub(crate) const BUILT_IN: [(&str, &str); 7] = [
    ("http", include_str!("../../apis/http.toml")),
    ("models", include_str!("../../apis/models.toml")),
    ("openai", include_str!("../../apis/openai.toml")),
    ("azure", include_str!("../../apis/azure.toml")),
    ("anthropic", include_str!("../../apis/anthropic.toml")),
    ("gemini", include_str!("../../apis/gemini.toml")),
    ("bedrock", include_str!("../../apis/bedrock.toml")),
];

/// The files whose fields are guarded on a route, of which a later one wins, and those that also give it paths.
/// Google and Amazon take the bodies of other makers' APIs.
pub(super) fn names_for(api: Api) -> (&'static [&'static str], &'static [&'static str]) {
    match api {
        Api::Http => (&["http"], &[]),
        Api::OpenAi => (&["http", "models", "openai"], &["models", "openai"]),
        Api::Azure => (
            &["http", "models", "openai", "azure"],
            &["models", "openai", "azure"],
        ),
        Api::Anthropic => (&["http", "models", "anthropic"], &["models", "anthropic"]),
        Api::Gemini => (
            &["http", "models", "openai", "anthropic", "gemini"],
            &["models", "gemini"],
        ),
        Api::Bedrock => (
            &["http", "models", "openai", "anthropic", "bedrock"],
            &["models", "bedrock"],
        ),
    }
}

/// One file. `docs/reference/gateway-apis.md` explains its keys.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ApiFile {
    pub(super) keep_alive: Option<bool>,
    pub(super) fees: Vec<String>,
    pub(super) paths: Paths,
    pub(super) headers: Headers,
    pub(super) fields: Fields,
    pub(super) except: Exceptions,
    /// By the entry of `allow` that shares it among tenants.
    pub(super) state: BTreeMap<String, State>,
    pub(super) seal: Vec<Seal>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Paths {
    pub(super) billed: Vec<PathPattern>,
    pub(super) free: Vec<PathPattern>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Headers {
    pub(super) removed: Vec<String>,
    pub(super) payer: Vec<String>,
    pub(super) model: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Fields {
    pub(super) own: Vec<FieldPattern>,
    pub(super) own_objects: Vec<FieldPattern>,
    pub(super) repeated: Vec<FieldPattern>,
    pub(super) plain: Vec<FieldPattern>,
    pub(super) model: Vec<FieldPattern>,
    pub(super) any_model: Vec<FieldPattern>,
    pub(super) diverts: Vec<FieldPattern>,
    pub(super) payer: Vec<FieldPattern>,
}

/// By the field, as its own entry spells it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Exceptions {
    pub(super) values: BTreeMap<String, Vec<String>>,
    pub(super) types: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct State {
    pub(super) ids: Vec<FieldPattern>,
    pub(super) addresses: Vec<FieldPattern>,
    pub(super) objects: Vec<FieldPattern>,
    pub(super) calls: Vec<FieldPattern>,
    pub(super) paths: Vec<PathPattern>,
    pub(super) instead: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seal {
    pub(super) paths: Vec<PathPattern>,
    pub(super) if_set: Option<String>,
    pub(super) unless_set: Option<String>,
    pub(super) unless_false: Option<String>,
    /// The places in an answer, by the kind of state.
    pub(super) ids: BTreeMap<String, Vec<String>>,
    /// The places of the provider's URLs, each with the path that replaces it.
    #[serde(default)]
    pub(super) links: BTreeMap<String, String>,
}

impl ApiFile {
    /// # Errors
    /// The text has a mistake. The message names its line, and does not quote it.
    pub(crate) fn parse(text: &str) -> Result<ApiFile, String> {
        toml::from_str(text).map_err(|error| {
            let before = text.get(..error.span().map_or(0, |it| it.start));
            let line = 1 + before.unwrap_or_default().matches('\n').count();
            format!("line {line}: {}", error.message().trim_end())
        })
    }
}
