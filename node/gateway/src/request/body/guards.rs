//! Applies the API's description to a body: which fields are refused, which need a model, and which ids need a seal.

use super::rules::{CONVERSATIONS, Reader, Value};
use crate::description::{Field, FieldClass, Reference};
use crate::limits::MODEL_MENTIONS_MAX;
use crate::refusal::{Refusal, quoted};
use crate::request::models;
use crate::seal::SEAL_BYTES;
use crate::upstream::Upstream;
use percent_encoding::percent_decode_str;
use std::ops::Range;
use std::sync::Arc;

impl<'c> Reader<'c> {
    /// Takes the seal off a `text` of the body, if it has one that fits the tenant, and returns its upstream. `written` is the text
    /// as it stands at this place.
    pub(super) fn unseal(
        &mut self,
        text: &str,
        (written, at): (&[u8], Range<usize>),
    ) -> Result<Option<&'c Arc<Upstream>>, Refusal> {
        let opened =
            (self.context.sealer).and_then(|it| it.open(&self.context.route.upstreams, text));
        let seal = text.as_bytes().last_chunk::<SEAL_BYTES>();
        let Some(upstream) = opened.filter(|_| seal == written.last_chunk()) else {
            return Ok(None);
        };
        self.remove(at.end - SEAL_BYTES..at.end)?;
        self.facts.last_sealed_at = Some(upstream.clone());
        Ok(Some(upstream))
    }

    /// Keeps a seal or an id from the upstream.
    pub(super) fn remove(&mut self, at: Range<usize>) -> Result<(), Refusal> {
        if self.facts.seals.len() == MODEL_MENTIONS_MAX {
            let message = format!("the body has more than {MODEL_MENTIONS_MAX} ids. Send fewer");
            return Err(Refusal::malformed(message));
        }
        self.facts.seals.push(at);
        Ok(())
    }

    /// Checks the value of a field, or one item of it.
    pub(super) fn guard(&mut self, field: &Field, value: Value<'_>) -> Result<(), Refusal> {
        let is_object = value.raw.starts_with('{');
        // `"fallbacks": false` turns off those of the operator's own proxy.
        let is_set = value.is_set() || (value.raw == "false" && field.class == FieldClass::Diverts);
        let is_leaf = match field.class {
            FieldClass::Model | FieldClass::State(_, Reference::Id | Reference::Address) => {
                !is_object
            }
            FieldClass::Own | FieldClass::OwnObject | FieldClass::Repeated | FieldClass::Plain => {
                false
            }
            FieldClass::AnyModel
            | FieldClass::Diverts
            | FieldClass::Payer
            | FieldClass::Denied
            | FieldClass::State(_, Reference::Object | Reference::Calls) => true,
        };
        if !is_set || !is_leaf {
            return Ok(());
        }
        self.guard_text(field, value.text().as_deref(), value.sealed_at)
    }

    /// Checks a field that is set. Its `text` is `None` if it is none, or is long.
    pub(super) fn guard_text(
        &mut self,
        field: &Field,
        text: Option<&str>,
        sealed_at: Option<&Arc<Upstream>>,
    ) -> Result<(), Refusal> {
        let (route, name) = (self.context.route, field.pattern.name());
        let refused = |why: &str| {
            Err(Refusal::forbidden(format!(
                "the field `{name}` {why}. Leave it out. Or the gateway's operator can add \"{name}\" to the route's `allow`"
            )))
        };
        let is_excepted = field
            .except_values
            .iter()
            .any(|it| Some(it.as_str()) == text);
        match &field.class {
            FieldClass::Denied => Err(Refusal::forbidden(format!(
                "the route's `deny` has the field `{name}`. Leave it out"
            ))),
            _ if is_excepted => Ok(()),
            FieldClass::Own | FieldClass::OwnObject | FieldClass::Repeated | FieldClass::Plain => {
                Ok(())
            }
            FieldClass::Model => {
                models::check(text.unwrap_or(models::ALL), self.context.permits_model)
            }
            FieldClass::Diverts | FieldClass::Payer if route.allows_field(name) => {
                self.facts.hides_model |= field.class == FieldClass::Diverts;
                Ok(())
            }
            FieldClass::AnyModel => {
                self.facts.hides_model = true;
                Ok(())
            }
            FieldClass::Diverts => refused(DIVERTS),
            FieldClass::Payer => refused("chooses who pays, which is up to the gateway"),
            FieldClass::State(_, Reference::Address) if text.is_some_and(is_public) => Ok(()),
            FieldClass::State(kind, Reference::Calls) => {
                self.facts.hides_model = true;
                match route.seals(kind) {
                    true => self.note_state(name, kind, sealed_at),
                    false => Ok(()),
                }
            }
            FieldClass::State(kind, _) => self.note_state(name, kind, sealed_at),
        }
    }

    /// Takes a field that refers to a `kind` of stored state. It needs a seal, unless the route shares that kind.
    pub(super) fn note_state(
        &mut self,
        name: &str,
        kind: &str,
        sealed_at: Option<&Arc<Upstream>>,
    ) -> Result<(), Refusal> {
        let route = self.context.route;
        self.has_conversation |= kind == CONVERSATIONS;
        if let Some(upstream) = sealed_at {
            return self.facts.note_state_at(upstream);
        }
        self.facts.uses_shared_state = true;
        if route.allows_field(kind) {
            return Ok(());
        }
        let instead = (route.description.kind(kind)).and_then(|it| it.instead.as_deref());
        let (instead, entry) = (instead.unwrap_or("Leave it out"), quoted(kind));
        Err(Refusal::forbidden(format!(
            "`{name}` {}. {instead}. Or the gateway's operator can {}add {entry} to the route's `allow`",
            route.why_out_of_reach(kind),
            route.seal_remedy(kind)
        )))
    }
}

/// Why a field is refused that a further proxy would obey.
pub(super) const DIVERTS: &str =
    "can make the provider serve another call than the one that is charged";

/// True for an address that the provider does not read with the gateway's credential.
fn is_public(uri: &str) -> bool {
    let uri = percent_decode_str(uri)
        .decode_utf8_lossy()
        .to_ascii_lowercase();
    let Some(rest) = uri.strip_prefix("https://").or(uri.strip_prefix("http://")) else {
        return uri.starts_with("data:");
    };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_of_google = ["googleapis.com", "cloud.google.com"]
        .iter()
        .any(|it| host.contains(it));
    !host.is_empty() && host.is_ascii() && !is_of_google
}
