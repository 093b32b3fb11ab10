//! Futures that Python polls.
//!
//! They are not spawned, because the client's last check of a grant's lateness has to run in the task that will send
//! the call, when that task has the interpreter lock.

pub(crate) mod wakeups;

use self::wakeups::Wakeups;
use crate::runtime::{ProcessLocal, Runtime};
use crate::{Value, error, lock};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};
use weir_client::Error;

/// Turns a value of the client into a Python object.
pub(crate) type Convert<T> = for<'py> fn(Python<'py>, T) -> PyResult<Value<'py>>;
/// The conversion of a value that needs no class of the package.
pub(crate) fn as_is<T: for<'py> IntoPyObject<'py>>(py: Python<'_>, it: T) -> PyResult<Value<'_>> {
    it.into_bound_py_any(py)
}

/// Turns a result into a Python object.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>>>;
type Work = Pin<Box<dyn Future<Output = Output> + Send>>;

/// A future of the client; `None` once it has ended.
#[pyclass(generic, module = "weir_client._native")]
pub(crate) struct Operation(Option<ProcessLocal<Mutex<Work>>>);

impl Operation {
    /// An operation whose result becomes a Python object by `convert`.
    pub(crate) fn new<T: 'static>(
        runtime: Runtime,
        convert: Convert<T>,
        future: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Operation {
        let work: Work = Box::pin(async move {
            let result = future.await;
            Box::new(move |py: Python<'_>| {
                let value = result.map_err(|it| error::of(py, it))?;
                convert(py, value).map(Bound::unbind)
            }) as Output
        });
        Operation(Some(ProcessLocal::new(runtime, Mutex::new(work))))
    }

    /// An operation whose result is `None`.
    pub(crate) fn unit(
        runtime: Runtime,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Operation {
        Operation::new(runtime, as_is, async {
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
