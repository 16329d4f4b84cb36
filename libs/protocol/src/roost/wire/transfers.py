"""Progress of the long transfers of a task's inputs and outputs."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from pydantic import Field
from roost.wire.ids import DerivedId
from roost.wire.message import Count, MessagePart

MAX_REPORTED_TRANSFERS: Final = 64
TRANSFER_REPORT_INTERVAL_S: Final = 2.0
"""Seconds between progress reports. A transfer that takes less time is never reported."""


class TransferDirection(StrEnum):
    """The direction of a transfer, as seen from the device."""

    DOWNLOAD = "download"
    UPLOAD = "upload"


class TransferProgress(MessagePart):
    """The progress of one input's download or one output's upload."""

    task_id: DerivedId
    direction: TransferDirection
    bytes: Count = Field(description="bytes transferred so far, including those before a resume")
    total: Count = Field(description="size of the file in bytes")
    rate: Count = Field(description="bytes per second since the last progress; 0 if stalled")

    @property
    def time_left_s(self) -> float | None:
        """The seconds until the transfer ends at its current rate, or None if it is stalled."""
        return max(0, self.total - self.bytes) / self.rate if self.rate else None


def largest_by_task(transfers: Iterable[TransferProgress]) -> dict[str, TransferProgress]:
    """Return the largest transfer of each task, preferring an upload, which comes later."""
    ranked = sorted(transfers, key=lambda t: (t.direction is TransferDirection.UPLOAD, t.total))
    return {transfer.task_id: transfer for transfer in ranked}
