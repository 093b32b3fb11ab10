"""The example of each engine on the real engine, with one slot."""

import functools
import json
import os
import runpy
import shutil
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path
from typing import Any, TypeVar

import httpx
import pytest
from celery import Celery
from celery.result import AsyncResult
from dbos import DBOS
from llm import Llm
from pasted import PROVIDER, blocks, dev_cluster
from rabbitmq import rabbitmq
from scripted_provider import TOKENS, Provider, Reply, provider_server, throttle
from servers import PACKAGE, Cluster, cluster, eventually, free_port, listens, running, valkey

from weir_client import Call, Client, Deferral, Invalid, Outcome, Throttled, WrongType, celery, dbos, sync

T = TypeVar("T")
SDKS = ["openai", "anthropic"]
TOO_LARGE = "Request too large for m on tokens per min"

Submit = Callable[[str], Callable[[], Any]]
"""Starts a task with a prompt, and returns what waits for its result."""


class App:
    """A directory with the examples and a scripted provider, and the programs that run in it."""

    def __init__(self, weir: Cluster, directory: Path, stack: ExitStack) -> None:
        self.weir, self.directory, self.stack = weir, directory, stack
        for example in (PACKAGE / "examples").glob("*_*.py"):
            shutil.copy(example, directory)
        shutil.copy(PACKAGE / "tests/scripted_chat.py", directory / "chat.py")

    def start(self, module: str, *arguments: object, **env: str) -> Any:
        command = [sys.executable, "-m", module, *arguments]
        return self.stack.enter_context(running(command, self.directory / f"{module}.log", **env))

    def target(self) -> str:
        return self.weir.target({"requests": 10, "tokens": 1000}, "10m")

    def held_target(self, seconds: int = 6) -> str:
        """With a limit of our own for a label, which the case `held` spends just before it asks."""
        turns = f'{{ each = "case", dimension = "turns", kind = "bucket", cap = 1, per = "{seconds}s" }}'
        tokens = '{ dimension = "tokens", cap = 1000, per = "10m", burst = "10m", enforced_by = "us" }'
        return self.weir.target_with(f"limit = [{turns}, {tokens}]")

    def calls(self) -> list[str]:
        return (self.directory / "calls").read_text().split()

    def expect_tokens(self, target: str, tokens: int) -> None:
        eventually(lambda: self.weir.ctl("target", target)["grants"] == 0, "all grants released")
        assert (self.weir.used(target)["tokens"], self.weir.count(target, "waiting")) == (tokens, 0)

    def check(self, submit: Submit, while_deferred: Callable[[], object] = lambda: None) -> None:
        held, free = self.held_target(), self.target()
        held_result = submit(f"{held} held")
        eventually(lambda: self.weir.count(held, "deferred"), "a deferral")
        assert submit(f"{free} free")() == {"text": "free", "tokens": 7}
        while_deferred()
        assert held_result() == {"text": "held", "tokens": 7}
        self.expect_tokens(held, 7)
        assert (self.directory / "ticket").exists()

        assert submit(f"{free} 429")()["text"] == "429"
        assert submit(f"{free} unmeasured")() == {"text": "unmeasured"}
        with pytest.raises(Exception, match=r"rejected.*5000"):
            submit(f"{free} huge")()
        with pytest.raises(Exception, match="unknown target"):
            submit("no/such free")()
        self.expect_tokens(free, 7 + (100 + 7) + 100)
        assert (self.weir.count(free, "throttled"), self.weir.count(free, "rejected")) == (1, 1)
        assert self.calls() == ["free", "held", "429", "429", "unmeasured"]

        refused = self.target()
        assert [submit(f"{refused} {sdk}")()["text"] for sdk in SDKS] == SDKS
        assert self.weir.count(refused, "throttled") == len(SDKS)
        self.expect_tokens(refused, len(SDKS) * (100 + 7))
        assert submit(f"{self.weir.routed_target()} routed")()["text"] == "west"

    def upstreams(self) -> list[str]:
        """Where the case `large` was sent, sorted."""
        return sorted((self.directory / "upstreams").read_text().split())

    def check_too_large(self, submit: Submit) -> None:
        """Each example has retries left, which a call that is too large for both upstreams must not use."""
        with pytest.raises(Exception, match=TOO_LARGE):
            submit(f"{self.weir.routed_target()} large")()
        assert self.upstreams() == ["east", "west"]

    def check_plain_values(self, submit: Submit) -> None:
        """A UUID as tenant, numpy's integer as cost, and no priority."""
        target = self.weir.target({"requests": 10, "tokens": 1000}, "10m", priorities={"only": 1})
        assert submit(f"{target} plain")()["text"] == "plain"
        self.expect_tokens(target, 7)

    def check_cancel(self, case: str, start: Callable[[str], T], cancel: Callable[[T], object]) -> None:
        """The place goes in less time than it would take to lapse."""
        target = self.target()
        task = start(f"{target} {case}")
        eventually(lambda: self.weir.count(target, "deferred"), "a deferral")
        cancel(task)
        eventually(lambda: not self.weir.count(target, "waiting"), f"the {case} task leaves the queue", within=30)
        assert case not in self.calls()


