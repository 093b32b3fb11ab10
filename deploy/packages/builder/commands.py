"""Running other programs, and telling the user what went wrong."""

import os
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path


class ReleaseError(Exception):
    """No release can be made. The text says why, and is all that the user sees."""


def warn(text: str) -> None:
    print(f"warning: {text}", file=sys.stderr)


def run(
    *command: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None, show_progress: bool = False
) -> str:
    """The output of a command that must succeed. `env` adds to the environment."""
    words = [str(word) for word in command]
    try:
        done = subprocess.run(
            words,
            cwd=cwd,
            env={**os.environ, **(env or {})},
            stdout=subprocess.PIPE,
            stderr=None if show_progress else subprocess.PIPE,
            encoding="utf-8",
        )
    except OSError as error:
        raise ReleaseError(f"cannot run {words[0]}: {error.strerror}") from error
    if done.returncode:
        raise ReleaseError(f"`{shlex.join(words)}` exited with {done.returncode}\n{done.stdout}{done.stderr or ''}")
    return done.stdout
