"""Plays generated scripts to several drivers, a node's delegate and a gateway, and compares what they do."""

import argparse
import asyncio
import shutil
import sys
import tempfile
import textwrap
import time
from dataclasses import replace
from pathlib import Path

from runner import Failure
from runner.cluster import WEIR
from runner.driver import Program
from runner.processes import exit_with
from scripts.differences import Difference, described, differences
from scripts.draw import draw
from scripts.rules import DELEGATE, GATEWAY, plays
from scripts.script import Facts, Round, Script
from scripts.stage import Stage

HERE = Path(__file__).resolve().parent
BUILT_IN = [
    Program(DELEGATE, [sys.executable, str(HERE / "drivers/plain.py")]),
    Program(GATEWAY, ["env", f"PYTHONPATH={HERE}", sys.executable, str(HERE / "drivers/gateway.py"), WEIR]),
]
# Each is played again in about fifteen forms. One fault usually shows in many scripts.
SHORTENED_MAX = 3


async def facts_of(played: Round, program: Program, jobs: asyncio.Semaphore) -> dict[str, Facts]:
    scripts = [it for it in played.scripts if plays(program.name, played, it)]
    if not scripts:
        return {}
    async with jobs:
        directory = Path(tempfile.mkdtemp(prefix=f"weir-scripts-{played.seed}-{program.name}-"))
        stage = Stage(replace(played, scripts=scripts), program, directory)
        try:
            facts = await stage.facts()
        except Failure as failure:
            raise Failure(f"seed {played.seed}, {program.name}: {failure}\nThe logs are in {directory}") from None
        finally:
            await stage.close()
    shutil.rmtree(directory)
    return facts


async def differing(
    played: Round, programs: list[Program], jobs: asyncio.Semaphore
) -> list[tuple[Script, list[Difference]]]:
    """The scripts on which the programs disagree, each with its differences."""
    # Each stage has to end its processes, also if another has failed.
    results = await asyncio.gather(*[facts_of(played, it, jobs) for it in programs], return_exceptions=True)
    facts = {}
    for program, result in zip(programs, results, strict=True):
        if isinstance(result, BaseException):
            raise result
        facts[program.name] = result
    found = []
    for script in played.scripts:
        of_script = {name: it[script.target] for name, it in facts.items() if script.target in it}
        found.append((script, differences(script, of_script)))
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
        if same:
            has_passed, smallest = False, min(same, key=lambda it: len(str(it[0].calls)))
            print(f"FAILED {where}\n{textwrap.indent(described(*smallest), '    ')}")
        else:
            print(f"once   {where}: {' '.join(str(seen[0]).split())}")
    if has_passed:
        calls = sum(len(it.calls) for it in played.scripts)
        print(f"ok     seed {played.seed}: {len(played.scripts)} scripts with {calls} calls")
    sys.stdout.flush()
    return has_passed


async def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--driver", action="append", default=[], type=Program.parse, metavar="NAME=COMMAND", help="may be repeated"
    )
    parser.add_argument("--seed", type=int, default=0, help="that of the first round")
    parser.add_argument("--rounds", type=int, default=4, help="each has the next seed")
    parser.add_argument("--script", type=int, help="play only the script with this number")
    parser.add_argument("--jobs", type=int, default=24, help="clusters at a time")
    arguments = parser.parse_args()
    if min(arguments.jobs, arguments.rounds) < 1 or not arguments.driver:
        parser.error("give --driver NAME=COMMAND, and at least 1 for --jobs and --rounds")
    rounds = [draw(arguments.seed + it) for it in range(arguments.rounds)]
    if arguments.script is not None:
        if arguments.script not in range(len(rounds[0].scripts)):
            parser.error(f"--script must be from 0 to {len(rounds[0].scripts) - 1}")
        rounds = [replace(it, scripts=[it.scripts[arguments.script]]) for it in rounds]
    begun, jobs = time.monotonic(), asyncio.Semaphore(arguments.jobs)
    verdicts = await asyncio.gather(*[agrees(it, [*arguments.driver, *BUILT_IN], jobs) for it in rounds])
    print(f"\n{sum(verdicts)} of {len(rounds)} rounds passed in {time.monotonic() - begun:.0f} s")
    if not all(verdicts):
        print("To play one script again, add: --seed SEED --rounds 1 --script NUMBER")
    return all(verdicts)


if __name__ == "__main__":
    exit_with(main())
