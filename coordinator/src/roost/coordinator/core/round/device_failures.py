"""A round's failures, each as a device, a task and a cause (NOTICE-005)."""

from collections.abc import Mapping
from itertools import islice

from roost.coordinator.core.round.context import RoundContext
from roost.protocol.round.notices import MAX_DEVICES, DeviceFailure
from roost.wire.ids import derive_id


def build_failures(context: RoundContext, reasons: Mapping[str, str]) -> tuple[DeviceFailure, ...]:
    """Convert the first participants' reasons, each a code with an optional explanation."""
    return tuple(
        _build_failure(context, device, reason)
        for device, reason in islice(reasons.items(), MAX_DEVICES)
    )


def _build_failure(context: RoundContext, device: str, reason: str) -> DeviceFailure:
    round_, participant, task = context.round, context.participant(device), context.task(device)
    assert participant is not None
    cause, _, text = reason.partition(": ")
    kind, task_id = "failed" if participant.failed else "missing", task.task_id if task else None
    if cause == participant.refused:
        # An update can arrive before any state of its task.
        kind, task_id = "rejected", derive_id(context.launched_by(device).round_id, device)
        text = participant.refusal_detail or text
    return DeviceFailure(
        device=device,
        round_id=round_.round_id,
        task_id=task_id,
        kind=kind,
        cause=cause,
        text=text or None,
    )
