"""Clusters for tests. The program is WEIR_BIN, by default the workspace's debug build."""

import gc
from collections.abc import Iterator

import pytest
from pasted import DevCluster, dev_cluster
from scripted_provider import Provider, provider_server
from servers import Cluster, cluster

from weir_client import Call


@pytest.fixture(scope="module", autouse=True)
def short_collections() -> None:
    """Keeps the garbage collector away from what is already loaded.

    A pass over all imported SDKs stops every thread for a second, and for several on a busy machine. Temporal takes
    that for a deadlock, and runs a local activity again.
    """
    gc.freeze()


@pytest.fixture(scope="session")
def weir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One node for all tests, each of which makes its own target."""
    with cluster(tmp_path_factory.mktemp("weir")) as running:
        yield running


@pytest.fixture(scope="session")
def dev(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevCluster]:
    """`weir dev`, for the programs that call its mock provider."""
    with dev_cluster(tmp_path_factory.mktemp("dev")) as running:
        yield running


@pytest.fixture
def provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[Provider]:
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with provider_server() as running:
        yield running


@pytest.fixture
def own_weir(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that the test may kill and start."""
    with cluster(tmp_path_factory.mktemp("weir"), nodes=3) as running:
        yield running


@pytest.fixture
def call(weir: Cluster) -> Call:
    """A call to a target of its own, which has room for one such call a minute."""
    target = weir.target({"requests": 10, "tokens": 1000})
    return Call(target, priority="batch", cost={"requests": 1, "tokens": 800})
