//! A grant, and its release.

use crate::client::Owner;
use crate::operation::{Operation, as_is};
use crate::provider::Response;
use crate::runtime::ProcessLocal;
use crate::{Value, error, plain, request};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::time::timeout;
use weir_client::provider::{self, Verdict};
use weir_client::{Error, EstimateCause, Extension, Outcome, Receipt, ResponseReceipt};

/// The Rust client's guard, behind `weir_client.Grant`.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Guard {
    held: ProcessLocal<Arc<Held>>,
    released: AtomicBool,
    /// True if a routed call has met an error after which it fails over.
    is_refused: AtomicBool,
    #[pyo3(get)]
    charged: BTreeMap<String, u64>,
    #[pyo3(get)]
    ungated: bool,
    #[pyo3(get)]
    prepaid: bool,
    #[pyo3(get)]
    would_hold: Option<String>,
    #[pyo3(get)]
    remaining: Vec<Remaining>,
    #[pyo3(get)]
    upstream: Option<String>,
    handle: Option<weir_client::Handle>,
}

/// The fields of `weir_client.Remaining`, in order.
type Remaining = (String, String, u64, u64, Option<f64>);

struct Held {
    owner: Owner,
    /// Extensions borrow it; the release waits for them, takes it, and keeps the lock until it is answered.
    guard: RwLock<Option<weir_client::Guard>>,
    answer: OnceLock<Released>,
}

/// The answer to a release, and what its response means if it had one.
type Released = (Receipt, Option<ResponseReceipt>);

impl Guard {
    pub(crate) fn new(owner: Owner, guard: weir_client::Guard) -> Guard {
        let remaining = guard.remaining().iter().cloned().map(|it| {
            let resets_in = it.resets_in.map(|time| time.as_secs_f64());
            (it.limit, it.dimension, it.cap, it.remaining, resets_in)
        });
        Guard {
            released: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
            charged: guard.charged().clone(),
            ungated: guard.is_ungated(),
            prepaid: guard.is_prepaid(),
            would_hold: guard.would_hold().map(str::to_owned),
            remaining: remaining.collect(),
            upstream: guard.upstream().map(str::to_owned),
            handle: guard.handle(),
            held: ProcessLocal::new(
                owner.runtime,
                Arc::new(Held {
                    owner,
                    guard: RwLock::new(Some(guard)),
                    answer: OnceLock::new(),
                }),
            ),
        }
    }

    fn judge(&self, response: &provider::Response) {
        let is_refused = self.upstream.is_some() && response.is_refusal();
        self.is_refused.fetch_or(is_refused, Ordering::Relaxed);
    }

    /// Waits for the answer to the release, and has `read` take the call's `part` from it.
    fn answer<T: for<'py> IntoPyObject<'py> + 'static>(
        &self,
        part: &str,
        read: impl FnOnce(Option<&Released>) -> T + Send + 'static,
    ) -> PyResult<Operation> {
        let held = self.held.get()?.clone();
        if !self.released() {
            let message = format!("the call has no {part} yet: settle it first");
            return Err(PyRuntimeError::new_err(message));
        }
        Ok(Operation::new(self.held.runtime, as_is, async move {
            let _answered = held.guard.read().await;
            Ok(read(held.answer.get()))
        }))
    }

    /// Starts the release, and leaves it to the runtime.
    fn end<F: Future<Output = Result<Released, Error>> + Send>(
        &self,
        py: Python<'_>,
        settle: impl FnOnce(weir_client::Guard) -> F + Send + 'static,
    ) -> PyResult<()> {
        let (runtime, held) = (self.held.runtime, self.held.get()?.clone());
        self.released.store(true, Ordering::Relaxed);
        let mut release = Box::pin(async move {
            let _pending = held.owner.releases.token();
            let mut locked = held.guard.write().await;
            let Some(guard) = locked.take() else {
                return Ok(());
            };
            let answer = settle(guard).await?;
            held.answer.get_or_init(|| answer);
            Ok(())
        });
        // The first poll checks the arguments and queues the release, ahead of the caller's next ask.
        let mut context = Context::from_waker(Waker::noop());
        match runtime.enter(|| release.as_mut().poll(&mut context)) {
            Poll::Ready(result) => result.map_err(|it| error::of(py, it))?,
            Poll::Pending => runtime.spawn(async {
                if let Err(error) = release.await {
                    tracing::warn!("a release was refused, so the estimate stays: {error}");
                }
            }),
        }
        Ok(())
    }
}

#[pymethods]
impl Guard {
    /// True if nothing is left to release, as in a child that was forked under its parent's grant.
    #[getter]
    fn released(&self) -> bool {
        self.released.load(Ordering::Relaxed) || self.held.get().is_err()
    }

    #[getter]
    fn name(&self) -> Option<String> {
        self.handle.as_ref().map(ToString::to_string)
    }

    /// True if this client, or the node that has answered the release, lets the call fail over.
    #[getter]
    fn fail_over(&self) -> bool {
        let answer = self.held.get().ok().and_then(|it| it.answer.get()?.1);
        answer.is_some_and(|it| it.fail_over) || self.is_refused.load(Ordering::Relaxed)
    }

