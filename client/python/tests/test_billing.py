"""What the ledger books for calls: through a transport, through the helpers, and for the answers of boto3."""

import asyncio
import base64
import copy
import json
import marshal
import pickle
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from servers import PACKAGE, Cluster, cluster, eventually
from test_usage import as_objects

from weir_client import Client, Outcome, Receipt, http, outcome_of, priced_usage_of, sync, usage_of
from weir_client._limits import SWEEP_KEYS_MIN
from weir_client._reading import _origins, split

ROWS = [json.loads(line) for line in (PACKAGE.parent / "conformance/usage.jsonl").read_text().splitlines()]
ROOMY = """
provider = "any"
limit = [
  { dimension = "requests", per = "1s", start_cap = 100_000, min_cap = 100_000 },
  { dimension = "tokens", per = "1s", start_cap = 1_000_000_000, min_cap = 1_000_000_000 },
"""
PRICES = """
[target.prices.model."*"]
input_tokens = "1"
output_tokens = "1000"
extra = { cache_write_1h = "6", seconds = "100" }
when = [{ service_tier = "batch", output_tokens = "500" }]
"""
BOUNDS: dict[str, Any] = {"cost": {"requests": 1}, "cost_max": {"input_tokens": 200, "output_tokens": 1000}}
CHAT = {"prompt_tokens": 100, "completion_tokens": 20, "total_tokens": 120}
CONVERSED = {"inputTokens": 100, "outputTokens": 20, "totalTokens": 120}
# Enough calls at once to make their key hot.
BURST = 20


def ledger(weir: Cluster, target: str) -> dict[str, tuple[int, int]]:
    """The settled and the estimated 10^-12 USD of each tenant."""
    rows = httpx.get(f"http://{weir.seeds[0]}/v1/ledger", params={"target": target}, trust_env=False).json()["rows"]
    return {it["tenant"]: (int(it["settled_pico_usd"]), int(it["estimated_pico_usd"])) for it in rows}


async def send(client: Client, target: str, tenant: str, row: dict[str, Any]) -> None:
    body = base64.b64decode(row["body_base64"]) if "body_base64" in row else row["body"].encode()
    answer = httpx.Response(row["status"], headers=row["headers"], stream=httpx.ByteStream(body))
    inner = httpx.MockTransport(lambda _: answer)
    gate = http.async_transport(client, target, inner, provider=row["provider"], tenant=tenant)
    prompt = {"model": row["model"], "input": "Hello", "max_tokens": 100}
    response = await gate.handle_async_request(httpx.Request("POST", f"http://127.0.0.1{row['path']}", json=prompt))
    assert response is answer, response.read()
    await response.aread()


def is_right(row: dict[str, Any], calls: int, settled: int, estimated: int) -> bool:
    price: int = row["pico_usd"] * calls
    if row["estimated"] in (None, "default_price"):
        return (settled, estimated) == ((price, 0) if row["estimated"] is None else (0, price))
    return settled == 0 and estimated >= max(price, 1)


async def test_each_response_costs_the_same_gated_prepaid_and_ungated(tmp_path: Path) -> None:
    rows = {f"llm{at}": row for at, row in enumerate(ROWS)}
    with cluster(tmp_path) as weir:
        weir.apply(
            "".join(
                f'[[target]]\nname = "{target}"\nuse_stated_cost = {json.dumps(row["use_stated_cost"])}\n'
                f'reply_window = "5s"\nprices.model.{row["model"]} = {row["prices"]}\n{ROOMY}]\n'
                for target, row in rows.items()
            )
        )
        gated, prepaid = (Client(weir.seeds, mode="closed", ungated_after=60, prepaid=it) for it in (False, True))
        calls = {target: {"gated": 1, "prepaid": 0, "ungated": 1} for target in rows}
        for target, row in rows.items():
            await send(gated, target, "gated", row)
            before = prepaid.stats().prepaid_calls
            while prepaid.stats().prepaid_calls == before:
                await asyncio.gather(*(send(prepaid, target, "prepaid", row) for _ in range(BURST)))
                calls[target]["prepaid"] += BURST
                assert calls[target]["prepaid"] < 100 * BURST, f"{row['name']} is not prepaid"
        await asyncio.gather(gated.flush(), prepaid.flush())

        weir.freeze(1)
        ungated = Client(weir.seeds, ungated_after=0)
        await asyncio.gather(*(send(ungated, target, "ungated", row) for target, row in rows.items()))
        weir.thaw(1)
        assert ungated.stats().ungated_open == len(rows)
        eventually(lambda: ungated.stats().reports_done == len(rows), "all calls are reported")

        wrong = [
            (row["name"], tenant, count, booked.get(tenant))
            for target, row in rows.items()
            for booked in [ledger(weir, target)]
            for tenant, count in calls[target].items()
            if not is_right(row, count, *booked.get(tenant, (0, 0)))
        ]
        assert not wrong


