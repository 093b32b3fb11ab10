//! The estimate of a request and the reading of a response, for the transports.

use crate::lock;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyDict;
use std::sync::Mutex;
use std::time::Duration;
use weir_client::provider::{self, Estimate};

type Dict<'py> = Bound<'py, PyDict>;

/// The labels, cost and cost_max of a request, whether it may start background work, and how many answers it asks for.
#[pyfunction]
#[pyo3(signature = (host, path, body, provider, method = "POST"))]
pub(crate) fn estimate<'py>(
    py: Python<'py>,
    host: &str,
    path: &[u8],
    body: &[u8],
    provider: Option<&str>,
    method: &str,
) -> PyResult<(Dict<'py>, Dict<'py>, Dict<'py>, bool, u64)> {
    let path = String::from_utf8_lossy(path);
    let estimate = Estimate::new(provider.unwrap_or(host), &path, body).with_method(method);
    let (labels, cost, cost_max) = (PyDict::new(py), PyDict::new(py), PyDict::new(py));
    for (name, value) in estimate.labels() {
        labels.set_item(name, value)?;
    }
    for (dimension, units, units_max) in estimate.costs() {
        cost.set_item(dimension, units)?;
        if units_max > units {
            cost_max.set_item(dimension, units_max)?;
        }
    }
    let (is_background, answers) = (estimate.is_background(), estimate.answers());
    Ok((labels, cost, cost_max, is_background, answers))
}

/// The Rust client's response; `None` once a release has taken it.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Response(Mutex<Option<provider::Response>>);

impl Response {
    fn change(&self, by: impl FnOnce(provider::Response) -> provider::Response) {
        let mut slot = lock(&self.0);
        *slot = slot.take().map(by);
    }

    pub(crate) fn take(&self, has_ended: bool) -> PyResult<provider::Response> {
        let is_taken = || PyRuntimeError::new_err("the response has settled a call already");
        let mut response = lock(&self.0).take().ok_or_else(is_taken)?;
        if has_ended {
            response.end();
        }
        Ok(response)
    }
}

#[pymethods]
impl Response {
    #[new]
    #[pyo3(signature = (status, headers, headers_after, method = "POST", path = "", answers = 1, host = ""))]
    fn new(
        status: u16,
        headers: Vec<(PyBackedBytes, PyBackedBytes)>,
        headers_after: f64,
        method: &str,
        path: &str,
        answers: u64,
        host: &str,
    ) -> Response {
        let after = Duration::try_from_secs_f64(headers_after).unwrap_or_default();
        let response = provider::Response::new(method, status, headers, after);
        let response = response.at_endpoint(host, path);
        Response(Mutex::new(Some(response.with_answers(answers))))
    }

    /// Adds what the caller knows beyond the response.
    fn describe(&self, service_tier: Option<String>, background: bool) {
        if let Some(tier) = service_tier {
            self.change(|it| it.service_tier(tier));
        }
        if background {
            self.change(provider::Response::in_background);
        }
    }

    /// Notes that the call counts as failed although it was served.
    fn fail(&self) {
        self.change(provider::Response::failed);
    }

    /// Notes that the caller has given the call up.
    fn leave(&self) {
        self.change(provider::Response::left);
    }

    /// Another thread may have closed the stream and released its call meanwhile.
    fn feed(&self, chunk: &[u8]) {
        if let Some(response) = &mut *lock(&self.0) {
            response.feed(chunk);
        }
    }
}
