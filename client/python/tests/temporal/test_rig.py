"""The server of these tests does not take the path on which a short stall loses an attempt. See `SETTINGS`."""

from http.client import HTTPConnection
from pathlib import Path

from servers import Cluster, free_port
from temporalio.client import Client

from .rig import Rig, Temporal, until


async def test_no_attempt_is_handed_straight_to_a_waiting_worker(weir: Cluster, tmp_path: Path) -> None:
    port = free_port()

    def metrics() -> set[str]:
        """The names of those about activities."""
        connection = HTTPConnection("127.0.0.1", port)
        connection.request("GET", "/metrics", headers={"Connection": "close"})
        lines = connection.getresponse().read().decode().splitlines()
        return {line.partition("{")[0] for line in lines if 'task_type="Activity"' in line}

    with Temporal(tmp_path, f"--metrics-port={port}") as server:
        server.start()
        rig = Rig(await Client.connect(server.address), weir)
        async with rig.worker():
            # The worker is waiting for all but perhaps the first.
            await rig.run(*[rig.job()] * 5)
        await until(lambda: "poll_success" in metrics())
        assert "poll_success_sync" not in metrics()
