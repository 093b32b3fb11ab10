"""Applies a change to a small checkout, and tells what a list of its interface makes of that."""

import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from compare import breaks

COMPAT = Path(__file__).parent.parent


@dataclass
class Sample:
    """The files of a checkout by their paths, and the command that lists its interface."""

    command: list[str]
    files: Mapping[str, str]
    unchanged: set[str] = field(default_factory=set)

    def facts(self, files: Mapping[str, str]) -> set[str]:
        """The command's lines for these files."""
        with TemporaryDirectory() as root:
            for name, text in files.items():
                Path(root, name).parent.mkdir(parents=True, exist_ok=True)
                Path(root, name).write_text(text)
            return set(subprocess.check_output([*self.command, root], cwd=COMPAT, text=True).splitlines())

    def breaks(self, changes: Mapping[str, str]) -> str:
        """What breaks once each key of `changes` is replaced by its value in all files, or nothing."""
        self.unchanged = self.unchanged or self.facts(self.files)
        files = dict(self.files)
        for old, new in changes.items():
            assert any(old in text for text in files.values()), f"no file has {old!r}"
            files = {name: text.replace(old, new) for name, text in files.items()}
        return "\n".join(breaks(self.unchanged, self.facts(files)))


def python(script: str) -> list[str]:
    """The command that runs one of the Python programs in .ci/checkers/."""
    return [sys.executable, script]
