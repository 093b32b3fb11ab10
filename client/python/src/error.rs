//! The client's errors as the classes of `weir_client.errors`.

use crate::answer::Instance;
use pyo3::prelude::*;
use weir_client::{Error, OptionsError, QueueFullCause, RejectReason, Rejection};

pub(crate) fn of(py: Python<'_>, error: Error) -> PyErr {
    raised(exception(py, &error))
}

pub(crate) fn of_options(py: Python<'_>, error: &OptionsError) -> PyErr {
    let (class, field) = match error {
        OptionsError::Seeds { .. } | OptionsError::Seed { .. } => ("Invalid", Some("seeds")),
        OptionsError::Range { option, .. } => ("Invalid", Some(*option)),
        OptionsError::NoRuntime => ("Internal", None),
    };
    about(py, class, field, error.to_string())
}

/// An error about an argument.
pub(crate) fn about(py: Python<'_>, class: &str, field: Option<&str>, message: String) -> PyErr {
    raised(Instance::of(py, class).and_then(|it| it.with("args", (message,))?.with("field", field)))
}

fn raised(exception: PyResult<Instance<'_>>) -> PyErr {
    exception.map_or_else(|failure| failure, |it| PyErr::from_value(it.0))
}

fn exception<'py>(py: Python<'py>, error: &Error) -> PyResult<Instance<'py>> {
    let class = |name| {
        Instance::of(py, name)?
            .with("args", (error.to_string(),))?
            .with("retryable", error.is_retryable())?
            .with("may_have_happened", error.may_have_happened())
    };
    match error {
        Error::Invalid { message } => class("Invalid")?.with("field", field_of(message)),
        Error::TargetUnknown { target } => class("TargetUnknown")?.with("target", target),
        Error::Denied { .. } => class("Denied"),
        Error::Conflict { version, .. } => class("Conflict")?.with("version", version),
        Error::Full { .. } => class("Full"),
        Error::Rejected(rejection) => rejected(class("Rejected")?, rejection),
        Error::DeadlinePassed => class("DeadlinePassed"),
        Error::Unavailable { .. } => class("Unavailable"),
        Error::Overloaded => class("Overloaded"),
        Error::Internal { .. } => class("Internal"),
    }
}

fn rejected<'py>(exception: Instance<'py>, rejection: &Rejection) -> PyResult<Instance<'py>> {
    let (field, retryable) = match rejection.reason {
        RejectReason::NeverFits => (Some("cost"), false),
        RejectReason::QueueFull | RejectReason::TenantQueueFull => (None, true),
        RejectReason::Deadline => (Some("deadline"), false),
        RejectReason::IdConflict => (Some("id"), false),
        RejectReason::Stale | RejectReason::Other => (None, false),
    };
    let retry_in = Some(rejection.earliest_in).filter(|it| !it.is_zero());
    let ask_again_in = rejection.ask_again_in();
    exception
        .with("reason", rejection.reason.as_str())?
        .with("field", field)?
        .with("retryable", retryable)?
        .with("retry_in", retry_in.map(|it| it.as_secs_f64()))?
        .with("cause", rejection.cause().map(QueueFullCause::as_str))?
        .with("ask_again_in", ask_again_in.map(|it| it.as_secs_f64()))?
        .with("spent", rejection.is_spent())?
        .with("credit", rejection.needs_top_up())?
        .with("restored", rejection.is_restored())?
        .with("refuse_with", rejection.refuse_with())?
        .with("limit", &rejection.limit)?
        .with("cap", rejection.cap)?
        .with("cost", rejection.cost)
}

/// The field with which the message of an invalid request begins, by its name in Python.
fn field_of(message: &str) -> Option<&str> {
    match message.split([' ', '[']).next()? {
        "admission_id" => Some("id"),
        "value_caps" => Some("member_caps"),
        same @ ("grant" | "target" | "tenant" | "priority" | "cost" | "cost_max" | "labels"
        | "upstreams" | "avoid" | "affinity" | "tier" | "caps" | "reset" | "actual"
        | "dimension" | "service_tier" | "id" | "add" | "charge" | "refund"
        | "billing_day" | "all_values" | "drop_credit" | "limit" | "prefix"
        | "page_size" | "page_token") => Some(same),
        _ => None,
    }
}
