//! The client and its turns.

use crate::argument::Argument;
use crate::guard::Guard;
use crate::operation::{Convert, Operation, as_is};
use crate::provider::Response;
use crate::runtime::{ProcessLocal, Runtime, spare_descriptors, tracker};
use crate::tenant::{self, adjustment, list};
use crate::{Value, answer, error, key, plain, request};
use pyo3::prelude::*;
use pyo3::types::PyDict;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use weir_client::limits::DRAIN_MAX;
use weir_client::{Answer, Deferral, Error, OptionsError};

/// What the operations and guards of one client share.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) runtime: Runtime,
    pub(crate) client: weir_client::Client,
    /// As a list for people.
    seeds: Arc<str>,
    /// Releases on their way. After `answer_within` they move to the Rust client's bounded queue.
    pub(crate) releases: TaskTracker,
    /// Checks of dimensions, whose warnings a short program must not miss.
    checks: TaskTracker,
}

impl Owner {
    /// An operation that the mode can refuse. The error then names the seeds, since a wrong one looks like an outage.
    pub(crate) fn ask<T: 'static, F>(
        self,
        to: Convert<T>,
        ask: impl FnOnce(Owner) -> F,
    ) -> Operation
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (runtime, seeds) = (self.runtime, self.seeds.clone());
        let answer = Box::pin(ask(self));
        Operation::new(runtime, to, async move {
            let mut answer = answer.await;
            if let Err(Error::Unavailable { message, .. }) = &mut answer {
                *message += &format!(" (seeds: {seeds})");
            }
            answer
        })
    }

    fn decision(self, answer: Answer) -> Result<Result<Guard, Deferral>, Error> {
        match answer {
            Answer::Admitted(guard) => Ok(Ok(Guard::new(self, guard))),
            Answer::Deferred(deferral) => Ok(Err(deferral)),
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
pub(crate) fn check_options(seeds: Value<'_>, options: &Value<'_>) -> PyResult<()> {
    let seeds = Argument::new("seeds", seeds).texts()?;
    match weir_client::Client::new(request::options(&seeds, options)?) {
        Ok(_) | Err(OptionsError::NoRuntime) => Ok(()),
        Err(wrong) => Err(refusal(options.py(), &wrong)),
    }
}

/// Why no client was made: `OSError` if the files of its options could not be read for lack of a file descriptor.
fn refusal(py: Python<'_>, wrong: &OptionsError) -> PyErr {
    let files = ["ca", "cert", "key"];
    let is_of_a_file =
        matches!(wrong, OptionsError::Range { option, .. } if files.contains(option));
    match spare_descriptors(usize::from(is_of_a_file)) {
        Ok(()) => error::of_options(py, wrong),
        Err(shortage) => shortage.into(),
    }
}

fn names(target: Value<'_>, tenant: Value<'_>) -> PyResult<(String, String)> {
    let target = Argument::new("target", target).text()?;
    Ok((target, Argument::new("tenant", tenant).name()?))
}

/// The Rust client, behind `weir_client.Client` and `weir_client.sync.Client`.
#[pyclass(frozen, module = "weir_client._native")]
pub(crate) struct Client(ProcessLocal<Owner>);

impl Client {
    /// The operation that makes a request with the Rust client. Its answer becomes a Python object by `convert`.
    fn run<T: 'static, F>(
        &self,
        convert: Convert<T>,
        request: impl FnOnce(weir_client::Client) -> F,
    ) -> PyResult<Operation>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let request = request(self.0.get()?.client.clone());
        Ok(Operation::new(self.0.runtime, convert, request))
    }
}

