"""What an operator does under load: it tops up credit, and changes policies."""

import asyncio

from runner import Failure
from runner.cluster import PATIENCE_S, POLL_S

from . import https
from .plan import PERIOD_S, TOP_UP_MICRO_USD, dollars
from .record import TopUp
from .rig import SURVIVOR, Rig

# Each cap is in force for some whole periods, and the changes meet the kills at ever other moments.
CHANGE_EVERY_S = 23


class Operator:
    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._tls = https.context(rig.cluster.credentials())

    async def pay(self, until: float) -> None:
        """Tops up each payer's credit once in a period, until this time of the record."""
        rig = self._rig
        while (at := rig.provider.now()) < until:
            for target in rig.record.targets:
                for payer in target.payers:
                    rig.record.top_ups.append(TopUp(rig.provider.now(), target.name, payer))
                    await self._send(len(rig.record.top_ups) - 1)
            await rig.sleep_until(min(at + PERIOD_S, until))

    async def pay_again(self) -> None:
        """Repeats all top-ups, as docs/operate/backup.md asks after a restore. Only the lost ones may count."""
        for number in range(len(self._rig.record.top_ups)):
            await self._send(number)

    async def reprice(self) -> None:
        """The load must have stopped, since a call that meets the change may have either price."""
        self._rig.provider.repriced = True
        await self._apply(lowered=False)

    async def change_caps(self, until: float) -> None:
        """Lowers and raises caps in turn, until this time of the record."""
        rig = self._rig
        while rig.provider.now() + 2 * CHANGE_EVERY_S < until:
            await asyncio.sleep(CHANGE_EVERY_S)
            try:
                await self._apply(lowered=True)
                async with rig.span("lowered"):
                    await asyncio.sleep(CHANGE_EVERY_S)
                await self._apply(lowered=False)
            except Failure as failure:
                # Either cap may then be in force, so all else can still be judged. The judge fails the run for it.
                rig.record.failed_changes.append(str(failure))
                rig.tell(f"FAILED: {failure}")

    async def _apply(self, *, lowered: bool) -> None:
        changing = (it for it in self._rig.record.targets if it.changes)
        await self._rig.cluster.apply("".join(it.policy(lowered=lowered, repriced=True) for it in changing))

    async def _send(self, number: int) -> None:
        """Repeats a top-up until it is answered."""
        rig = self._rig
        _, target, tenant = rig.record.top_ups[number]
        fields = {"target": target, "tenant": tenant, "id": f"{number}", "add": {"credit": dollars(TOP_UP_MICRO_USD)}}
        port, until = rig.cluster.ports[SURVIVOR], rig.provider.now() + PATIENCE_S
        while (answer := await https.post(self._tls, port, "/v1/tenant/adjust", fields)).status != 200:
            if 0 < answer.status < 500 or rig.provider.now() > until:
                raise Failure(f"a top-up of {tenant} in {target} failed: {answer}")
            await asyncio.sleep(5 * POLL_S)
