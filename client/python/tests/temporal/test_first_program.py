"""The first program of the guide to Temporal. It needs no package but `temporalio`, so .ci/python-lowest runs it."""

import json
import subprocess
import sys
from pathlib import Path

from pasted import blocks, dev_port
from servers import PACKAGE, WEIR, eventually, running


def test_the_first_program_is_charged_what_its_result_says(temporal: str, tmp_path: Path) -> None:
    _, text = blocks(PACKAGE.parents[1] / "docs/guides/temporal.md")[0]
    port, program = dev_port(), tmp_path / "hello.py"
    for written, own in {"127.0.0.1:7233": temporal, "127.0.0.1:7400": f"127.0.0.1:{port}"}.items():
        assert written in text
        text = text.replace(written, own)
    program.write_text(text)

    def ctl(*arguments: str) -> str:
        return subprocess.check_output([WEIR, "ctl", f"--server=127.0.0.1:{port}", *arguments], cwd=tmp_path, text=True)

    def used() -> list[int]:
        return [limit["used"] for limit in json.loads(ctl("--output=json", "target", "demo/chat"))["limits"]]

    log = tmp_path / "weir.log"
    with running([WEIR, "dev", "--port", port, "--data", "data"], log):
        eventually(lambda: "admit" in log.read_text(), "weir dev prints its commands")
        # On a busy machine the call would leave a window of 10 s before the program has ended.
        (tmp_path / "longer.toml").write_text(ctl("export", "demo/chat").replace('per = "10s"', 'per = "10m"'))
        ctl("apply", "-f", "longer.toml", "--yes")
        assert "Hello" in subprocess.check_output([sys.executable, program], text=True, timeout=100)
        assert used() == [1, 640]


SLOW_DELIVERY = """
import asyncio, atexit, sys, threading, time

delivering = set()
atexit.register(lambda: print(len(delivering), "threads are delivering"))

import weir_client.temporal
from temporalio.client import Client

class Loop(asyncio.SelectorEventLoop):
    def _write_to_self(self):
        # As if the thread lost its processor to the one that it wakes, until that has ended the program.
        delivering.add(threading.get_ident())
        super()._write_to_self()
        while threading.main_thread().is_alive():
            time.sleep(0.001)
        time.sleep(0.2)
        delivering.remove(threading.get_ident())

Loop().run_until_complete(Client.connect(sys.argv[1]))
assert delivering
"""


def test_the_exit_waits_for_the_thread_that_delivers_temporals_last_result(temporal: str) -> None:
    """Python would kill that thread, which crashes the process now and then."""
    output = subprocess.check_output([sys.executable, "-c", SLOW_DELIVERY, temporal], text=True, timeout=100)
    assert output == "0 threads are delivering\n"
