//! A route: the API under a prefix, and the upstreams that serve it.

use crate::description::Description;
use crate::seal::Secrets;
use crate::upstream::Upstream;
use http::{HeaderName, Method};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use weir_admission::lean::Tree as _;

/// The fields in `allow` that refer to what an earlier call to `responses` has stored.
#[rustfmt::skip]
const OF_RESPONSES: [&str; 4] = ["background", "container", "item_reference", "previous_response_id"];

/// The API that a route and all its upstreams speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Api {
    /// OpenAI's, which vLLM and Azure's `/openai/v1` speak too.
    OpenAi,
    /// Azure OpenAI's, with deployments in the path.
    Azure,
    /// Anthropic's.
    Anthropic,
    /// Google's for Gemini.
    Gemini,
    /// That of Amazon Bedrock's runtime.
    Bedrock,
    /// Any other, where a call costs one request.
    Http,
}

impl Api {
    /// Every API.
    pub const ALL: [Api; 6] = [
        Api::OpenAi,
        Api::Azure,
        Api::Anthropic,
        Api::Gemini,
        Api::Bedrock,
        Api::Http,
    ];

    /// The API's name in the file.
    pub fn as_str(self) -> &'static str {
        match self {
            Api::OpenAi => "openai",
            Api::Azure => "azure",
            Api::Anthropic => "anthropic",
            Api::Gemini => "gemini",
            Api::Bedrock => "bedrock",
            Api::Http => "http",
        }
    }

    /// Where the API's maker expects a key.
    pub(super) fn key_header(self) -> HeaderName {
        HeaderName::from_static(match self {
            Api::OpenAi | Api::Bedrock | Api::Http => "authorization",
            Api::Azure => "api-key",
            Api::Anthropic => "x-api-key",
            Api::Gemini => "x-goog-api-key",
        })
    }

    /// The profile for an unknown host with this API. Many servers speak OpenAI's, and count in other ways than OpenAI.
    pub(super) fn profile(self) -> Option<&'static str> {
        match self {
            Api::OpenAi | Api::Http => None,
            Api::Azure | Api::Anthropic | Api::Gemini | Api::Bedrock => Some(self.as_str()),
        }
    }
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Api {
    type Err = String;

    fn from_str(text: &str) -> Result<Api, String> {
        let mut all = Api::ALL.into_iter();
        all.find(|it| it.as_str().eq_ignore_ascii_case(text.trim()))
            .ok_or_else(|| format!("must be one of {}", Api::ALL.map(Api::as_str).join(", ")))
    }
}

/// What a route permits beyond the defaults of its API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// Requests with a method and a path.
    Path {
        /// The method.
        method: Method,
        /// The path after the prefix, without a leading slash. A final `*` stands for any rest, and another for one segment.
        pattern: String,
    },
    /// A kind of stored state, a field that is otherwise refused, or a header that is otherwise removed.
    Field(String),
}

impl Allowed {
    pub(crate) fn is_field(&self, name: &str) -> bool {
        matches!(self, Allowed::Field(field) if field == name)
    }

    /// `rest` is a request's path after the route's prefix, without a leading slash.
    pub(crate) fn is_path(&self, sent: &Method, rest: &str) -> bool {
        matches!(self, Allowed::Path { method, pattern } if method == sent && matches(pattern, rest))
    }

    /// The entry's field or path, if a call with that needs the upstream of an earlier response.
    pub(crate) fn finding_responses(&self) -> Option<&str> {
        match self {
            Allowed::Field(field) => OF_RESPONSES.into_iter().find(|it| it == field),
            Allowed::Path { method, pattern } => {
                (*method != Method::POST && pattern.contains("responses/")).then_some(pattern)
            }
        }
    }
}

/// The calls under one prefix.
#[derive(Debug)]
pub struct Route {
    /// Empty, or a path such as `/a/b` without a final slash.
    pub prefix: String,
    /// The API of callers and upstreams.
    pub api: Api,
    /// The target whose limits admit the calls.
    pub target: String,
    /// At least one, in the order of the file.
    pub upstreams: Vec<Arc<Upstream>>,
    /// Those of `upstreams` that the file names for calls that depend on a provider's state; empty if it names none.
    pub stateful: Vec<Arc<Upstream>>,
    /// Whether every call to `responses` counts as depending on such state. If unset, only one does that stores its answer
    /// without a seal.
    pub pin_responses: Option<bool>,
    /// What is permitted beyond the defaults of the API.
    pub allow: Vec<Allowed>,
    /// The paths in `deny`. Its fields are in the description.
    pub(crate) denied_paths: Vec<Allowed>,
    pub(crate) description: Description,
    /// `None` if no id gets a seal.
    pub(crate) secrets: Option<Arc<Secrets>>,
    /// Labels that every call gets.
    pub labels: BTreeMap<String, String>,
    /// The labels that a caller may set with `x-weir-label-NAME`.
    pub caller_labels: Vec<String>,
    /// Those of `caller_labels` without which a call is refused.
    pub required_labels: Vec<String>,
    /// True if streams, and calls that hold slots, are read to their end after their caller has left; `None` if the file does not say.
    pub read_to_end: Option<bool>,
}

