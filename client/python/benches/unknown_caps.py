"""The real SDKs of OpenAI and Anthropic against `mocklimit`, under a policy that names no limit.

    PYTHONPATH=tests WEIR_BIN=../../target/dist/weir python benches/unknown_caps.py [OPTIONS] [CASE...]

The cases run side by side, on loopback, each with a target of its own and more callers than its limit can serve. Fails
unless each reaches 90 % of its cap within 20 s, and from then on uses 90 % with at most 0.5 % of 429s. A case with a
fixed window runs once for each `--reset`, and makes its first call that many seconds before the window ends.
`openai-reserved` shows a provider that counts `max_tokens` against its profile, and runs only if it is named.
"""

import argparse
import asyncio
import io
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import anthropic
import httpx2
import openai
from servers import cluster, eventually, free_port, listens, running

from weir_client import Client, http

WITHIN_S, USE_MIN, REFUSED_MAX = 20, 0.9, 0.005
# The time over which a rate is taken, to tell when it was reached.
SPAN_S = 4
PERIOD_S = 60
# Up to 30 s the first window looks like a limit of a shorter period, whose cap is spent before it ends.
DEFAULT_RESETS_S = [10, 20, 30, 50]
CALLERS, MAX_TOKENS = 24, 500
PROMPT: Any = [{"role": "user", "content": "word " * 200}]


@dataclass(frozen=True)
class Case:
    sdk: str
    strategy: str
    binding: str
    """The field of an answer's usage whose limit binds."""
    caps: dict[str, int]
    """Units a minute, by such fields."""
    profile: str | None = None
    """Without one, the mock's host gets the profile `http`."""
    reserves: bool = False
    """Whether the mock counts `max_tokens` whatever a call uses, as OpenAI does."""
    reset_s: int | None = None
    """Seconds from the first call to the end of the mock's fixed window."""

    def resource(self, field: str) -> dict[str, Any]:
        return RESERVED if self.reserves and field == "total_tokens" else RESOURCES[field]

    @property
    def path(self) -> str:
        return "/chat/completions" if self.sdk == "openai" else "/v1/messages"


OPENAI = {"requests": 6_000, "total_tokens": 300_000}
ANTHROPIC = {"requests": 6_000, "input_tokens": 2_000_000, "output_tokens": 150_000}
CASES = {
    "openai-reserved": Case("openai", "token_bucket", "total_tokens", OPENAI, "openai", reserves=True),
    "openai-unreserved": Case("openai", "token_bucket", "total_tokens", OPENAI, "openai"),
    "openai-bucket": Case("openai", "token_bucket", "total_tokens", OPENAI),
    "openai-fixed": Case("openai", "fixed_window", "total_tokens", OPENAI),
    "openai-sliding": Case("openai", "sliding_window", "requests", {"requests": 600, "total_tokens": 2_000_000}),
    "anthropic-bucket": Case("anthropic", "token_bucket", "output_tokens", ANTHROPIC, "anthropic"),
    "anthropic-fixed": Case("anthropic", "fixed_window", "requests", ANTHROPIC | {"requests": 400}),
    "anthropic-sliding": Case("anthropic", "sliding_window", "input_tokens", ANTHROPIC | {"input_tokens": 100_000}),
}
DEFAULT_CASES = [name for name in CASES if name != "openai-reserved"]
NOTHING, INPUT = {"strategy": "fixed", "value": 0}, {"strategy": "characters_div_4"}
OUTPUT = {"strategy": "random", "range": [50, MAX_TOKENS], "cap_field": "max_tokens"}
RESERVED = {"input": INPUT, "output": {"strategy": "fixed", "value": MAX_TOKENS}}
RESOURCES: dict[str, dict[str, Any]] = {
    "requests": {"input": {"strategy": "fixed", "value": 1}, "output": NOTHING},
    "total_tokens": {"input": INPUT, "output": OUTPUT},
    "input_tokens": {"input": INPUT, "output": NOTHING},
    "output_tokens": {"input": NOTHING, "output": OUTPUT},
}


def at_each_reset(names: list[str], resets_s: list[int]) -> dict[str, Case]:
    """The cases with these names. One with a fixed window comes once for each reset, which its name then ends in."""
    cases: dict[str, Case] = {}
    for name in names:
        case = CASES[name]
        if case.strategy == "fixed_window":
            cases |= {f"{name}-{reset_s}s": replace(case, reset_s=reset_s) for reset_s in resets_s}
        else:
            cases[name] = case
    return cases


def policy_of(case: Case) -> dict[str, Any]:
    """For mocklimit, with the headers of the case's provider."""
    is_openai = case.sdk == "openai"
    pattern = "x-ratelimit-{part}-{limit}" if is_openai else "anthropic-ratelimit-{limit}-{part}"
    limits = []
    for field, cap in case.caps.items():
        limit = field.removeprefix("total_").replace("_", "-")
        headers = {part: pattern.format(part=part, limit=limit) for part in ("limit", "remaining", "reset")}
        limits.append({"dimension": field, "limit": cap, "window_seconds": PERIOD_S, "headers": headers})
    retry_after = {"header": "retry-after-ms", "unit": "milliseconds"} if is_openai else {}
    return {
        "strategy": case.strategy,
        "scope": "ip",
        "limits": limits,
        "format": {"reset": "go_duration" if is_openai else "rfc3339", "retry_after": retry_after},
        "error_template": {"provider": case.sdk},
    }


