"""Chooses between httpx and httpx2, whose classes are alike but do not mix."""

import importlib
import importlib.metadata
import importlib.util
import re
import sys
from collections.abc import Iterable, Mapping
from functools import cache
from types import ModuleType
from typing import Any, Literal

from ..errors import Invalid

Library = Literal["httpx", "httpx2"] | ModuleType
"""One of the two, by name or as a module."""

_NAMES = ("httpx2", "httpx")
_SDKS = ("openai", "anthropic", "groq")


def library_of(choice: Library | None, options: Iterable[object]) -> Any:
    """The module that was chosen, or else that of an object among the options, or else the one that the SDKs need.

    Raises:
        Invalid: `choice` is neither of the two, or the SDKs need different ones.
        ModuleNotFoundError: It is not installed.
    """
    name = choice.__name__ if isinstance(choice, ModuleType) else choice
    if name is not None and name not in _NAMES:
        raise Invalid(f'library must be "httpx" or "httpx2", not {name!r}', field="library")
    given = _of_objects(list(options))
    if name and given and sys.modules.get(name) is not sys.modules[given]:
        raise Invalid(f"library is {name}, but an option is an object of {given}", field="library")
    name = name or given or _of_sdks() or next((it for it in _NAMES if _is_installed(it)), _NAMES[0])
    if not _is_installed(name):
        raise ModuleNotFoundError(f"weir_client.http needs {name}: pip install {name}", name=name)
    return importlib.import_module(name)


@cache
def mixed(own: type, *bases: type) -> Any:
    """A class of this package that also derives from those of a library."""
    return type(f"Gated{bases[0].__name__}", (own, *bases), {"__module__": __package__})


def _is_installed(name: str) -> bool:
    return sys.modules.get(name) is not None or importlib.util.find_spec(name) is not None


def _of_objects(options: list[object]) -> str | None:
    # `mounts` holds its transports in a mapping.
    options = [it for option in options for it in (option.values() if isinstance(option, Mapping) else [option])]
    for name in _NAMES:
        if (it := sys.modules.get(name)) is not None:
            kinds = (it.BaseTransport, it.AsyncBaseTransport, it.Timeout, it.Limits, it.Proxy, it.URL, it.Auth)
            if any(isinstance(option, kinds) for option in options):
                return name
    return None


def _of_sdks() -> str | None:
    """Asks the SDKs that the program has imported, or else those that are installed."""
    sdks = [it for it in _SDKS if it in sys.modules] or _SDKS
    needs = {sdk: name for sdk in sdks if (name := _required_by(sdk))}
    if len(set(needs.values())) > 1 and needs.get("openai") == "httpx2":
        # It accepts clients of httpx too.
        del needs["openai"]
    if len(set(needs.values())) > 1:
        which = " and ".join(f"{sdk} needs {name}" for sdk, name in needs.items())
        raise Invalid(f'{which}: say which this client is for, with library="httpx" or "httpx2"', field="library")
    return next(iter(needs.values()), None)


@cache
def _required_by(sdk: str) -> str | None:
    try:
        requirements = importlib.metadata.requires(sdk) or []
    except importlib.metadata.PackageNotFoundError:
        return None
    names = {re.split(r"[^\w.-]", it)[0] for it in requirements if "extra" not in it.partition(";")[2]}
    return next((name for name in _NAMES if name in names), None)
