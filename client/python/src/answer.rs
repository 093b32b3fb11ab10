//! The client's answers as Python objects.

use crate::Value;
use crate::client::Owner;
use crate::guard::Guard;
use crate::operation::Convert;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyString, PyType};
use weir_client::{Cancellation, Deferral, Origin, Settlement, Stats};

/// Keeps a deferred call's place in the queue. As text, or pickled, it serves in any process.
#[pyclass(frozen, eq, hash, module = "weir_client")]
#[derive(PartialEq, Hash)]
pub(crate) struct Ticket(pub(crate) weir_client::Ticket);

#[pymethods]
impl Ticket {
    /// Seconds for which no outage lets the call through, because a limit of our own deferred it; otherwise zero.
    #[getter]
    fn held_for(&self) -> f64 {
        self.0.held_for().as_secs_f64()
    }

    fn __str__(&self) -> String {
        self.0.to_string()
    }

    fn __repr__(&self) -> String {
        format!("<Ticket {}>", self.0)
    }

    fn __reduce__<'py>(&self, py: Python<'py>) -> (Bound<'py, PyType>, (String,)) {
        (py.get_type::<PyString>(), (self.0.to_string(),))
    }
}

/// An instance of one of the package's classes, filled in field by field.
///
/// Its `__init__` is not called. Python code can give up the interpreter lock, and a daemon thread that does so at
/// exit is ended on the spot, which aborts the process if Rust is on its stack.
pub(crate) struct Instance<'py>(pub(crate) Bound<'py, PyAny>);

impl<'py> Instance<'py> {
    pub(crate) fn of(py: Python<'py>, class: &str) -> PyResult<Instance<'py>> {
        let class = py.import("weir_client")?.getattr(class)?;
        class.call_method1("__new__", (&class,)).map(Instance)
    }

    pub(crate) fn with(self, field: &str, value: impl IntoPyObject<'py>) -> PyResult<Self> {
        // As a frozen dataclass sets its own fields.
        let object = self.0.py().get_type::<PyAny>();
        object.call_method1("__setattr__", (&self.0, field, value))?;
        Ok(self)
    }
}

/// A list of what `convert` makes of each item.
pub(crate) fn list<T>(py: Python<'_>, items: Vec<T>, convert: Convert<T>) -> PyResult<Value<'_>> {
    let all = items.into_iter().map(|it| convert(py, it));
    all.collect::<PyResult<Vec<_>>>()?.into_bound_py_any(py)
}

/// What an ask returns. A rejection is raised.
pub(crate) fn decision(py: Python<'_>, decision: Result<Guard, Deferral>) -> PyResult<Value<'_>> {
    let deferral = match decision {
        Ok(guard) => return guard.into_bound_py_any(py),
        Err(deferral) => deferral,
    };
    let origin = match deferral.origin {
        Origin::Cluster => "cluster",
        Origin::Overloaded => "overloaded",
        Origin::LateAnswer => "late_answer",
        Origin::NoAnswer => "no_answer",
        Origin::LocalShare => "local_share",
    };
    let object = Instance::of(py, "Deferral")?
        .with("retry_in", deferral.retry_in.as_secs_f64())?
        .with("ticket", Ticket(deferral.ticket))?
        .with("origin", origin)?
        .with("earliest_in", deferral.earliest_in.as_secs_f64())?
        .with("place", deferral.place)?
        .with("place_until", deferral.place_until.as_secs_f64())?
        .with("limit", deferral.limit)?;
    Ok(object.0)
}

pub(crate) fn stats<'py>(py: Python<'py>, owner: &Owner) -> PyResult<Value<'py>> {
    let mut stats = owner.client.stats();
    stats.releases_pending += owner.releases.len() as u64;
    let (prepaid, overload) = (owner.client.prepaid_stats(), owner.client.overload_stats());
    // Does not compile if a counter is missing.
    macro_rules! copy {
        ($($field:ident)*) => {{
            let Stats { $($field),* } = stats;
            Instance::of(py, "Stats")?$(.with(stringify!($field), $field)?)*
        }};
    }
    let counts = copy! {
        admitted deferred deferred_locally rejected woken asks retries retries_withheld late_answers stale_answers
        ungated_open ungated_local refused outages shards_out reports_pending reports_done reports_lost
        releases_pending releases_lost
    };
    let all = counts
        .with("prepaid_calls", prepaid.calls)?
        .with("prepaid_grants", prepaid.grants)?
        .with("prepaid_keys", prepaid.keys)?
        .with("prepaid_waiting", prepaid.waiting)?
        .with("overloaded", overload.overloaded)?
        .with("parked", overload.parked)?
        .with("liveness_probes", overload.liveness_probes)?
        .with("found_live", overload.found_live)?;
    Ok(all.0)
}

pub(crate) fn cancellation(cancellation: Cancellation) -> &'static str {
    match cancellation {
        Cancellation::PlaceDropped => "place_dropped",
        Cancellation::GrantRefunded => "grant_refunded",
        Cancellation::Nothing => "nothing",
        Cancellation::Stale => "stale",
    }
}

/// The settlement of a detached grant, which is never pending or recorded.
pub(crate) fn settlement(settlement: Settlement) -> &'static str {
    match settlement {
        Settlement::Applied => "applied",
        Settlement::Already => "already",
        Settlement::Expired => "expired",
        Settlement::Unknown | Settlement::Pending | Settlement::Recorded => "unknown",
    }
}