@pytest.fixture(scope="module")
def priced(weir: Cluster) -> str:
    return weir.target_with(f"{ROOMY}]\n{PRICES}")


@pytest.fixture
def grant(weir: Cluster, priced: str) -> Iterator[sync.Grant]:
    with sync.Client(weir.seeds, answer_within=10).admit(priced, **BOUNDS) as admitted:
        yield admitted


def settled(dollars: str) -> Receipt:
    return Receipt(Decimal(dollars), None, ())


@pytest.mark.parametrize(
    ("answer", "dollars"),
    [
        ({"usage": CHAT}, "0.0201"),
        (SimpleNamespace(usage=SimpleNamespace(**CHAT), service_tier="batch"), "0.0101"),
        (
            {
                "usage": {
                    "input_tokens": 1,
                    "output_tokens": 1,
                    "iterations": [{"type": "compaction", "input_tokens": 9}],
                }
            },
            "0.00101",
        ),
        (
            {"usage_metadata": {"prompt_token_count": 100, "candidates_token_count": 20, "total_token_count": 120}},
            "0.0201",
        ),
        ({"meta": {"billed_units": {"input_tokens": 100, "output_tokens": 20}}}, "0.0201"),
        ({"usage": {"type": "duration", "seconds": 9}}, "0.0009"),
    ],
)
@pytest.mark.parametrize("helper", [usage_of, priced_usage_of, lambda it: usage_of(it) | priced_usage_of(it)])
def test_the_helpers_pass_the_whole_usage_on(grant: sync.Grant, helper: Any, answer: object, dollars: str) -> None:
    grant.settle(**helper(answer))
    assert grant.receipt() == settled(dollars)


@pytest.mark.parametrize(
    ("beside", "is_estimated"),
    [
        ({"container": {"id": "c"}}, True),
        ({"delta": {"container": {"id": "c"}}}, True),
        ({"trace": {"guardrail": {"inputAssessment": {}}}}, True),
        ({"video_usage": {"seconds": 3}}, True),
        ({"performanceConfig": {"latency": "optimized"}}, True),
        ({"output": [{"type": "shell_call", "environment": {"type": "container_auto"}}]}, True),
        ({"output": [{"type": "web_search_call", "action": {"type": "search"}}]}, True),
        ({"tool_usage": {"image_gen": {"output_tokens": 7}}}, True),
        ({"candidates": [{"groundingMetadata": {"webSearchQueries": ["a"]}}]}, True),
        ({"candidates": [{"groundingMetadata": {"groundingChunks": [{"maps": {"uri": "u"}}]}}]}, True),
        ({"container": None, "output": [{"type": "function_call"}], "candidates": [{"index": 0}]}, False),
    ],
)
def test_the_helpers_show_what_a_body_shows_beside_its_usage(
    weir: Cluster, priced: str, beside: dict[str, Any], is_estimated: bool
) -> None:
    client, answer = sync.Client(weir.seeds, answer_within=10), {"usage": CHAT, **beside}
    with client.admit(priced, **BOUNDS) as reported:
        reported.report(200, {}, answer)
    assert (reported.receipt().estimated is not None) == is_estimated
    for form in (answer, as_objects(answer), [answer] + [{"usage": CHAT}] * 3):
        with client.admit(priced, **BOUNDS) as grant:
            grant.settle(**priced_usage_of(form))
        assert grant.receipt() == reported.receipt()


