"""Gateways between the cluster and the provider, and callers that know only a gateway's address and a key."""

import asyncio
import random
import sys
import time
from asyncio.subprocess import Process
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from runner import Failure, Json
from runner.cluster import PATIENCE_S, POLL_S, WEIR, Cluster, quoted
from runner.envoy import status_of
from runner.processes import free_port, kill, spawn

from . import https
from .plan import ACTUAL, OPEN_GATEWAY, OUTPUT_TOKENS_MAX, STALL_S, Target
from .provider import UNROUTED, RecordingProvider, path_of
from .record import Counts, Record, Setback, Stream

FAR_REGION = "far"
# It keeps the ungated calls of an outage few, whose charge would otherwise stop the other tenants for long.
PAUSE_S = 1.0
# Longer than an outage, so that a call which the closed mode holds is served afterwards.
WAIT_MAX_S = 20
# Spent credit, a full cap, and overload.
REFUSALS = (402, 429, 503)
# It has more tokens than the provider ever bills, so that the gateway's reservation covers each call.
PROMPT = "word " * (ACTUAL["input_tokens"] + 3)


def chat(prompt: str, streamed: bool) -> Json:
    messages = [{"role": "user", "content": prompt}]
    return {"model": "large", "messages": messages, "max_tokens": OUTPUT_TOKENS_MAX, "stream": streamed}


def route(name: str, target: Target, provider: RecordingProvider) -> str:
    path = path_of(Stream(target.name, name))
    upstreams = {it: it for it in target.upstreams} or {path: UNROUTED}
    text = f'[[route]]\nprefix = "/{path}"\napi = "openai"\ntarget = "{target.name}"\nupstreams = {list(upstreams)}\n'
    for upstream, segment in upstreams.items():
        text += f'[[upstream]]\nname = "{upstream}"\nprovider = "openai"\nurl = "{provider.url(path)}/{segment}/v1"\n'
    return text


class Gateway:
    """Its name is also the tenant of its callers' key."""

    process: Process

    def __init__(self, name: str, cluster: Cluster, provider: RecordingProvider, record: Record) -> None:
        self.name = name
        self._cluster, self._provider, self._record = cluster, provider, record
        self._port, self._admin = free_port(), free_port()
        self._tls = https.context(cluster.credentials())
        self._key = ""

    def _config(self, targets: Sequence[Target]) -> str:
        own = self._cluster.credentials("node-1")
        text = f'listen = "127.0.0.1:{self._port}"\nadmin_listen = "127.0.0.1:{self._admin}"\nthreads = 1\n'
        text += f'access_log = false\nproxy = ""\n[tls]\ncert = {quoted(own["cert"])}\nkey = {quoted(own["key"])}\n'
        text += f"[cluster]\nservers = {self._cluster.servers}\n"
        text += "".join(f"{name} = {quoted(file)}\n" for name, file in self._cluster.credentials().items())
        # The other has the defaults, by which it lets calls through after three seconds of silence.
        if self.name != OPEN_GATEWAY:
            text += f'mode = "closed"\nungated_after = "{PATIENCE_S:.0f}s"\nregion = "{FAR_REGION}"\n'
        return text + "".join(route(self.name, it, self._provider) for it in targets if self.name in it.tenants)

    async def start(
        self, stack: AsyncExitStack, directory: Path, targets: Sequence[Target], program: str = WEIR
    ) -> None:
        self._key = (await self._cluster.ctl("key", "create", self.name))["secret"]
        config = directory / f"{self.name}.toml"
        config.write_text(self._config(targets))
        self.process = await spawn([program, "gateway", "--config", str(config)], directory / f"{self.name}.log")
        stack.push_async_callback(kill, self.process)
        until = time.monotonic() + PATIENCE_S
        while await status_of(self._admin, "/readyz") != 200:
            if self.process.returncode is not None or time.monotonic() > until:
                raise Failure(f"{self.name} did not become ready")
            await asyncio.sleep(POLL_S)

    async def call(
        self, target: Target, key: str, prompt: str, streamed: bool, wait_s: float, until: str = ""
    ) -> https.Answer:
        """All keys take the same route to a target. The caller hangs up when it has read `until`."""
        path = f"/{path_of(Stream(target.name, self.name))}/chat/completions"
        headers = f"authorization: Bearer {key}\r\nx-weir-wait-ms: {round(wait_s * 1000)}\r\n"
        answer = await https.post(self._tls, self._port, path, chat(prompt, streamed), headers, until)
        if "x-weir-ungated: true" in answer.text:
            self._record.ungated.append(self._provider.now() - target.takes_s)
        return answer

    async def work(self, target: Target, until: float, chance: random.Random) -> Counts:
        """One caller, until this time of the record. Half of its calls are streams."""
        sent, errors = 0, 0
        while (begin := self._provider.now()) < until:
            # Beside the hostile tenant each refusal counts, so the end of the load must not cause one.
            wait_s = WAIT_MAX_S if target.acts else min(until - begin, WAIT_MAX_S)
            status, text = await self.call(target, self._key, PROMPT, chance.random() < 0.5, wait_s)
            end = self._provider.now()
            if status == 200 and "finish_reason" in text:
                sent += 1
            elif status not in REFUSALS:
                errors += 1
                print(f"{end:6.0f} s: {self.name} answered {text!r} for {target.name}", file=sys.stderr)
            if target.acts and (status != 200 or end - begin > STALL_S):
                self._record.setbacks.append(Setback(target.name, self.name, begin, end, status))
            await asyncio.sleep(PAUSE_S)
        return Counts(sent, errors)