#[pymethods]
impl Client {
    #[new]
    fn new(runtime: &Runtime, seeds: Value<'_>, options: &Value<'_>) -> PyResult<Client> {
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
    fn start_prepaid(&self, call: &Value<'_>, fields: Option<&Bound<'_, PyDict>>) -> Option<Guard> {
        let (call, owner) = (plain::call(call, fields)?, self.0.get().ok()?);
        let guard = owner.runtime.enter(|| owner.client.start_prepaid(&call))?;
        Some(Guard::new(owner.clone(), guard))
    }

    fn admit(&self, call: Value<'_>, traceparent: Option<String>) -> PyResult<Operation> {
        let (call, _) = request::call(call, traceparent)?;
        let owner = self.0.get()?.clone();
        Ok(owner.ask(as_is, |owner| async move {
            let guard = owner.client.admit_wait(&call).await?;
            Ok(Guard::new(owner, guard))
        }))
    }

    /// Asks without wakes, because the `retry_in` of a call that can be woken is no time for an engine's timer.
    fn try_admit(
        &self,
        call: Value<'_>,
        ticket: Option<Value<'_>>,
        wait: Value<'_>,
        traceparent: Option<String>,
    ) -> PyResult<Operation> {
        let (mut call, deadline) = request::call(call, traceparent)?;
        let mut ticket = ticket.map(request::ticket).transpose()?;
        let wait = Argument::new("wait", wait).duration()?;
        let wait = deadline.map_or(wait, |deadline| deadline.min(wait));
        let owner = self.0.get()?.clone();
        Ok(owner.ask(answer::decision, |owner| async move {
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
        call: Value<'_>,
        ticket: Option<Value<'_>>,
        traceparent: Option<String>,
    ) -> PyResult<Turn> {
        let (py, (call, _)) = (call.py(), request::call(call, traceparent)?);
        let ticket = ticket.map(request::ticket).transpose()?;
        let owner = self.0.get()?.clone();
        let turn = owner.client.turn(&call, ticket);
        let turn = Arc::new(Mutex::new(turn.map_err(|it| error::of(py, it))?));
        Ok(Turn(ProcessLocal::new(self.0.runtime, (owner, turn))))
    }

    fn cancel(&self, call: Value<'_>, ticket: Value<'_>) -> PyResult<Operation> {
        let ((call, _), ticket) = (request::call(call, None)?, request::ticket(ticket)?);
        self.run(as_is, async move |client| {
            client.cancel(&call, ticket).await.map(answer::cancellation)
        })
    }

    fn release(
        &self,
        target: Value<'_>,
        grant: Value<'_>,
        outcome: Value<'_>,
        actual: Value<'_>,
    ) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let handle = request::handle(grant)?;
        let has_connection_failed = request::has_connection_failed(&outcome)?;
        let (outcome, actual) = (request::outcome(outcome)?, request::actual(actual)?);
        self.run(as_is, async move |client| {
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
        target: Value<'_>,
        grant: Value<'_>,
        response: &Response,
        ended: bool,
        actual: Value<'_>,
    ) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let (handle, actual) = (request::handle(grant)?, request::actual(actual)?);
        let response = response.take(ended)?;
        self.run(as_is, async move |client| {
            let settled = client.settle_response(&target, handle, response, actual);
            Ok(answer::settlement(settled.await?.receipt.settlement))
        })
    }

    fn resume(&self, target: Value<'_>, grant: Value<'_>) -> PyResult<Guard> {
        let (py, target) = (target.py(), Argument::new("target", target).text()?);
        let (owner, grant) = (self.0.get()?.clone(), request::grant(grant)?);
        let guard = owner.runtime.enter(|| owner.client.resume(&target, grant));
        Ok(Guard::new(owner, guard.map_err(|it| error::of(py, it))?))
    }

    fn quota(&self, query: &Value<'_>) -> PyResult<Operation> {
        let query = tenant::query(query)?;
        self.run(tenant::quota, async move |client| client.quota(query).await)
    }

    fn update_tenant(&self, update: &Value<'_>) -> PyResult<Operation> {
        let update = tenant::Update::of(update)?;
        self.run(tenant::terms, |client| update.send(client))
    }

    fn adjust(&self, given: &Value<'_>) -> PyResult<Operation> {
        let given = adjustment::read(given)?;
        self.run(adjustment::adjusted, async move |client| {
            client.adjust(given).await
        })
    }

    fn adjustments(&self, target: Value<'_>, tenant: Value<'_>) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        self.run(adjustment::list, async move |client| {
            client.adjustments(&target, &tenant).await
        })
    }

    fn tenants(&self, query: &Value<'_>) -> PyResult<Operation> {
        let query = list::query(query)?;
        self.run(list::page, async move |client| client.tenants(query).await)
    }

    fn members(&self, target: Value<'_>, tenant: Value<'_>) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        self.run(list::members, async move |client| {
            client.tenant_members(&target, &tenant).await
        })
    }

    fn delete_tenant(
        &self,
        target: Value<'_>,
        tenant: Value<'_>,
        drop_credit: Value<'_>,
    ) -> PyResult<Operation> {
        let (target, tenant) = names(target, tenant)?;
        let drop_credit = Argument::new("drop_credit", drop_credit).flag()?;
        self.run(as_is, async move |client| {
            client.delete_tenant(&target, &tenant, drop_credit).await
        })
    }

    fn reset_limit(&self, target: Value<'_>, limit: Value<'_>) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        let limit = Argument::new("limit", limit).text()?;
        self.run(as_is, async move |client| {
            client.reset_limit(&target, &limit).await
        })
    }

    fn create_key(&self, given: &Value<'_>) -> PyResult<Operation> {
        let given = key::read(given)?;
        self.run(key::created, async move |client| {
            client.create_key(&given).await
        })
    }

    fn keys(&self) -> PyResult<Operation> {
        self.run(key::list, async move |client| client.keys().await)
    }

    fn revoke_key(&self, text: Value<'_>, is_name: bool) -> PyResult<Operation> {
        let text = Argument::new(if is_name { "name" } else { "id" }, text).text()?;
        self.run(key::list, async move |client| {
            if is_name {
                client.revoke_keys_of(&text).await
            } else {
                client.revoke_key(&text).await
            }
        })
    }

    fn priorities(&self, target: Value<'_>) -> PyResult<Operation> {
        let target = Argument::new("target", target).text()?;
        self.run(as_is, async move |client| {
            let policy = client.get_target(&target).await?.policy.unwrap_or_default();
            let names = policy.priorities.into_iter().map(|it| it.name);
            Ok(Vec::from_iter(names))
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

    fn stats<'py>(&self, py: Python<'py>) -> PyResult<Value<'py>> {
        answer::stats(py, self.0.get()?)
    }

    fn flush(&self) -> PyResult<Operation> {
        let owner = self.0.get()?.clone();
        Ok(Operation::unit(owner.runtime, owner.flush()))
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
        Ok(owner.ask(answer::decision, |owner| async move {
            owner.decision(turn.lock().await.try_admit().await?)
        }))
    }

    fn near(&self) -> PyResult<Operation> {
        let (_, turn) = self.0.get()?.clone();
        Ok(Operation::unit(self.0.runtime, async move {
            turn.lock().await.near().await;
        }))
    }
}