def test_the_rest_of_a_result_does_not_change_its_bill(grant: sync.Grant) -> None:
    copies = {"token_usage": CHAT, "usage": {"input_tokens": 9}}
    result: dict[str, Any] = {"type": "error", "error": {"type": "own"}, "usage": CHAT, "response_metadata": copies}
    result["itself"] = result
    grant.settle(**usage_of(result))
    assert (grant.receipt(), grant.verdict().kind) == (settled("0.0201"), "ok")


def test_a_programs_own_number_wins_and_a_misspelt_name_is_told(grant: sync.Grant) -> None:
    used = priced_usage_of({"usage": CHAT})
    grant.settle(**used | {"output_tokens": used["output"] * 2, "serches": 1})
    assert grant.receipt() == Receipt(Decimal("0.0401"), None, ("serches",))


def test_changed_numbers_count_alone(grant: sync.Grant, caplog: pytest.LogCaptureFixture) -> None:
    grant.settle(**priced_usage_of({"usage": CHAT, "service_tier": "batch"}) | {"output": 40})
    assert grant.receipt() == settled("0.0401")
    assert "were changed" in caplog.text


def test_a_result_keeps_its_own_answer_across_threads_and_among_equal_numbers(grant: sync.Grant) -> None:
    used = asyncio.run(asyncio.to_thread(usage_of, {"usage": CHAT, "service_tier": "batch"}))
    before = len(_origins)
    for _ in range(4 * SWEEP_KEYS_MIN):
        assert usage_of({"usage": CHAT}) == used
    assert len(_origins) < 2 * (before + SWEEP_KEYS_MIN)
    assert split("llm", used | usage_of({"usage": CHAT | {"prompt_tokens": 7}}))[0] is None
    grant.settle(**used)
    assert grant.receipt() == settled("0.0101")


@pytest.mark.parametrize("copied", [dict, lambda it: {**it}, copy.deepcopy])
def test_a_copy_of_a_result_keeps_its_answer(grant: sync.Grant, copied: Any) -> None:
    grant.settle(**copied(usage_of({"usage": CHAT, "service_tier": "batch"})))
    assert grant.receipt() == settled("0.0101")


def test_a_result_is_stored_as_plain_numbers_and_serves_as_a_cost(weir: Cluster, priced: str) -> None:
    used, plain = usage_of({"usage": CHAT}), {"tokens": 120, "input_tokens": 100, "output_tokens": 20}
    assert (repr(used), json.dumps(used)) == (repr(plain), json.dumps(plain))
    assert pickle.loads(pickle.dumps(used)) == plain
    assert marshal.loads(marshal.dumps(used)) == plain
    with sync.Client(weir.seeds, answer_within=10).admit(priced, cost=used | {"requests": 1}) as grant:
        assert grant.charged["input_tokens"] >= 100


def test_a_failed_call_with_its_whole_usage_is_settled(grant: sync.Grant) -> None:
    grant.release(Outcome("failed"), usage_of({"usage": CHAT, "service_tier": "batch"}))
    assert (grant.receipt(), grant.verdict().kind) == (settled("0.0101"), "failed")


def test_a_failed_call_with_the_start_of_a_stream_is_estimated(grant: sync.Grant) -> None:
    start = {"type": "message_start", "message": {"usage": {"input_tokens": 100, "output_tokens": 1}}}
    grant.release(Outcome("failed"), usage_of([start]))
    assert (grant.receipt().estimated, grant.verdict().kind) == ("partial", "failed")


