"""A shell that is fed one command after the other, as a reader would type them."""

import os
import re
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from tempfile import TemporaryDirectory

# The shell's notice of a killed job, which comes with whichever command runs when the shell learns of it.
JOB_NOTICE = re.compile(r"^bash: line \d+: +\d+ Killed .*\n", re.MULTILINE)


@dataclass(frozen=True)
class Result:
    """What a command has printed so far, and its exit code once it has ended."""

    output: str
    code: int | None


class Terminal:
    """Variables and background jobs last from one command to the next."""

    def __init__(self, shell: subprocess.Popen[str], outputs: Path) -> None:
        self._shell = shell
        self._outputs = outputs
        self._typed = 0

    def type(self, command: str) -> None:
        """Starts a command, and does not wait for it."""
        assert self._shell.stdin
        self._typed += 1
        output, code = quote(str(self._file("output"))), quote(str(self._file("code")))
        self._shell.stdin.write(f"{{ {command}\n}} </dev/null >{output} 2>&1; echo $? >{code}\n")
        self._shell.stdin.flush()

    def result(self) -> Result:
        """That of the last command."""
        # The code is read first, so that the output is complete if there is one.
        code = self._read("code")
        return Result(JOB_NOTICE.sub("", self._read("output")), int(code) if code else None)

    def interrupt(self) -> None:
        """Presses Ctrl-C."""
        os.killpg(self._shell.pid, signal.SIGINT)

    def _file(self, kind: str) -> Path:
        return self._outputs / f"{self._typed}.{kind}"

    def _read(self, kind: str) -> str:
        return self._file(kind).read_text() if self._file(kind).exists() else ""


@contextmanager
def terminal(directory: Path, environment: Mapping[str, str]) -> Iterator[Terminal]:
    """Opens a terminal. Closing it kills whatever still runs there."""
    with (
        TemporaryDirectory() as outputs,
        subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, text=True, cwd=directory, env=environment, start_new_session=True
        ) as shell,
    ):
        try:
            opened = Terminal(shell, Path(outputs))
            # Like an interactive shell, it should outlive Ctrl-C.
            opened.type("trap : INT")
            yield opened
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
