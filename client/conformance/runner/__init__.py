"""Plays scenarios against a client's driver.

`scenario` reads a file into steps. `play` carries them out in a world of its own: a `cluster` of real nodes, perhaps
behind a `proxy` that loses their answers, a `provider` that counts calls, and one `driver` process for each client.
A proxy can also pick out the `operations` that it carries, and hand them to the faults of `decisions`.
`judge` compares what the cluster, the proxies and the provider saw with what the scenario expects.
"""

from typing import Any

Json = dict[str, Any]


class Failure(Exception):
    """A scenario cannot go on. The message says what was expected and what happened."""