@contextmanager
def mocklimit(directory: Path, cases: dict[str, Case]) -> Iterator[str]:
    """Its URL. Each case has its name as the start of its path."""
    answer = {"description": "An answer", "content": {"application/json": {"schema": {"type": "object"}}}}
    paths = {f"/{name}{case.path}": {"post": {"responses": {"200": answer}}} for name, case in cases.items()}
    endpoints = {
        f"/{name}{case.path}": {
            "methods": ["POST"],
            "policy": name,
            "resources": {field: case.resource(field) for field in case.caps},
            "timing": {"base_ms": [100, 500]},
        }
        for name, case in cases.items()
    }
    limits = {"policies": {name: policy_of(case) for name, case in cases.items()}, "endpoints": endpoints}
    (directory / "spec.yaml").write_text(json.dumps({"openapi": "3.0.0", "paths": paths}))
    (directory / "limits.yaml").write_text(json.dumps(limits))
    port, flags = free_port(), ["--spec=spec.yaml", "--rate-config=limits.yaml", "--log-level=WARNING"]
    with running([sys.executable, "-m", "mocklimit", "serve", *flags, f"--port={port}"], directory / "mocklimit.log"):
        eventually(lambda: listens(port), "mocklimit listens")
        yield f"http://127.0.0.1:{port}"


async def load(weir: Client, target: str, url: str, case: Case, seconds: float) -> list[tuple[float, int | None]]:
    """For each answer its time and its units, or `None` for a 429. Retries are seen below the transport."""
    answers: list[tuple[float, int | None]] = []

    class Watching(httpx2.AsyncHTTPTransport):
        async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
            response = await super().handle_async_request(request)
            if response.status_code == 429:
                answers.append((time.monotonic() - began, None))
            return response

    gated = http.async_client(weir, target, provider=case.profile, transport=Watching())
    sdk: Any = (openai.AsyncOpenAI if case.sdk == "openai" else anthropic.AsyncAnthropic)(
        http_client=gated, base_url=url, api_key="none"
    )
    create = (sdk.chat.completions if case.sdk == "openai" else sdk.messages).create

    async def caller() -> None:
        while True:
            with suppress(openai.RateLimitError, anthropic.RateLimitError):
                answer = await create(model="any", max_tokens=MAX_TOKENS, messages=PROMPT)
                answers.append((time.monotonic() - began, getattr(answer.usage, case.binding)))

    async with sdk:
        if case.reset_s is not None:
            # The mock's windows end at the whole minutes of the wall clock.
            await asyncio.sleep((-time.time() - case.reset_s) % PERIOD_S)
        began = time.monotonic()
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.gather(*(caller() for _ in range(CALLERS))), seconds)
    return answers


def judge(name: str, case: Case, answers: list[tuple[float, int | None]], seconds: int) -> bool:
    def use(start: float, end: float) -> float:
        served = sum(units or 0 for at, units in answers if start < at <= end)
        return served / (end - start) * PERIOD_S / case.caps[case.binding]

    reached = next((end for end in range(SPAN_S, seconds + 1) if use(end - SPAN_S, end) >= USE_MIN), None)
    later = [units for at, units in answers if at > WITHIN_S]
    used, refused = use(WITHIN_S, seconds), later.count(None) / max(len(later), 1)
    when = "never" if reached is None else f"{reached} s"
    limit = f"{case.caps[case.binding]:,} {case.binding}"
    print(f"| {name} | {case.profile or 'http'} | {limit} | {when} | {used:.1%} | {refused:.2%} of {len(later):,} |")
    return reached is not None and reached <= WITHIN_S and used >= USE_MIN and refused <= REFUSED_MAX


async def measure(seeds: list[str], cases: dict[str, Case], url: str, seconds: int) -> bool:
    weir = Client(seeds, mode="closed")
    loads = (load(weir, name, f"{url}/{name}", case, seconds) for name, case in cases.items())
    results = await asyncio.gather(*loads)
    print("| case | profile | binding limit, a minute | at 90 % after | use from 20 s | 429s from 20 s |")
    print("|---|---|---|--:|--:|--:|")
    verdicts = [judge(name, cases[name], answers, seconds) for name, answers in zip(cases, results, strict=True)]
    return all(verdicts)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=140, help="by default two periods after the first 20 s")
    parser.add_argument(
        "--reset",
        type=int,
        action="append",
        choices=range(1, PERIOD_S + 1),
        metavar="S",
        help=f"may be repeated; by default each of {DEFAULT_RESETS_S}",
    )
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"of {', '.join(CASES)}")
    options = parser.parse_args()
    if options.seconds <= WITHIN_S or set(options.cases) - CASES.keys():
        parser.error(f"--seconds must be above {WITHIN_S}, and each case one of {', '.join(CASES)}")
    cases = at_each_reset(options.cases or DEFAULT_CASES, options.reset or DEFAULT_RESETS_S)
    with ExitStack() as servers:
        directory = Path(servers.enter_context(tempfile.TemporaryDirectory()))
        weir, url = servers.enter_context(cluster(directory)), servers.enter_context(mocklimit(directory, cases))
        weir.apply("".join(f'[[target]]\nname = "{name}"\nprovider = "any"\n' for name in cases))
        has_passed = asyncio.run(measure(weir.seeds, cases, url, options.seconds))
        if not has_passed:
            for name in cases:
                print(name, json.dumps(weir.ctl("target", name)["provider_accounts"]), file=sys.stderr)
        # Their logs matter only if they fail to start.
        with redirect_stdout(io.StringIO()):
            servers.close()
    sys.exit(not has_passed)


if __name__ == "__main__":
    main()