def test_a_client_that_knows_no_level_passes_the_usage_on(weir: Cluster, priced: str) -> None:
    with sync.Client(weir.seeds, answer_within=10).admit(priced, tenant="fresh", **BOUNDS) as grant:
        name = grant.detach()
    assert name is not None
    sync.Client(weir.seeds).release(priced, name, actual=usage_of({"usage": CHAT, "service_tier": "batch"}))
    assert ledger(weir, priced)["fresh"] == (10_100_000_000, 0)


def test_a_client_that_starts_in_an_outage_passes_the_usage_on(tmp_path: Path) -> None:
    with cluster(tmp_path) as weir:
        target, client = weir.target_with(f"{ROOMY}]\n{PRICES}"), sync.Client(weir.seeds, ungated_after=0)
        weir.freeze(1)
        with client.admit(target, **BOUNDS) as grant:
            grant.settle(**usage_of({"usage": CHAT, "service_tier": "batch"}))
        weir.thaw(1)
        assert grant.ungated
        eventually(lambda: ledger(weir, target) == {"default": (10_100_000_000, 0)}, "the call is booked at its tier")


def test_another_client_releases_a_batch_at_its_tier(weir: Cluster, priced: str) -> None:
    client = sync.Client(weir.seeds)
    inner = httpx.MockTransport(lambda _: httpx.Response(200, json={"object": "batch", "status": "validating"}))
    gated = http.client(client, priced, tenant="batch", transport=inner, **BOUNDS)
    name = http.grant_of(gated.post("http://127.0.0.1/v1/batches", json={"input_file_id": "f"}))
    guessed = eventually(lambda: ledger(weir, priced).get("batch"), "the batch is booked")
    assert name is not None
    assert guessed[0] == 0 < guessed[1]
    ended = priced_usage_of({"object": "batch", "usage": CHAT})
    other = sync.Client(weir.seeds, try_timeout=5)
    assert other.release(priced, name, actual=ended, service_tier="batch") == "applied"
    assert ledger(weir, priced)["batch"] == (10_100_000_000, 0)


def test_a_transport_outwaits_the_reservation_of_a_running_call(weir: Cluster) -> None:
    budget = '{ name = "budget", each = "tenant", kind = "fixed", cap = "$1.50", per = "month", '
    budget += 'queue_max = 0, estimate = "reserve" }'
    target, client = weir.target_with(f"{ROOMY}{budget}]\n{PRICES}"), Client(weir.seeds)
    inner = httpx.MockTransport(lambda _: httpx.Response(200, json={"usage": CHAT}))

    async def both() -> int:
        async with client.admit(target, **BOUNDS) as running:
            gated = http.async_client(client, target, transport=inner, timeout=60, **BOUNDS)
            second = asyncio.ensure_future(gated.post("http://127.0.0.1/v1/chat/completions"))
            await asyncio.to_thread(eventually, lambda: client.stats().rejected > 0, "the second call is rejected")
            running.settle(input_tokens=1, output_tokens=1)
        return int((await second).status_code)

    assert asyncio.run(both()) == 200


def test_a_form_names_its_model(weir: Cluster) -> None:
    target = weir.target_with(f'{ROOMY}]\nprices.model.listener = {{ input_tokens = "1", output_tokens = "1000" }}')
    inner = httpx.MockTransport(lambda _: httpx.Response(200, json={"usage": CHAT}))
    gated = http.client(sync.Client(weir.seeds), target, transport=inner)
    gated.post("http://127.0.0.1/v1/audio/transcriptions", data={"model": "listener"}, files={"file": b"RIFF"})
    assert eventually(lambda: ledger(weir, target), "the call is booked") == {"default": (20_100_000_000, 0)}


class EventStream(list[object]):
    """As boto3's, whose events are parsed."""

    def close(self) -> None:
        pass


def chunk(event: object) -> object:
    return {"chunk": {"bytes": json.dumps(event).encode()}}


