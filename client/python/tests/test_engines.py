"""The example of each engine on the real engine, with one slot."""

import json
import runpy
import shutil
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from celery import Celery
from dbos import DBOS
from servers import PACKAGE, Cluster, cluster, eventually, free_port, listens, running, valkey

from weir_client import Call, Client, Outcome, WrongType, celery, dbos, sync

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

    def calls(self) -> list[str]:
        return (self.directory / "calls").read_text().split()

    def expect_tokens(self, target: str, tokens: int) -> None:
        eventually(lambda: self.weir.ctl("target", target)["grants"] == 0, "all grants released")
        assert (self.weir.used(target)["tokens"], self.weir.count(target, "waiting")) == (tokens, 0)

    def check(self, submit: Submit, while_deferred: Callable[[], object] = lambda: None) -> None:
        held, free = self.target(), self.target()
        held_result = submit(f"{held} held")
        eventually(lambda: self.weir.count(held, "deferred"), "a deferral")
        assert submit(f"{free} free")() == {"text": "free", "tokens": 7}
        while_deferred()
        assert held_result() == {"text": "held", "tokens": 7}
        self.expect_tokens(held, 7)

        assert submit(f"{free} 429")()["text"] == "429"
        assert submit(f"{free} unmeasured")() == {"text": "unmeasured"}
        with pytest.raises(Exception, match=r"rejected.*5000"):
            submit(f"{free} huge")()
        with pytest.raises(Exception, match="unknown target"):
            submit("no/such free")()
        self.expect_tokens(free, 7 + (100 + 7) + 100)
        assert (self.weir.count(free, "throttled"), self.weir.count(free, "rejected")) == (1, 1)
        assert self.calls() == ["free", "held", "429", "429", "unmeasured"]


@pytest.fixture
def app(weir: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[App]:
    monkeypatch.setenv("WEIR_SERVER", ",".join(weir.seeds))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with ExitStack() as stack:
        yield App(weir, tmp_path, stack)


def test_celery(app: App) -> None:
    broker = app.stack.enter_context(valkey(app.directory))
    # The pool replaces its process on the way.
    flags = ["--concurrency=1", "--max-tasks-per-child=4", "--without-mingle"]
    app.start("celery", "--app", "celery_tasks", "worker", *flags, BROKER=broker)
    with Celery(broker=broker, backend=broker) as sender:
        # The deferred task has no retries left.
        app.check(lambda prompt: sender.send_task("celery_tasks.ask", [prompt], retries=3 * ("held" in prompt)).get)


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
            if response.status_code == 422:
                raise ValueError(response.text)
            return response.raise_for_status().json()

        return result

    def kill_the_service() -> None:
        query = {"query": "select id from sys_invocation where status = 'suspended'"}
        eventually(lambda: http.post(f"http://{admin}/query", json=query).json()["rows"], "suspended")
        worker.kill()
        worker.wait()
        app.start(*serve)

    app.check(submit, kill_the_service)


@pytest.mark.parametrize("asynchronous", [False, True])
def test_dbos(app: App, monkeypatch: pytest.MonkeyPatch, asynchronous: bool) -> None:
    monkeypatch.syspath_prepend(app.directory)
    example = runpy.run_path(str(app.directory / "dbos_workflow.py"))
    chat = sys.modules.pop("chat")

    @dbos.gated(Client(chat.SEEDS), chat.describe, actual=chat.used, queue="chat", max_attempts=4)
    async def ask(prompt: str) -> Any:
        return chat.complete(prompt)

    DBOS(config={"name": "chat", "system_database_url": f"sqlite:///{app.directory}/dbos.sqlite"})
    app.stack.callback(DBOS.destroy, destroy_registry=True)
    DBOS.launch()
    DBOS.register_queue("chat", global_concurrency=1, polling_interval_sec=0.1)
    DBOS.register_queue("unlimited", polling_interval_sec=0.1)
    # Enqueueing is the one way to start both kinds of workflow from here.
    app.check(
        lambda prompt: DBOS.enqueue_workflow("unlimited", ask if asynchronous else example["ask"], prompt).get_result
    )


def test_the_dbos_example_as_it_is(tmp_path: Path) -> None:
    with cluster(tmp_path) as weir:
        weir.target({"requests": 60, "tokens": 30_000}, name="demo/chat")
        command = [sys.executable, PACKAGE / "examples/dbos_workflow.py"]
        with running(command, tmp_path / "log", WEIR_SERVER=weir.seeds[0]) as example:
            assert example.wait() == 0
        assert weir.used("demo/chat") == {"requests": 1, "tokens": 10}


@pytest.mark.timeout(300)
def test_airflow(app: App) -> None:
    port = free_port()
    env = {
        "HELD_FOR": "15",
        "AIRFLOW_HOME": str(app.directory / "home"),
        "AIRFLOW__API__BASE_URL": f"http://127.0.0.1:{port}",
        "AIRFLOW__CORE__DAGS_ARE_PAUSED_AT_CREATION": "false",
        "AIRFLOW__CORE__DAGS_FOLDER": str(app.directory),
        "AIRFLOW__CORE__HOSTNAME_CALLABLE": "socket.gethostname",
        "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
        "AIRFLOW__CORE__PARALLELISM": "1",
    }
    held, free = app.target(), app.target()
    assert app.start("airflow", "db", "migrate", **env).wait() == 0
    app.start("airflow", "api-server", "--apps=execution", "--host=127.0.0.1", f"--port={port}", **env)
    assert app.start("airflow", "dags", "reserialize", **env).wait() == 0
    for target, case in [(held, "held"), (free, "free"), (free, "huge")]:
        flags = ["--run-id", case, "--conf", json.dumps({"prompt": f"{target} {case}"})]
        assert app.start("airflow", "dags", "trigger", "chat", *flags, **env).wait() == 0
    eventually(lambda: listens(port), "the API server listens")
    app.start("airflow", "scheduler", "--skip-serve-logs", **env)

    with closing(sqlite3.connect(app.directory / "home/airflow.db", timeout=30)) as database:
        ended = "select run_id, state, try_number from task_instance where state in ('success', 'failed')"
        eventually(lambda: len(database.execute(ended).fetchall()) == 3, "all tasks ended", within=120)
        assert sorted(database.execute(ended)) == [
            ("free", "success", 1),
            ("held", "success", 1),
            ("huge", "failed", 1),
        ]
        assert database.execute("select * from task_reschedule").fetchall()
    assert app.calls() == ["free", "held"]
    app.expect_tokens(held, 7)
    app.expect_tokens(free, 7)
