//! A request that has passed all checks, with its upstreams, labels and costs.

use super::body::{self, Context, Edited, Facts};
use super::checks::{check_billing, check_model, labels_of};
use super::choice::{self, Choice, Routing};
use super::costs::{self, Overdraft, Tokens};
use super::endpoint::{self, Endpoint, Work};
use super::headers::{self, Terms};
use super::{key_of, media, query};
use crate::config::{Api, Route, Upstream};
use crate::description::SealedIds;
use crate::refusal::Refusal;
use crate::relay::ReadOn;
use crate::seal::{AnswerSealer, Sealer};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, Method, Request, Uri};
use ring::digest::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_client::Call;
use weir_client::provider::Estimate;
use weir_client::wire::SentRequest;
use weir_provider::Profiles;

/// The kind of stream that a call asks for, by how it shows its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The model gives a reason for stopping.
    StopReason,
    /// Likewise, unless the prompt is blocked.
    Gemini,
    /// Only the last event tells.
    LastEvent,
    /// The maker of the model decides, as with Bedrock's `invoke`.
    OfMaker,
}

/// A call that is ready to be admitted and sent. It has no `Debug`, so that no prompt gets into a log.
#[derive(Clone)]
pub struct Prepared {
    /// The upstream that the request is made for at present.
    pub upstream: Arc<Upstream>,
    /// The caller's name for the model, by which labels and prices go.
    pub model: Option<String>,
    /// True if the call asks for a stream.
    pub is_stream: bool,
    /// True if the gateway has asked for the usage of a stream, which the caller then must not get.
    pub hides_usage: bool,
    /// How many alternative answers the call asks for, which is at least 1.
    pub answers: u64,
    pub(crate) read_on: ReadOn,
    /// The first field or header with a fee that the answer may not show.
    pub(crate) fee: Option<String>,
    labels: BTreeMap<String, String>,
    pub(super) tokens: Option<Tokens>,
    /// The sound and images that the request asks for.
    media: SentRequest,
    is_background: bool,
    choice: Choice,
    pub(super) affinity: Option<Digest>,
    /// A number that the turns of one conversation share, if the call has an affinity.
    pub(crate) conversation: Option<u64>,
    endpoint: Endpoint,
    facts: Facts,
    method: Method,
    path: String,
    query: String,
    uri: Uri,
    headers: HeaderMap,
    body: Edited,
    /// The body after the upstream's `drop` and `set`, if they change it.
    adapted: Option<Bytes>,
    /// The upstreams that have refused the wish for a stream's usage.
    objectors: Vec<String>,
    sealer: Option<Sealer>,
}

/// Checks a request whose body is decoded, and makes of it what its first upstream gets. `permits_model` says whether the caller's key
/// has a model. It must be true for `*` only if the key has all. Without `routing`, the call has one upstream.
///
/// # Errors
/// The request is malformed or ambiguous, or asks for something that the key or the route does not permit.
pub fn prepare(
    route: &Route,
    endpoint: &Endpoint,
    parts: Parts,
    body: Bytes,
    permits_model: &dyn Fn(&str) -> bool,
    routing: Option<Routing<'_>>,
) -> Result<Prepared, Refusal> {
    let (work, sends) = (endpoint.work, endpoint::sends(&parts.method));
    let secrets = route.secrets.clone().filter(|_| route.api != Api::Http);
    let tenant = routing.map_or_else(Arc::default, |it| it.tenant.clone());
    let sealer = secrets.map(|secrets| Sealer { secrets, tenant });
    let (mut endpoint, mut facts) = (endpoint.clone(), Facts::default());
    if let Some(sealer) = &sealer {
        endpoint.unseal(route, &parts, sealer, &mut facts)?;
    }
    let (path, query) = (endpoint.text(), parts.uri.query().unwrap_or_default());
    let key = key_of(&parts)?;
    let query = query::forwarded(route, sealer.as_ref(), query, key.as_deref(), sends)?;
    let labels = labels_of(route, &parts.headers)?;
    let fee = costs::fee_of(route, &parts.headers, &body);
    let context = Context {
        route,
        endpoint: &endpoint,
        permits_model,
        sealer: sealer.as_ref(),
        is_priced: routing.is_none_or(|it| it.is_priced),
    };
    check_billing(context, sends && routing.is_some_and(|it| it.has_budget))?;
    let facts = body::read(context, facts, &parts, &body)?;
    check_model(context, &facts, sends, &path)?;
    let choice = Choice::of(route, &endpoint, &facts, &labels, routing)?;
    let affinity = (routing.filter(|_| choice.upstreams.len() > 1))
        .and_then(|it| choice::affinity(it.tenant, work, &parts.headers, &facts, &body));
    let conversation =
        affinity.map(|it| choice::conversation(&it, route, &parts.headers, &facts, &body));
    let terms = Terms {
        route,
        sends,
        answers_in_text: work != Work::Other,
    };
    let mut headers = headers::forwarded(parts.headers, terms, permits_model)?;
    if let Some(content_type) = &facts.content_type {
        headers.insert(CONTENT_TYPE, content_type.clone());
    }
    let mut prepared = Prepared {
        upstream: choice.first.clone(),
        model: facts.model.clone(),
        is_stream: endpoint.is_stream
            || (facts.is_stream && !matches!(work, Work::GenerateContent | Work::Converse)),
        hides_usage: false,
        answers: facts.output.answers(),
        fee,
        read_on: ReadOn::of(route.read_to_end, context.is_priced, facts.in_background),
        labels,
        tokens: None,
        media: media::of(&path, &facts, &body),
        is_background: false,
        choice,
        affinity,
        conversation,
        endpoint,
        facts,
        method: parts.method,
        path,
        query,
        uri: Uri::default(),
        headers,
        body: Edited::new(body),
        adapted: None,
        objectors: Vec::new(),
        sealer,
    };
    prepared.follow_choice(route)?;
    Ok(prepared)
}

