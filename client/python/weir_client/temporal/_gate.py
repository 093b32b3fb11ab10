"""What an activity asks Weir for."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass

from temporalio import workflow

from ..errors import WrongType
from ._failure import failure_of


@dataclass(frozen=True, slots=True)
class Gate:
    """Target and cost of the one call that an activity makes. The fields are those of `weir_client.Call`.

    Raises:
        WrongType: A field has the wrong type. Its value is checked when the call is asked for.
        ApplicationError: The same in workflow code, which any other exception would block.
    """

    target: str
    _: KW_ONLY
    cost: Mapping[str, int]
    cost_max: Mapping[str, int] | None = None
    tenant: str | None = None
    """By default the task's fairness key, or else `default`."""
    priority: str | None = None
    """By default the task's priority key n chooses the target's n-th highest priority, or its lowest."""
    labels: Mapping[str, str] | None = None

    def __post_init__(self) -> None:
        try:
            self._check_and_copy()
        except WrongType as error:
            if workflow.in_workflow():
                raise failure_of(error) from None
            raise

    def _check_and_copy(self) -> None:
        expect("target", self.target, str)
        for field in ("tenant", "priority"):
            if (name := getattr(self, field)) is not None:
                expect(field, name, str)
        for field, kind in (("cost", int), ("cost_max", int), ("labels", str)):
            mapping = getattr(self, field)
            if mapping is None and field != "cost":
                continue
            expect(field, mapping, Mapping)
            for key, value in mapping.items():
                expect(field, key, str, f"a key of {field}")
                expect(field, value, kind, f"{field}[{key!r}]")
            # A plain copy can be written as JSON, and does not change while the call waits.
            object.__setattr__(self, field, dict(mapping))


def expect(field: str, value: object, kind: type, what: str | None = None) -> None:
    if not isinstance(value, kind) or isinstance(value, bool):
        raise WrongType(f"{what or field} must be {kind.__name__}, not {type(value).__name__}", field=field)
