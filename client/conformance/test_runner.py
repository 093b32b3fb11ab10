"""The runner itself: its arithmetic, its messages about wrong files, and drivers that misbehave."""

import asyncio
import os
import random
import re
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from drivers import early
from drivers.faulty import FLAWS
from runner import Failure
from runner.cluster import PATIENCE_S
from runner.provider import fullest_window
from runner.scenario import load

HERE = Path(__file__).parent
SCENARIO = HERE / "scenarios/scope_releases.toml"
RUN = [sys.executable, str(HERE / "run.py")]


def run(directory: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"TMPDIR": str(directory)}
    return subprocess.run([*RUN, *map(str, arguments)], capture_output=True, text=True, env=environment, check=False)


def test_the_fullest_window_is_that_of_a_naive_count() -> None:
    rng = random.Random(1)
    for _ in range(200):
        times = sorted(rng.randrange(30) for _ in range(rng.randrange(20)))
        assert fullest_window(times, 5) == max(sum(start <= it < start + 5 for it in times) for start in range(30))


def test_a_call_of_an_early_release_is_sent_before_other_tasks_can_delay_it() -> None:
    async def call(provider: socket.socket) -> None:
        calling = asyncio.create_task(early.get(f"http://127.0.0.1:{provider.getsockname()[1]}/a"))
        # The call gets one turn of the event loop, and then this task blocks it.
        await asyncio.sleep(0)
        with provider.accept()[0] as connection:
            connection.settimeout(PATIENCE_S)
            assert connection.recv(4096).startswith(b"GET /a ")
        await calling

    with socket.create_server(("127.0.0.1", 0)) as provider:
        provider.settimeout(PATIENCE_S)
        asyncio.run(call(provider))


def test_every_flaw_has_a_step_that_catches_it() -> None:
    caught = {step.catches for file in HERE.glob("scenarios/*.toml") for step in load(file).steps}
    assert caught - {None} == FLAWS.keys() - {"none"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("steps = [", "wrong.toml: "),
        ("steps = []", "steps must be a list of tables"),
        ('steps = [{ do = "look" }]', "step 1: do must be one of"),
        ('steps = [{ do = "see", grant = 0 }]', "step 1: unknown key 'grant'"),
        ('steps = [{ do = "see", used = { tokens = "1" } }]', "step 1: used is"),
        ('steps = [{ do = "admit", name = "a", expect = "sennt" }]', "step 1: expect is 'sennt'"),
        ('steps = [{ do = "admit" }]', "step 1: name is missing"),
        ('steps = [{ do = "admit", name = "a", tells = { spent = true } }]', "step 1: tells needs expect"),
        ('steps = [{ do = "finish", name = "a" }]', "no earlier call has the name 'a'"),
        ('steps = [{ do = "see", asks = [0, 1] }]', "only seen after a step decisions"),
        ('nodes = 2\nsteps = [{ do = "recover" }]', "nodes is 2"),
    ],
)
def test_a_wrong_scenario_is_refused(tmp_path: Path, text: str, message: str) -> None:
    (file := tmp_path / "wrong.toml").write_text(text)
    with pytest.raises(Failure, match=re.escape(message)):
        load(file)


def test_the_scenario_in_the_readme_passes(tmp_path: Path) -> None:
    (file := tmp_path / "readme.toml").write_text((HERE / "README.md").read_text().split("```toml")[1].split("```")[0])
    done = run(tmp_path, file, "--driver", f"plain={sys.executable} {HERE}/drivers/faulty.py none")
    assert done.returncode == 0, done.stdout + done.stderr


def test_broken_drivers_fail_alone(tmp_path: Path) -> None:
    done = run(
        tmp_path,
        SCENARIO,
        *("--driver", "ends=sh -c 'echo cannot load >&2'"),
        *("--driver", "chats=sh -c 'echo hello; sleep 600 &'"),
        *("--driver", f"plain={sys.executable} {HERE}/drivers/faulty.py none"),
    )
    assert done.returncode == 1
    for part in ("the driver has ended", "cannot load", "hello", "1 of 3 runs passed"):
        assert part in done.stdout


@pytest.mark.parametrize("arguments", [[], ["--driver", "x=/missing"], ["--driver", "x"]])
def test_nothing_runs_without_a_driver(tmp_path: Path, arguments: list[str]) -> None:
    assert run(tmp_path, *arguments).returncode == 2


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_no_node_outlives_the_runner(tmp_path: Path, number: signal.Signals) -> None:
    command = [*RUN, str(SCENARIO), "--driver", "mute=sleep 600"]
    with subprocess.Popen(command, env=os.environ | {"TMPDIR": str(tmp_path)}) as runner:
        while not list(tmp_path.glob("*/client-a.log")):
            assert runner.poll() is None
            time.sleep(0.05)
        port = int(re.findall(r"127.0.0.1:(\d+)", next(tmp_path.glob("*/node1.toml")).read_text())[0])
        runner.send_signal(number)
    until = time.monotonic() + PATIENCE_S
    while True:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                break
        assert time.monotonic() < until, "the node still listens"
        time.sleep(0.05)
