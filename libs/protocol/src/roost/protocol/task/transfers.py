"""Progress of the long transfers of a task's inputs and outputs."""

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
    rate: Count = Field(description="bytes per second since the previous report; 0 if stalled")
