//! The client and its turns.

use crate::answer::{self, Decision};
use crate::argument::Argument;
use crate::guard::Guard;
use crate::operation::{Convert, Operation};
use crate::provider::Response;
use crate::runtime::{ProcessLocal, Runtime, spare_descriptors, tracker};
use crate::tenant::{self, adjustment, list};
use crate::{error, key, plain, request};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use weir_client::limits::DRAIN_MAX;
use weir_client::{Answer, Error, OptionsError};

/// What the operations and guards of one client share.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) runtime: Runtime,
    client: weir_client::Client,
    /// As a list for people.
    seeds: Arc<str>,
    /// Releases on their way. After `answer_within` they move to the Rust client's bounded queue.
    pub(crate) releases: TaskTracker,
    /// Checks of dimensions, whose warnings a short program must not miss.
    checks: TaskTracker,
}

impl Owner {
    /// An operation that the mode can refuse. The error then names the seeds, since a wrong one looks like an outage.
    pub(crate) fn ask<T, F>(self, ask: impl FnOnce(Owner) -> F) -> Operation
    where
        T: for<'py> IntoPyObject<'py> + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (runtime, seeds) = (self.runtime, self.seeds.clone());
        let answer = Box::pin(ask(self));
        Operation::new(runtime, async move {
            let mut answer = answer.await;
            if let Err(Error::Unavailable { message, .. }) = &mut answer {
                *message += &format!(" (seeds: {seeds})");
            }
            answer
        })
    }

    fn decision(self, answer: Answer) -> Result<Decision, Error> {
        match answer {
            Answer::Admitted(guard) => Ok(Decision::Admitted(Guard::new(self, guard))),
            Answer::Deferred(deferral) => Ok(Decision::Deferred(deferral)),
            Answer::Rejected(rejection) => Err(rejection.into()),
        }
    }

    async fn flush(self) {
        let delivered = async {
            self.releases.wait().await;
            self.checks.wait().await;
            // Other clones of the client continue to work.
            self.client.shutdown().await
        };
        let _given_up = timeout(DRAIN_MAX, delivered).await;
    }
}

/// Checks the arguments of `Client` without starting a thread, since the process may still fork.
#[pyfunction]
pub(crate) fn check_options(seeds: Bound<'_, PyAny>, options: &Bound<'_, PyAny>) -> PyResult<()> {
    let seeds = Argument::new("seeds", seeds).texts()?;
    match weir_client::Client::new(request::options(&seeds, options)?) {
        Ok(_) | Err(OptionsError::NoRuntime) => Ok(()),
        Err(wrong) => Err(refusal(options.py(), &wrong)),
    }
}

/// Why no client was made: `OSError` if the files of its options could not be read for lack of a file descriptor.
fn refusal(py: Python<'_>, wrong: &OptionsError) -> PyErr {
    let is_of_a_file = matches!(
        wrong,
        OptionsError::Range {
            option: "ca" | "cert" | "key",
            ..
        }
    );
    match spare_descriptors(usize::from(is_of_a_file)) {
        Ok(()) => error::of_options(py, wrong),
        Err(shortage) => shortage.into(),
    }
}

fn names(target: Bound<'_, PyAny>, tenant: Bound<'_, PyAny>) -> PyResult<(String, String)> {
    let target = Argument::new("target", target).text()?;
    Ok((target, Argument::new("tenant", tenant).name()?))
}

/// The Rust client, behind `weir_client.Client` and `weir_client.sync.Client`.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Client(ProcessLocal<Owner>);

impl Client {
    /// The operation that makes a request with the Rust client.
    fn run<T, F>(&self, request: impl FnOnce(weir_client::Client) -> F) -> PyResult<Operation>
    where
        T: for<'py> IntoPyObject<'py> + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let client = self.0.get()?.client.clone();
        Ok(Operation::new(self.0.runtime, request(client)))
    }

    /// Like [`Client::run`], for an answer that becomes a Python object by `convert`.
    fn run_as<T: 'static, F>(
        &self,
        convert: Convert<T>,
        request: impl FnOnce(weir_client::Client) -> F,
    ) -> PyResult<Operation>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let request = request(self.0.get()?.client.clone());
        Ok(Operation::converted(self.0.runtime, request, convert))
    }
}

#[pymethods]
impl Client {
    #[new]
    fn new(
        runtime: &Runtime,
        seeds: Bound<'_, PyAny>,
        options: &Bound<'_, PyAny>,
    ) -> PyResult<Client> {
        let seeds = Argument::new("seeds", seeds).texts()?;
        let (py, options) = (options.py(), request::options(&seeds, options)?);
        let client = runtime.enter(|| weir_client::Client::new(options));
        let owner = Owner {
            runtime: *runtime,
            client: client.map_err(|wrong| refusal(py, &wrong))?,
            seeds: seeds.join(", ").into(),
            releases: tracker(),
            checks: tracker(),
        };
        Ok(Client(ProcessLocal::new(*runtime, owner)))
    }

