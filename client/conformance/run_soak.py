"""All clients, two gateways and Envoy use a cluster with TLS, while a leader is killed again and again.

The run also has a restore, outages, bursts of overload, slow disks, a hostile key and changes of the policy. It fails
if a window is above its cap, the ledger differs from the provider's invoice, a client stalls, or memory, descriptors or
disk grow.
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
from soak.plan import ENVOY, GATEWAYS, HOSTILE
from soak.rig import RECORD
from soak.run import RESTORE_S, Settings, soak
from soak.upgrade import Release, upgrade

# An interval has room for a burst, a kill or an outage, and for the nodes to catch up.
KILL_EVERY_MIN_S = 30
# Below this, a tenant's budget would have fewer than three calls.
LOAD_MIN = 10


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--driver", action="append", required=True, type=Program.parse, metavar="NAME=COMMAND")
    parser.add_argument("--minutes", type=float, default=45, metavar="N", help="how long the load lasts (default: 45)")
    parser.add_argument("--kill-every", type=float, default=60, metavar="S", help="seconds for each kill (default: 60)")
    parser.add_argument(
        "--load", type=int, default=25, metavar="PERCENT", help="scales the caps of the usual targets (default: 25)"
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=random.randrange(10**6),
        metavar="N",
        help="chooses the mixed targets and the kills (default: a new one)",
    )
    parser.add_argument(
        "--upgrade-from",
        nargs=2,
        metavar=("PROGRAM", "LEVEL"),
        help="in place of the faults, upgrade a cluster that this release founds at this feature level",
    )
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    arguments = parser.parse_args()
    if arguments.upgrade_from:
        if not arguments.upgrade_from[1].isdecimal():
            parser.error("the LEVEL of --upgrade-from must be a number, such as 4")
        for name in ("minutes", "kill_every", "seed"):
            if getattr(arguments, name) != parser.get_default(name):
                parser.error(f"an upgrade has fixed steps, so leave out --{name.replace('_', '-')}")
    if not arguments.kill_every >= KILL_EVERY_MIN_S:
        parser.error(f"--kill-every must be at least {KILL_EVERY_MIN_S} seconds")
    if not (shortest := (RESTORE_S + 2 * arguments.kill_every) / 60) <= arguments.minutes < math.inf:
        parser.error(f"--minutes must be at least {shortest:g}: one for the restore, and two times --kill-every")
    if arguments.load < LOAD_MIN:
        parser.error(f"--load must be at least {LOAD_MIN}")
    taken = [ENVOY, *GATEWAYS, HOSTILE]
    if len({*taken, *(it.name for it in arguments.driver)}) < len(taken) + len(arguments.driver):
        parser.error(f"each --driver is a tenant, so it needs a name of its own other than {', '.join(taken)}")
    if sys.platform != "linux":
        parser.error("the soak reads /proc, so it needs Linux")
    return arguments


async def main() -> bool:
    arguments = parse()
    directory = Path(tempfile.mkdtemp(prefix="weir-soak-"))
    print(f"seed {arguments.seed}, in {directory}", file=sys.stderr)
    try:
        async with AsyncExitStack() as stack:
            if arguments.upgrade_from:
                program, level = arguments.upgrade_from
                await upgrade(stack, directory, arguments.driver, Release(program, int(level)), arguments.load)
            else:
                settings = Settings(arguments.minutes * 60, arguments.kill_every, arguments.load, arguments.seed)
                await soak(stack, directory, arguments.driver, settings)
        # From the file, so that judge_soak.py comes to the same result.
        if passed := report.show(store.load(directory / RECORD), arguments.json):
            for folder in (it for it in directory.iterdir() if it.is_dir()):
                shutil.rmtree(folder)
        return passed
    finally:
        print(f"What the run has left is in {directory}", file=sys.stderr)


if __name__ == "__main__":
    exit_with(main())
