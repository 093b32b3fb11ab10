"""examples/temporal: its arithmetic, its copy of the paper's gate, and one short run."""

import json
import os
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import redis
from figures import Record, entitled, measure
from provider import Request
from servers import PACKAGE, WEIR, running, valkey
from workloads import WORKLOADS

EXAMPLE = PACKAGE / "examples/temporal"


@pytest.mark.parametrize(
    ("workload", "calls"),
    [
        ("cross-priority", [15, 15, 9, 9, 6, 6]),
        ("token-bound", [7.5, 7.5, 4.5, 4.5, 3, 3]),
        # Each has 4/9 of its dominant resource, and the requests are used up.
        ("mixed-dominant", [20 / 3, 80 / 3, 80 / 3]),
    ],
)
def test_entitlements(workload: str, calls: list[float]) -> None:
    assert list(entitled(WORKLOADS[workload].tenants).values()) == pytest.approx(calls)


def test_the_figures_find_planted_faults() -> None:
    call = Request("p1a", "w", number=0, events=6, tokens=100, wanted_at=9, arrived_at=10.5, served_at=11)
    requests = [replace(call, number=4, arrived_at=9), call, call, replace(call, number=1, served_at=None)]
    requests += [replace(call, number=2)]
    slots = [(9, 1), (10.5, -1), (11, 1), (13, -1)]
    figures = measure(WORKLOADS["kill-gate"], Record(10, 2, 2, requests, slots, {"w": 3, "hangs": None}))
    assert (figures.lost, figures.doubled, figures.refused_percent, figures.cap_percent) == (2, 1, 25, 5)
    assert (figures.p50_s, figures.slot_s, figures.events, figures.gap_s) == (2, 0.5, 6, 1.5)
    assert figures.entitlement_percent == pytest.approx({"P1": 10, "P2": 0, "P3": 0})
    assert figures.drf_jain == pytest.approx(1 / 6)


def test_each_layer_of_the_papers_gate_binds(tmp_path: Path) -> None:
    # 100 requests and 10 000 tokens, which refill too slowly to matter.
    policy = json.dumps({"rates": [1e-4, 1e-2], "weights": [5, 3, 2], "burst_s": 1_000_100, "idle_s": 600})
    with valkey(tmp_path) as url:
        gate = redis.Redis.from_url(url).register_script((EXAMPLE / "paper_gate.lua").read_text())

        def admitted(target: str, tenant: str, priority: int, tokens: int, asks: int = 110) -> int:
            return sum(gate([target], ["admit", policy, tenant, priority, 1, tokens]) == 0 for _ in range(asks))

        assert admitted("requests", "a", 3, 1) == 100
        assert admitted("tokens", "a", 3, 1000) == 10
        gate(["tokens"], ["release", policy, "a", 3, 0, -2000])
        assert admitted("tokens", "a", 3, 1000) == 2
        assert [admitted("priorities", "a", 2, 1, asks=1), admitted("priorities", "b", 3, 1)] == [1, 40]
        assert [admitted("tenants", "a", 1, 1, asks=1), admitted("tenants", "b", 1, 1)] == [1, 50]


@pytest.mark.slow
def test_a_short_run_writes_a_page_that_stands_alone(tmp_path: Path) -> None:
    flags = [
        "--workloads=token-bound",
        "--gates=weir",
        "--slow=2",
        "--windows=2",
        "--workers=1",
        f"--weir={Path(WEIR).resolve()}",
    ]
    with running([sys.executable, EXAMPLE / "run.py", *flags], tmp_path / "log") as run:
        assert run.wait() == 0
    figures = json.loads((tmp_path / "fleet-results/figures.json").read_text())["results"]["token-bound"]["weir"]
    assert 0 < figures["cap_percent"] <= 100
    page = (tmp_path / "fleet-results/index.html").read_text()
    assert "<svg" in page
    assert not re.search(r'(src|href)="[^#]', page)


def test_a_missing_program_is_named_with_its_remedy(tmp_path: Path) -> None:
    command, env = [sys.executable, str(EXAMPLE / "run.py")], os.environ | {"PATH": str(tmp_path)}
    done = subprocess.run(command, env=env, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "temporal is missing. To get it: micromamba" in done.stderr
