//! Reads the descriptors of one request as one call, or as its end.
//!
//! The entries of all descriptors are first merged into [`Fields`], so it does not matter which descriptor has which. Only a
//! `hits_addend` belongs to its own descriptor. The key `grant` marks the end of a call.

use super::wire::{RateLimitDescriptor, RateLimitRequest};
use crate::delegate::{DEFAULT_TENANT, DelegatedCall};
use crate::frontend::http::Failure;
use crate::frontend::texts::{DEFAULT_DIMENSION, millis, shortened, units};
use crate::limits::SEND_WITHIN_DEFAULT;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admission::lean::IntoTree as _;
use weir_client::provider;
use weir_json::nearest;
use weir_proto::call::{Ending, ProviderResponse, Release, UngatedCall};
use weir_proto::v1;

/// The only domain. Descriptors that are meant for another service are thus noticed.
const DOMAIN: &str = "weir";
/// The grant of a call that was refused.
pub(super) const REFUSED: &str = "refused";
/// Follows a grant, before its number of requests if that is above 1. A provider's response would correct it to 1 otherwise.
pub(super) const TIMES: char = '*';
/// The grant of a call that got no answer, or only a peek.
const NO_GRANT: &str = "none";

/// Keys that stand alone.
const PLAIN: [&str; 11] = [
    "target",
    "tenant",
    "priority",
    "id",
    "wait_ms",
    "send_within_ms",
    "grant",
    "status",
    "attempts",
    "host",
    "path",
];
/// Keys for units: either `cost.NAME` with a number, or `cost` with a name and the descriptor's `hits_addend`.
const AMOUNTS: [&str; 3] = ["cost", "cost_max", "actual"];
/// Other keys that are followed by a dot and a name.
const NAMED: [&str; 2] = ["label", "header"];
/// Keys that only the end of a call has.
const OF_END: [&str; 6] = ["status", "attempts", "actual", "header", "host", "path"];

/// What Envoy wants.
#[derive(Debug)]
pub(super) enum Question {
    /// Envoy asks whether it may send a call.
    Asked(Box<Asked>),
    /// Envoy tells the end of a call. The texts say what had to be left out.
    Ended(Ended, Vec<String>),
}

/// A call that is still to be named.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) call: DelegatedCall,
    pub(super) id: Option<String>,
}

/// What is to be done at the end of a call.
#[derive(Debug, PartialEq)]
pub(super) enum Ended {
    /// The call had no grant, and was not sent.
    Nothing,
    Granted(String, Box<Release>),
    /// The call was sent without a grant.
    Ungated(Box<UngatedCall>),
}

/// # Errors
/// `MALFORMED` for the first mistake in a question. The end of a call has warnings instead, since its grant must end regardless.
pub(super) fn read(message: &RateLimitRequest) -> Result<Question, Failure> {
    let mut fields = Fields::of(message);
    if let Some(grant) = fields.values.get(&("grant", "")).map(|it| it.to_string()) {
        let ended = fields.ended(grant);
        let warnings = fields.mistakes.iter().map(|it| it.problem().detail.clone());
        return Ok(Question::Ended(ended, warnings.collect()));
    }
    let asked = fields.asked();
    match fields.mistakes.into_iter().next() {
        Some(mistake) => Err(mistake),
        None => Ok(Question::Asked(Box::new(asked))),
    }
}

/// What an overloaded node needs to know of a request before it spends more time on it.
#[derive(Debug, PartialEq)]
pub(super) enum Skimmed<'a> {
    Asked {
        target: &'a str,
        tenant: Option<&'a str>,
        id: Option<&'a str>,
    },
    /// The end of a call that was refused and not sent, for which there is nothing to do.
    EndOfRefused,
    /// Any other end of a call, or a mistake.
    Other,
}

/// Looks at a few keys, and checks nothing.
pub(super) fn skim(message: &RateLimitRequest) -> Skimmed<'_> {
    let value = |key: &str| {
        let descriptors = message.descriptors.iter().filter(|it| !it.is_negative_hits);
        let mut entries = descriptors.flat_map(|it| &it.entries);
        let entry = entries.find(|it| it.key == key && !it.value.is_empty());
        entry.map(|it| it.value.as_str())
    };
    match (value("grant"), value("target")) {
        (Some(REFUSED), _) if matches!(value("attempts"), None | Some("0")) => {
            Skimmed::EndOfRefused
        }
        (None, Some(target)) => Skimmed::Asked {
            target,
            tenant: value("tenant"),
            id: value("id"),
        },
        _ => Skimmed::Other,
    }
}

/// The dimensions of each descriptor's costs.
pub(super) fn dimensions(message: &RateLimitRequest) -> Vec<Vec<String>> {
    let of = |descriptor: &RateLimitDescriptor| {
        let entries = descriptor.entries.iter();
        let names = entries.filter_map(|it| match split(&it.key) {
            ("cost" | "cost_max", "") => Some(it.value.clone()),
            ("cost" | "cost_max", name) => Some(name.to_owned()),
            _ => None,
        });
        names.collect()
    };
    message.descriptors.iter().map(of).collect()
}

