"""Human-readable progress of downloads and uploads."""

import math
from collections.abc import Mapping

from roost.client.formatting.quantities import format_rough_duration
from roost.wire.quantities import format_size
from roost.wire.transfers import TransferProgress


def format_transfer(transfer: TransferProgress) -> str:
    """Format a transfer, as in `uploading 120 MB of 2.0 GB, 2.5 MB/s, 13 minutes left`."""
    amount = (
        f"{transfer.direction}ing {format_size(transfer.bytes)} of {format_size(transfer.total)}"
    )
    if transfer.time_left_s is None:
        return f"{amount}, stalled"
    left = format_rough_duration(transfer.time_left_s).removeprefix("about ")
    return f"{amount}, {format_size(transfer.rate)}/s, {left} left"


def format_slowest_transfer(transfers: Mapping[str, TransferProgress]) -> str:
    """Format the transfer that will end last, with its device and the number of the others."""
    device, slowest = max(transfers.items(), key=lambda item: _time_left_s(item[1]))
    others = f" (+{len(transfers) - 1} more)" if len(transfers) > 1 else ""
    return f"{device} {format_transfer(slowest)}{others}"


def _time_left_s(transfer: TransferProgress) -> float:
    return math.inf if transfer.time_left_s is None else transfer.time_left_s
