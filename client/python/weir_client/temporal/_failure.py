"""Weir's errors as Temporal's failures."""

from temporalio.exceptions import ApplicationError

from ..errors import Rejected, WeirError


def failure_of(error: WeirError) -> ApplicationError:
    """Ends an activity or a workflow. Temporal would retry any other exception for ever."""
    detail: dict[str, object] = {"reason": error.reason, "field": error.field}
    if isinstance(error, Rejected) and error.cause is not None:
        detail |= {"cause": error.cause, "limit": error.limit, "retry_in": error.retry_in}
    return ApplicationError(str(error), detail, type=f"Weir{type(error).__name__}", non_retryable=True)
