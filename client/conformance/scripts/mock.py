"""The provider of a round, which replies as the scripts say."""

import asyncio
import socket
import zlib
from dataclasses import dataclass, field

from runner import Json
from runner.provider import BREAK_AFTER_S, Provider, Response

# What a failure takes at least, so that the next try of its call has visibly less time.
FAILS_AFTER_S = 0.05


@dataclass
class Visit:
    """What the provider does with one call of a script."""

    replies: list[Response | None]
    is_held: bool = False
    goes_on: asyncio.Event = field(default_factory=asyncio.Event)
    received: list[Json] = field(default_factory=list)
    is_silent: bool = False
    """Nothing more will come, so the caller is to give up."""


class ScriptedProvider(Provider):
    def __init__(self) -> None:
        super().__init__()
        self.visits: dict[str, Visit] = {}
        """That of each target's latest call."""

    async def handle(self, path: str, body: bytes, connection: socket.socket) -> Response:
        target, _, rest = path.partition("/")
        visit = self.visits.get(target) or Visit([Response()])
        visit.received.append({"path": rest, "body": zlib.crc32(body)})
        if visit.is_held:
            await visit.goes_on.wait()
        if visit.replies[1:]:
            await asyncio.sleep(FAILS_AFTER_S)
        reply = visit.replies.pop(0) if visit.replies[1:] else visit.replies[0]
        if not reply or reply.end == "stalled":
            asyncio.get_running_loop().call_later(BREAK_AFTER_S * 2, setattr, visit, "is_silent", True)
        return reply or await asyncio.Future[Response]()
