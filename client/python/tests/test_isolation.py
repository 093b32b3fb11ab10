"""A principal that is bound to one tenant does its worst on a real node, and another tenant does not notice."""

import asyncio
import itertools
import json
import multiprocessing
import random
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from typing import Any, NamedTuple

import httpx
import pytest
from servers import PACKAGE, Cluster, cluster

from weir_client import Client

RUNS_FOR_S = 60
TOLERANCE = 0.05
# The honest tenant's calls come in rounds, and queue for its own rate. Its waits then exceed the machine's jitter.
ROUND_S, CALLS_PER_ROUND = 2, 8
# The hostile principal's pause between two requests of one kind, and its long polls.
PAUSE_S, POLLS = 0.05, 40
HUGE = 10**9

POLICY = """
provider = "openai"
ledger_label = "user"
prices.model."*" = { input_tokens = "1", output_tokens = "1" }
prices.model.free = { input_tokens = "0", output_tokens = "0" }
limit = [
  { name = "rpm", dimension = "requests", cap = 120000, per = "1m" },
  { name = "tpm", dimension = "tokens", cap = 12000000, per = "1m" },
  { name = "all", dimension = "tokens", kind = "fixed", cap = 100000000, per = "day", enforced_by = "us" },
  { name = "member", each = "user", dimension = "requests", kind = "bucket", cap = 5, per = "1s", burst = "200ms" },
  { name = "credit", each = "tenant", kind = "fixed", per = "never", cap = "$0.05", queue_max = 0 },
  OWN_RATES
]
"""
OWN_RATES = """
  { name = "own-rpm", each = "tenant", dimension = "requests", kind = "bucket", cap = 100, per = "1s" },
  { name = "own-tpm", each = "tenant", dimension = "tokens", kind = "bucket", cap = 10000, per = "1s" },
"""


def units(tokens: int, requests: int = 1) -> dict[str, int]:
    return {"requests": requests, "tokens": tokens, "input_tokens": tokens, "output_tokens": 0}


LOW_LIMITS = {"x-ratelimit-limit-tokens": "1", "x-ratelimit-remaining-tokens": "0", "x-ratelimit-reset-tokens": "60s"}
# False ends of a call, in the order in which they are added to the attack. The later ones use up the hostile tenant's
# own rates and then its credit, after which it gets few grants.
STAGES: list[list[dict[str, Any]]] = [
    [
        {"actual": units(1), "response": {"status": 200, "headers": LOW_LIMITS}},
        {"actual": units(HUGE), "outcome": "throttled", "retry_after_ms": 86_400_000},
        {"response": {"status": 429, "headers": {"retry-after": "86400"}}},
        {"response": {"status": 429, "error": {"error": {"code": "insufficient_quota"}}}},
        {"response": {"status": 503}},
        {"response": {"status": 400, "error": {"error": {"code": "context_length_exceeded"}}}},
        {"outcome": "not_sent"},
    ],
    [{"actual": units(1, requests=HUGE)}, {"actual": units(1) | {"tokens": HUGE}}],
    [
        {"actual": units(1), "response": {"status": 200, "usage": {"prompt_tokens": HUGE, "completion_tokens": 0}}},
        {"actual": units(HUGE, requests=HUGE)},
    ],
]


class Caller(NamedTuple):
    address: str
    token: str
    target: str

    def connect(self) -> httpx.AsyncClient:
        headers, limits = {"authorization": f"Bearer {self.token}"}, httpx.Limits(max_connections=None)
        url = f"http://{self.address}"
        return httpx.AsyncClient(base_url=url, headers=headers, limits=limits, timeout=30, trust_env=False)


class Hostile:
    """Sends everything that its token lets it send, and counts the statuses of each kind of request."""

    def __init__(self, http: httpx.AsyncClient, target: str) -> None:
        self.http, self.target = http, target
        self.ends: list[dict[str, Any]] = []
        self.random, self.numbers, self.statuses = random.Random(1), itertools.count(), Counter[tuple[str, int]]()
        paths = json.loads((PACKAGE.parents[1] / "docs/reference/openapi.json").read_text())["paths"]
        self.routes = itertools.cycle((method, path) for path, methods in paths.items() for method in methods)

    async def post(self, kind: str, path: str, body: dict[str, Any]) -> Any:
        response = await self.http.post(f"/v1/{path}", json=body)
        self.statuses[kind, response.status_code] += 1
        return response.json()

    def call(self, **labels: str) -> dict[str, Any]:
        """A call in the honest tenant's name, mostly to its model, and otherwise to a free or an invented one."""
        name = f"n{next(self.numbers)}"
        labels = {"model": self.random.choice(["gpt", "gpt", "free", name]), "user": name} | labels
        return {"target": self.target, "tenant": "honest", "id": name, "priority": "batch", "labels": labels}

    async def release(self) -> None:
        cost = units(self.random.choice([1, 1, 1000, HUGE]))
        if grant := (await self.post("ask", "admit", self.call() | {"cost": cost, "wait_ms": 200})).get("grant"):
            await self.post("extend", "extend", {"grant": grant})
            await self.post("release", "release", {"grant": grant} | self.random.choice(self.ends))

    async def report(self) -> None:
        ends = [it for it in self.ends if "outcome" not in it]
        calls = [self.call() | self.random.choice(ends) for _ in range(5)]
        await self.post("report", "report", {"calls": calls})

    async def poll(self) -> None:
        await self.post("poll", "admit", self.call(user="ann") | {"cost": units(1), "wait_ms": 20_000})

    async def any_route(self) -> None:
        method, path = next(self.routes)
        names = {"target": self.target, "tenant": "honest"}
        in_query = method in ("get", "delete")
        query, body = (names, None) if in_query else (None, names)
        self.statuses["route", (await self.http.request(method, path, params=query, json=body)).status_code] += 1


