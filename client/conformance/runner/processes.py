"""Child processes, their ports, and an end at which none is left behind."""

import asyncio
import os
import random
import shutil
import signal
import socket
import sys
from asyncio.subprocess import Process
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from . import Failure

# The user's own cluster and credentials must not leak into a scenario.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("WEIR_", "OTEL_"))}

# On Linux, children die with the runner even if it is killed and can clean nothing up.
TETHER = ["setpriv", "--pdeathsig", "KILL", "--"] if shutil.which("setpriv") else []

# A driver's answer may repeat an oversized response.
LINE_BYTES_MAX = 1 << 22

# Below the ports that the system gives to outgoing connections, so that a restarted node finds its own still free.
_ports = iter(random.SystemRandom().sample(range(22_000, 32_000), 10_000))


def free_port() -> int:
    """A port of loopback that nothing listens on, and that this process has not handed out before."""
    for port in _ports:
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise Failure("no port from 22000 to 31999 is free")


async def spawn(command: Sequence[str], log: Path, *, piped: bool = False) -> Process:
    """Starts a program in a process group of its own. Its output goes to `log`, except a piped standard output."""
    with log.open("ab") as output:
        try:
            return await asyncio.create_subprocess_exec(
                *TETHER,
                *command,
                stdin=asyncio.subprocess.PIPE if piped else asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE if piped else output,
                stderr=output,
                env=ENVIRONMENT,
                start_new_session=True,
                limit=LINE_BYTES_MAX,
            )
        except OSError as error:
            raise Failure(f"cannot start {command[0]}: {error.strerror}") from None


def send_signal(process: Process, number: signal.Signals) -> None:
    """Signals a program and its children."""
    # A script that has ended may have left a child behind, which then still holds its output open.
    if process.returncode is None or (process.stdout and not process.stdout.at_eof()):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)


async def kill(process: Process) -> None:
    send_signal(process, signal.SIGKILL)
    await process.wait()


def exit_with(main: Coroutine[Any, Any, bool]) -> NoReturn:
    """Exits with 0 if `main` returns True. Ctrl-C and SIGTERM cancel it, so that it can end its children."""

    async def guarded() -> bool:
        task = asyncio.ensure_future(main)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        return await task

    try:
        sys.exit(0 if asyncio.run(guarded()) else 1)
    except asyncio.CancelledError:
        sys.exit(130)
    except Failure as failure:
        sys.exit(f"error: {failure}")
