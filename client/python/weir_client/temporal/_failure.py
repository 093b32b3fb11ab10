"""Weir's errors as Temporal's failures."""

from temporalio.exceptions import ApplicationError

from .._place import details_of, is_turned_away
from ..errors import Rejected, WeirError


def failure_of(error: WeirError) -> ApplicationError:
    """Ends an activity or a workflow. Temporal would retry any other exception for ever."""
    detail: dict[str, object] = {"reason": error.reason, "field": error.field}
    if isinstance(error, Rejected) and (error.cause is not None or is_turned_away(error)):
        detail |= details_of(error)
    return ApplicationError(str(error), detail, type=f"Weir{type(error).__name__}", non_retryable=True)


def final_failure_of(error: Exception) -> ApplicationError:
    """An activity's own error as Temporal would convert it, but without a retry."""
    if isinstance(error, ApplicationError):
        return ApplicationError(error.message, *error.details, type=error.type, non_retryable=True)
    return ApplicationError(str(error), type=type(error).__name__, non_retryable=True)
