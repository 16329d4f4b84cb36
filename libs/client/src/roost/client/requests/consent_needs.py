"""The owners whom a task, a round or an experiment must ask for consent (EXP-110)."""

from collections.abc import Sequence

from roost.chassis.installed_purposes import load_purposes
from roost.client.consents import ConsentProgress, track_consent
from roost.client.requests.task_placement import selected_devices
from roost.protocol.round.messages import RoundPolicy
from roost.protocol.round.planning.approvals import ApprovalQuorum
from roost.protocol.round.planning.consents import (
    REFUSED_CODES,
    assess_consent,
    build_consent_quorum,
    list_guest_needs,
    list_training_needs,
)
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import can_run_image


def track_training_consent(
    request: RoundPolicy, presences: Sequence[Presence]
) -> ConsentProgress | None:
    """Return the progress of the devices that a round or experiment lists; see `track_consent`."""
    known = {device.proplet_id: device for device in presences}
    quorum = build_consent_quorum(request, [name for name in request.participants if name in known])
    quorum = quorum._replace(required=[name for name in quorum.required if name in known])
    names = (*quorum.trainers, *quorum.required, *(request.reserve or ()))
    return track_consent(
        (known[name] for name in names if name in known),
        lambda name: list_training_needs(request, name, load_purposes()),
        quorum,
    )


def track_task_consent(
    request: TaskRequest, presences: Sequence[Presence]
) -> ConsentProgress | None:
    """Return the progress of the devices that may run a task; None if it need not wait."""
    sums = [output.sum.at_least for output in request.outputs if output.sum is not None]
    needs = [
        need
        for mount in request.mounts
        for need in list_guest_needs(
            mount.removesuffix("?"), request.image, min(sums, default=None), load_purposes()
        )
    ]
    is_named = request.proplet is not None or isinstance(request.proplets, tuple)
    devices = [
        device
        for device in selected_devices(presences, request)
        if device.has_mounts(request.mounts)
        and any(can_run_image(name, device.runtimes, device.programs) for name in request.images)
        and (is_named or device.status is PresenceStatus.ONLINE)
    ]
    names = [device.proplet_id for device in devices]
    takes_all = is_named or isinstance(request.proplets, str)
    count = request.proplets if isinstance(request.proplets, int) else 1
    needed = len(names) if takes_all else min(count, len(names))
    if isinstance(request.proplets, str):
        # A task for the whole fleet does not depend on an owner who has refused.
        willing = (assess_consent(device, needs).code not in REFUSED_CODES for device in devices)
        needed = max(sum(willing), min(1, needed))
    progress = track_consent(devices, lambda _: needs, ApprovalQuorum(names, needed))
    return None if progress is None or progress.quorum.is_met(progress.states) else progress
