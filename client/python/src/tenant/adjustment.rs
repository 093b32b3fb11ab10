//! Top-ups, charges and refunds, between Python and the Rust client.

use crate::Value;
use crate::answer::{self, Instance};
use crate::argument::Argument;
use crate::tenant::quota;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use std::time::SystemTime;
use weir_client::{Adjusted, Adjustment, PastAdjustment};

pub(crate) fn read(given: &Value<'_>) -> PyResult<Adjustment> {
    let field = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let (target, tenant) = (field("target")?.text()?, field("tenant")?.name()?);
    let mut adjustment = Adjustment::new(target, tenant, field("id")?.name()?);
    let in_dollars = field("in_dollars")?.texts()?;
    for (limit, units) in field("add")?.items(Argument::signed_units)? {
        adjustment = if in_dollars.contains(&limit) {
            adjustment.add_micro_usd(limit, units)
        } else {
            adjustment.add_units(limit, units)
        };
    }
    adjustment = field("charge")?.apply(Argument::units, adjustment, Adjustment::charge)?;
    adjustment = field("refund")?.apply(Argument::units, adjustment, Adjustment::refund)?;
    for (name, value) in field("labels")?.items(Argument::text)? {
        adjustment = adjustment.label(name, value);
    }
    Ok(adjustment)
}

pub(crate) fn adjusted(py: Python<'_>, adjusted: Adjusted) -> PyResult<Value<'_>> {
    let status = if adjusted.is_new {
        "applied"
    } else {
        "already"
    };
    let adjusted = Instance::of(py, "Adjusted")?
        .with("status", status)?
        .with("quota", quota(py, adjusted.quota)?)?
        .with("warnings", PyTuple::new(py, adjusted.warnings)?)?;
    Ok(adjusted.0)
}

pub(crate) fn list(py: Python<'_>, adjustments: Vec<PastAdjustment>) -> PyResult<Value<'_>> {
    answer::list(py, adjustments, past)
}

fn past(py: Python<'_>, it: PastAdjustment) -> PyResult<Value<'_>> {
    let at = it.at.duration_since(SystemTime::UNIX_EPOCH);
    let past = Instance::of(py, "Adjustment")?
        .with("id", it.id)?
        .with("principal", it.principal)?
        .with("timestamp", at.unwrap_or_default().as_secs_f64())?
        .with("add", it.add)?
        .with("charge", it.charge_micro_usd)?
        .with("refund", it.refund_micro_usd)?
        .with("labels", it.labels)?;
    Ok(past.0)
}
