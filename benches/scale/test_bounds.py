"""At each bound a node accepts. One step past it, it refuses at once, says why, and goes on admitting."""

import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from cases import COUNTS, EXCESSES, SIZES, Count, Excess, Size
from node import Answer, Node, running
from usage import cpu_s

REFUSAL_S = 1.0
# A slow refusal is slow each time, and a busy machine is not.
TRIES = 3
# The caller of an excess spends the time that it takes to send, so only the node's processor time counts.
EXCESS_CPU_S = 2.0


def assert_refused(answer: Answer, says: str) -> None:
    assert not answer.accepted, "one step past the bound was accepted"
    assert re.search(says, answer.text), answer.text[:2000]


def assert_refused_quickly(attempt: Callable[[], Answer], says: str) -> None:
    times = []
    for _ in range(TRIES):
        begin = time.monotonic()
        answer = attempt()
        times.append(time.monotonic() - begin)
        assert_refused(answer, says)
        if times[-1] <= REFUSAL_S:
            return
    pytest.fail(f"the quickest refusal took {min(times):.1f} s")


def assert_admits(node: Node) -> None:
    assert "grant" in node.admit().json()


@pytest.mark.parametrize("case", SIZES, ids=lambda it: it.row)
def test_size(case: Size, tmp_path: Path) -> None:
    with running(tmp_path) as node:
        case.send(node, case.bound).require()
        assert_refused_quickly(lambda: case.send(node, case.bound + 1), case.says)
        assert_admits(node)


@pytest.mark.parametrize("case", COUNTS, ids=lambda it: it.row)
def test_count(case: Count, tmp_path: Path) -> None:
    with running(tmp_path, memory_mib=case.memory_mib) as node:
        case.load.prepare(node)
        case.load.add(node, range(case.load.present, case.bound)).require()
        assert_refused_quickly(lambda: case.load.add(node, range(case.bound, case.bound + 1)), case.says)
        assert_admits(node)


@pytest.mark.parametrize("case", EXCESSES, ids=lambda it: it.name)
def test_excess(case: Excess, tmp_path: Path) -> None:
    with running(tmp_path, memory_mib=case.memory_mib) as node:
        before = cpu_s(node.pid)
        assert_refused(case.send(node, case.size), case.says)
        assert cpu_s(node.pid) - before <= EXCESS_CPU_S
        assert_admits(node)
