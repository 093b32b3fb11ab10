//! What the path of a request asks for, and how an upstream spells that path. `route` finds the route that allows it.

mod route;

pub use self::route::route_of;

use super::body::Facts;
use super::defaults::{self, Use};
use super::path::{self, Segment};
use crate::config::{Api, Route, Upstream};
use crate::description::{Path, PathClass};
use crate::refusal::{Refusal, quoted};
use crate::seal::{SEAL_BYTES, Sealer};
use http::Method;
use http::request::Parts;
use std::sync::Arc;
use weir_client::provider::Estimate;

/// The segments of `projects/P/locations/L/COLLECTION`, with which a name at Vertex AI begins.
const VERTEX_PARENT_SEGMENTS: usize = 5;

/// A path that its route allows.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Those after the route's prefix.
    segments: Vec<Segment>,
    /// Only the API `http` keeps a final slash.
    ends_in_slash: bool,
    pub(super) purpose: Use,
    /// What the API's description says of the path.
    pub(super) entry: Option<Arc<Path>>,
    pub(super) work: Work,
    pub(super) model: Option<PathModel>,
    /// True if the path asks for a stream.
    pub(super) is_stream: bool,
}

/// What a path asks a model to do, which decides how its body is read. It goes by the path's end, whatever allows the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Chat,
    Completions,
    Responses,
    Messages,
    GenerateContent,
    Converse,
    /// The body has the format of the model's maker.
    Invoke,
    /// The model only reads, to embed a text or to count its tokens.
    Reads,
    Other,
}

/// The model that a path names.
#[derive(Clone, Debug)]
pub(super) struct PathModel {
    pub(super) name: String,
    /// The number of its segment.
    index: usize,
    /// True at Azure, whose SDKs put any name into the body, which Azure then ignores.
    pub(super) overrides_body: bool,
}

impl Endpoint {
    fn new(
        api: Api,
        parts: &Parts,
        segments: Vec<Segment>,
        purpose: Use,
        entry: Option<Arc<Path>>,
    ) -> Result<Endpoint, Refusal> {
        let raw = parts.uri.path();
        let mut endpoint = Endpoint {
            ends_in_slash: api == Api::Http && raw.ends_with('/') && !segments.is_empty(),
            segments,
            purpose,
            entry,
            work: Work::Other,
            model: None,
            is_stream: false,
        };
        if api == Api::Http && raw.contains("//") {
            return Err(path::refused(raw, "two slashes in a row"));
        }
        if api == Api::Http || endpoint.lists_models() {
            return Ok(endpoint);
        }
        // With these, a server could see another end of the path, and so other work or another model.
        let is_unclear = |it: char| ";?#%".contains(it) || (it == '/' && api != Api::Bedrock);
        if endpoint
            .segments
            .iter()
            .any(|it| it.text.contains(is_unclear) || it.text.trim() != it.text)
        {
            return Err(path::refused(
                raw,
                "a semicolon, or an encoded sign that can end a segment",
            ));
        }
        let lower = Vec::from_iter(
            endpoint
                .segments
                .iter()
                .map(|it| it.text.to_ascii_lowercase()),
        );
        let lower = Vec::from_iter(lower.iter().map(String::as_str));
        // Vertex AI counts for Anthropic's models as if that were a model.
        if lower.ends_with(&["models", "count-tokens:rawpredict"]) {
            return Ok(Endpoint {
                work: Work::Reads,
                ..endpoint
            });
        }
        endpoint.model = model_of(&lower, &endpoint.segments);
        let after_model =
            (endpoint.model.as_ref().filter(|it| it.overrides_body)).map_or(0, |it| it.index + 1);
        if sends(&parts.method) {
            (endpoint.work, endpoint.is_stream) =
                work_of(lower.get(after_model..).unwrap_or_default());
        }
        Ok(endpoint)
    }

    /// True if the gateway answers the request itself, with [`models_response`](super::models_response).
    pub fn lists_models(&self) -> bool {
        self.purpose != Use::Call
    }

