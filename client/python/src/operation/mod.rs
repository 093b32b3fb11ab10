//! Futures that Python polls.
//!
//! They are not spawned, because the client's last check of a grant's lateness has to run in the task that will send
//! the call, when that task has the interpreter lock.

pub(crate) mod wakeups;

use self::wakeups::Wakeups;
use crate::runtime::{ProcessLocal, Runtime};
use crate::{error, lock};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};
use weir_client::Error;

/// Turns a value of the client into a Python object.
pub(crate) type Convert<T> = for<'py> fn(Python<'py>, T) -> PyResult<Bound<'py, PyAny>>;
/// Turns a result into a Python object.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>>>;
type Work = Pin<Box<dyn Future<Output = Output> + Send>>;

/// A future of the client; `None` once it has ended.
#[pyclass(generic, module = "weir_client._native")]
pub(crate) struct Operation(Option<ProcessLocal<Mutex<Work>>>);

impl Operation {
    pub(crate) fn new<T: for<'py> IntoPyObject<'py> + 'static>(
        runtime: Runtime,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Operation {
        Operation::converted(runtime, future, |py, it| it.into_bound_py_any(py))
    }

    /// An operation whose result becomes a Python object by `convert`.
    pub(crate) fn converted<T: 'static>(
        runtime: Runtime,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
        convert: Convert<T>,
    ) -> Operation {
        let work: Work = Box::pin(async move {
            let result = future.await;
            let output: Output = Box::new(move |py| {
                let value = result.map_err(|it| error::of(py, it))?;
                convert(py, value).map(Bound::unbind)
            });
            output
        });
        Operation(Some(ProcessLocal::new(runtime, Mutex::new(work))))
    }

    /// An operation whose result is `None`.
    pub(crate) fn unit(
        runtime: Runtime,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Operation {
        Operation::new(runtime, async {
            future.await;
            Ok(None::<()>)
        })
    }
}

#[pymethods]
impl Operation {
    /// The result in a tuple. Or `None`: then `token` appears in `wakeups` when it is time to poll again.
    fn poll(
        &mut self,
        py: Python<'_>,
        wakeups: &Wakeups,
        token: usize,
    ) -> PyResult<Option<(Py<PyAny>,)>> {
        let Some(local) = &self.0 else {
            return Err(PyRuntimeError::new_err("the operation has ended"));
        };
        let (work, waker) = (local.get()?, wakeups.waker(token));
        let poll = || lock(work).as_mut().poll(&mut Context::from_waker(&waker));
        let Poll::Ready(output) = local.runtime.enter(poll) else {
            return Ok(None);
        };
        self.close();
        Ok(Some((output(py)?,)))
    }

    /// Drops the future now: a traceback may keep this object for long.
    fn close(&mut self) {
        self.0 = None;
    }
}