    /// Judges an error that only an SDK has found, and so is not in the release.
    fn note_error(&self, response: &Response) -> PyResult<()> {
        self.judge(&response.take(true)?);
        Ok(())
    }

    fn is_current(&self) -> PyResult<bool> {
        let guard = self.held.get()?.guard.try_read();
        Ok(guard.is_ok_and(|it| it.as_ref().is_some_and(weir_client::Guard::is_current)))
    }

    /// Does not wait for the answer: a finished call must not be delayed, nor its release lost to a cancellation.
    fn release(&self, py: Python<'_>, outcome: Value<'_>, actual: Value<'_>) -> PyResult<()> {
        if request::has_connection_failed(&outcome)? {
            return self.end(py, |guard| async move {
                Ok((guard.connection_failed_with_receipt().await?, None))
            });
        }
        let (outcome, actual) = (request::outcome(outcome)?, request::actual(actual)?);
        self.end(py, |guard| async move {
            Ok((guard.settle_with_receipt(outcome, actual).await?, None))
        })
    }

    /// The usual release, which needs none of the package's checks. False leaves the call to those.
    fn settle_plain(&self, actual: &Bound<'_, PyDict>) -> PyResult<bool> {
        let used = plain::used(actual, &self.charged).filter(|_| !self.released());
        let Some(used) = used else {
            return Ok(false);
        };
        self.end(actual.py(), |guard| async move {
            Ok((guard.settle_with_receipt(Outcome::Ok, used).await?, None))
        })?;
        Ok(true)
    }

    /// Does not wait either.
    #[pyo3(signature = (response, ended, actual = None))]
    fn release_response(
        &self,
        py: Python<'_>,
        response: &Response,
        ended: bool,
        actual: Option<Value<'_>>,
    ) -> PyResult<()> {
        let actual = actual.map(request::actual).transpose()?.unwrap_or_default();
        if self.released() {
            return Ok(());
        }
        let response = response.take(ended)?;
        self.judge(&response);
        self.end(py, |guard| async move {
            let read = guard.settle_response(response, actual).await?;
            Ok((read.receipt, Some(read)))
        })
    }

    /// Waits for the answer to the release. Without a response, or if the release was refused, the call has failed.
    fn verdict(&self) -> PyResult<Operation> {
        self.answer("verdict", |answer| {
            let read = answer.and_then(|(_, read)| *read);
            let read = read.map(|it| (it.verdict, it.retry_in));
            let (verdict, retry_in) = read.unwrap_or((Verdict::Failed, Duration::ZERO));
            (verdict.as_str(), retry_in.as_secs_f64())
        })
    }

    /// Waits for the answer to the release: the price, why that is an estimate, and the names that were ignored.
    fn receipt(&self) -> PyResult<Operation> {
        let told = |(it, _): &Released| {
            let ignored = Vec::from_iter(it.ignored().iter().map(|name| (*name).to_owned()));
            let estimated = it.estimated().map(EstimateCause::as_str);
            (it.price_pico_usd, estimated, ignored)
        };
        self.answer("price", move |answer| answer.map(told).unwrap_or_default())
    }

    /// The guard that succeeds this one, with a new grant unless its own is still current.
    fn renew(&self) -> PyResult<Operation> {
        self.renew_within(u64::MAX)
    }

    /// As `renew`. If that takes longer, the result is `None`, and the call gives up its place and its charge.
    fn renew_within(&self, within_ms: u64) -> PyResult<Operation> {
        let held = self.held.get()?.clone();
        self.released.store(true, Ordering::Relaxed);
        Ok(held.owner.clone().ask(as_is, |owner| async move {
            let Some(guard) = held.guard.write().await.take() else {
                let message = "grant has ended, and cannot be renewed".to_owned();
                return Err(Error::Invalid { message });
            };
            let renewed = timeout(Duration::from_millis(within_ms), guard.renew()).await;
            Ok(renewed.ok().transpose()?.map(|it| Guard::new(owner, it)))
        }))
    }

    fn detach(&self) -> PyResult<Option<String>> {
        let held = self.held.get()?;
        if self.released() {
            return Ok(None);
        }
        let Ok(mut guard) = held.guard.try_write() else {
            return Err(PyRuntimeError::new_err("the grant is being extended"));
        };
        self.released.store(true, Ordering::Relaxed);
        let grant = self.held.runtime.enter(|| guard.take()?.detach());
        Ok(grant.map(|it| it.to_string()))
    }

    fn extend(&self) -> PyResult<Operation> {
        let held = self.held.get()?.clone();
        Ok(Operation::new(self.held.runtime, as_is, async move {
            let Some(guard) = &*held.guard.read().await else {
                return Ok(None);
            };
            Ok(match guard.extend().await? {
                Extension::Extended { expires_in } => Some(expires_in.as_secs_f64()),
                Extension::Ended | Extension::Unknown | Extension::Ungated => None,
            })
        }))
    }
}
