"""Folders that released programs have written with `weir gateway --data` open whole.

Those in fixtures/ are frozen. .ci/upgrade also names a released program in WEIR_OLD_BIN, which then writes a new one.
"""

import os
from collections.abc import Iterator
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any

import pytest

from caller import bearer, fetch, get
from released import PAYMENTS, PROVIDER_KEY, SPEND_DAYS, Machine, node_port, run, secret, unpack, write
from rig import HERE
from servers import NOT_READY, WEIR, eventually
from upstream import Mock

OLD = os.environ.get("WEIR_OLD_BIN")
FROZEN = ["folder_v1_1.tar.xz", "folder_v1_2.tar.xz"]
FRESH = "fresh"


@pytest.fixture(scope="module", params=[FRESH] if OLD else FROZEN)
def archive(request: pytest.FixtureRequest, home: Path, mock: Mock) -> Path:
    if not OLD:
        return HERE / "fixtures" / str(request.param)
    write(OLD, home / "folder.tar.xz", mock)
    return home / "folder.tar.xz"


@pytest.fixture
def machine(archive: Path, tmp_path: Path, mock: Mock) -> Iterator[Machine]:
    yield unpack(archive, tmp_path, mock)
    mock.reset()


def known(answer: Any, then: Any) -> Any:
    """An answer without the fields that it has gained since `then`."""
    if isinstance(answer, dict) and isinstance(then, dict):
        return {name: known(it, then[name]) for name, it in answer.items() if name in then}
    if isinstance(answer, list) and isinstance(then, list) and len(answer) == len(then):
        return list(map(known, answer, then))
    return answer


def assert_books(machine: Machine, when: str) -> None:
    books, then = eventually(machine.books, "the node answers", despite=NOT_READY), machine.seen()[when]
    assert known(books, then) == then


def assert_refusals(machine: Machine) -> None:
    calls = [("revoked", "chat"), ("expired", "chat"), ("acme", "dear"), ("first", "chat")]
    answers = [machine.call(*it) for it in calls]
    told = [(it.status, it.headers.get("x-weir-reason")) for it in answers]
    # The last key is valid, but its tenant has never paid.
    assert told == [(401, "key_unknown"), (401, "key_expired"), (403, "forbidden"), (402, "queue_full")]


def assert_whole(machine: Machine) -> None:
    """Changes nothing."""
    assert_books(machine, "at_end")
    assert_refusals(machine)
    assert [machine.pay(it) for it in PAYMENTS] == ["already", "already"]
    with pytest.raises(LookupError, match="ID_CONFLICT"):
        machine.pay("after-the-backup", "$6")
    assert_books(machine, "at_end")
    seen = machine.seen()
    # After ten years the node is right to remove it.
    if (datetime.now(UTC).date() - date.fromisoformat(seen["day"])).days < SPEND_DAYS - 1:
        assert known(machine.spend(seen["day"]), seen["spend"]) == seen["spend"]


def assert_serves(machine: Machine) -> None:
    before = machine.books()
    assert machine.call("acme").status == 200
    assert machine.mock.received[-1].headers["authorization"] == f"Bearer {PROVIDER_KEY}"
    machine.expect_calls(sum(int(it["calls"]) for it in before["ledger"]) + 1)
    quota = fetch(machine.port, get("/weir/quota").plus(bearer(secret("acme")))).json()
    [credit] = [it for it in quota["limits"] if it["name"] == "credit"]
    assert credit.keys() >= {"target", "dimension", "cap", "used", "remaining", "resets_in_s", "summary"}
    assert quota["tenant"] == "acme"
    assert credit["remaining"] == machine.books()["balance"] < before["balance"]


def raise_level(machine: Machine) -> None:
    """Returns when every shard has the program's newest rules."""

    def is_raised() -> bool:
        [node] = machine.ctl(WEIR, "status")["nodes"]
        return {it["rules"] for it in node["groups"]} == {node["newest_rules"]}

    machine.ctl(WEIR, "upgrade", "--yes")
    eventually(is_raised, "the newest rules")


def test_a_folder_opens_whole_at_its_own_level_and_at_the_newest(machine: Machine) -> None:
    # Until the level is raised, the old program can take the folder back.
    for program in [WEIR, OLD] if OLD else []:
        with machine.running(program):
            assert_whole(machine)
    with machine.running(WEIR):
        assert_whole(machine)
        raise_level(machine)
        assert_whole(machine)
        assert_serves(machine)


def test_a_payment_counts_once_after_a_restore(machine: Machine) -> None:
    # A start tells the node's file where the folder is now. Flags change only files that count as not edited.
    machine.port = node_port()
    with machine.running(WEIR, "--listen", f"127.0.0.1:{machine.port}"):
        pass
    (machine.data / "node").rename(machine.root / "lost")
    run(WEIR, "restore", machine.root / "weir.backup", "--config", machine.data / "node.toml", "--trust-above", "0s")
    with machine.running(WEIR):
        assert_books(machine, "at_backup")
        assert_refusals(machine)
        assert [machine.pay(it) for it in PAYMENTS] == ["already", "applied"]
        raise_level(machine)
        assert [machine.pay(it) for it in PAYMENTS] == ["already", "already"]
        assert machine.books()["balance"] == machine.seen()["at_backup"]["balance"] + 5_000_000
        assert_serves(machine)
