"""Weir's errors as Temporal's failures."""

from temporalio.exceptions import ApplicationError

from ..errors import WeirError


def failure_of(error: WeirError) -> ApplicationError:
    """Ends an activity or a workflow. Temporal would retry any other exception for ever."""
    detail = {"reason": error.reason, "field": error.field}
    return ApplicationError(str(error), detail, type=f"Weir{type(error).__name__}", non_retryable=True)
