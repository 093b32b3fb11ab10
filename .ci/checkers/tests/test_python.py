"""Changes of a Python package that break programs, and those that do not."""

import pytest
from changes import Sample, python

SAMPLE = Sample(
    python("list_python.py"),
    {
        "client/python/weir_client/__init__.py": """
from ._client import Client, Mode
from ._native import Ticket
__all__ = ["Client", "Mode", "Ticket"]
""",
        "client/python/weir_client/errors.py": "class Invalid(ValueError): ...\n",
        "client/python/weir_client/_native.pyi": "class Ticket:\n    def encode(self) -> str: ...\n",
        "client/python/weir_client/_client.py": """
from typing import Literal, TypedDict, Unpack
Mode = Literal["open", "closed"]
class Needed(TypedDict):
    cost: int
class Fields(Needed, total=False):
    tenant: str
class Block:
    def __enter__(self) -> None: ...
class Base:
    def __init__(self) -> None:
        self.seeds = 1
    def stats(self) -> None: ...
class Client(Base):
    def admit(self, target: str, wait: int = 0, **fields: Unpack[Fields]) -> Block: ...
    async def close(self) -> None: ...
""",
    },
)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ('"Mode", ', "", "weir_client.Mode"),
        ("from ._native import Ticket", "", "weir_client.Ticket"),
        ("class Invalid", "class _Invalid", "errors.Invalid"),
        ("(ValueError)", "(Exception)", "derives from ValueError"),
        ("def encode", "def dump", "Ticket.encode"),
        ("def stats", "def _stats", "Client.stats"),
        ("self.seeds", "self._seeds", "Client.seeds"),
        ("wait: int = 0, ", "", "accepts wait="),
        ("wait: int = 0", "wait: int", "requires wait="),
        ("wait: int = 0", "*, wait: int = 0", "at position 1"),
        ("tenant: str", "user: str", "admit(**).tenant"),
        ("cost: int", "cost: int\n    id: str", "requires id"),
        ("__enter__", "_enter", "admit().__enter__"),
        ("async def close", "def close", "async"),
        (', "closed"', "", "'closed'"),
    ],
)
def test_a_break_is_named(old: str, new: str, named: str) -> None:
    assert named in SAMPLE.breaks({old: new})


def test_additions_and_private_changes_pass() -> None:
    changes = {
        '"closed"': '"closed", "local"',
        "tenant: str": "tenant: str\n    id: str",
        "target: str, wait: int = 0": "target: str = '', wait: int = 0, region: str = ''",
        "    async def close": "    def quota(self, tenant: str) -> None: ...\n    async def close",
        "self.seeds = 1": "self.seeds = 2",
        "Fields": "Keywords",
        "Block": "Scope",
        "Base": "Common",
    }
    assert SAMPLE.breaks(changes) == ""