fn uri_of(mut target: String, query: &str) -> Result<Uri, Refusal> {
    if !query.is_empty() {
        target.extend(["?", query]);
    }
    Uri::try_from(target)
        .map_err(|error| Refusal::malformed(format!("the URL cannot be passed on: {error}")))
}

impl Prepared {
    /// Finds the call's upstreams anew, under a policy that has changed.
    pub(crate) fn choose_again(
        &mut self,
        route: &Route,
        routing: Routing<'_>,
    ) -> Result<(), Refusal> {
        self.choice = Choice::of(
            route,
            &self.endpoint,
            &self.facts,
            &self.labels,
            Some(routing),
        )?;
        self.follow_choice(route)
    }

    fn follow_choice(&mut self, route: &Route) -> Result<(), Refusal> {
        self.aim_at(route, self.choice.first.clone())?;
        if route.api != Api::Http {
            self.estimate(route.api);
        }
        Ok(())
    }

    /// Makes the request for one of its [upstreams](Prepared::upstreams). That copies the body if it has to change.
    pub(crate) fn aim_at(&mut self, route: &Route, upstream: Arc<Upstream>) -> Result<(), Refusal> {
        let model = self.model.as_deref();
        let own_name = upstream.own_name(model);
        self.uri = uri_of(
            self.endpoint.path_at(route, &upstream, own_name),
            &self.query,
        )?;
        // Mistral always sends the usage, and refuses `stream_options`.
        let asks_for_usage = matches!(self.endpoint.work, Work::Chat | Work::Completions)
            && upstream.provider != "mistral"
            && !upstream.adaptation.drops("stream_options")
            && !self.objectors.contains(&upstream.name);
        let (edits, hides_usage) = self.facts.edits(own_name.or(model), asks_for_usage);
        self.adapted = None;
        self.body.set(edits);
        if self.facts.is_json() && model.is_some() {
            let generates = !matches!(self.endpoint.work, Work::Reads | Work::Other)
                || self.endpoint.ends_with("interactions");
            self.adapted = upstream.adaptation.body(self.body.bytes(), generates)?;
        }
        (self.upstream, self.hides_usage) = (upstream, hides_usage);
        Ok(())
    }

    /// Notes that an upstream refuses the wish for a usage. Its request has to be [made](Prepared::aim_at) anew.
    pub(crate) fn note_objection(&mut self, upstream: &Upstream) {
        self.objectors.push(upstream.name.clone());
    }

    /// True if the request is made for this upstream as it should be.
    pub(crate) fn is_aimed_at(&self, upstream: &str) -> bool {
        self.upstream.name == upstream
            && !(self.hides_usage && self.objectors.iter().any(|it| it == upstream))
    }

    /// What seals the ids in the answer of the present upstream; `None` if that has none.
    pub(crate) fn answer_sealer(&self) -> Option<AnswerSealer> {
        let (sealer, entry) = self.sealer.as_ref().zip(self.endpoint.entry.as_ref())?;
        let is_false = |field: &Option<String>| field.as_deref().map(|it| self.facts.is_false(it));
        let applies = |it: &&Arc<SealedIds>| {
            is_false(&it.if_set).is_none_or(|it| it.is_some())
                && is_false(&it.unless_set).flatten().is_none()
                && is_false(&it.unless_false) != Some(Some(true))
        };
        let ids = Vec::from_iter(entry.seals.iter().filter(applies).cloned());
        (!ids.is_empty()).then(|| AnswerSealer::new(sealer.clone(), self.upstream.clone(), ids))
    }

