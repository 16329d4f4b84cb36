"""The client's errors for the failures of the plan steps that it shares with the coordinator."""

from collections.abc import Iterator
from contextlib import contextmanager

from roost.client.errors import RoostError, UsageError, WaitTimeoutError
from roost.protocol.round.planning.row_count import UnreachableEpsilonError
from roost.protocol.round.preparation import PreparationError, PreparationTimeoutError


@contextmanager
def raise_client_errors() -> Iterator[None]:
    """Raise a step's failure as the `RoostError` that has the right exit code."""
    try:
        yield
    except UnreachableEpsilonError as error:
        raise UsageError(str(error)) from None
    except PreparationTimeoutError as error:
        raise WaitTimeoutError(str(error)) from None
    except PreparationError as error:
        raise RoostError(str(error)) from None
