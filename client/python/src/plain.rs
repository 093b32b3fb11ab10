//! Reads the usual calls and their use quickly: those made of nothing but `dict`, `str`, `int` and `float`.
//!
//! It runs no Python code and raises nothing. Whatever else it meets, valid or not, is `None`, and left to `request`.

use crate::Value;
use crate::limits::{SECONDS_MAX, UNITS_MAX};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_client::Call;

/// The arguments of a `Call` beside its target and id that are read here.
const FIELDS: [&str; 6] = [
    "tenant", "priority", "cost", "cost_max", "labels", "deadline",
];

/// True for a `Call` that was given no id.
pub(crate) fn has_drawn_id(call: &Value<'_>) -> bool {
    let mark = call.getattr(intern!(call.py(), "_has_drawn_id"));
    mark.is_ok_and(|it| it.is(&*PyBool::new(call.py(), true)))
}

/// The call without an id of its own that the arguments of `admit` describe: a target with fields, or a `Call`.
pub(crate) fn call(given: &Value<'_>, fields: Option<&Bound<'_, PyDict>>) -> Option<Call> {
    if let Some(target) = text(given) {
        let is_known =
            |(name, _): (Value<'_>, _)| text(&name).is_some_and(|it| FIELDS.contains(&it));
        let fields = fields.filter(|it| it.iter().all(is_known))?;
        return call_of(target, given.py(), |name| fields.get_item(name).ok()?);
    }
    if fields.is_some_and(|it| !it.is_empty()) || !has_drawn_id(given) {
        return None;
    }
    let (py, field) = (given.py(), |name| given.getattr(name).ok());
    let is_unset = |name| field(name).is_some_and(|it| it.is_none());
    let is_plain = field(intern!(py, "with_remaining"))?.is(&*PyBool::new(py, false))
        && is_unset(intern!(py, "upstreams"))
        && is_unset(intern!(py, "avoid"))
        && is_unset(intern!(py, "affinity"));
    if !is_plain {
        return None;
    }
    let call = call_of(text(&field(intern!(py, "target"))?)?, py, field)?;
    Some(call.drawn_id(text(&field(intern!(py, "id"))?)?))
}

/// What a call has used, if it names only dimensions that were charged.
pub(crate) fn used(
    actual: &Bound<'_, PyDict>,
    charged: &BTreeMap<String, u64>,
) -> Option<Vec<(String, u64)>> {
    let items = actual.iter().map(|(name, value)| {
        let name = text(&name).filter(|it| charged.contains_key(*it))?;
        let units = units(&value).filter(|it| *it <= UNITS_MAX)?;
        Some((name.to_owned(), units))
    });
    items.collect()
}

/// The call with the [`FIELDS`] that `field` finds by their names.
fn call_of<'py>(
    target: &str,
    py: Python<'py>,
    field: impl Fn(&'py Bound<'py, PyString>) -> Option<Value<'py>>,
) -> Option<Call> {
    let given = |name| field(name).filter(|it| !it.is_none());
    let (tenant, priority) = (field(intern!(py, "tenant")), given(intern!(py, "priority")));
    let tenant = tenant.as_ref().map_or(Some("default"), text)?;
    let mut call = Call::new(target, tenant, priority.as_ref().map_or(Some(""), text)?);
    for (name, value) in dict(&field(intern!(py, "cost"))?)? {
        call = call.cost(text(&name)?, units(&value)?);
    }
    if let Some(bounds) = given(intern!(py, "cost_max")) {
        for (name, value) in dict(&bounds)? {
            call = call.cost_max(text(&name)?, units(&value)?);
        }
    }
    if let Some(labels) = given(intern!(py, "labels")) {
        for (name, value) in dict(&labels)? {
            call = call.label(text(&name)?, text(&value)?);
        }
    }
    if let Some(deadline) = given(intern!(py, "deadline")) {
        call = call.deadline(duration(&deadline)?);
    }
    Some(call)
}

fn dict<'a, 'py>(value: &'a Value<'py>) -> Option<&'a Bound<'py, PyDict>> {
    value.cast_exact().ok()
}

fn text<'a>(value: &'a Value<'_>) -> Option<&'a str> {
    value.cast_exact::<PyString>().ok()?.to_str().ok()
}

fn units(value: &Value<'_>) -> Option<u64> {
    value.cast_exact::<PyInt>().ok()?.extract().ok()
}

fn duration(value: &Value<'_>) -> Option<Duration> {
    let is_number =
        value.is_exact_instance_of::<PyFloat>() || value.is_exact_instance_of::<PyInt>();
    let seconds: f64 = is_number.then(|| value.extract().ok())??;
    let is_in_range = (0.0..=SECONDS_MAX).contains(&seconds);
    is_in_range.then(|| Duration::from_secs_f64(seconds))
}
