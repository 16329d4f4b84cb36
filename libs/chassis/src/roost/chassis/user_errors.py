"""The errors that the SDK shares with the libraries below it; see `roost.client.errors`."""

from typing import ClassVar


class RoostError(Exception):
    """The base class of client errors, raised directly when an operation fails.

    Attributes:
        exit_code: The exit code for a program that terminates with this error.
        details: Additional machine-readable information.
    """

    exit_code: ClassVar[int] = 1

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message)
        self.details = details


class UsageError(RoostError):
    """An argument, or a file it names, is invalid."""

    exit_code = 2


class WaitTimeoutError(RoostError):
    """No response arrived before the timeout. The operation may still complete."""

    exit_code = 4