fn split(key: &str) -> (&str, &str) {
    key.split_once('.').unwrap_or((key, ""))
}

/// The entries of all descriptors.
#[derive(Default)]
struct Fields<'a> {
    /// The values by key and by the name after the key.
    values: BTreeMap<(&'a str, &'a str), Cow<'a, str>>,
    /// The request's `hits_addend`, unless a descriptor has used it.
    unused_hits: Option<u64>,
    mistakes: Vec<Failure>,
}

impl<'a> Fields<'a> {
    fn of(message: &'a RateLimitRequest) -> Fields<'a> {
        // In the request, unlike in a descriptor, 0 stands for a missing number.
        let hits = u64::from(message.hits_addend.max(1));
        let mut fields = Fields {
            unused_hits: Some(hits),
            ..Fields::default()
        };
        if message.domain != DOMAIN {
            let rule = format!("must be {DOMAIN:?}, is {:?}", shortened(&message.domain));
            fields.refuse("domain", &rule);
        }
        for descriptor in &message.descriptors {
            fields.add(descriptor, hits);
        }
        fields
    }

    fn add(&mut self, descriptor: &'a RateLimitDescriptor, hits_of_request: u64) {
        if descriptor.limit.is_some() {
            self.refuse("limit", "cannot be overridden; change the target's policy");
        }
        if descriptor.is_negative_hits {
            let rule = "is not supported; send the actual use when the stream is done";
            return self.refuse("is_negative_hits", rule);
        }
        let own_hits = descriptor.hits_addend;
        let mut has_amount = false;
        for entry in descriptor.entries.iter().filter(|it| !it.value.is_empty()) {
            let value = Cow::from(&entry.value);
            match split(&entry.key) {
                (key, "") if AMOUNTS.contains(&key) => {
                    has_amount = true;
                    self.unused_hits = self.unused_hits.filter(|_| own_hits.is_some());
                    let hits = own_hits.unwrap_or(hits_of_request);
                    self.set((key, &entry.value), hits.to_string().into());
                }
                (key, "") if PLAIN.contains(&key) => self.set((key, ""), value),
                (key, name)
                    if !name.is_empty() && (AMOUNTS.contains(&key) || NAMED.contains(&key)) =>
                {
                    self.set((key, name), value);
                }
                (key, _) => self.refuse(shortened(&entry.key), &unknown(key)),
            }
        }
        let Some(hits) = own_hits.filter(|_| !has_amount) else {
            return;
        };
        if descriptor.entries.iter().any(|it| it.key == "grant") {
            let rule = "beside the key grant needs the key actual, with the name of its dimension";
            self.refuse("hits_addend", rule);
        } else {
            self.set(("cost", DEFAULT_DIMENSION), hits.to_string().into());
        }
    }

    fn set(&mut self, key: (&'a str, &'a str), value: Cow<'a, str>) {
        if *self.values.entry(key).or_insert_with(|| value.clone()) != value {
            let rule = "has two values; the descriptors of a request describe one call";
            self.refuse(&path(key), rule);
        }
    }

    fn refuse(&mut self, field: &str, rule: &str) {
        // A message has room for thousands of mistakes, and the first says enough.
        if self.mistakes.is_empty() {
            self.mistakes.push(Failure::malformed(field, rule));
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        self.values.get(&(key, "")).map(|it| it.to_string())
    }

    fn texts(&self, key: &str) -> BTreeMap<String, String> {
        let named = self.values.iter().filter(|((it, _), _)| *it == key);
        let named = named.map(|((_, name), value)| (name.to_string(), value.to_string()));
        named.into_tree()
    }

    fn parsed<T>(&mut self, key: (&str, &str), parse: fn(&str) -> Result<T, String>) -> Option<T> {
        let parsed = parse(self.values.get(&key)?);
        parsed.map_err(|rule| self.refuse(&path(key), &rule)).ok()
    }

    fn amounts(&mut self, key: &str) -> BTreeMap<String, u64> {
        let names = self.texts(key).into_keys();
        let amount = |name: String| self.parsed((key, &name), units).map(|it| (name, it));
        names.filter_map(amount).into_tree()
    }

    fn call(&mut self) -> DelegatedCall {
        let (mut cost, cost_max) = (self.amounts("cost"), self.amounts("cost_max"));
        match self.unused_hits {
            hits if cost.is_empty() => {
                cost.insert(DEFAULT_DIMENSION.into(), hits.unwrap_or(1));
            }
            Some(2..) => self.refuse("hits_addend", "needs a descriptor with the key cost"),
            _ => {}
        }
        let target = self.text("target").unwrap_or_else(|| {
            let rule =
                "is in no descriptor; Envoy drops one that lacks a header without a default_value";
            self.refuse("target", rule);
            String::new()
        });
        DelegatedCall {
            target,
            tenant: self.text("tenant").unwrap_or_else(|| DEFAULT_TENANT.into()),
            priority: self.text("priority").unwrap_or_default(),
            labels: self.texts("label"),
            cost,
            cost_max,
            ..DelegatedCall::default()
        }
    }

    fn asked(&mut self) -> Asked {
        if let Some(key) = self.values.keys().find(|(key, _)| OF_END.contains(key)) {
            let rule = "needs apply_on_stream_done, and a descriptor with the key grant";
            self.refuse(&path(*key), rule);
        }
        let mut call = self.call();
        call.wait = self.parsed(("wait_ms", ""), millis).unwrap_or_default();
        let send_within = self.parsed(("send_within_ms", ""), millis);
        call.send_within = send_within.unwrap_or(SEND_WITHIN_DEFAULT);
        call.is_peek = (call.cost.values().chain(call.cost_max.values())).all(|it| *it == 0);
        if call.is_peek {
            call.cost.values_mut().for_each(|units| *units = 1);
            call.cost_max.clear();
            if !call.wait.is_zero() {
                self.refuse(
                    "wait_ms",
                    "needs a cost above 0, since a peek has no place in the queue",
                );
            }
        }
        let id = self.text("id");
        Asked { call, id }
    }

    fn ended(&mut self, grant: String) -> Ended {
        let attempts = self.parsed(("attempts", ""), units);
        // Envoy sends a refused call all the same if its filter is not enforced.
        if grant == REFUSED && attempts.is_none_or(|it| it == 0) {
            // The refusal has already named these mistakes.
            self.mistakes.clear();
            return Ended::Nothing;
        }
        if attempts > Some(1) {
            self.refuse(
                "attempts",
                "is above 1; Envoy's own retries of a call are not charged",
            );
        }
        let mut actual = self.amounts("actual");
        if grant != NO_GRANT && grant != REFUSED {
            let (grant, requests) = grant.split_once(TIMES).unwrap_or((&grant, ""));
            if let Ok(requests) = requests.parse() {
                actual.entry(DEFAULT_DIMENSION.into()).or_insert(requests);
            }
            let mut release = Box::<Release>::default();
            if attempts == Some(0) {
                release.outcome = Some(Ending::NotSent);
            } else {
                (release.actual, release.response) = (actual, self.response());
            }
            return Ended::Granted(grant.into(), release);
        }
        if attempts == Some(0) {
            return Ended::Nothing;
        }
        let (call, mut ungated) = (self.call(), Box::<UngatedCall>::default());
        (ungated.target, ungated.tenant) = (call.target, call.tenant);
        (ungated.priority, ungated.labels) = (call.priority, call.labels);
        if let Some(requests) = call.cost.get(DEFAULT_DIMENSION).filter(|it| **it != 1) {
            // A provider's response would correct them to 1 otherwise.
            actual.entry(DEFAULT_DIMENSION.into()).or_insert(*requests);
        }
        (ungated.cost, ungated.cost_max) = (call.cost, call.cost_max);
        (ungated.actual, ungated.response) = (actual, self.response());
        Ended::Ungated(ungated)
    }

    fn response(&mut self) -> Option<Box<ProviderResponse>> {
        let mut response = Box::<ProviderResponse>::default();
        response.headers = self.texts("header");
        let Some(status) = self.parsed(("status", ""), units) else {
            let is_given = |key: &&str| self.values.keys().any(|(it, _)| it == key);
            if let Some(key) = ["header", "host", "path"].into_iter().find(is_given) {
                self.refuse(key, "needs the key status");
            }
            return None;
        };
        response.status = status.try_into().unwrap_or(u32::MAX);
        let [host, path] = ["host", "path"].map(|key| self.text(key).unwrap_or_default());
        response.service_tier = tier_at(&host, &path);
        Some(response)
    }
}

/// The service tier that a transport names for a call to this endpoint; empty if it has the usual prices. The `host` may have
/// a port, and the `path` a query.
fn tier_at(host: &str, path: &str) -> String {
    let host = host.split_once(':').map_or(host, |it| it.0);
    let path = path.split_once('?').map_or(path, |it| it.0);
    let response = provider::Response::new("POST", 200, [("", ""); 0], Duration::ZERO);
    v1::ProviderResponse::from(response.at_endpoint(host, path)).service_tier
}

fn path((key, name): (&str, &str)) -> String {
    match name {
        "" => key.into(),
        name => format!("{key}.{}", shortened(name)),
    }
}

/// What to say of a key that is unknown, or wrongly has or lacks a name.
fn unknown(key: &str) -> String {
    let known = || PLAIN.into_iter().chain(AMOUNTS).chain(NAMED);
    let remedy = match nearest(shortened(key), known()) {
        Some(near) if NAMED.contains(&near) => format!("did you mean {near}.NAME?"),
        Some(near) => format!("did you mean {near}?"),
        None => format!("those are {}", Vec::from_iter(known()).join(", ")),
    };
    format!("is no key of a descriptor; {remedy}")
}
