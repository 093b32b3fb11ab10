"""Plays generated scripts to several drivers, a node's delegate and a gateway, and compares what they do."""

import argparse
import asyncio
import shutil
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Protocol, TypeVar

from runner import Failure
from runner.cluster import WEIR
from runner.driver import Program
from runner.processes import exit_with
from scripts.course import CourseStage
from scripts.differences import Difference, described, differences
from scripts.draw import draw
from scripts.incidents import Course, Incident, draw_course
from scripts.rules import DELEGATE, GATEWAY, is_exempt, is_exempt_in_course, plays
from scripts.script import Facts, Round, Script
from scripts.stage import Stage

HERE = Path(__file__).resolve().parent
BUILT_IN = [
    Program(DELEGATE, [sys.executable, str(HERE / "drivers/plain.py")]),
    Program(GATEWAY, ["env", f"PYTHONPATH={HERE}", sys.executable, str(HERE / "drivers/gateway.py"), WEIR]),
]
# Each is played again in about fifteen forms. One fault usually shows in many scripts.
SHORTENED_MAX = 3
# Each has up to five nodes for each client.
COURSES_AT_A_TIME = 2

Noted = TypeVar("Noted", covariant=True)


class Staged(Protocol[Noted]):
    async def facts(self) -> Noted: ...
    async def close(self) -> None: ...


async def facts_of(
    seed: int, stages: dict[str, Callable[[Path], Staged[Noted]]], jobs: asyncio.Semaphore
) -> dict[str, Noted]:
    """Sets each implementation's stage up in a directory of its own, and plays it."""

    async def play(name: str) -> Noted:
        async with jobs:
            directory = Path(tempfile.mkdtemp(prefix=f"weir-scripts-{seed}-{name}-"))
            stage = stages[name](directory)
            try:
                facts = await stage.facts()
            except Failure as failure:
                raise Failure(f"seed {seed}, {name}: {failure}\nThe logs are in {directory}") from None
            finally:
                await stage.close()
        await asyncio.to_thread(shutil.rmtree, directory)
        return facts

    # Each stage has to end its processes, also if another has failed.
    results = await asyncio.gather(*map(play, stages), return_exceptions=True)
    facts = {}
    for name, result in zip(stages, results, strict=True):
        if isinstance(result, BaseException):
            raise result
        facts[name] = result
    return facts


async def differing(
    played: Round, programs: list[Program], jobs: asyncio.Semaphore
) -> list[tuple[Script, list[Difference]]]:
    """The scripts on which the programs disagree, each with its differences."""
    stages: dict[str, Callable[[Path], Staged[dict[str, Facts]]]] = {
        program.name: partial(Stage, replace(played, scripts=scripts), program)
        for program in programs
        if (scripts := [it for it in played.scripts if plays(program.name, played, it)])
    }
    facts, found = await facts_of(played.seed, stages, jobs), []
    for script in played.scripts:
        of_script = {name: it[script.target] for name, it in facts.items() if script.target in it}
        found.append((script, differences(of_script, partial(is_exempt, script, of_script))))
    return [it for it in found if it[1]]


async def agrees(played: Round, programs: list[Program], jobs: asyncio.Semaphore) -> bool:
    """A script that differs is played again, beside its shortened forms. Only a difference that comes again counts."""
    found = await differing(played, programs, jobs)
    forms = [form for n, (it, _) in enumerate(found) for form in (it.shortened() if n < SHORTENED_MAX else [it])]
    again = await differing(replace(played, scripts=forms), programs, jobs)
    has_passed = True
    for script, seen in found:
        where = f"seed {played.seed}, script {script.number} ({played.mode} mode, nodes {played.outage})"
        replayed = [(form, it) for form, all_ in again if form.number == script.number for it in all_]
        same = [(form, it) for form, it in replayed if any(map(it.is_like, seen))]
        # The shortened forms do not count, since each would give a busy machine another chance.
        if any(form.calls == script.calls for form, _ in same):
            has_passed, smallest = False, min(same, key=lambda it: len(str(it[0].calls)))
            print(f"FAILED {where}\n{textwrap.indent(described(*smallest), '    ')}")
        else:
            print(f"once   {where}: {' '.join(str(seen[0]).split())}")
    if has_passed:
        calls = sum(len(it.calls) for it in played.scripts)
        print(f"ok     seed {played.seed}: {len(played.scripts)} scripts with {calls} calls")
    sys.stdout.flush()
    return has_passed


