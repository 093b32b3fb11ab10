//! Python's options, calls, tickets and outcomes as those of the Rust client, which checks their ranges.

use crate::argument::Argument;
use crate::{Value, answer, plain};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::time::Duration;
use weir_client::{Call, Grant, Handle, Mode, Options, Outcome, Ticket, Transport};

pub(crate) fn options(seeds: &[String], given: &Value<'_>) -> PyResult<Options> {
    let option = |name| given.get_item(name).map(|it| Argument::new(name, it));
    let modes = [
        ("open", Mode::Open),
        ("local", Mode::Local),
        ("closed", Mode::Closed),
    ];
    let transports = [("session", Transport::Session), ("unary", Transport::Unary)];
    let mut options = Options::new(seeds)
        .mode(option("mode")?.choice(&modes)?)
        .transport(option("transport")?.choice(&transports)?)
        .prepaid(option("prepaid")?.flag()?);
    options = option("region")?.apply(Argument::text, options, Options::region)?;
    options =
        option("ungated_after")?.apply(Argument::duration, options, Options::ungated_after)?;
    options = option("try_timeout")?.apply(Argument::duration, options, Options::try_timeout)?;
    options =
        option("answer_within")?.apply(Argument::duration, options, Options::answer_within)?;
    if let Some(share) = option("local_share")?.given() {
        let ppm = (share.number()? * 1e6).round();
        if !(1.0..=1e6).contains(&ppm) {
            return Err(share.invalid("0.000001 to 1"));
        }
        options = options.local_share_ppm(ppm as u32);
    }
    options = option("ca")?.apply(Argument::file, options, Options::ca)?;
    options = option("cert")?.apply(Argument::file, options, Options::cert)?;
    options = option("key")?.apply(Argument::file, options, Options::key)?;
    options = option("token")?.apply(Argument::text, options, Options::token)?;
    Ok(options)
}

/// The call, and the deadline in it.
pub(crate) fn call(
    given: Value<'_>,
    traceparent: Option<String>,
) -> PyResult<(Call, Option<Duration>)> {
    let given = Argument::new("call", given);
    let field = |name| given.attribute(name, "a Call");
    let (target, tenant) = (field("target")?.text()?, field("tenant")?.name()?);
    // The cluster takes an empty name for the target's only priority.
    let priority = field("priority")?.optional(Argument::text)?;
    let call = Call::new(target, tenant, priority.unwrap_or_default());
    let mut call = match plain::has_drawn_id(&given.value) {
        true => call.drawn_id(field("id")?.name()?),
        false => call.id(field("id")?.name()?),
    };
    for (dimension, units) in field("cost")?.items(Argument::units)? {
        call = call.cost(dimension, units);
    }
    for (dimension, units) in field("cost_max")?.items(Argument::units)? {
        call = call.cost_max(dimension, units);
    }
    for (name, value) in field("labels")?.items(Argument::text)? {
        call = call.label(name, value);
    }
    // A call that an earlier version has pickled lacks this field.
    if let Ok(wanted) = field("with_remaining")
        && wanted.flag()?
    {
        call = call.with_remaining();
    }
    call = routed(call, &given)?;
    let deadline = field("deadline")?.optional(Argument::duration)?;
    if let Some(deadline) = deadline {
        call = call.deadline(deadline);
    }
    if let Some(traceparent) = traceparent {
        call = call.traceparent(&traceparent);
    }
    Ok((call, deadline))
}

/// Adds what a call says about its upstreams. One that an earlier version has pickled lacks those fields.
fn routed(mut call: Call, given: &Argument<'_>) -> PyResult<Call> {
    let field = |name| given.attribute(name, "a Call").ok()?.given();
    if let Some(listed) = field("upstreams") {
        let names = listed.texts()?;
        if names.is_empty() {
            return Err(listed.invalid("at least one name, or None for a call that is not routed"));
        }
        call = call.upstreams(names);
    }
    if let Some(avoid) = field("avoid") {
        call = call.avoid(avoid.texts()?);
    }
    if let Some(affinity) = field("affinity") {
        call = match affinity.value.cast::<PyBytes>() {
            Ok(bytes) => call.affinity(bytes.as_bytes()),
            Err(_) => call.affinity(affinity.name()?),
        };
    }
    Ok(call)
}

pub(crate) fn ticket(given: Value<'_>) -> PyResult<Ticket> {
    if let Ok(ticket) = given.cast::<answer::Ticket>() {
        return Ok(ticket.get().0);
    }
    Argument::new("ticket", given).parsed("that of a deferral")
}

pub(crate) fn grant(given: Value<'_>) -> PyResult<Grant> {
    Argument::new("grant", given).parsed("a name from Grant.detach")
}

pub(crate) fn handle(given: Value<'_>) -> PyResult<Handle> {
    Argument::new("grant", given).parsed("a name from Grant.name or Grant.detach")
}

pub(crate) fn outcome(given: Value<'_>) -> PyResult<Outcome> {
    let given = Argument::new("outcome", given);
    let field = |name| given.attribute(name, "an Outcome");
    let throttled = Outcome::Throttled {
        retry_after: field("retry_after")?.duration()?,
        dimension: field("dimension")?.optional(Argument::text)?,
    };
    field("kind")?.choice(&[
        ("ok", Outcome::Ok),
        ("throttled", throttled),
        ("failed", Outcome::Failed),
        ("not_sent", Outcome::NotSent),
    ])
}

/// True if an outcome says that its call was not sent because it could not connect.
pub(crate) fn has_connection_failed(given: &Value<'_>) -> PyResult<bool> {
    let given = Argument::new("outcome", given.clone());
    // One that an earlier version has pickled lacks this field.
    let Ok(said) = given.attribute("connection_failed", "an Outcome") else {
        return Ok(false);
    };
    let has_failed = said.flag()?;
    if has_failed && outcome(given.value)? != Outcome::NotSent {
        return Err(said.invalid("False unless the kind is \"not_sent\""));
    }
    Ok(has_failed)
}

pub(crate) fn actual(given: Value<'_>) -> PyResult<Vec<(String, u64)>> {
    Argument::new("actual", given).items(Argument::units)
}
