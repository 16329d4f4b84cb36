"""Devices that have a task's labels, but do not announce a capability that it uses."""

from collections.abc import Iterable
from typing import Final

from roost.manager.core.placement.stream_support import describe_missing_support, stream_runtime
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import GUEST_OPTIONS
from roost.wire.name_lists import abbreviate_names

NO_GUEST_OPTIONS: Final = "invoke and writable_root need a device that announces `guest-options`"
_MAX_NAMES_SHOWN: Final = 20


def missing_feature(request: TaskRequest, presence: Presence) -> str | None:
    """Describe the feature that an online device with a task's labels lacks; None otherwise."""
    if presence.status is not PresenceStatus.ONLINE or not presence.has_labels(request.selector):
        return None
    if request.stream is not None and stream_runtime(request.stream) not in presence.runtimes:
        return describe_missing_support(request.stream)
    lacks_options = request.has_guest_options and GUEST_OPTIONS not in presence.runtimes
    return NO_GUEST_OPTIONS if lacks_options else None


def describe_outdated(request: TaskRequest, presences: Iterable[Presence]) -> list[str]:
    """Return one message per missing feature, which names the devices that lack it."""
    if request.stream is None and not request.has_guest_options:
        return []
    devices: dict[str, list[str]] = {}
    for presence in presences:
        if feature := missing_feature(request, presence):
            devices.setdefault(feature, []).append(presence.proplet_id)
    return [
        f"{abbreviate_names(sorted(names), _MAX_NAMES_SHOWN)} cannot run it: {feature}"
        for feature, names in sorted(devices.items())
    ]
