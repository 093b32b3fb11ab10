"""One Temporal server for all tests that do not kill it."""

import asyncio
from collections.abc import AsyncIterator, Iterator

import pytest
from servers import Cluster
from temporalio.client import Client

from .rig import Rig, Temporal


@pytest.fixture(scope="package")
def temporal(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Temporal(tmp_path_factory.mktemp("temporal")) as server:
        server.start()
        yield server.address


@pytest.fixture
async def rig(temporal: str, weir: Cluster, request: pytest.FixtureRequest) -> AsyncIterator[Rig]:
    rig = Rig(await Client.connect(temporal), weir)
    yield rig
    # A timeout leaves the test's task behind, and its own report shows only an idle event loop.
    if any(getattr(task.get_coro(), "__name__", "") == request.function.__name__ for task in asyncio.all_tasks()):
        await rig.print_waits()
