"""A RabbitMQ broker for tests, on free ports of loopback."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import eventually, free_port, listens, running


@contextmanager
def rabbitmq(directory: Path) -> Iterator[str]:
    """The URL of a broker that shares nothing with one that the machine may run."""
    home, port, mapper = directory / "rabbitmq", free_port(), free_port()
    home.mkdir()
    (home / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\ndistribution.listener.interface = 127.0.0.1\n"
    )
    env = {
        "HOME": str(home),
        "ERL_EPMD_PORT": str(mapper),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "RABBITMQ_CONF_ENV_FILE": str(home / "none.conf"),
        "RABBITMQ_CONFIG_FILE": str(home / "rabbitmq.conf"),
        "RABBITMQ_ADVANCED_CONFIG_FILE": str(home / "none.config"),
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(home / "plugins"),
        "RABBITMQ_LOG_BASE": str(home),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_MNESIA_BASE": str(home),
        "RABBITMQ_NODENAME": f"test-{secrets.token_hex(4)}@localhost",
        # Erlang's schedulers would spin while they wait, and starve the other processes.
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+sbwt none +sbwtdcpu none +sbwtdio none",
    }
    # Erlang would start its port mapper as a daemon, which outlives the test.
    with running(["epmd"], home / "epmd.log", **env):
        eventually(lambda: listens(mapper), "Erlang's port mapper listens")
        with running(["rabbitmq-server"], home / "rabbitmq.log", **env):
            eventually(lambda: listens(port), "RabbitMQ listens", within=120)
            yield f"amqp://guest:guest@127.0.0.1:{port}"