impl Route {
    /// The upstream of a model without routing, and its own name for the model if that differs.
    ///
    /// That is the first that lists the model, or else the first without a list, or else the only one.
    pub fn upstream_for(&self, model: Option<&str>) -> Option<(&Arc<Upstream>, Option<&str>)> {
        let Some(name) = model else {
            return Some((self.stateful.first().or(self.upstreams.first())?, None));
        };
        let mut upstreams = self.upstreams.iter();
        let listed =
            upstreams.find(|it| it.models.as_ref().is_some_and(|it| it.contains_key(name)));
        let upstream = listed.or_else(|| self.upstream_for_others())?;
        Some((upstream, upstream.own_name(model)))
    }

    /// True if the file lets this upstream of the route have calls with this model, or without one.
    pub(crate) fn serves(&self, upstream: &Upstream, model: Option<&str>) -> bool {
        let listed = upstream.models.as_ref().zip(model);
        self.upstreams.len() == 1 || listed.is_none_or(|(models, it)| models.contains_key(it))
    }

    /// A message about the route's target, which `text` continues.
    pub(crate) fn about_target(&self, text: &str) -> String {
        let prefix = if self.prefix.is_empty() {
            "/"
        } else {
            &self.prefix
        };
        format!("route {prefix}: the target {:?} {text}", self.target)
    }

    /// The upstream of the models that none lists.
    pub(super) fn upstream_for_others(&self) -> Option<&Arc<Upstream>> {
        let is_alone = self.upstreams.len() == 1;
        (self.upstreams.iter()).find(|it| is_alone || it.models.is_none())
    }

    /// The models that the upstreams list, by the callers' names, in order and each once.
    pub fn models(&self) -> impl Iterator<Item = &str> {
        let lists = self.upstreams.iter().flat_map(|it| &it.models);
        BTreeSet::of(lists.flat_map(BTreeMap::keys).map(String::as_str)).into_iter()
    }

    /// True if `allow` lists the request. `rest` is its path after the prefix, without a leading slash.
    pub fn allows_path(&self, method: &Method, rest: &str) -> bool {
        self.allow.iter().any(|it| it.is_path(method, rest))
    }

    /// True if an entry of `allow` spells out this end of a path, and does not only cover it with a `*`.
    pub fn names_path_end(&self, end: &str) -> bool {
        let mut allow = self.allow.iter();
        allow.any(|it| matches!(it, Allowed::Path { pattern, .. } if pattern.ends_with(end)))
    }

    /// True if `allow` lists this field of a body.
    pub fn allows_field(&self, name: &str) -> bool {
        self.allow.iter().any(|it| it.is_field(name))
    }

    /// True if a secret makes the ids of this kind of state get seals.
    fn can_seal(&self, kind: &str) -> bool {
        (self.description.kind(kind)).is_some_and(|it| it.has_ids && !it.is_shared)
    }

    /// True if the ids of this kind of state get seals.
    pub(crate) fn seals(&self, kind: &str) -> bool {
        self.secrets.is_some() && self.can_seal(kind)
    }

    /// Why a reference to this kind of state is refused. It continues the name of a field or a path.
    pub(crate) fn why_out_of_reach(&self, kind: &str) -> &'static str {
        match self.seals(kind) {
            true => {
                "has no id that this gateway has given to your tenant, and any other may be another tenant's"
            }
            false => {
                "depends on what the provider stores, which every tenant of this route could read"
            }
        }
    }

    /// What an operator can do for this kind of state before sharing it. It is empty, or ends in "or ".
    pub(crate) fn seal_remedy(&self, kind: &str) -> &'static str {
        match self.secrets.is_none() && self.can_seal(kind) {
            true => "set `seal_file`, which gives each tenant its own, or ",
            false => "",
        }
    }
}

fn matches(pattern: &str, path: &str) -> bool {
    match (pattern.split_once('/'), path.split_once('/')) {
        (Some((wanted, pattern)), Some((segment, path))) => {
            let fits = wanted == segment || (wanted == "*" && !segment.is_empty());
            // Many servers take `files/` for `files`, which lists what `files/*` only lets one fetch.
            fits && (!path.is_empty() || pattern.is_empty()) && matches(pattern, path)
        }
        (Some(_), None) => false,
        (None, _) => (pattern.strip_suffix('*')).map_or(pattern == path, |it| path.starts_with(it)),
    }
}