def attack(caller: Caller) -> Counter[tuple[str, int]]:
    async def run() -> Counter[tuple[str, int]]:
        async def repeat(send: Any) -> None:
            while True:
                await send()
                await asyncio.sleep(PAUSE_S)

        async with caller.connect() as http:
            hostile = Hostile(http, caller.target)
            kinds = [hostile.release, hostile.release, hostile.report, hostile.any_route, *[hostile.poll] * POLLS]
            loops = [asyncio.create_task(repeat(send)) for send in kinds]
            for ends in STAGES:
                hostile.ends += ends
                failed, _ = await asyncio.wait(loops, timeout=(RUNS_FOR_S + ROUND_S) / len(STAGES))
            for loop in loops:
                loop.cancel()
            await asyncio.gather(*loops, return_exceptions=True)
            assert [loop.exception() for loop in failed] == []
            return hostile.statuses

    return asyncio.run(run())


class Figures(NamedTuple):
    admitted: int
    p95_wait_s: float
    bill_micro_usd: int


async def work(caller: Caller) -> Figures:
    waits: list[float] = []
    ask = {"target": caller.target, "priority": "batch", "labels": {"model": "gpt", "user": "ann"}, "cost": units(100)}

    async def call(after_s: float) -> None:
        await asyncio.sleep(after_s)
        asked_at = time.monotonic()
        answer = await http.post("/v1/admit", json=ask | {"wait_ms": 5000, "deadline_ms": 5000})
        if answer.is_success:
            waits.append(time.monotonic() - asked_at)
            response = {"status": 200, "usage": {"prompt_tokens": 100, "completion_tokens": 10}}
            end = {"grant": answer.json()["grant"], "response": response}
            (await http.post("/v1/release", json=end)).raise_for_status()

    async with caller.connect() as http:
        await asyncio.gather(*(call(at) for at in range(0, RUNS_FOR_S, ROUND_S) for _ in range(CALLS_PER_ROUND)))
        limits = (await http.get("/v1/quota", params={"target": caller.target})).json()["limits"]
    (bill,) = (int(it["used"]) for it in limits if it["name"] == "credit")
    return Figures(len(waits), statistics.quantiles(waits, n=20, method="inclusive")[-1], bill)


@pytest.fixture
def guarded(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[Cluster, dict[str, str]]]:
    """A node with access control, and the tokens of its principals."""
    with cluster(tmp_path_factory.mktemp("weir")) as weir:
        tokens = {}
        for name in ("ops", "honest", "hostile"):
            rights = ["cluster-admin"] if name == "ops" else ["client,observer", "--bound-tenant", name]
            weir.ctl("access", "set", name, "--roles", *rights)
            tokens[name] = weir.ctl("access", "token", name)["token"]
        monkeypatch.setenv("WEIR_TOKEN", tokens["ops"])
        assert "error" not in weir.ctl("access", "enable")
        yield weir, tokens


@pytest.mark.timeout(120)
def test_a_confined_principal_gets_no_prepaid_grants(guarded: tuple[Cluster, dict[str, str]]) -> None:
    weir, tokens = guarded
    weir.ctl("access", "set", "honest", "--trusted")
    target = weir.target_with('reply_window = "2s"\nlimit = [{ dimension = "requests", cap = 1_000_000, per = "5s" }]')
    prepaid = Counter[str]()

    async def call(name: str, client: Client) -> None:
        while prepaid.total() < 200:
            async with client.admit(target, cost={"requests": 1}) as grant:
                prepaid[name] += grant.prepaid

    async def calls(name: str) -> None:
        async with Client(weir.seeds, token=tokens[name], mode="closed", ungated_after=60, prepaid=True) as client:
            await asyncio.gather(*(call(name, client) for _ in range(16)))

    async def both() -> None:
        await asyncio.gather(calls("honest"), calls("hostile"))

    asyncio.run(both())
    assert prepaid["hostile"] == 0


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("own_rates", [OWN_RATES, ""], ids=["own_rates", "only_credit"])
def test_a_bound_principal_leaves_another_tenant_as_it_was(
    guarded: tuple[Cluster, dict[str, str]], own_rates: str
) -> None:
    weir, tokens = guarded
    quiet, attacked = (weir.target_with(POLICY.replace("OWN_RATES", own_rates)) for _ in range(2))
    alone = asyncio.run(work(Caller(weir.seeds[0], tokens["honest"], quiet)))
    # In a process of its own, since it would otherwise delay the reading of the honest tenant's answers.
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        hostile = process.submit(attack, Caller(weir.seeds[0], tokens["hostile"], attacked))
        beside = asyncio.run(work(Caller(weir.seeds[0], tokens["honest"], attacked)))
        statuses = hostile.result()
    print(f"alone: {alone}\nbeside the hostile principal: {beside}\nits requests: {sorted(statuses.items())}")
    assert alone.admitted == RUNS_FOR_S // ROUND_S * CALLS_PER_ROUND
    assert all(statuses[kind, 200] > 0 for kind in ("release", "report", "poll", "route"))
    assert (statuses["release", 400], statuses["report", 400]) == (0, 0)
    assert beside._asdict() == pytest.approx(alone._asdict(), rel=TOLERANCE)