    /// Takes the seals off the path's ids, and notes the upstream of the one that has to have a seal.
    ///
    /// # Errors
    /// That id is not the tenant's own, and the route's `allow` does not have the path.
    pub(super) fn unseal(
        &mut self,
        route: &Route,
        parts: &Parts,
        sealer: &Sealer,
        facts: &mut Facts,
    ) -> Result<(), Refusal> {
        let after_id = self.entry.as_ref().and_then(|it| it.pattern.after_id());
        let id_at = after_id.and_then(|it| self.segments.len().checked_sub(it + 1));
        let (mut collection, mut project) = (String::new(), String::new());
        for (index, segment) in self.segments.iter_mut().enumerate() {
            // Google's names begin with their collection, or at Vertex AI with their project.
            let open =
                |start: &String| sealer.open(&route.upstreams, &format!("{start}{}", segment.text));
            let upstream = (segment.text.len() > SEAL_BYTES)
                .then(|| {
                    [&String::new(), &collection, &project]
                        .into_iter()
                        .find_map(open)
                })
                .flatten();
            if let Some(upstream) = upstream
                && segment.drop_end(SEAL_BYTES)
                && id_at.is_none_or(|it| it == index)
            {
                facts.note_state_at(upstream)?;
            }
            collection = format!("{}/", segment.text);
            let is_in_name = (1..VERTEX_PARENT_SEGMENTS).contains(&project.matches('/').count());
            if is_in_name || (project.is_empty() && segment.text == "projects") {
                project += &collection;
            }
        }
        if id_at.is_none() || facts.state_at.is_some() {
            return Ok(());
        }
        // What is fetched by `allow` may be anybody's, so its ids must get no seals.
        let entry = self.entry.take();
        if is_listed(route, parts, &self.segments) {
            return Ok(());
        }
        let why = match entry.as_ref().map(|it| &it.class) {
            Some(PathClass::State(kind)) => route.why_out_of_reach(kind),
            Some(_) | None => "has no id of your tenant",
        };
        Err(Refusal::forbidden(format!(
            "the path {why}. With the path in the route's `allow`, and `*` for the id, every tenant could use any id"
        )))
    }

    /// True if the API's description says that the path costs nothing unless it names a model.
    pub(super) fn is_free(&self) -> bool {
        (self.entry.as_ref())
            .is_some_and(|it| matches!(it.class, PathClass::Free | PathClass::State(_)))
    }

    /// Leaves the list of models to an upstream if one has no `models`, and a key with these `models` may see some that it
    /// does not name. Bedrock has its list on another host than its models.
    #[must_use]
    pub fn for_key(mut self, route: &Route, models: &[String]) -> Endpoint {
        let is_open = route.upstreams.iter().any(|it| it.models.is_none())
            && (models.is_empty() || models.iter().any(|it| it.ends_with('*')));
        if self.purpose == Use::Models && is_open && route.api != Api::Bedrock {
            self.purpose = Use::Call;
        }
        self
    }

    /// True for the path of the list of models, whoever answers it. It does not apply to an `http` route.
    pub(super) fn is_model_list(&self) -> bool {
        self.segments.len() <= 2 && self.ends_with("models")
    }

    /// True if some server could take the last segment for this one.
    pub(super) fn ends_with(&self, name: &str) -> bool {
        self.segments
            .last()
            .is_some_and(|it| it.text.eq_ignore_ascii_case(name))
    }

    /// Refuses a translation of sound that `allow` does not spell out. It has no usage in any format, so it would be a
    /// transcription for free.
    pub(super) fn check_usage(&self, route: &Route) -> Result<(), Refusal> {
        let is_translation = route.api != Api::Http
            && self.ends_with("translations")
            && self
                .text()
                .to_ascii_lowercase()
                .ends_with("/audio/translations");
        if !is_translation || route.names_path_end("/translations") {
            return Ok(());
        }
        let entry = quoted(&format!("POST {}", self.text().trim_start_matches('/')));
        Err(Refusal::forbidden(format!(
            "a translation has no usage and cannot be billed. Use audio/transcriptions. Or the gateway's operator can add {entry} \
             to the route's `allow`"
        )))
    }

    /// Refuses to start a batch or a like job, whose use no answer tells, unless `allow` accepts that.
    pub(super) fn check_job(&self, route: &Route) -> Result<(), Refusal> {
        let is_job = || Estimate::new("", &self.text(), b"").is_background();
        if self.work != Work::Other
            || route.api == Api::Http
            || !is_job()
            || route.allows_field("unbilled")
        {
            return Ok(());
        }
        Err(Refusal::forbidden(
            "the gateway never learns what a batch or a like job uses, so it would count in no budget. Send its calls one by one. Or \
             the gateway's operator can add \"unbilled\" to the route's `allow`",
        ))
    }

    /// The path after the route's prefix, with a leading slash and without percent-encoding.
    pub(super) fn text(&self) -> String {
        format!("/{}", path::texts(&self.segments).join("/"))
    }

    /// True if the path calls something that Google or Bedrock names in the path, but that is no model, such as an endpoint.
    pub(super) fn hides_model(&self) -> bool {
        let has_method = self.segments.last().is_some_and(|it| it.text.contains(':'));
        let is_count = self.ends_with("count-tokens:rawPredict");
        self.model.is_none()
            && !is_count
            && (has_method || matches!(self.work, Work::Converse | Work::Invoke))
    }