    /// Adds the labels of a call to the API of a model, and costs whose bounds hold at each of its upstreams.
    fn estimate(&mut self, api: Api) {
        let (profiles, model) = (Profiles::built_in(), self.model.as_deref());
        let (mut seen, mut tokens) = (BTreeSet::new(), None::<Tokens>);
        for upstream in &self.choice.upstreams {
            let (provider, name_there) = (
                upstream.provider.as_str(),
                upstream.own_name(model).or(model),
            );
            // Each estimate reads the whole body, and those for replicas would all be the same.
            if !seen.insert((profiles.for_label(Some(provider)).name(), name_there)) {
                continue;
            }
            let estimate = Estimate::for_model(provider, &self.path, name_there, self.body.bytes())
                .with_method(self.method.as_str());
            for (name, value) in estimate.labels().filter(|(name, _)| *name != "provider") {
                let value = if name == "model" { model } else { Some(value) };
                self.labels
                    .extend(value.map(|it| (name.to_owned(), it.to_owned())));
            }
            let has_cache_markers = matches!(api, Api::Anthropic | Api::Bedrock)
                || name_there.is_some_and(|it| it.contains("claude"));
            let there = Tokens::of(
                &estimate,
                &self.facts,
                self.endpoint.work,
                has_cache_markers,
            );
            tokens = tokens.into_iter().chain(there).reduce(Tokens::covering);
            self.is_background |= estimate.is_background();
        }
        self.tokens = tokens;
        if model.is_none() && self.endpoint.is_free() {
            self.labels
                .insert("generates".to_owned(), "nothing".to_owned());
        }
    }

    /// True if the route, the caller or the request has given the call this label.
    pub(crate) fn has_label(&self, name: &str) -> bool {
        self.labels.contains_key(name)
    }

    /// The upstreams that the call may go to.
    pub(crate) fn upstreams(&self) -> &[Arc<Upstream>] {
        &self.choice.upstreams
    }

    /// True if the call's asks have to list its upstreams, and its grant then names one.
    pub(crate) fn is_routed(&self) -> bool {
        self.choice.is_routed
    }

    /// The upstream of a pinned call whose route has several.
    pub(crate) fn pinned_to(&self) -> Option<&str> {
        self.choice.is_pinned.then_some(&*self.choice.first.name)
    }

    /// The upstream that has the tenant's files, if it lacks the model of this pinned call.
    pub(crate) fn files_at(&self) -> Option<&str> {
        self.choice.files_at.as_ref().map(|it| it.name.as_str())
    }

    /// The upstream that has given the last sealed id which the call repeats.
    pub(crate) fn last_sealed_at(&self) -> Option<&str> {
        self.facts
            .last_sealed_at
            .as_ref()
            .map(|it| it.name.as_str())
    }

    /// True if the call sends back something that a provider has signed or encrypted.
    pub(crate) fn is_signed(&self) -> bool {
        self.facts.is_signed
    }

    /// True if the call may be of use only at the upstream that has served an earlier one.
    pub(crate) fn has_state(&self) -> bool {
        let facts = &self.facts;
        facts.is_signed
            || facts.uses_shared_state
            || facts.state_at.is_some()
            || facts.last_sealed_at.is_some()
    }

    /// True if the call asks a model for an answer in a format that the gateway knows.
    pub(crate) fn generates(&self) -> bool {
        self.method == Method::POST
            && !matches!(self.endpoint.work, Work::Invoke | Work::Reads | Work::Other)
    }

    /// Refuses the call if it starts work that no budget would count.
    pub(crate) fn check_job(&self, route: &Route) -> Result<(), Refusal> {
        match endpoint::sends(&self.method) {
            true => self.endpoint.check_job(route),
            false => Ok(()),
        }
    }

    /// True if the call's usage is wanted, and has to be fetched after its answer.
    pub(crate) fn starts_job(&self) -> bool {
        self.facts.in_background && !self.is_stream && self.read_on == ReadOn::ToEnd
    }

    /// True if the call asks a model's API for its list of models.
    pub(crate) fn is_model_list(&self) -> bool {
        self.endpoint.is_model_list()
    }

    pub(crate) fn body_bytes(&self) -> usize {
        self.body.bytes().len()
    }

    /// The memory that the call takes beside its body: for a batch of many requests, and for an upstream's own copy.
    pub(crate) fn extra_bytes(&self) -> usize {
        let is_copied = self
            .upstreams()
            .iter()
            .any(|it| it.adaptation.changes_bodies());
        self.facts.extra_bytes() + usize::from(is_copied) * self.body_bytes()
    }

