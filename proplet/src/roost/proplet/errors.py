"""The error tree of the proplet; drawn in the package's docstring."""

from dataclasses import replace
from typing import ClassVar

from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.report import FailureReason
from roost.wire.refusal import Refused


class PropletError(Exception):
    """A task cannot go on; the message says why and what to do.

    Attributes:
        reason: The name of the task's failure.
    """

    reason: ClassVar[FailureReason] = FailureReason.INTERNAL

    def __init__(self, message: str) -> None:
        # The name of a file is bytes, and what a report says must be text.
        super().__init__(message.encode(errors="replace").decode())


class ImageUnavailable(PropletError):  # noqa: N818 - names an outcome, as the others
    """An image could not be had from where its reference points."""

    reason = FailureReason.IMAGE_UNAVAILABLE


class ImageRefused(PropletError):  # noqa: N818
    """An image is there, and is no program that this proplet runs."""

    reason = FailureReason.IMAGE_REFUSED


class InputUnavailable(PropletError):  # noqa: N818
    """An input could not be had."""

    reason = FailureReason.INPUT_UNAVAILABLE


class MountUnknown(PropletError):  # noqa: N818
    """A task names a data mount that this device has not got."""

    reason = FailureReason.MOUNT_UNKNOWN


class DataRefused(PropletError):  # noqa: N818
    """The device's owner does not allow it; the message has the refusal's number and cure.

    Args:
        detail: What is refused.
        cure: What helps, if it is not that the owner allows it; empty if the detail says so.
    """

    reason = FailureReason.DATA_REFUSED

    def __init__(self, detail: str, cure: str = DATA_REFUSED.cure) -> None:
        super().__init__(str(Refused(replace(DATA_REFUSED, cure=cure), detail)).rstrip())


class NotCounted(DataRefused):
    """A mount's budget does not cover the task; the message tells nothing of the data."""


class NotSummed(PropletError):  # noqa: N818
    """An output cannot be part of a private sum; the message tells nothing of its content."""

    reason = FailureReason.OUTPUT_REFUSED


class NotAddable(NotSummed):
    """What an output holds cannot be added; the message says at which place."""


class OutOfTime(PropletError):  # noqa: N818
    """The deadline came before the guest could begin."""

    reason = FailureReason.TIME_LIMIT


class TaskStopped(PropletError):  # noqa: N818
    """Someone stopped the task while it was being prepared."""
