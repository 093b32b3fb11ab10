//! What a route and a key must permit of a request as a whole: its labels, its billing and its model.

use super::body::{Context, Facts};
use super::endpoint::Work;
use super::{models, wishes_of};
use crate::config::{Api, Route};
use crate::refusal::{Refusal, quoted};
use http::HeaderMap;
use std::collections::BTreeMap;
use weir_client::provider::Estimate;

/// The route's labels, and those of the caller that the route lists.
pub(super) fn labels_of(
    route: &Route,
    headers: &HeaderMap,
) -> Result<BTreeMap<String, String>, Refusal> {
    let mut labels = route.labels.clone();
    for (name, value) in wishes_of(headers)?.labels {
        let listed = route
            .caller_labels
            .iter()
            .find(|it| it.eq_ignore_ascii_case(&name));
        let is_own = matches!(&*name, "model" | "provider" | "generates")
            || route.labels.keys().any(|it| it.eq_ignore_ascii_case(&name));
        match listed {
            Some(listed) if !is_own => drop(labels.insert(listed.clone(), value)),
            Some(_) | None => {
                let remedy = if is_own {
                    "The gateway sets it itself"
                } else {
                    "The gateway's operator can add it to the route's `caller_labels`"
                };
                return Err(Refusal::forbidden(format!(
                    "callers may not set the label {}. {remedy}",
                    quoted(&name)
                )));
            }
        }
    }
    let mut required = route.required_labels.iter();
    if let Some(name) = required.find(|it| !labels.contains_key(it.as_str())) {
        return Err(Refusal::malformed(format!(
            "this route requires the label {}. Send it in the header x-weir-label-{name}",
            quoted(name)
        )));
    }
    Ok(labels)
}

/// Refuses a call that cannot be billed. A job is refused only if it `spends_budget`, since the others can be reported later.
pub(super) fn check_billing(context: Context<'_>, spends_budget: bool) -> Result<(), Refusal> {
    if spends_budget {
        context.endpoint.check_job(context.route)?;
    }
    match context.is_priced {
        true => context.endpoint.check_usage(context.route),
        false => Ok(()),
    }
}

/// Checks that the key permits whatever model the call can use.
pub(super) fn check_model(
    context: Context<'_>,
    facts: &Facts,
    sends: bool,
    path: &str,
) -> Result<(), Refusal> {
    let Context {
        route,
        endpoint,
        permits_model,
        ..
    } = context;
    if let Some(model) = &facts.model {
        models::check(model, permits_model)?;
    }
    if route.api == Api::Http || !sends {
        return Ok(());
    }
    let is_named = endpoint.model.is_some() || facts.names_own_model;
    let needs_name =
        endpoint.work != Work::Other || (context.is_priced && Estimate::reads_form_at(path));
    if !is_named && needs_name && !endpoint.hides_model() {
        return Err(Refusal::malformed(
            "the call names no model. Give one in the field `model`",
        ));
    }
    let is_hidden = facts.model.is_none() || facts.hides_model || endpoint.hides_model();
    let only_stores = || {
        let estimate = Estimate::new("", path, b"").with_method("POST");
        endpoint.work == Work::Other && estimate.labels().any(|(name, _)| name == "generates")
    };
    let is_free = || !facts.hides_model && (endpoint.is_free() || only_stores());
    if is_hidden && !permits_model(models::ALL) && !is_free() {
        let message = "the gateway cannot tell which models this call uses, so it needs a key that permits all models";
        return Err(Refusal::forbidden(message));
    }
    Ok(())
}
