"""Runs the conformance scenarios with one or more drivers. WEIR_BIN names the `weir` program."""

import argparse
import asyncio
import os
import shutil
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from runner import Failure
from runner.cluster import PATIENCE_S, WEIR
from runner.driver import Program
from runner.play import Play
from runner.processes import exit_with
from runner.scenario import Delegate, Scenario, load

HERE = Path(__file__).resolve().parent
FAULTY = [sys.executable, str(HERE / "drivers/faulty.py")]
PLAIN = [sys.executable, str(HERE / "drivers/plain.py")]
# A step that has to fail need not be waited for as long as one that has to pass.
FLAW_PATIENCE_S = 2.0
# Runs mostly wait, but their processes are costly to start. So only this many for each processor start at a time.
STARTS_PER_PROCESSOR = 2
RUNS_PER_PROCESSOR = 10
TIMED_RUNS_PER_PROCESSOR = 2
LOG_LINES_SHOWN = 8


@dataclass(frozen=True)
class Run:
    scenario: Scenario
    program: Program
    fails_at: int | None = None
    """The number of the step that must catch the driver's flaw."""
    delegate: Delegate | None = None

    def effort(self) -> float:
        """A rough guess of its seconds, so that long runs can begin first."""
        waits = sum(getattr(it, "for_ms", 0) + getattr(it, "ms", 0) for it in self.scenario.steps)
        return waits / 1000 + self.scenario.nodes * len(self.scenario.steps) / 4

    def is_timed(self) -> bool:
        """True if a step judges when or how often things arrive. Among many other runs, it would judge their stalls."""
        judged = ("first_within_ms", "first_asks_max", "pause_kept", "asks", "percent_since_fault", "window", "gap_ms")
        return any(getattr(step, name, None) for step in self.scenario.steps for name in judged)


async def play(run: Run, directory: Path, starts: asyncio.Semaphore) -> tuple[bool, str]:
    """Whether the run went as it should, and what failed."""
    world, number = Play(run.scenario, run.program, directory, run.delegate), 0
    try:
        async with starts:
            await world.set_up()
        for number, step in enumerate(run.scenario.steps, 1):
            await world.take(step, FLAW_PATIENCE_S if number == run.fails_at else PATIENCE_S)
            if number == run.fails_at:
                return False, f"step {number} did not catch the flaw"
    except Failure as failure:
        where = f"step {number} ({type(step).__name__.lower()})" if number else "setting up"
        return number == run.fails_at, f"{where}: {failure}"
    finally:
        await world.close()
    return True, ""


async def report(run: Run, jobs: asyncio.Semaphore, starts: asyncio.Semaphore) -> bool:
    async with jobs:
        begun = time.monotonic()
        directory = Path(tempfile.mkdtemp(prefix=f"weir-{run.scenario.name}-{run.program.name}-"))
        try:
            good, problem = await play(run, directory, starts)
        except asyncio.CancelledError:
            shutil.rmtree(directory)
            raise
    verdict = "FAILED" if not good else "caught" if run.fails_at else "ok"
    print(
        f"{verdict:6} {time.monotonic() - begun:5.1f} s  {run.program.name:15} {run.scenario.name}  {problem}".strip()
    )
    if good:
        shutil.rmtree(directory)
    else:
        for log in sorted(directory.glob("client-*.log")):
            for line in log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]:
                print(f"    {log.stem}: {line}")
        print(f"    The logs are in {directory}")
    sys.stdout.flush()
    return good


async def failures_of(runs: list[Run], jobs: int, starts: int) -> list[str]:
    """Plays the runs, `jobs` at a time, of which `starts` may be starting, and names those that failed."""
    bounds = asyncio.Semaphore(jobs), asyncio.Semaphore(starts)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(report(run, *bounds)) for run in runs]
    return [f"{run.scenario.name} ({run.program.name})" for run, it in zip(runs, tasks, strict=True) if not it.result()]


def flaw_runs(scenarios: list[Scenario]) -> list[Run]:
    """A run for each flaw, and runs without one, which show that the flaw alone makes the difference."""
    runs = []
    for scenario in scenarios:
        flaws = {number: step.catches for number, step in enumerate(scenario.steps, 1) if step.catches}
        runs += [Run(scenario, Program(flaw, [*FAULTY, flaw]), number) for number, flaw in flaws.items()]
        runs += [Run(scenario, Program("no_flaw", [*FAULTY, "none"]))] if flaws else []
    return runs


async def main() -> bool:
    processors = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="*", type=Path, metavar="SCENARIO", help="a scenario file; by default all")
    parser.add_argument(
        "--driver", action="append", default=[], type=Program.parse, metavar="NAME=COMMAND", help="may be repeated"
    )
    parser.add_argument("--delegates", action="store_true", help="check what nodes do for plain HTTP callers")
    parser.add_argument("--flaws", action="store_true", help="check that each flaw of drivers/faulty.py is caught")
    parser.add_argument("--jobs", type=int, default=min(RUNS_PER_PROCESSOR * processors, 40), help="runs at a time")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    for program in [WEIR, *(it.command[0] for it in arguments.driver)]:
        if not shutil.which(program):
            parser.error(f"{program} is not a program; build it, or correct WEIR_BIN or --driver")

    scenarios = [load(it) for it in arguments.files or sorted(HERE.glob("scenarios/*.toml"))]
    runs = [Run(scenario, program) for scenario in scenarios for program in arguments.driver]
    if arguments.delegates:
        runs += [Run(it, Program(f"at_{kind}", PLAIN), delegate=kind) for it in scenarios for kind in it.delegates]
    runs += flaw_runs(scenarios) if arguments.flaws else []
    if not runs:
        parser.error("nothing to run; give --driver NAME=COMMAND")
    runs.sort(key=Run.effort, reverse=True)
    begun = time.monotonic()
    crowd, timed = [it for it in runs if not it.is_timed()], [it for it in runs if it.is_timed()]
    failed = await failures_of(crowd, arguments.jobs, STARTS_PER_PROCESSOR * processors)
    failed += await failures_of(timed, min(arguments.jobs, TIMED_RUNS_PER_PROCESSOR * processors), 1)
    print(f"\n{len(runs) - len(failed)} of {len(runs)} runs passed in {time.monotonic() - begun:.0f} s")
    if failed:
        print("Failed:", ", ".join(failed))
    return not failed


if __name__ == "__main__":
    exit_with(main())
