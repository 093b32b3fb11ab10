"""The place of a call that sleeps on its engine's timer, and how to give it up if the call will not return."""

from __future__ import annotations

import json
import logging
from contextlib import suppress
from dataclasses import astuple, dataclass
from typing import Any

from ._answers import Deferral
from ._base import BaseClient
from ._call import Call
from ._wait import Way
from .errors import Rejected, WeirError

_log = logging.getLogger("weir_client")


def held_ticket(deferral: Deferral) -> str | None:
    """The ticket, if the call's next ask needs it so that no outage lets it through a limit that is spent.

    The place is kept by the call's id, so other tickets need not travel.
    """
    return str(deferral.ticket) if deferral.ticket.held_for > 0 else None


def is_turned_away(error: BaseException) -> bool:
    """True if an adapter must not ask again.

    The policy says that the call is not to wait, room for its model can be a day away, or somebody has to pay first.
    """
    if not isinstance(error, Rejected):
        return False
    return error.cause in ("queue_max", "shed", "models_full") or error.credit or error.refuse_with is not None


def details_of(error: Rejected) -> dict[str, object]:
    """What a workflow needs to know of a call that was turned away. No time is named for credit, since none helps."""
    details: dict[str, object] = {"cause": error.cause, "limit": error.limit, "retry_in": error.retry_in}
    if error.credit:
        details |= {"credit": True, "retry_in": None}
    return details if error.refuse_with is None else details | {"refuse_with": error.refuse_with}


@dataclass(frozen=True, slots=True)
class Place:
    """All that a cancel needs. Giving it up is always safe: if the call has asked again since, nothing happens."""

    target: str
    tenant: str
    id: str
    ticket: str

    @classmethod
    def of(cls, call: Call, deferral: Deferral) -> Place | None:
        """`None` unless the cluster has put the call in the queue."""
        if deferral.origin != "cluster":
            return None
        return cls(call.target, call.tenant, call.id, str(deferral.ticket))

    def text(self) -> str:
        """For messages, journals and histories, which outlast this version: fields may only be appended."""
        return json.dumps(astuple(self))

    @classmethod
    def read(cls, text: Any) -> Place | None:
        """`None` for anything but the result of `text`."""
        with suppress(TypeError, ValueError, KeyError):
            return cls(*json.loads(text)[:4])
        return None

    async def give_up(self, way: Way, client: BaseClient) -> bool:
        """True if the place was still held. Never raises a `WeirError`, because the place lapses by itself too."""
        # A cancel sends neither priority nor cost.
        call = Call(self.target, tenant=self.tenant, id=self.id, priority="any", cost={"any": 1})
        try:
            return await way.result(client._rust.cancel(call, self.ticket)) == "place_dropped"
        except WeirError as error:
            _log.info("the place of %s at %s was not given up, and will lapse: %s", self.id, self.target, error)
            return False
