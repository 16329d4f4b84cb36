"""The participants' downloads and uploads, whose progress extends a round's timeout (ROUND-121).

Progress is not stored. The time that it has added is, so a restart does not shorten a round.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.participants import participant_key
from roost.protocol.round.messages import RoundStart
from roost.protocol.round.timeouts import default_timeout_s, is_large_model, transfer_time_s
from roost.protocol.task.state import TaskStatus
from roost.wire.transfers import TransferDirection, TransferProgress

KIND: Final[Kind["TransferRecord"]] = Kind("transfer")
OUTAGE_TOLERANCE_S: Final = 300.0
"""Seconds for which a round waits for an interrupted transfer to resume."""
MIN_BYTES_PER_S: Final = 25_000
"""The mean rate (200 kbit/s) below which a transfer does not extend the timeout."""
_EXTENSION_STEP_S: Final = 10.0
"""Extra seconds added to each extension, so that not every report changes the stored round."""
_STALLED_AFTER_S: Final = 15.0
_MB: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class TransferRecord:
    """The known progress of a participant's current transfer.

    Attributes:
        progress: The latest report.
        moved_at: When the number of bytes last changed, in epoch seconds.
        counted_bytes: The bytes transferred when the transfer last counted as advancing.
        counted_at: When that was.
    """

    progress: TransferProgress
    moved_at: float
    counted_bytes: int
    counted_at: float


def record_progress(context: RoundContext, proplet_id: str, progress: TransferProgress) -> None:
    """Record a participant's progress, and extend the timeout if its transfer advanced."""
    at, before = context.at, _record_of(context, proplet_id)
    record = TransferRecord(progress, at, progress.bytes, at)
    has_advanced = False
    if before is not None and _continues(before.progress, progress):
        moved = progress.bytes - before.counted_bytes
        is_fast_enough = moved >= MIN_BYTES_PER_S * (at - before.counted_at)
        has_advanced = moved > 0 and (is_fast_enough or progress.bytes >= progress.total)
        if not has_advanced:
            has_moved = progress.bytes > before.progress.bytes
            record = replace(
                before, progress=progress, moved_at=at if has_moved else before.moved_at
            )
    context.changes.put(KIND, participant_key(context.round.round_id, proplet_id), record)
    if has_advanced:
        is_download = progress.direction is TransferDirection.DOWNLOAD
        _extend_timeout(context, _work_time_s(context) if is_download else OUTAGE_TOLERANCE_S)


def _continues(before: TransferProgress, after: TransferProgress) -> bool:
    is_same_file = (before.direction, before.total) == (after.direction, after.total)
    return is_same_file and after.bytes >= before.bytes


def _work_time_s(context: RoundContext) -> float:
    """Return the part of the timeout that is left for training once the model has arrived."""
    round_ = context.round
    transfers_s = 2 * transfer_time_s(round_.base.size if round_.base else 0)
    return max(OUTAGE_TOLERANCE_S, round_.policy.timeout_s - transfers_s)


def allow_upload(context: RoundContext, size: int) -> None:
    """Leave time for an upload that begins now, since its device may not report progress."""
    _extend_timeout(context, OUTAGE_TOLERANCE_S + transfer_time_s(size))


def _extend_timeout(context: RoundContext, needed_s: float) -> None:
    """Ensure that a round stays open for `needed_s` more seconds, if its request permits that."""
    round_, policy = context.round, context.round.policy
    if policy.deadline_s is None or policy.is_summed or not round_.has_large_model:
        return
    if not context.at < round_.timeout_at < context.at + needed_s:
        return
    length_s = min(policy.deadline_s, context.at + needed_s + _EXTENSION_STEP_S - round_.started_at)
    context.update_group("timing", extension_s=max(0.0, length_s - policy.timeout_s))
    context.set_deadline_timer()


def scale_default_timeout(context: RoundContext) -> None:
    """Derive a round's timeout from its base model's size if its request has no timeout."""
    round_, policy = context.round, context.round.policy
    if round_.base is None or policy.deadline_s is None or not is_large_model(round_.base.size):
        return
    start = RoundStart.decode(context.start_payload.encode())
    if start.has_timeout:
        return
    scaled_s = default_timeout_s(round_.base.size, is_summed=policy.is_summed)
    timeout_s = min(policy.deadline_s, scaled_s)
    reserve_after_s = start.reserve_after_s or timeout_s / 2
    context.update_round(
        policy=replace(policy, timeout_s=timeout_s, reserve_after_s=reserve_after_s)
    )
    context.set_deadline_timer()


def unfinished_transfer(context: RoundContext, proplet_id: str) -> TransferProgress | None:
    """Return the transfer that a participant is in the middle of, with a rate of 0 if stalled."""
    record = _record_of(context, proplet_id)
    if record is None or record.progress.bytes >= record.progress.total:
        return None
    progress, task = record.progress, context.task(proplet_id)
    has_started = task is not None and task.status in (TaskStatus.RUNNING, TaskStatus.SUCCEEDED)
    if progress.direction is TransferDirection.DOWNLOAD and has_started:
        return None  # The last report was lost.
    is_stalled = context.is_offline(proplet_id) or _has_stalled(record, context.at)
    return progress.model_copy(update={"rate": 0}) if is_stalled else progress


def unfinished_transfers(
    context: RoundContext, proplet_ids: tuple[str, ...]
) -> Iterator[tuple[str, TransferProgress]]:
    """Yield the given participants that are in the middle of a transfer, and its progress."""
    for proplet_id in proplet_ids if context.round.is_collecting_updates else ():
        if (progress := unfinished_transfer(context, proplet_id)) is not None:
            participant = context.participant(proplet_id)
            yield from () if participant and participant.failed else ((proplet_id, progress),)


def describe_unfinished_transfer(context: RoundContext, proplet_id: str) -> str | None:
    """Describe how far a participant's transfer got, or return None if it is not in one."""
    record, progress = _record_of(context, proplet_id), unfinished_transfer(context, proplet_id)
    if record is None or progress is None:
        return None
    amount = f"{progress.bytes / _MB:,.1f} of {progress.total / _MB:,.1f} MB"
    if progress.rate:
        return f"its {progress.direction} was at {amount}, moving {progress.rate / 1000:,.0f} kB/s"
    return f"its {progress.direction} stalled at {amount}, {context.at - record.moved_at:.0f} s ago"


def forget_transfers(context: RoundContext) -> None:
    """Forget the transfers of a finished round."""
    prefix = participant_key(context.round.round_id, "")
    for key in [key for key in context.changes.all(KIND) if key.startswith(prefix)]:
        context.changes.put(KIND, key, None)


def _has_stalled(record: TransferRecord, at: float) -> bool:
    return at - record.moved_at > _STALLED_AFTER_S


def _record_of(context: RoundContext, proplet_id: str) -> TransferRecord | None:
    return context.changes.get(KIND, participant_key(context.round.round_id, proplet_id))
