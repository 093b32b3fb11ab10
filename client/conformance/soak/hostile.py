"""A tenant that does to a target what an ordinary key permits. The provider plays along, and bills it."""

import asyncio
import itertools
import random

from . import https
from .gateways import PAUSE_S, PROMPT, Gateway
from .plan import HOSTILE, Act, Target
from .provider import PROVOKED, RecordingProvider
from .record import Record

# A fifth of the tokens that the target has in a period.
HUGE_PROMPT = "word " * 80_000
# Together they cost more than a top-up.
PARALLEL_CALLS = 8
WAIT_S = 3
# What the caller has read when it hangs up. After the second, only the usage is missing.
LEAVES_AFTER = {"early hang-up": '"content"', "late hang-up": '"stop"'}


class Hostile:
    def __init__(self, key: str, provider: RecordingProvider, record: Record) -> None:
        self._key, self._provider, self._record = key, provider, record

    async def work(self, gateway: Gateway, target: Target, until: float, chance: random.Random) -> None:
        """Takes the target's acts in turn, until this time of the record, and counts those that have taken hold."""
        for act in itertools.cycle(target.acts):
            # First, so that the target has other tenants by then.
            await asyncio.sleep(PAUSE_S)
            if self._provider.now() >= until:
                return
            calls = range(PARALLEL_CALLS if act == "parallel calls" else 1)
            answers = await asyncio.gather(*[self._call(gateway, target, act, chance) for _ in calls])
            self._record.acts[act] = self._record.acts.get(act, 0) + has_taken_hold(act, answers)

    async def _call(self, gateway: Gateway, target: Target, act: Act, chance: random.Random) -> https.Answer:
        prompt = f"{HOSTILE}: {act}: {HUGE_PROMPT if act == 'huge prompt' else PROMPT}"
        if act == "echoed words":
            prompt += PROVOKED[act].message
        streamed = act in LEAVES_AFTER or chance.random() < 0.5
        return await gateway.call(target, self._key, prompt, streamed, WAIT_S, LEAVES_AFTER.get(act, ""))


def has_taken_hold(act: Act, answers: list[https.Answer]) -> bool:
    status, text = answers[0]
    if act == "parallel calls":
        return {200, 402} <= {it.status for it in answers}
    if act in PROVOKED:
        return PROVOKED[act].message in text or "upstream_refused_account" in text
    return status == 200 and (act not in LEAVES_AFTER or "[DONE]" not in text)