    /// Runs on the caller's thread alone, and without a future.
    fn start_prepaid(
        &self,
        call: &Bound<'_, PyAny>,
        fields: Option<&Bound<'_, PyDict>>,
    ) -> Option<Guard> {
        let (call, owner) = (plain::call(call, fields)?, self.0.get().ok()?);
        let guard = owner.runtime.enter(|| owner.client.start_prepaid(&call))?;
        Some(Guard::new(owner.clone(), guard))
    }

    fn admit(&self, call: Bound<'_, PyAny>, traceparent: Option<String>) -> PyResult<Operation> {
        let (call, _) = request::call(call, traceparent)?;
        let owner = self.0.get()?.clone();
        Ok(owner.ask(|owner| async move {
            let guard = owner.client.admit_wait(&call).await?;
            Ok(Guard::new(owner, guard))
        }))
    }

    /// Asks without wakes, because the `retry_in` of a call that can be woken is no time for an engine's timer.
    fn try_admit(
        &self,
        call: Bound<'_, PyAny>,
        ticket: Option<Bound<'_, PyAny>>,
        wait: Bound<'_, PyAny>,
        traceparent: Option<String>,
    ) -> PyResult<Operation> {
        let (mut call, deadline) = request::call(call, traceparent)?;
        let mut ticket = ticket.map(request::ticket).transpose()?;
        let wait = Argument::new("wait", wait).duration()?;
        let wait = deadline.map_or(wait, |deadline| deadline.min(wait));
        let owner = self.0.get()?.clone();
        Ok(owner.ask(|owner| async move {
            let begun = Instant::now();
            let mut answer = owner.client.try_admit(&call, ticket).await?;
            while let Answer::Deferred(deferral) = &answer
                && begun.elapsed() + deferral.retry_in < wait
            {
                sleep(deferral.retry_in).await;
                ticket = Some(deferral.ticket);
                if let Some(deadline) = deadline {
                    call = call.deadline(deadline.saturating_sub(begun.elapsed()));
                }
                answer = owner.client.try_admit(&call, ticket).await?;
            }
            owner.decision(answer)
        }))
    }

    fn turn(
        &self,
        call: Bound<'_, PyAny>,
        ticket: Option<Bound<'_, PyAny>>,
        traceparent: Option<String>,
    ) -> PyResult<Turn> {
        let (py, (call, _)) = (call.py(), request::call(call, traceparent)?);
        let ticket = ticket.map(request::ticket).transpose()?;
        let owner = self.0.get()?.clone();
        let turn = owner.client.turn(&call, ticket);
        let turn = Arc::new(Mutex::new(turn.map_err(|it| error::of(py, it))?));
        Ok(Turn(ProcessLocal::new(self.0.runtime, (owner, turn))))
    }

    fn cancel(&self, call: Bound<'_, PyAny>, ticket: Bound<'_, PyAny>) -> PyResult<Operation> {
        let ((call, _), ticket) = (request::call(call, None)?, request::ticket(ticket)?);
        self.run(
            |client| async move { client.cancel(&call, ticket).await.map(answer::cancellation) },
        )
    }

