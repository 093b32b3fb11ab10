"""The runner's end of the driver protocol."""

import argparse
import asyncio
import json
import shlex
from asyncio.subprocess import Process
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple, Self

from . import Failure, Json
from .cluster import PATIENCE_S
from .processes import kill, spawn


class Program(NamedTuple):
    """A driver, as the command line names it."""

    name: str
    command: Sequence[str]

    @classmethod
    def parse(cls, text: str) -> "Program":
        name, _, command = text.partition("=")
        if not name.replace("-", "_").isidentifier() or not shlex.split(command):
            raise argparse.ArgumentTypeError(f"{text!r} is not NAME=COMMAND, such as ruby='ruby driver.rb'")
        return cls(name, shlex.split(command))


class Pending(NamedTuple):
    seq: int
    answer: asyncio.Future[Json]


class Driver:
    """One running driver. If it ends or breaks the protocol, every command gets the result `broken`."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self._seq = 0
        self._pending: dict[int, asyncio.Future[Json]] = {}
        self._broken: Json | None = None
        self._reading = asyncio.create_task(self._read())

    @classmethod
    async def start(cls, program: Program, log: Path) -> Self:
        return cls(await spawn(program.command, log, piped=True))

    def send(self, op: str, **fields: object) -> Pending:
        """Sends a command without its fields that are None."""
        self._seq += 1
        answer: asyncio.Future[Json] = asyncio.get_running_loop().create_future()
        if self._broken:
            answer.set_result(self._broken)
        else:
            self._pending[self._seq] = answer
            command = {"seq": self._seq, "op": op} | {name: it for name, it in fields.items() if it is not None}
            assert self.process.stdin
            self.process.stdin.write(json.dumps(command).encode() + b"\n")
        return Pending(self._seq, answer)

    async def kill(self) -> None:
        self._reading.cancel()
        await kill(self.process)

    async def _read(self) -> None:
        assert self.process.stdout
        line, problem = b"", "the driver has ended"
        try:
            while line := await self.process.stdout.readline():
                answer = json.loads(line)
                if not isinstance(answer["result"], str):
                    raise TypeError
                self._pending.pop(answer["seq"]).set_result(answer)
        except (ValueError, KeyError, TypeError):
            problem = f"the driver wrote {line[:200]!r}, which is no answer to an open command"
        self._broken = {"result": "broken", "detail": problem}
        for waiting in self._pending.values():
            waiting.set_result(self._broken)


async def answer_to(name: str, pending: Pending) -> Json:
    """The answer of the driver `name` to a command that must succeed."""
    await asyncio.wait([pending.answer], timeout=PATIENCE_S)
    answer: Json = pending.answer.result() if pending.answer.done() else {"result": "no answer"}
    if answer["result"] != "ok":
        raise Failure(f"the driver {name} failed: {answer}")
    return answer
