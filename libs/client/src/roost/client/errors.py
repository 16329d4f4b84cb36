"""The client's exceptions and their exit codes.

    RoostError              1  the operation failed
    ├── NotFound            1  nothing has that name
    ├── ForbiddenError      1  the user's role does not allow it
    ├── UsageError          2  an argument, or a file it names, is invalid
    ├── NoBroker            3  no broker could be reached or started
    └── WaitTimeoutError    4  no response arrived before the timeout

Every message states what failed, which object it concerns, and what to do next.
"""

from roost.chassis.user_errors import RoostError, UsageError, WaitTimeoutError

__all__ = ["ForbiddenError", "NoBroker", "NotFound", "RoostError", "UsageError", "WaitTimeoutError"]

# Tracebacks and the reference show the public names.
RoostError.__module__ = UsageError.__module__ = WaitTimeoutError.__module__ = __name__


class NotFound(RoostError):  # noqa: N818 - names what happened
    """The requested task, round, experiment, model or model version does not exist."""


class ForbiddenError(RoostError):
    """The user's role does not allow the request."""


class NoBroker(RoostError):  # noqa: N818 - names a state
    """The broker cannot be reached, or none could be started."""

    exit_code = 3
