"""What an activity asks Weir for, and how it fails if that is refused."""

from collections.abc import Collection, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import SupportsIndex
from uuid import UUID

from temporalio import workflow
from temporalio.exceptions import ApplicationError

from .._names import expect, integer_of, name_of, names_of
from .._place import details_of, is_turned_away
from ..errors import Rejected, WeirError, WrongType

ROUTING_FIELDS = ("upstreams", "avoid", "affinity")
"""The fields in which the asks of one call may differ."""


@dataclass(frozen=True, slots=True)
class Gate:
    """Target and cost of the one call that an activity makes. The fields are those of `weir_client.Call`.

    Raises:
        WrongType: A field has the wrong type. Its value is checked when the call is asked for.
        ApplicationError: The same in workflow code, which any other exception would block.
    """

    target: str
    _: KW_ONLY
    cost: Mapping[str, SupportsIndex]
    cost_max: Mapping[str, SupportsIndex] | None = None
    tenant: str | SupportsIndex | UUID | None = None
    """An integer or a UUID stands for its text. By default the task's fairness key, or else `default`."""
    priority: str | None = None
    """By default the task's priority key n chooses the target's n-th highest priority, or its lowest."""
    labels: Mapping[str, str] | None = None
    upstreams: Collection[str] | None = None
    """The activity learns Weir's choice among them from `granted_upstream`."""
    avoid: Collection[str] | None = None
    affinity: str | SupportsIndex | UUID | None = None
    """With `gated`, the workflow's history stores it, so give the id of a conversation and not its text."""

    def __post_init__(self) -> None:
        try:
            self._check_and_copy()
        except WrongType as error:
            if workflow.in_workflow():
                raise failure_of(error) from None
            raise

    def _check_and_copy(self) -> None:
        expect("target", self.target, str)
        if self.tenant is not None:
            object.__setattr__(self, "tenant", name_of(self.tenant, "tenant"))
        if self.priority is not None:
            expect("priority", self.priority, str)
            object.__setattr__(self, "priority", self.priority or None)
        for field, convert in (("upstreams", names_of), ("avoid", names_of), ("affinity", name_of)):
            if (given := getattr(self, field)) is not None:
                object.__setattr__(self, field, convert(given, field))
        for field, read in (("cost", _units), ("cost_max", _units), ("labels", _label)):
            mapping = getattr(self, field)
            if mapping is None and field != "cost":
                continue
            expect(field, mapping, Mapping)
            for key in mapping:
                expect(field, key, str, what=f"a key of {field}")
            # A plain copy can be written as JSON, and does not change while the call waits.
            object.__setattr__(self, field, {key: read(field, key, value) for key, value in mapping.items()})


def failure_of(error: WeirError) -> ApplicationError:
    """Ends an activity or a workflow. Temporal would retry any other exception for ever."""
    detail: dict[str, object] = {"reason": error.reason, "field": error.field}
    if isinstance(error, Rejected) and (error.cause is not None or is_turned_away(error)):
        detail |= details_of(error)
    return ApplicationError(str(error), detail, type=f"Weir{type(error).__name__}", non_retryable=True)


def _units(field: str, dimension: str, value: object) -> int:
    if (units := integer_of(value)) is None:
        raise WrongType(f"{field}[{dimension!r}] must be int, not {type(value).__name__}", field=field)
    return units


def _label(field: str, name: str, value: object) -> object:
    expect(field, value, str, what=f"{field}[{name!r}]")
    return value