class Refusal(Exception):
    status_code = 429


def refusal(_path: str, request: bytes) -> Reply:
    """A 429 in a form that both SDKs read. It finds the prompt `large` too large."""
    is_large = json.loads(request)["messages"][0]["content"] == "large"
    message = f"{TOO_LARGE} (TPM): Limit 30000, Requested 90000." if is_large else "slow down"
    body = json.dumps({"type": "error", "error": {"type": "rate_limit_error", "message": message}}).encode()
    return Reply(429, [body], {"retry-after-ms": "100"})


@pytest.fixture
def app(weir: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[App]:
    monkeypatch.setenv("WEIR_SERVER", ",".join(weir.seeds))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with ExitStack() as stack:
        monkeypatch.setenv("PROVIDER", stack.enter_context(provider_server(refusal)).url)
        yield App(weir, tmp_path, stack)


@pytest.mark.slow
def test_celery(app: App) -> None:
    broker = app.stack.enter_context(valkey(app.directory))
    # The pool replaces its process on the way.
    flags = ["--concurrency=1", "--max-tasks-per-child=4", "--without-mingle"]
    app.start("celery", "--app", "celery_tasks", "worker", *flags, BROKER=broker)
    with Celery(broker=broker, backend=broker) as sender:
        send: Any = functools.partial(sender.send_task, "celery_tasks.ask")
        app.check_too_large(lambda prompt: send([prompt]).get)
        # The deferred task has no retries left.
        app.check(lambda prompt: send([prompt], retries=3 * ("held" in prompt)).get)

        app.check_cancel("revoked", lambda prompt: send([prompt]), AsyncResult.revoke)
        app.check_cancel("expired", lambda prompt: send([prompt], expires=4), lambda _: None)
        app.check_cancel(
            "stamped",
            lambda prompt: send([prompt], stamped_headers=["job"], job="bulk"),
            lambda _: sender.control.revoke_by_stamped_headers({"job": "bulk"}),
        )

        # As on quorum queues, where a worker learns of a sleeper only when it discards it.
        client, call = sync.Client(app.weir.seeds), Call(app.target(), priority="batch", cost={"requests": 1})
        with client.admit(call) as grant:
            grant.release(Outcome("throttled", 300))
        client.flush()
        deferral = client.try_admit(call)
        assert isinstance(deferral, Deferral)
        place = json.dumps([call.target, call.tenant, call.id, str(deferral.ticket)])
        send(["never run"], headers={"weir_place": place}, expires=0)
        eventually(lambda: not app.weir.count(call.target, "waiting"), "the discarded task leaves the queue", within=30)

        broke = app.target()
        with pytest.raises(Throttled):
            send([f"{broke} broke"], retries=2).get()
        assert app.calls().count("broke") == 2
        app.check_plain_values(lambda prompt: send([prompt]).get)


SEVERAL_CALLS = """

@app.task(autoretry_for=(Exception,), max_retries=0)
def several(prompts, tenant):
    return [ask(prompt, tenant) for prompt in prompts]


@app.task
def mixed(target):
    import asyncio

    async def both():
        request = {"model": "gpt-5", "messages": [{"role": "user", "content": "mixed"}]}
        url = f"{openai.base_url}chat/completions"
        first = asyncio.create_task(http.async_client(weir, target).post(url, json=request))
        await asyncio.sleep(0)
        return [http.client(weir, target).post(url, json=request).status_code, (await first).status_code]

    return asyncio.run(both())


@app.task
def refused(target):
    client = openai.with_options(http_client=http.client(weir, target))
    client.chat.completions.create(model="gpt-5", messages=[])
"""


def test_celery_with_a_transport(weir: Cluster, provider: Provider, tmp_path: Path) -> None:
    llm, log = Llm.with_turns(weir, 3), tmp_path / "celery.log"
    with valkey(tmp_path) as broker, Celery(broker=broker, backend=broker) as sender:
        source = (PACKAGE / "examples/celery_sdk.py").read_text().replace("redis://127.0.0.1:6379", broker)
        source = source.replace("127.0.0.1:7400", weir.seeds[0]).replace(f"http://{PROVIDER}", provider.url)
        (tmp_path / "tasks.py").write_text(source.replace('"llm"', repr(llm.name)) + SEVERAL_CALLS)
        flags = ["--concurrency=1", "--without-mingle", "--loglevel=info"]
        with running([sys.executable, "-m", "celery", "--app", "tasks", "worker", *flags], log):
            send: Any = sender.send_task
            assert send("tasks.ask", ["first", "acme"]).get(60) == "Hi"
            # An SDK's first call can outlast a turn, and the next call has to find none.
            llm.spend_turn("acme")
            held, free = send("tasks.several", [["one", "two"], "acme"]), send("tasks.ask", ["free", "globex"])
            assert (free.get(60), held.get(60)) == ("Hi", ["Hi", "Hi"])
            assert provider.prompts() == ["first", "free", "one", "two"]

            revoked = send("tasks.ask", ["revoked", "acme"])
            eventually(lambda: llm.waiting(), "a deferral")
            revoked.revoke()
            eventually(lambda: not llm.waiting(), "the revoked task leaves the queue")
            assert llm.charged("acme") == 3 * TOKENS

            # A blocking call cannot wait for a task of its own event loop.
            assert send("tasks.mixed", [Llm(weir).name]).get(30) == [200, 200]

            # Its runs share the three retries.
            provider.script = [throttle(600)] * 9
            with pytest.raises(Exception, match="slow down"):
                send("tasks.refused", [Llm(weir).name]).get(60)
            assert len(provider.script) == 9 - 4


QUORUM_TASKS = """
from kombu import Exchange, Queue

from celery_tasks import *

app.conf.update(
    result_backend=os.environ["BACKEND"],
    task_queues=[Queue("chat", Exchange("chat", "topic"), "chat", queue_arguments={"x-queue-type": "quorum"})],
    task_default_queue="chat",
    task_default_exchange="chat",
    task_default_exchange_type="topic",
    task_default_routing_key="chat",
    broker_transport_options={"confirm_publish": True},
)


@app.task
@gated(Client(chat.SEEDS), chat.describe, actual=chat.used, wait=0)
def never_in_place(prompt):
    return chat.complete(prompt)
"""


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_celery_on_quorum_queues(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BACKEND", app.stack.enter_context(valkey(app.directory)))
    monkeypatch.setenv("BROKER", app.stack.enter_context(rabbitmq(app.directory)))
    (app.directory / "quorum.py").write_text(QUORUM_TASKS)
    app.start("celery", "--app", "quorum", "worker", "--concurrency=1", "--without-mingle", "--loglevel=info")
    log = app.directory / "celery.log"
    eventually(lambda: " ready." in log.read_text(), "the worker has declared its queues", within=120)

    def submit(task: str, prompt: str, **options: Any) -> Any:
        return sender.send_task(task, [prompt], exchange="chat", routing_key="chat", declare=[], **options)

    with Celery(broker=os.environ["BROKER"], backend=os.environ["BACKEND"]) as sender:
        brief, refused = app.target(), app.target()
        assert submit("quorum.never_in_place", f"{brief} brief").get(60) == {"text": "brief", "tokens": 7}
        assert "deferred by Weir for 1.000 s" in log.read_text()
        app.expect_tokens(brief, 7)
        assert submit("celery_tasks.ask", f"{refused} 429").get(60)["text"] == "429"


@pytest.mark.parametrize(
    ("options", "calls", "raised"),
    [
        ({"autoretry_for": (Throttled,)}, 2, Throttled),
        ({"autoretry_for": (Throttled, Refusal)}, 2, Refusal),
        ({"autoretry_for": (Exception,)}, 2, Refusal),
        ({"autoretry_for": (Throttled,), "dont_autoretry_for": (Refusal,)}, 1, Refusal),
        ({}, 1, Refusal),
    ],
)
def test_celery_renames_a_429_only_for_a_task_that_needs_it(
    weir: Cluster, call: Call, options: dict[str, Any], calls: int, raised: type[Exception]
) -> None:
    made = []

    @Celery(broker="memory://").task(max_retries=1, shared=False, **options)
    @celery.gated(sync.Client(weir.seeds), Call(call.target, priority="batch", cost={"requests": 1}))
    def refused() -> None:
        made.append("call")
        raise Refusal

    assert (type(refused.apply().result), len(made)) == (raised, calls)


def test_the_manual_runs_as_written_but_for_its_port(tmp_path: Path) -> None:
    [(language, program)] = blocks(PACKAGE.parents[1] / "docs/guides/engines.md")
    with dev_cluster(tmp_path) as weir:
        assert (language, "Hello!" in weir.python(program), weir.admitted()) == ("python", True, 1)


def test_celery_checks_the_wait_when_a_task_is_made() -> None:
    def work() -> None:
        pass

    def task_with(wait: object) -> Any:
        app = Celery(task_cls=celery.Task, set_as_current=False)
        return app.task(weir_wait=wait, lazy=False, shared=False)(work)

    for wrong in ("2", None, True, -1, float("nan"), timedelta(days=400)):
        with pytest.raises(Invalid, match="weir_wait must be"):
            task_with(wrong)
    assert [celery._TaskSlot(task_with(it))._wait for it in (0, timedelta(seconds=2))] == [0, 2]


def test_celery_waits_in_place_outside_a_worker(weir: Cluster, call: Call) -> None:
    client = sync.Client(weir.seeds)
    with client.admit(call) as grant:
        grant.release(Outcome("throttled", 1))

    @Celery(broker="memory://").task
    @celery.gated(client, Call(call.target, priority="batch", cost={"requests": 1}), wait=0)
    def double(key: int) -> int:
        return 2 * key

    assert (double.apply((1,)).get(), double(key=2)) == (2, 4)
    assert weir.used(call.target)["requests"] == 3


def test_a_function_and_its_client_must_match(weir: Cluster, call: Call) -> None:
    async def function() -> None: ...

    with pytest.raises(WrongType, match="not async def"):
        celery.gated(sync.Client(weir.seeds), call)(function)
    with pytest.raises(WrongType, match=r"must be a weir_client\.Client"):
        dbos.gated(sync.Client(weir.seeds), call, queue="chat")(function)


@pytest.mark.slow
def test_restate(app: App) -> None:
    ingress, admin, service = (f"127.0.0.1:{free_port()}" for _ in range(3))
    (app.directory / "restate.toml").write_text(f"""
        listen-mode = "tcp"
        bind-ip = "127.0.0.1"
        bind-port = {free_port()}
        advertised-host = "127.0.0.1"
        disable-telemetry = true
        default-num-partitions = 1
        admin.bind-address = "{admin}"
        ingress.bind-address = "{ingress}"
        worker.invoker.inactivity-timeout = "100ms"
    """)
    app.stack.enter_context(running(["restate-server", "-c", "restate.toml"], app.directory / "restate.log"))
    serve = ("hypercorn", "restate_service:app", "--workers=0", "--bind", service)
    worker = app.start(*serve)
    http = app.stack.enter_context(httpx.Client(timeout=60, headers={"accept": "application/json"}))
    eventually(lambda: all(listens(int(it.split(":")[1])) for it in (ingress, admin, service)), "all listen")
    eventually(
        lambda: http.post(f"http://{admin}/deployments", json={"uri": f"http://{service}"}).is_success, "deployed"
    )

    def submit(prompt: str) -> Callable[[], Any]:
        url, key = f"http://{ingress}/Chat/ask", {"idempotency-key": prompt}
        eventually(lambda: http.post(f"{url}/send", json=prompt, headers=key).is_success, "accepted")

        def result() -> Any:
            response = http.post(url, json=prompt, headers=key)
            if response.status_code in (413, 422):
                raise ValueError(response.text)
            return response.raise_for_status().json()

        return result

    def kill_the_service() -> None:
        nonlocal worker
        query = {"query": "select id from sys_invocation where status = 'suspended'"}
        eventually(lambda: http.post(f"http://{admin}/query", json=query).json()["rows"], "suspended")
        worker.kill()
        worker.wait()
        worker = app.start(*serve)

    def send(prompt: str) -> str:
        return str(http.post(f"http://{ingress}/Chat/ask/send", json=prompt).raise_for_status().json()["invocationId"])

    def cancel_in_another_process(invocation: str) -> None:
        kill_the_service()
        http.patch(f"http://{admin}/invocations/{invocation}/cancel").raise_for_status()

    app.check_too_large(submit)
    app.check(submit, kill_the_service)
    app.check_cancel("revoked", send, cancel_in_another_process)
    app.check_plain_values(submit)


@pytest.mark.parametrize("asynchronous", [False, True])
@pytest.mark.slow
def test_dbos(app: App, monkeypatch: pytest.MonkeyPatch, asynchronous: bool) -> None:
    monkeypatch.syspath_prepend(app.directory)
    example = runpy.run_path(str(app.directory / "dbos_workflow.py"))
    chat = sys.modules.pop("chat")

    @dbos.gated(Client(chat.SEEDS), chat.describe, actual=chat.used, queue="chat", max_attempts=4)
    async def ask(prompt: str) -> Any:
        return chat.complete(prompt)

    @dbos.gated(sync.Client(chat.SEEDS), chat.describe, queue="chat")
    def once(prompt: str) -> Any:
        return chat.complete(prompt)

    DBOS(config={"name": "chat", "system_database_url": f"sqlite:///{app.directory}/dbos.sqlite"})
    app.stack.callback(DBOS.destroy, destroy_registry=True)
    DBOS.launch()
    DBOS.register_queue("chat", global_concurrency=1, polling_interval_sec=0.1)
    DBOS.register_queue("unlimited", polling_interval_sec=0.1)
    # Enqueueing is the one way to start both kinds of workflow from here.
    workflow: Any = ask if asynchronous else example["ask"]
    start: Any = functools.partial(DBOS.enqueue_workflow, "unlimited", workflow)
    app.check_too_large(lambda prompt: start(prompt).get_result)
    app.check(lambda prompt: start(prompt).get_result)
    with pytest.raises(Throttled):
        once(f"{app.target()} broke")
    app.check_cancel("revoked", start, lambda handle: DBOS.cancel_workflow(handle.workflow_id))
    app.check_plain_values(lambda prompt: start(prompt).get_result)


def test_the_dbos_example_as_it_is(tmp_path: Path) -> None:
    with cluster(tmp_path) as weir:
        weir.target({"requests": 60, "tokens": 30_000}, name="demo/chat")
        command = [sys.executable, PACKAGE / "examples/dbos_workflow.py"]
        with running(command, tmp_path / "log", WEIR_SERVER=weir.seeds[0]) as example:
            assert example.wait() == 0
        assert weir.used("demo/chat") == {"requests": 1, "tokens": 10}


@pytest.mark.timeout(300)
@pytest.mark.slow
def test_airflow(app: App) -> None:
    port = free_port()
    env = {
        "AIRFLOW_HOME": str(app.directory / "home"),
        "AIRFLOW__API__BASE_URL": f"http://127.0.0.1:{port}",
        "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "false",
        "AIRFLOW__CORE__DAGS_FOLDER": str(app.directory),
        "AIRFLOW__CORE__HOSTNAME_CALLABLE": "socket.gethostname",
        "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
        "AIRFLOW__CORE__PARALLELISM": "1",
    }
    held, free, refused, routed = app.held_target(15), app.target(), app.target(), app.weir.routed_target()
    assert app.start("airflow", "db", "migrate", **env).wait() == 0
    app.start("airflow", "api-server", "--apps=execution", "--host=127.0.0.1", f"--port={port}", **env)
    assert app.start("airflow", "dags", "reserialize", **env).wait() == 0
    for target, case in [(held, "held"), (free, "free"), (free, "huge"), (refused, "openai"), (routed, "large")]:
        flags = ["--run-id", case, "--conf", json.dumps({"prompt": f"{target} {case}"})]
        assert app.start("airflow", "dags", "trigger", "chat", *flags, **env).wait() == 0
    eventually(lambda: listens(port), "the API server listens")
    app.start("airflow", "scheduler", "--skip-serve-logs", **env)

    with closing(sqlite3.connect(app.directory / "home/airflow.db", timeout=30)) as database:
        ended = "select run_id, state, try_number from task_instance where state in ('success', 'failed')"
        eventually(lambda: len(database.execute(ended).fetchall()) == 5, "all tasks ended", within=180)
        assert sorted(database.execute(ended)) == [
            ("free", "success", 1),
            ("held", "success", 1),
            ("huge", "failed", 1),
            ("large", "failed", 1),
            ("openai", "success", 2),
        ]
        assert database.execute("select * from task_reschedule").fetchall()
    assert app.upstreams() == ["east", "west"]
    [log] = app.directory.glob("home/logs/dag_id=chat/run_id=large/*/*.log")
    assert TOO_LARGE in log.read_text()
    assert [call for call in app.calls() if call != "openai"] == ["free", "held"]
    app.expect_tokens(refused, 100 + 7)
    app.expect_tokens(held, 7)
    assert (app.directory / "ticket").exists()
    app.expect_tokens(free, 7)
