"""Slows down the syncs of all nodes, by a library that is preloaded into them."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from runner import Failure


class Disks:
    def __init__(self, directory: Path) -> None:
        library = directory / "slow_syncs.so"
        self._delay, self._delayed = directory / "sync-delay", directory / "sync-delayed"
        source = Path(__file__).with_name("slow_syncs.c")
        try:
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            raise Failure(f"the soak needs the C compiler cc for its slow disks: {error}") from None
        self.prefix = ["env", f"LD_PRELOAD={library}", f"SYNC_DELAY={self._delay}", f"SYNC_DELAYED={self._delayed}"]
        """For the command of a node."""

    @contextmanager
    def slow(self, sync_s: float) -> Iterator[None]:
        self._delayed.write_text("")
        self._delay.touch()
        os.truncate(self._delay, round(sync_s * 1000))
        try:
            yield
        finally:
            self._delay.unlink()

    def delayed(self) -> set[int]:
        """The processes that have had a slow sync in the latest spell."""
        return set(map(int, self._delayed.read_text().split()))
