"""One Temporal server for all tests that do not kill it."""

from collections.abc import Iterator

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
async def rig(temporal: str, weir: Cluster) -> Rig:
    return Rig(await Client.connect(temporal), weir)