async def agrees_on_course(course: Course, clients: list[Program], jobs: asyncio.Semaphore) -> bool:
    """The incidents that differ are played again, without the others. Only a difference that comes again counts."""

    async def play(incidents: list[Incident]) -> dict[str, Difference]:
        stages: dict[str, Callable[[Path], Staged[Facts]]] = {
            it.name: partial(CourseStage, replace(course, incidents=incidents), it) for it in clients if incidents
        }
        return {it.path: it for it in differences(await facts_of(course.seed, stages, jobs), is_exempt_in_course)}

    found = await play(course.incidents)
    struck = {it: paths for it in course.incidents if (paths := [at for at in found if at.startswith(f"{it.path}/")])}
    again = {at: it for at, it in (await play(list(struck))).items() if at in found and it.is_like(found[at])}
    where = f"seed {course.seed} ({course.mode} mode, ungated after {course.ungated_after_s} s)"
    for incident, paths in struck.items():
        if same := [again[it] for it in paths if it in again]:
            print(f"FAILED {where}", textwrap.indent(f"{same[0]}\n{incident}", "    "), sep="\n")
        else:
            print(f"once   {where}: {' '.join(str(found[paths[0]]).split())}")
    if has_passed := not again:
        print(f"ok     seed {course.seed}: {len(course.incidents)} incidents")
    sys.stdout.flush()
    return has_passed


async def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--driver", action="append", default=[], type=Program.parse, metavar="NAME=COMMAND", help="may be repeated"
    )
    parser.add_argument("--seed", type=int, default=0, help="that of the first round")
    parser.add_argument("--rounds", type=int, default=4, help="each has the next seed")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--script", type=int, help="play only the script with this number")
    only.add_argument("--course", action="store_true", help="play only courses, and one for each seed")
    parser.add_argument("--jobs", type=int, default=24, help="clusters at a time")
    arguments = parser.parse_args()
    if min(arguments.jobs, arguments.rounds) < 1 or not arguments.driver:
        parser.error("give --driver NAME=COMMAND, and at least 1 for --jobs and --rounds")
    seeds = range(arguments.seed, arguments.seed + arguments.rounds)
    rounds = [draw(it) for it in seeds if not arguments.course]
    # Only half of the seeds by default, since few courses can run at a time.
    with_course = seeds if arguments.course else seeds[: (len(seeds) + 1) // 2]
    courses = [draw_course(it) for it in with_course if arguments.script is None]
    if arguments.script is not None:
        if arguments.script not in range(len(rounds[0].scripts)):
            parser.error(f"--script must be from 0 to {len(rounds[0].scripts) - 1}")
        rounds = [replace(it, scripts=[it.scripts[arguments.script]]) for it in rounds]
    begun, jobs = time.monotonic(), asyncio.Semaphore(arguments.jobs)
    verdicts = await asyncio.gather(*[agrees(it, [*arguments.driver, *BUILT_IN], jobs) for it in rounds])
    # Courses begin together, because starting nodes stalls the proxies for longer than a probe waits.
    for first in range(0, len(courses), COURSES_AT_A_TIME):
        together = courses[first : first + COURSES_AT_A_TIME]
        verdicts += await asyncio.gather(*[agrees_on_course(it, arguments.driver, jobs) for it in together])
    print(f"\n{sum(verdicts)} of {len(verdicts)} rounds and courses passed in {time.monotonic() - begun:.0f} s")
    if not all(verdicts):
        print("To play one again, add --seed SEED --rounds 1, and --script NUMBER or --course")
    return all(verdicts)


if __name__ == "__main__":
    exit_with(main())
