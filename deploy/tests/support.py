"""Commands, servers and waiting."""

import os
import subprocess
import urllib.request
from pathlib import Path

from servers import eventually, launched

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


def server(directory, *command, env=os.environ):
    """Runs a command in a directory, where it starts a new log. At the end it has 20 s to stop by itself."""
    log = directory / f"{Path(command[0]).name}.log"
    log.unlink(missing_ok=True)
    return launched(command, log, env, grace_s=20)


def until(attempt):
    """Repeats an attempt until it returns something true, and returns that."""
    return eventually(attempt, "a true result", PATIENCE_S, despite=(CommandError, OSError), every=0.2)


def fetch(request, tls=None, timeout=30):
    """The body of a local server's answer. A status other than 2xx is an `OSError`."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(request, timeout=timeout) as answer:
        return answer.read().decode()


def address_of(container):
    """Empty unless it runs."""
    address = "{{range .NetworkSettings.Networks}}{{or .GlobalIPv6Address .IPAddress}}{{end}}"
    return run("docker", "inspect", "-f", address, container).strip()
