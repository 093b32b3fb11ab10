"""Draws courses: what happens to the nodes of one client, from its start until it is closed.

An incident strikes a whole process, so a course cannot be one of the scripts that a round plays side by side. Either a
majority of the nodes is back before an outage is due, or no node is, so that no clock and no chance decides.
"""

from dataclasses import dataclass, replace
from random import Random
from typing import Literal, get_args

Reach = Literal["sound", "hangs", "refuses", "bad_gateway", "restarts"]
"""What a client meets at a node's address. One that `restarts` refuses until just before an outage is due."""
Undecided = Literal["withheld", "no_quorum"]
"""What operations meet as in an election, while probes still find a quorum."""

NODES = (5, 3, 3, 3, 1, 5, 5, 3)
# A client that judges each target apart probes the nodes in another order for each. It sends 16 probes at a time.
TARGETS = 16


@dataclass(frozen=True, kw_only=True)
class Incident:
    """When it begins, a call of each target ends, and another one asks."""

    number: int = 0
    nodes: tuple[Reach, ...]
    """The first is the leader."""
    decisions: Literal["sound", "late"] | Undecided = "sound"
    """With `late`, only asks pass, and no answer arrives. In the end the first does, and so do those of new asks."""
    targets: int = TARGETS
    stalls: bool = False
    """Once it has asked, the client's process stands still for longer than `ungated_after`."""
    closes: Literal["at_once", "in_the_end"] | None = None

    @property
    def path(self) -> str:
        """Begins the paths of its facts."""
        return f"incident {self.number}"

    @property
    def is_total(self) -> bool:
        return self.decisions == "late" or {"sound", "restarts"}.isdisjoint(self.nodes)

    def __str__(self) -> str:
        lines = [f"nodes, from the leader on: {', '.join(self.nodes)}", f"decisions: {self.decisions}"]
        lines += ["the client stalls"] * self.stalls
        return "\n".join([*lines, f"targets: {self.targets}", *[f"closed: {self.closes}"] * bool(self.closes)])


@dataclass(frozen=True, kw_only=True)
class Course:
    seed: int
    mode: Literal["open", "closed"]
    ungated_after_s: int
    incidents: list[Incident]


def draw_course(seed: int) -> Course:
    """Any four seeds in a row have five nodes and three, both modes, both times, and each way to close."""
    chance, size = Random(seed), NODES[seed % len(NODES)]
    spare, is_patient = size // 2, seed % 4 >= 2
    undecided: list[Undecided] = chance.sample(get_args(Undecided), 2)
    incidents = [
        Incident(nodes=_among(chance, _failed(chance, spare), size, "sound")),
        Incident(nodes=_among(chance, _all(spare, "hangs"), size, "sound"), decisions=undecided[0]),
        # A busy client may take a refusal for a node that hangs, so at most one stays down.
        Incident(nodes=_among(chance, _all(min(spare, 1), "refuses"), size, "restarts"), decisions=undecided[1]),
        Incident(nodes=_failed(chance, size)),
    ]
    chance.shuffle(incidents)
    if not is_patient:
        # A client listens for only a few late answers, and for only a few seconds. It then lengthens its timeouts.
        incidents.append(Incident(nodes=_all(size, "sound"), decisions="late", targets=1))
        incidents.append(Incident(nodes=_all(size, "sound"), decisions=chance.choice(undecided), stalls=True))
    closing = [
        Incident(nodes=_all(size, "sound"), decisions="no_quorum", closes="at_once"),
        Incident(nodes=_all(size, "hangs"), closes="in_the_end"),
        Incident(nodes=_failed(chance, size), closes="at_once"),
        Incident(nodes=_among(chance, _failed(chance, spare), size, "sound"), decisions="withheld", closes="at_once"),
    ]
    return Course(
        seed=seed,
        mode="closed" if seed % 4 == 1 else "open",
        # The longer time has room for a probe of each of three nodes before any is back.
        ungated_after_s=9 if is_patient else 3,
        incidents=[replace(it, number=number) for number, it in enumerate([*incidents, closing[seed % 4]], 1)],
    )


def _all(count: int, reach: Reach) -> tuple[Reach, ...]:
    return (reach,) * count


def _failed(chance: Random, count: int) -> tuple[Reach, ...]:
    ways: list[list[Reach]] = [["hangs"], ["refuses"], ["bad_gateway"], ["hangs", "refuses", "bad_gateway"]]
    return tuple(chance.choices(chance.choice(ways), k=count))


def _among(chance: Random, failed: tuple[Reach, ...], size: int, others: Reach) -> tuple[Reach, ...]:
    """The failed nodes are neighbours, so that a client may meet one after the other."""
    nodes, first = failed + _all(size - len(failed), others), chance.randrange(size)
    return nodes[first:] + nodes[:first]
