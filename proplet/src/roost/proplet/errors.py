"""The proplet's exceptions. The package docstring shows their hierarchy."""

from collections.abc import Mapping
from dataclasses import replace
from typing import ClassVar

from roost.protocol.task.reason_codes import MessageCode
from roost.protocol.task.refusals import DATA_REFUSED
from roost.protocol.task.report import FailureReason
from roost.wire.refusal import RejectedError


class PropletError(Exception):
    """A task cannot continue. The message gives the cause and the fix.

    Attributes:
        reason: The failure reason reported for the task.
        message_code: The reason code of the message, if it has one.
    """

    reason: ClassVar[FailureReason] = FailureReason.INTERNAL
    message_code: ClassVar[MessageCode | None] = None

    def __init__(self, message: str) -> None:
        # File names may contain undecodable bytes, but a report must be valid text.
        super().__init__(message.encode(errors="replace").decode())


class ImageUnavailableError(PropletError):
    """An image could not be fetched from its source."""

    reason = FailureReason.IMAGE_UNAVAILABLE


class ImageRefusedError(PropletError):
    """An image exists, but this proplet will not run it."""

    reason = FailureReason.IMAGE_REFUSED


class ProjectWithdrawnError(ImageRefusedError):
    """The device's owner withdrew the approval of the task's project."""

    message_code = MessageCode.CONSENT_WITHDRAWN


class InputUnavailableError(PropletError):
    """An input could not be fetched."""

    reason = FailureReason.INPUT_UNAVAILABLE


class UnknownMountError(PropletError):
    """A task names a data mount that this device does not have."""

    reason = FailureReason.MOUNT_UNKNOWN


class DataRefusedError(PropletError):
    """The device owner does not allow the access. The message has a refusal code and a fix.

    Args:
        detail: A description of what was refused.
        hint: The fix, if it is not asking the owner for access. Empty if ``detail`` gives it.

    Attributes:
        owner_message: The reason as shown to the device's owner.
    """

    reason = FailureReason.DATA_REFUSED

    def __init__(self, detail: str, hint: str = DATA_REFUSED.cure) -> None:
        super().__init__(str(RejectedError(replace(DATA_REFUSED, cure=hint), detail)).rstrip())
        self.owner_message = detail


class MissingConsentError(DataRefusedError):
    """The terms do not cover a task, but the device's owner could approve it.

    Args:
        detail: A description of what was refused.
        subjects: For each dataset that lacks consent, the purpose or image that needs it.
        hint: The fix on a device that does not ask its owner.
        settings: The conditions that the task needs loosened, or None.
    """

    def __init__(
        self,
        detail: str,
        subjects: Mapping[str, str],
        hint: str = DATA_REFUSED.cure,
        settings: Mapping[str, int] | None = None,
    ) -> None:
        super().__init__(detail, hint)
        self.subjects, self.settings = subjects, settings


class ProgramRefusedError(DataRefusedError):
    """A program refused a task on the device owner's behalf. The message reveals nothing else.

    Args:
        owner_message: The program's own explanation, which must not leave the device.
    """

    def __init__(self, owner_message: str) -> None:
        super().__init__(
            "the program refused the task under the policy of the device's owner",
            "The owner can see the reason with `roost data sent` on the device.",
        )
        self.owner_message = owner_message


class ConsentNeededError(DataRefusedError):
    """The task may read a dataset only after the device's owner approves its open request."""

    message_code = MessageCode.NEEDS_CONSENT


class ConsentWithdrawnError(DataRefusedError):
    """The device's owner withdrew or rejected the consent that the task needs."""

    message_code = MessageCode.CONSENT_WITHDRAWN


class PrivacyBudgetError(DataRefusedError):
    """A data mount's privacy budget does not cover the task.

    The message reveals nothing about the data.
    """


class BudgetExceededError(PrivacyBudgetError):
    """The task would take a mount over its privacy budget."""

    message_code = MessageCode.BUDGET_EXCEEDED


class SecureSumError(PropletError):
    """An output cannot be contributed to a secure sum. The message does not reveal its content."""

    reason = FailureReason.OUTPUT_REFUSED


class InvalidSumValueError(SecureSumError):
    """An output holds a value that cannot be summed. The message gives its position."""


class DeadlineExceededError(PropletError):
    """The deadline passed before the guest could start."""

    reason = FailureReason.TIME_LIMIT


class TaskStoppedError(PropletError):
    """The task was stopped while it was being prepared."""