    /// The path to append to the upstream's URL, with the upstream's own name for the model if it has one.
    pub(super) fn path_at(
        &self,
        route: &Route,
        upstream: &Upstream,
        own_name: Option<&str>,
    ) -> String {
        let api = route.api;
        let base = upstream.url.path().trim_end_matches('/');
        let is_in_base = |it: &Segment| {
            (path::is_version(&it.raw) || it.raw == "openai")
                && base.rsplit('/').next() == Some(&it.raw)
        };
        let is_doubled = api != Api::Http && self.segments.first().is_some_and(is_in_base);
        let mut path = String::new();
        // Anthropic's base URL has no version, so one that the route's prefix has taken is put back.
        let taken = route.prefix.rsplit('/').next().unwrap_or_default();
        if api == Api::Anthropic
            && path::is_version(taken)
            && !base.rsplit('/').next().is_some_and(path::is_version)
        {
            path.extend(["/", taken]);
        }
        let texts = path::texts(&self.segments);
        let skipped = match api == Api::Gemini && defaults::has_project(upstream) {
            true => defaults::project_end(&texts)
                .max(texts.first().is_some_and(|it| path::is_version(it)).into()),
            false => is_doubled.into(),
        };
        for (index, segment) in self.segments.iter().enumerate().skip(skipped) {
            path.push('/');
            match (&self.model, own_name) {
                (Some(model), Some(name)) if model.index == index => {
                    path += &path::encoded(name);
                    if let Some(method) = segment.text.get(model.name.len() + 1..) {
                        path.extend([":", &path::encoded(method)]);
                    }
                }
                _ => path += &segment.raw,
            }
        }
        if self.ends_in_slash || path.is_empty() {
            path.push('/');
        }
        path
    }
}

/// True if the route's `allow` has the path.
fn is_listed(route: &Route, parts: &Parts, rest: &[Segment]) -> bool {
    let texts = path::texts(rest);
    let allows = |rest: &str| {
        let with_slash = || {
            parts.uri.path().ends_with('/') && route.allows_path(&parts.method, &format!("{rest}/"))
        };
        route.allows_path(&parts.method, rest) || with_slash()
    };
    // Most servers decode a slash before they match a path. Bedrock does not, since its names have slashes.
    let name = |it: &&str| {
        if route.api == Api::Bedrock {
            it.replace('/', "%2F")
        } else {
            (*it).to_owned()
        }
    };
    let raw = Vec::from_iter(rest.iter().map(|it| it.text.replace('/', "%2F"))).join("/");
    allows(&Vec::from_iter(texts.iter().map(name)).join("/")) && allows(&raw)
}

/// True for a method that can give a model work.
pub(super) fn sends(method: &Method) -> bool {
    ![Method::GET, Method::HEAD, Method::DELETE].contains(method)
}

/// The model in a path of Azure, Bedrock or Google. `lower` has the segments in lower case.
fn model_of(lower: &[&str], segments: &[Segment]) -> Option<PathModel> {
    let text = |index: usize| Some(segments.get(index)?.text.as_str());
    let deployment = lower
        .windows(3)
        .position(|it| matches!(it, ["deployments" | "engines", ..]));
    let (index, name) = match (deployment, lower) {
        (Some(at), _) => (at + 1, text(at + 1)?),
        (None, [before @ .., "model", _, _]) => (before.len() + 1, text(before.len() + 1)?),
        (None, [before @ .., "models" | "tunedmodels", _]) => (
            before.len() + 1,
            text(before.len() + 1)?.rsplit_once(':')?.0,
        ),
        (None, _) => return None,
    };
    Some(PathModel {
        name: name.to_owned(),
        index,
        overrides_body: deployment.is_some(),
    })
}

/// The work that a path in lower case names, and whether it asks for a stream.
fn work_of(path: &[&str]) -> (Work, bool) {
    let work = match path {
        [.., "chat", "completions"] => Work::Chat,
        [.., "completions"] => Work::Completions,
        [.., "responses"] | [.., "responses", "compact"] => Work::Responses,
        ["messages"] | [.., "v1", "messages"] => Work::Messages,
        [.., "converse"] => Work::Converse,
        [.., "converse-stream"] => return (Work::Converse, true),
        [.., "invoke"] => Work::Invoke,
        [.., "invoke-with-response-stream"] => return (Work::Invoke, true),
        [
            ..,
            "embeddings" | "count_tokens" | "count-tokens" | "input_tokens",
        ] => Work::Reads,
        [.., last] => match last.rsplit_once(':').map(|(_, method)| method) {
            Some("generatecontent") => Work::GenerateContent,
            Some("streamgeneratecontent") => return (Work::GenerateContent, true),
            Some("rawpredict") => Work::Invoke,
            Some("streamrawpredict") => return (Work::Invoke, true),
            Some("embedcontent" | "batchembedcontents" | "counttokens" | "computetokens") => {
                Work::Reads
            }
            _ => Work::Other,
        },
        [] => Work::Other,
    };
    (work, false)
}
