"""A container engine, images made of this machine's programs, and a Kubernetes control plane."""

import os
import re
import shutil
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from control_plane import control_plane
from support import DEPLOY, WEIR, CommandError, run, server, until

RELEASES = re.findall(r"^[0-9a-f]+", (DEPLOY.parent / ".ci/releases").read_text(), re.MULTILINE)


def pytest_collection_modifyitems(items):
    for item in items:
        if {"engine", "api"} & set(item.fixturenames):
            item.add_marker(pytest.mark.containers)


def engine_answers():
    with suppress(CommandError):
        return run("docker", "ps")


@pytest.fixture(scope="session")
def engine():
    if engine_answers():
        yield
        return
    # Not below pytest's directory: paths of sockets must be short.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as root, pytest.MonkeyPatch.context() as patch:
        patch.setenv("DOCKER_HOST", host := f"unix://{root}/socket")
        paths = [f"--host={host}", f"--data-root={root}/data", f"--exec-root={root}/exec", f"--pidfile={root}/pid"]
        # The tests' networks are internal, so the machine's firewall and forwarding stay as they are.
        network = ["--bridge=none", "--iptables=false", "--ip6tables=false", "--ip-forward=false", "--ip-masq=false"]
        with server(Path(root), "dockerd", *paths, *network) as daemon:
            until(lambda: daemon.poll() is not None or engine_answers())
            if daemon.poll() is not None:
                give_up = pytest.fail if os.environ.get("WEIR_NEEDS_ENGINE") else pytest.skip
                give_up("no container engine starts: " + Path(root, "dockerd.log").read_text()[-300:])
            yield


@pytest.fixture(scope="session")
def api(tmp_path_factory):
    """One control plane for all tests, each of which names its release differently."""
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as api:
        yield api


# The first release has no chart.
@pytest.fixture(scope="session", params=RELEASES[1:])
def released_chart(request, tmp_path_factory):
    """The chart of each release, from the git history."""
    directory = tmp_path_factory.mktemp("released")
    run("git", "archive", "--output", directory / "chart.tar", request.param, "deploy/chart", cwd=DEPLOY.parent)
    run("tar", "-xf", "chart.tar", cwd=directory)
    return directory / "deploy/chart"


@contextmanager
def built(name, programs, dockerfile, *flags, files=()):
    """An image whose build context holds programs, given by their paths in it, their libraries, and these files."""
    tag = f"weir-test-{name}:p{os.getpid()}"
    with tempfile.TemporaryDirectory() as context:
        libraries = {path: path for source in programs.values() for path in re.findall(r"/\S+", run("ldd", source))}
        for path, source in (programs | libraries | {path: path for path in files}).items():
            Path(context + path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, context + path)
        run("docker", "build", "--network=none", "--tag", tag, *flags, "--file=-", context, input=dockerfile)
    try:
        yield tag
    finally:
        run("docker", "rmi", "--force", tag)


@pytest.fixture(scope="session")
def weir_image(engine):
    """Built by deploy/Dockerfile, on a base whose `cargo` does nothing because the program is already there."""
    programs = {f"/bin/{name}": shutil.which(name) for name in ("sh", "install", "sleep")}
    programs |= {"/bin/cargo": shutil.which("true"), "/src/target/dist/weir": WEIR}
    with built("base", programs, "FROM scratch\nCOPY . /", files=["/etc/ssl/certs/ca-certificates.crt"]) as base:
        flags = [f"--build-arg={stage}_IMAGE={base}" for stage in ("BUILD", "RUN")]
        with built("node", {}, (DEPLOY / "Dockerfile").read_text(), *flags) as image:
            yield image


@pytest.fixture(scope="session")
def prometheus_image(engine):
    programs = {"/bin/prometheus": shutil.which("prometheus")}
    with built("prometheus", programs, 'FROM scratch\nCOPY . /\nENTRYPOINT ["/bin/prometheus"]') as image:
        yield image