@pytest.mark.parametrize(
    "events",
    [
        [
            {"contentBlockDelta": {"delta": {"text": "Hi"}}},
            {"messageStop": {"stopReason": "end_turn"}},
            {"metadata": {"usage": CONVERSED}},
        ],
        [
            chunk({"generation": "Hi"}),
            chunk({"amazon-bedrock-invocationMetrics": {"inputTokenCount": 100, "outputTokenCount": 20}}),
        ],
    ],
)
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_stream_of_boto3_ends_its_grant(weir: Cluster, priced: str, events: list[object], is_stopped: bool) -> None:
    answer: dict[str, Any] = {"ResponseMetadata": {}, "stream": EventStream(events)}
    with sync.Client(weir.seeds, answer_within=10).admit(priced, **BOUNDS) as grant:
        grant.report(200, {}, answer)
        assert grant.verdict().kind == "ok"
    if is_stopped:
        assert next(iter(answer["stream"])) == events[0]
        answer["stream"].close()
        assert grant.receipt().estimated == "partial"
    else:
        assert list(answer["stream"]) == events
        assert grant.receipt() == settled("0.0201")


class ClientError(Exception):
    __module__ = "botocore.exceptions"

    def __init__(self, status: int, code: str, operation: str = "Converse") -> None:
        self.operation_name = operation
        self.response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status, "HTTPHeaders": {}}}


@pytest.mark.parametrize(
    ("error", "kind", "is_free"),
    [
        (ClientError(400, "ThrottlingException"), "throttled", True),
        (ClientError(400, "ValidationException"), "failed", True),
        (ClientError(504, "GatewayTimeout"), "failed", False),
        (ClientError(403, "AccessDenied", "PutObject"), "failed", False),
        (TimeoutError(), "failed", False),
    ],
)
def test_a_refusal_that_leaves_the_block_costs_nothing(
    weir: Cluster, error: Exception, kind: Any, is_free: bool
) -> None:
    target = weir.target_with(f'{ROOMY}]\nprices.model."*" = {{ input_tokens = "1", output_tokens = "1000" }}')
    with pytest.raises(type(error)), sync.Client(weir.seeds, answer_within=10).admit(target, **BOUNDS) as grant:
        raise error
    assert grant.outcome == outcome_of(error) == Outcome(kind)
    receipt = grant.receipt()
    assert (not receipt.price, receipt.estimated) == (is_free, None if is_free else "no_response")


def test_uploads_and_polls_need_no_price_and_only_the_first_batch_draws_a_warning(
    weir: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    target = weir.target_with(f'{ROOMY}]\nprices.model.large = {{ input_tokens = "1", output_tokens = "1000" }}')
    inner = httpx.MockTransport(lambda _: httpx.Response(200, json={"object": "batch", "usage": CHAT}))
    client = sync.Client(weir.seeds, answer_within=10)
    gated = http.client(client, target, tenant="acme", transport=inner)
    for method, path in [("POST", "files"), ("GET", "batches/b"), ("GET", "models"), ("DELETE", "files/f")]:
        assert gated.request(method, f"http://127.0.0.1/v1/{path}").status_code == 200, path
    assert gated.post("http://127.0.0.1/v1/batches", json={}).status_code == 400
    with http.context(labels={"model": "large"}):
        for _ in range(2):
            assert gated.post("http://127.0.0.1/v1/batches", json={}).status_code == 200
    client.flush()
    eventually(lambda: "not billed until you report it" in caplog.text, "the warning")
    assert caplog.text.count("not billed until you report it") == 1


def test_a_request_that_starts_background_work_is_never_prepaid(weir: Cluster, priced: str) -> None:
    client = sync.Client(weir.seeds, prepaid=True)
    inner = httpx.MockTransport(lambda _: httpx.Response(200, json={}))
    gated = http.client(client, priced, tenant="later", transport=inner, **BOUNDS)
    for path, body in [("batches", {}), ("responses", {"background": True})]:
        names = {http.grant_of(gated.post(f"http://127.0.0.1/v1/{path}", json=body)) for _ in range(40)}
        assert len(names - {None}) == 40
    assert client.stats().prepaid_calls == 0
