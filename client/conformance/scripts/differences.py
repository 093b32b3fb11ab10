"""Compares the facts of several implementations, and describes a difference."""

import json
from collections.abc import Callable
from typing import NamedTuple

from .script import DRAWS_APART_MAX, UNKNOWN, Facts, Script

VALUE_CHARACTERS_SHOWN = 200
PHASES = {"before": "", "outage": ", in the outage", "after": ", after the outage"}


class Difference(NamedTuple):
    path: str
    values: dict[str, object]
    """By implementation. None is a missing fact."""

    def sides(self) -> dict[str, list[str]]:
        """The implementations by their values."""
        sides: dict[str, list[str]] = {}
        for name, value in self.values.items():
            sides.setdefault(json.dumps(value, sort_keys=True), []).append(name)
        return sides

    def outliers(self) -> set[str]:
        """The implementations that do not have the most common value."""
        most = max(self.sides().values(), key=len)
        return self.values.keys() - most

    def is_like(self, other: "Difference") -> bool:
        """True if an implementation stands out in both by the same fact, in whichever call."""
        is_same_fact = self.path.partition("/")[2] == other.path.partition("/")[2]
        return is_same_fact and not self.outliers().isdisjoint(other.outliers())

    def __str__(self) -> str:
        sides = (f"  {', '.join(names)}: {it[:VALUE_CHARACTERS_SHOWN]}" for it, names in self.sides().items())
        return "\n".join([self.path, *sides])


def _is_chance(difference: Difference) -> bool:
    counts = [it if isinstance(it, int) else 0 for it in difference.values.values()]
    return "/drawn/" in difference.path and max(counts) - min(counts) <= DRAWS_APART_MAX


def differences(facts: dict[str, Facts], is_exempt: Callable[[str, str], bool]) -> list[Difference]:
    """In the order of the calls, and with the books last, so that a cause comes before its effects.

    `is_exempt` takes the name of an implementation and the path of a fact.
    """
    paths = dict.fromkeys(path for it in facts.values() for path in it)
    found = []
    for path in sorted(paths, key=lambda it: (it.startswith("books"), it.partition("/")[0])):
        values = {name: it.get(path) for name, it in facts.items() if not is_exempt(name, path)}
        values = {name: it for name, it in values.items() if it != UNKNOWN}
        if len((difference := Difference(path, values)).sides()) > 1 and not _is_chance(difference):
            found.append(difference)
    return found


def described(script: Script, difference: Difference) -> str:
    lines = [str(difference)]
    lines += [f"policy: {script.policy.replace('@@', script.suffix).strip()}"]
    lines += [f"no connection to: {it or 'the provider'}" for it in script.dead]
    lines += ["the target is restored from a backup"] * script.is_restored
    for number, call in enumerate(script.calls, 1):
        command = {name: it[:VALUE_CHARACTERS_SHOWN] if name == "body" else it for name, it in call.command.items()}
        lines += [f"call {number}{PHASES[call.phase]}: {script.way} {json.dumps(command)}"]
        lines += [f"  {call.copies} are made at once"] * (call.copies > 1)
        lines += [f"  it runs until: {call.runs_until}"] * bool(call.runs_until)
        lines += [f"  its caller leaves while it is {call.leaves}"] * bool(call.leaves)
        lines += [f"  an ask meets {it}" for it in call.ask_faults]
        lines += [f"  each ask is denied as {call.denial}"] * bool(call.denial)
        lines += [f"  a release meets {it}" for it in call.release_faults]
        lines += [f"  the provider replies {it or 'nothing'}" for it in call.replies if script.way != "admit"]
    return "\n".join(lines)
