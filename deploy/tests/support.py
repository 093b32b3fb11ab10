"""Commands, servers and waiting."""

import os
import socket
import subprocess
import time
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

DEPLOY = Path(__file__).resolve().parent.parent
CHART = DEPLOY / "chart"
WEIR = os.environ.get("WEIR_BIN", "weir")
PATIENCE_S = 120


class CommandError(Exception):
    """A command failed. Holds what it printed."""


def run(*command, **options):
    """The output of a command that must succeed."""
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    if done.returncode:
        raise CommandError(f"{command[0]} exited with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def server(directory, *command, **options):
    """Runs a command in a directory, where it also logs."""
    with open(directory / f"{Path(command[0]).name}.log", "w") as log:
        process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=log, **options)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def until(attempt):
    """Repeats an attempt until it returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            if result := attempt():
                return result
        except (CommandError, OSError) as error:
            result = error
        assert time.monotonic() < deadline, f"after {PATIENCE_S} s still: {result}"
        time.sleep(0.2)


def free_ports(count):
    with ExitStack() as held:
        return [held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def fetch(request, tls=None, timeout=30):
    """The body of a local server's answer. A status other than 2xx is an `OSError`."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(request, timeout=timeout) as answer:
        return answer.read().decode()


def address_of(container):
    """Empty unless it runs."""
    address = "{{range .NetworkSettings.Networks}}{{or .GlobalIPv6Address .IPAddress}}{{end}}"
    return run("docker", "inspect", "-f", address, container).strip()
