"""Compares four gates on a Temporal fleet. Prints tables, and writes a page with plots."""

import argparse
import asyncio
import json
import shutil
import signal
import sys
from collections.abc import Callable, Iterable
from dataclasses import asdict
from pathlib import Path
from typing import TypeVar

try:
    import redis  # noqa: F401 - the workers need it
    import report
    import trial
    from figures import Figures, measure
    from fleet import FleetError
    from workloads import GATES, WORKLOADS
except ModuleNotFoundError as missing:
    sys.exit(
        f"error: the Python package {missing.name} is missing. At the root of the clone, run:\n"
        "  pip install './client/python[temporal]' aiohttp matplotlib redis"
    )

T = TypeVar("T")

CONDA = "micromamba create -p DIR -c conda-forge temporalio-cli valkey-server, and put DIR/bin on PATH"


def _up_to(most: int) -> Callable[[str], int]:
    def number(text: str) -> int:
        if not 1 <= int(text) <= most:
            raise argparse.ArgumentTypeError(f"must be 1 to {most}")
        return int(text)

    return number


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    add("--gates", nargs="+", choices=GATES, default=list(GATES))
    add("--slow", type=_up_to(60), default=3, help="seconds for each second of the paper")
    # A longer run could fill a workflow's history.
    add("--windows", type=_up_to(300), default=6, help="of the provider, measured in each run")
    add("--workers", type=_up_to(32), default=2, help="processes")
    add("--weir", default="weir", help="the program")
    add("--out", type=Path, default=Path("fleet-results"), help="for index.html and figures.json")
    add("--resume", action="store_true", help="keep the runs that --out has, and add the others")
    return parser.parse_args()


def _find(program: str, remedy: str) -> str:
    path = shutil.which(program)
    if path is None:
        sys.exit(f"error: the program {program} is missing. To get it: {remedy}")
    return str(Path(path).absolute())


def _load(out: Path, method: trial.Method) -> report.Results:
    file = out / "figures.json"
    if not file.exists():
        return {}
    try:
        stored = json.loads(file.read_bytes())
        if stored["method"] != asdict(method):
            sys.exit(f"error: --resume: {file} was measured with {stored['method']}")
        return {name: {gate: Figures(**run) for gate, run in runs.items()} for name, runs in stored["results"].items()}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        sys.exit(f"error: --resume: {file} holds no figures: {error!r}")


def _ordered(values: dict[str, T], order: Iterable[str]) -> dict[str, T]:
    return {key: values[key] for key in order if key in values}


def main() -> None:
    """Saves the figures after each run."""
    args = _arguments()
    plan = [(name, gate) for name in args.workloads for gate in WORKLOADS[name].gates if gate in args.gates]
    if not plan:
        sys.exit("error: none of these --workloads runs with these --gates")
    gates = {gate for _, gate in plan}
    _find("temporal", CONDA)
    if "paper" in gates:
        _find("valkey-server", CONDA)
    weir = _find(args.weir, "cargo install --path node --locked") if "weir" in gates else args.weir
    method = trial.Method(args.slow, args.windows, args.workers)
    args.out.mkdir(parents=True, exist_ok=True)
    results = _load(args.out, method) if args.resume else {}

    for number, (name, gate) in enumerate(plan, 1):
        if gate in results.setdefault(name, {}):
            continue
        print(f"{number}/{len(plan)} {name}: {GATES[gate]}", file=sys.stderr)
        record = asyncio.run(trial.run(WORKLOADS[name], gate, method, weir))
        results[name][gate] = measure(WORKLOADS[name], record)
        (args.out / "figures.json").write_text(json.dumps({"method": method, "results": results}, default=asdict))

    results = {name: _ordered(runs, GATES) for name, runs in _ordered(results, WORKLOADS).items()}
    print(method)
    for name, runs in results.items():
        print(f"\n{name}: {WORKLOADS[name].about}\n\n{report.table(runs)}")
    page = args.out / "index.html"
    page.write_text(report.page(results, str(method), method.slow), encoding="utf-8")
    print(f"\nPlots, and what the figures mean: {page}")


if __name__ == "__main__":
    # Unwind as for Ctrl-C, so that no server is left behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        main()
    except (FleetError, OSError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit("interrupted; --resume goes on from here")