    /// Gives a call all its labels, its affinity, and its costs in the dimensions that its target `counts`.
    pub fn call(&self, call: Call, counts: &dyn Fn(&str) -> bool) -> Call {
        self.call_with(self.tokens, call, counts)
    }

    /// Like [`Prepared::call`], with an upper bound that holds even if the request names no maximum, has long documents, makes
    /// images, or has the provider add to its input.
    pub(crate) fn bounded_call(
        &self,
        call: Call,
        counts: &dyn Fn(&str) -> bool,
        (overdraft, api): (Overdraft, Api),
    ) -> Call {
        let tokens = match self.facts.output.has_maximum() {
            true => self.tokens,
            false => self.tokens.map(|it| it.without_maximum(overdraft)),
        };
        let images = (self.media.images > 0).then(|| Tokens::of_images(self.media.images));
        let tokens = tokens.into_iter().chain(images).reduce(Tokens::covering);
        let unseen = self.facts.state_at.is_some()
            || self.facts.uses_shared_state
            || costs::fetches_input(api, self.body.bytes());
        let unseen = u64::from(unseen) * overdraft.unseen_max;
        self.call_with(tokens.map(|it| it.with_documents(unseen)), call, counts)
    }

    fn call_with(&self, tokens: Option<Tokens>, call: Call, counts: &dyn Fn(&str) -> bool) -> Call {
        let call = if self.is_background {
            call.singly()
        } else {
            call
        };
        let call = self
            .labels
            .iter()
            .fold(call, |call, (name, value)| call.label(name, value));
        let call = match self.affinity {
            _ if !self.is_routed() => call.label("provider", &self.upstream.provider),
            Some(affinity) => call.affinity(affinity),
            None => call,
        };
        let mut costs = match tokens {
            Some(tokens) => tokens.costs().to_vec(),
            None if counts("requests") => Vec::new(),
            None => Tokens::NONE.to_vec(),
        };
        costs.retain(|(dimension, ..)| counts(dimension));
        // A call needs a cost. If the target counts none of these, the cluster's refusal says which it does.
        if counts("requests") || costs.is_empty() {
            costs.push(("requests", 1, 1));
        }
        costs
            .into_iter()
            .fold(call, |call, (dimension, units, units_max)| {
                let call = call.cost(dimension, units);
                if units_max > units {
                    call.cost_max(dimension, units_max)
                } else {
                    call
                }
            })
    }

    /// The upper bound of the input's tokens, which markers for caching do not lower and large documents raise; 0 if the call
    /// has no prompt. A served call that ends without its usage is to be charged at least this.
    pub fn input_tokens_max(&self) -> u64 {
        self.tokens.map_or(0, |it| it.input_max + it.documents)
    }

    /// What the cluster needs of the request to judge and bill the call at its present upstream; `None` if nothing.
    pub(crate) fn sent_request(&self) -> Option<SentRequest> {
        let renamed = self.upstream.own_name(self.model.as_deref()).is_some();
        Some(SentRequest {
            renamed,
            flex: costs::asks_for_flex(self.sent_body()),
            ..self.media
        })
        .filter(|it| *it != SentRequest::default())
    }

    /// The upper bound of the tokens of all answers.
    pub fn output_tokens_max(&self) -> u64 {
        self.tokens.map_or(0, |it| it.output_max)
    }

    fn sent_body(&self) -> &Bytes {
        self.adapted.as_ref().unwrap_or(self.body.bytes())
    }

    /// The request for one try. Its URI has only the path after the route's prefix, and the query.
    pub fn request(&self) -> Request<Bytes> {
        let mut request = Request::new(self.sent_body().clone());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        (self.upstream.adaptation).apply_to_headers(request.headers_mut());
        request
    }

    /// `None` unless the call asks for a stream of a model's answer.
    pub(crate) fn dialect(&self) -> Option<Dialect> {
        match self.endpoint.work {
            _ if !self.is_stream => None,
            Work::Chat | Work::Completions | Work::Messages | Work::Converse => {
                Some(Dialect::StopReason)
            }
            Work::GenerateContent => Some(Dialect::Gemini),
            Work::Responses => Some(Dialect::LastEvent),
            Work::Invoke => Some(Dialect::OfMaker),
            Work::Reads | Work::Other => None,
        }
    }

    /// The request's method.
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// The path after the route's prefix, with a leading slash, and without percent-encoding and query.
    pub fn path(&self) -> &str {
        &self.path
    }
}
