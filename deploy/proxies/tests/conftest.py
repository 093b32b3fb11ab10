from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

import pytest

from rig import Cluster, Provider, Proxy, StandIns, proxy


class Start(Protocol):
    def __call__(
        self, name: str, target: str, edits: Mapping[str, str] = ..., on: Cluster | StandIns = ...
    ) -> Proxy: ...


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def own_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """For a test that changes or breaks it."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def provider() -> Iterator[Provider]:
    with Provider() as provider:
        yield provider


@pytest.fixture
def start(tmp_path: Path, cluster: Cluster, provider: Provider) -> Iterator[Start]:
    """Starts an example in front of the provider."""
    with ExitStack() as stack:

        def start(name: str, target: str, edits: Mapping[str, str] = {}, on: Cluster | StandIns = cluster) -> Proxy:
            return stack.enter_context(proxy(name, tmp_path, on, provider.server_port, target, edits))

        yield start
