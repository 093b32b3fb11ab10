"""All clients and Envoy use every kind of limit on three nodes with TLS, while a leader is killed again and again.

Fails if a window is above its cap, the ledger is not exact, a client stalls, or memory, descriptors or disk grow.
"""

import argparse
import math
import random
import shutil
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

from runner.driver import Program
from runner.processes import exit_with
from soak import report, store
from soak.plan import ENVOY
from soak.run import RECORD, soak

# A node is down for up to five seconds, and must have caught up before the next one dies.
KILL_EVERY_MIN_S = 15


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--driver", action="append", required=True, type=Program.parse, metavar="NAME=COMMAND")
    parser.add_argument("--minutes", type=float, default=45, metavar="N", help="how long the load lasts (default: 45)")
    parser.add_argument("--kill-every", type=float, default=60, metavar="S", help="seconds for each kill (default: 60)")
    parser.add_argument(
        "--seed", type=int, default=random.randrange(10**6), metavar="N", help="chooses the kills (default: a new one)"
    )
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    arguments = parser.parse_args()
    if not 1 <= arguments.minutes < math.inf:
        parser.error("--minutes must be at least 1, which is the longest period of a limit")
    if not KILL_EVERY_MIN_S <= arguments.kill_every <= arguments.minutes * 60:
        parser.error(f"--kill-every must be from {KILL_EVERY_MIN_S} seconds to the length of the run")
    if len({ENVOY, *(it.name for it in arguments.driver)}) <= len(arguments.driver):
        parser.error(f"each --driver is a tenant, so it needs a name of its own other than {ENVOY}")
    if sys.platform != "linux":
        parser.error("the soak reads /proc, so it needs Linux")
    return arguments


async def main() -> bool:
    arguments = parse()
    directory = Path(tempfile.mkdtemp(prefix="weir-soak-"))
    print(f"seed {arguments.seed}, in {directory}", file=sys.stderr)
    try:
        async with AsyncExitStack() as stack:
            await soak(stack, directory, arguments.driver, arguments.minutes * 60, arguments.kill_every, arguments.seed)
        # From the file, so that judge_soak.py comes to the same result.
        if passed := report.show(store.load(directory / RECORD), arguments.json):
            for folder in (it for it in directory.iterdir() if it.is_dir()):
                shutil.rmtree(folder)
        return passed
    finally:
        print(f"What the run has left is in {directory}", file=sys.stderr)


if __name__ == "__main__":
    exit_with(main())
