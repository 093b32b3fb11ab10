//! The names of models: which are valid, which a key permits, and the list that the gateway gives in each API's shape.

use super::Endpoint;
use super::defaults::Use;
use super::path::has_dot_segment;
use crate::config::{Api, Route};
use crate::limits::LABEL_BYTES_MAX;
use crate::refusal::{Cause, Refusal, quoted};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, Uri};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use weir_admission::lean::IntoTree as _;

/// The name that only a key with all models permits.
pub(super) const ALL: &str = "*";

/// Why a list is empty, for the caller and for the log. It is no error, because programs ask for the list to test a key.
pub(crate) const EMPTY_LIST: &str = "the list of models is empty, because no model that the key permits is named in full. \
    Name them in an upstream's `models`, or in the key's";

/// True if a key with these models may use this one. An empty list has all, and a final `*` stands for any text.
pub fn permits(models: &[String], model: &str) -> bool {
    let fits = |it: &String| {
        it.strip_suffix('*')
            .map_or(it == model, |start| model.starts_with(start))
    };
    models.is_empty() || models.iter().any(fits)
}

/// Checks that a name means one model to any provider, that it can be a label as it is, and that the key permits it.
pub(super) fn check(model: &str, permits_model: &dyn Fn(&str) -> bool) -> Result<(), Refusal> {
    if model.len() > LABEL_BYTES_MAX {
        return Err(too_long());
    }
    // Some proxies call each model of a list with commas, and some put the name into a URL.
    let is_unclear =
        model.contains(|it: char| it == ',' || it.is_control()) || has_dot_segment(model);
    if model.is_empty() || model.trim() != model || is_unclear {
        return Err(Refusal::malformed(format!(
            "the model {} is empty, or has a comma, a control character, a dot segment or a space at an end",
            quoted(model)
        )));
    }
    if permits_model(model) {
        return Ok(());
    }
    Err(Refusal::forbidden(format!(
        "the key does not permit the model {}",
        quoted(model)
    )))
}

pub(super) fn too_long() -> Refusal {
    Refusal::malformed(format!(
        "the model's name has more than {LABEL_BYTES_MAX} bytes. The gateway's operator can give it a shorter one in an upstream's `models`"
    ))
}

pub(super) fn not_served(model: &str) -> Refusal {
    let message = format!(
        "no upstream of this route has the model {}. The gateway's operator can add it to an upstream's `models`",
        quoted(model)
    );
    Refusal::new(Cause::NoRoute, message)
}

/// The answer to `GET models` or `GET models/ID`, for a key with these `models`. The list has the names that the route or the key
/// spells out, as far as the key permits them and an upstream serves them.
///
/// # Errors
/// The key does not permit the one model that is asked for, or no upstream has it.
pub fn models_response(
    route: &Route,
    endpoint: &Endpoint,
    models: &[String],
) -> Result<Response<Bytes>, Refusal> {
    let is_served = |name: &str| route.upstream_for(Some(name)).is_some();
    let body = match &endpoint.purpose {
        Use::Model(name) => {
            check(name, &|it| permits(models, it))?;
            if !is_served(name) {
                return Err(not_served(name));
            }
            let entry = entry(route.api, name);
            if route.api == Api::Bedrock {
                json!({"modelDetails": entry})
            } else {
                entry
            }
        }
        Use::Models | Use::Call => {
            let names = names(route, models);
            let mut list = list(route.api, &names);
            if let Some(fields) = list.as_object_mut().filter(|_| names.is_empty()) {
                fields.insert("warning".to_owned(), format!("Weir: {EMPTY_LIST}").into());
            }
            list
        }
    };
    Ok(json_response(&body))
}

/// True if a request for the list of models goes on from an earlier one.
pub(crate) fn is_later_page(uri: &Uri) -> bool {
    let mut pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    pairs.any(|(name, value)| {
        !value.is_empty()
            && matches!(
                &*name,
                "after" | "after_id" | "before_id" | "pageToken" | "page_token"
            )
    })
}

/// What a key with these `models` may use of the list that an upstream has given, and on its first page of the models that are
/// named. If `listed` is no list, it has only the named ones, and a warning.
pub(crate) fn merged_models(
    route: &Route,
    models: &[String],
    listed: &[u8],
    is_first_page: bool,
) -> Response<Bytes> {
    let (field, id) = match route.api {
        Api::Gemini => ("models", "name"),
        Api::OpenAi | Api::Azure | Api::Anthropic | Api::Bedrock | Api::Http => ("data", "id"),
    };
    let named = names(route, models);
    let mut body: Value = serde_json::from_slice(listed).unwrap_or_default();
    let entries = match &mut body {
        // Together AI's list is a bare array.
        Value::Array(entries) => Some(entries),
        Value::Object(fields) => fields.get_mut(field).and_then(Value::as_array_mut),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    };
    let Some(entries) = entries else {
        let mut own = list(route.api, &named);
        if let Some(fields) = own.as_object_mut() {
            let warning = "Weir: no upstream has given its list, so this one has only the models that the route names";
            fields.insert("warning".to_owned(), warning.into());
        }
        return json_response(&own);
    };
    entries.retain(|entry| {
        let name = entry.get(id).and_then(Value::as_str).unwrap_or_default();
        permits(
            models,
            name.strip_prefix("models/")
                .filter(|_| route.api == Api::Gemini)
                .unwrap_or(name),
        )
    });
    for name in named.into_iter().filter(|_| is_first_page) {
        let added = entry(route.api, name);
        if !entries.iter().any(|it| it.get(id) == added.get(id)) {
            entries.push(added);
        }
    }
    json_response(&body)
}

fn json_response(body: &Value) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(body.to_string()));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn names<'a>(route: &'a Route, models: &'a [String]) -> BTreeSet<&'a str> {
    let of_route = route.models().filter(|it| permits(models, it));
    let of_key = models.iter().map(String::as_str);
    let served = of_key.filter(|it| route.upstream_for(Some(it)).is_some());
    of_route
        .chain(served)
        .filter(|it| !it.ends_with('*'))
        .into_tree()
}

/// True if the endpoint is the list of models, and that is empty for a key with these `models`.
pub(crate) fn names_none(route: &Route, endpoint: &Endpoint, models: &[String]) -> bool {
    endpoint.purpose == Use::Models && names(route, models).is_empty()
}

fn entry(api: Api, name: &str) -> Value {
    match api {
        Api::OpenAi | Api::Azure | Api::Http => {
            json!({"id": name, "object": "model", "created": 0, "owned_by": "weir"})
        }
        Api::Anthropic => {
            json!({"id": name, "type": "model", "display_name": name, "created_at": "1970-01-01T00:00:00Z"})
        }
        // Programs hide the models that lack the method which they need, and the gateway does not know a model's methods.
        Api::Gemini => json!({
            "name": format!("models/{name}"),
            "displayName": name,
            "supportedGenerationMethods": ["generateContent", "countTokens", "embedContent"],
        }),
        Api::Bedrock => json!({"modelId": name, "modelArn": name, "modelName": name}),
    }
}

fn list(api: Api, names: &BTreeSet<&str>) -> Value {
    let entries = Vec::from_iter(names.iter().map(|it| entry(api, it)));
    match api {
        Api::OpenAi | Api::Azure | Api::Http => json!({"object": "list", "data": entries}),
        Api::Anthropic => {
            json!({"data": entries, "has_more": false, "first_id": names.first(), "last_id": names.last()})
        }
        Api::Gemini => json!({"models": entries}),
        Api::Bedrock => json!({"modelSummaries": entries}),
    }
}