    fn release(
        &self,
        target: Bound<'_, PyAny>,
        grant: Bound<'_, PyAny>,
        outcome: Bound<'_, PyAny>,
        actual: Bound<'_, PyAny>,
    ) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let handle = request::handle(grant)?;
        let has_connection_failed = request::has_connection_failed(&outcome)?;
        let (outcome, actual) = (request::outcome(outcome)?, request::actual(actual)?);
        self.run(|client| async move {
            if has_connection_failed {
                let settled = client.connection_failed(&target, handle).await;
                return settled.map(answer::settlement);
            }
            let settled = client.settle_handle(&target, handle, outcome, actual).await;
            settled.map(|it| answer::settlement(it.settlement))
        })
    }

    fn release_response(
        &self,
        target: Bound<'_, PyAny>,
        grant: Bound<'_, PyAny>,
        response: &Response,
        ended: bool,
        actual: Bound<'_, PyAny>,
    ) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let (handle, actual) = (request::handle(grant)?, request::actual(actual)?);
        let response = response.take(ended)?;
        self.run(|client| async move {
            let settled = client.settle_response(&target, handle, response, actual);
            Ok(answer::settlement(settled.await?.receipt.settlement))
        })
    }

    fn resume(&self, target: Bound<'_, PyAny>, grant: Bound<'_, PyAny>) -> PyResult<Guard> {
        let (py, target) = (target.py(), Argument::new("target", target).text()?);
        let (owner, grant) = (self.0.get()?.clone(), request::grant(grant)?);
        let guard = owner.runtime.enter(|| owner.client.resume(&target, grant));
        Ok(Guard::new(owner, guard.map_err(|it| error::of(py, it))?))
    }

    fn quota(&self, query: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let query = tenant::query(query)?;
        self.run_as(
            tenant::quota,
            |client| async move { client.quota(query).await },
        )
    }

    fn update_tenant(&self, update: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let update = tenant::Update::of(update)?;
        self.run_as(tenant::terms, |client| update.send(client))
    }

    fn adjust(&self, given: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let given = adjustment::read(given)?;
        self.run_as(adjustment::adjusted, |client| async move {
            client.adjust(given).await
        })
    }

    fn adjustments(
        &self,
        target: Bound<'_, PyAny>,
        tenant: Bound<'_, PyAny>,
    ) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        self.run_as(adjustment::list, |client| async move {
            client.adjustments(&target, &tenant).await
        })
    }

    fn tenants(&self, query: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let query = list::query(query)?;
        self.run_as(
            list::page,
            |client| async move { client.tenants(query).await },
        )
    }

    fn members(&self, target: Bound<'_, PyAny>, tenant: Bound<'_, PyAny>) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        self.run_as(list::members, |client| async move {
            client.tenant_members(&target, &tenant).await
        })
    }

    fn delete_tenant(
        &self,
        target: Bound<'_, PyAny>,
        tenant: Bound<'_, PyAny>,
        drop_credit: Bound<'_, PyAny>,
    ) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        let drop_credit = Argument::new("drop_credit", drop_credit).flag()?;
        self.run(|client| async move { client.delete_tenant(&target, &tenant, drop_credit).await })
    }

    fn reset_limit(
        &self,
        target: Bound<'_, PyAny>,
        limit: Bound<'_, PyAny>,
    ) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let limit = Argument::new("limit", limit).text()?;
        self.run(|client| async move { client.reset_limit(&target, &limit).await })
    }

    fn create_key(&self, given: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let given = key::read(given)?;
        self.run_as(key::created, |client| async move {
            client.create_key(&given).await
        })
    }

    fn keys(&self) -> PyResult<Operation> {
        self.run_as(key::list, |client| async move { client.keys().await })
    }

    fn revoke_key(&self, text: Bound<'_, PyAny>, is_name: bool) -> PyResult<Operation> {
        let text = Argument::new(if is_name { "name" } else { "id" }, text).text()?;
        self.run_as(key::list, |client| async move {
            if is_name {
                client.revoke_keys_of(&text).await
            } else {
                client.revoke_key(&text).await
            }
        })
    }

    fn priorities(&self, target: Bound<'_, PyAny>) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        self.run(|client| async move {
            let policy = client.get_target(&target).await?.policy.unwrap_or_default();
            Ok(Vec::from_iter(
                policy.priorities.into_iter().map(|it| it.name),
            ))
        })
    }

    /// Logs a warning if no limit or price of the target counts a dimension in any of these spellings. Does not wait.
    fn check_dimension(&self, target: String, spellings: Vec<String>) -> PyResult<()> {
        let owner = self.0.get()?;
        let dimensions = owner.runtime.dimensions();
        if let Some(check) = dimensions.check(&owner.client, target, spellings) {
            owner.runtime.spawn(owner.checks.track_future(check));
        }
        Ok(())
    }

    fn bills_calls(&self) -> bool {
        self.0.get().is_ok_and(|owner| owner.client.bills_calls())
    }

    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let owner = self.0.get()?;
        let mut stats = owner.client.stats();
        stats.releases_pending += owner.releases.len() as u64;
        let (prepaid, overload) = (owner.client.prepaid_stats(), owner.client.overload_stats());
        answer::stats(py, stats, prepaid, overload)
    }

    fn flush(&self) -> PyResult<Operation> {
        Ok(Operation::unit(
            self.0.runtime,
            self.0.get()?.clone().flush(),
        ))
    }

    /// Starts a flush that `Runtime.drain` waits for.
    fn flush_later(&self) {
        if let Ok(owner) = self.0.get() {
            owner.runtime.spawn(owner.clone().flush());
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.flush_later();
    }
}

/// The Rust client's turn, behind `weir_client.Turn`.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Turn(ProcessLocal<(Owner, Arc<Mutex<weir_client::Turn>>)>);

#[pymethods]
impl Turn {
    fn try_admit(&self) -> PyResult<Operation> {
        let (owner, turn) = self.0.get()?.clone();
        Ok(owner.ask(|owner| async move { owner.decision(turn.lock().await.try_admit().await?) }))
    }

    fn near(&self) -> PyResult<Operation> {
        let (_, turn) = self.0.get()?.clone();
        Ok(Operation::unit(self.0.runtime, async move {
            turn.lock().await.near().await;
        }))
    }
}
