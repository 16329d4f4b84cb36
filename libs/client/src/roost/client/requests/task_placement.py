"""Early warnings about the devices that a task request names or excludes."""

from collections.abc import Iterable, Sequence

from roost.client.errors import UsageError
from roost.client.formatting.quantities import shorten_digests
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.entities import Proplet
from roost.client.state.queries import can_run_image, list_proplets
from roost.protocol.task.presence import Presence
from roost.protocol.task.projects import project_digest
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.script_names import SCRIPT
from roost.wire.name_lists import abbreviate_names


def devices_by_name(connection: BrokerConnection, named: Iterable[str]) -> dict[str, Proplet]:
    """Return all known devices by name.

    Raises:
        UsageError: If a device in `named` is unknown.
    """
    known = {device.name: device for device in list_proplets(connection)}
    for name in named:
        if name not in known:
            raise UsageError(f"unknown proplet {name}; run `roost device list` to see all proplets")
    return known


def skipped_devices_warning(presences: Iterable[Presence], request: TaskRequest) -> str | None:
    """Return a note on the devices that a fleet-wide task skips because they cannot run its image.

    Returns None if there are none, or if no device can run it, which the manager reports.
    """
    if request.proplets not in ("all", "online"):
        return None
    wanted = [card for card in presences if card.has_labels(request.selector)]
    unable = [card.proplet_id for card in wanted if not can_run_image(card, request.image)]
    if not unable or len(unable) == len(wanted):
        return None
    return (
        f"skipped: {abbreviate_names(unable)} cannot run "
        f"{shorten_digests(request.image)}{_fix_hint(request)}"
    )


def unknown_devices_warning(presences: Sequence[Presence], request: TaskRequest) -> str | None:
    """Return a note on unknown devices in a request: likely typos that the task would wait for."""
    known = [card.proplet_id for card in presences]
    unknown = [name for name in _names(request) if name not in known]
    if not unknown:
        return None
    return f"{abbreviate_names(unknown)} was never seen; known: {abbreviate_names(known) or 'none'}"


def selected_devices(presences: Iterable[Presence], request: TaskRequest) -> list[Presence]:
    """Return the devices that a request selects by name or by label."""
    names = _names(request)
    return [
        card
        for card in presences
        if (card.proplet_id in names if names else card.has_labels(request.selector))
    ]


def _names(request: TaskRequest) -> tuple[str, ...]:
    names = request.proplets if isinstance(request.proplets, tuple) else ()
    return (request.proplet,) if request.proplet else names


def explain_no_eligible_device(presences: Sequence[Presence], request: TaskRequest) -> str | None:
    """Explain why no device could run a task now, so that typos show before its scheduled time."""
    if (unknown := unknown_devices_warning(presences, request)) is not None:
        return unknown
    names, wanted = _names(request), selected_devices(presences, request)
    image = shorten_digests(request.image)
    if not wanted:
        labels = ", ".join(f"{name}={value}" for name, value in request.selector.items())
        return f"no device is known{f' with {labels}' if labels else ''}"
    if any(can_run_image(card, request.image) for card in wanted):
        return None
    programs = sorted({f"{PROGRAM_SCHEME}{name}" for card in wanted for name in card.programs})
    available = f"; available: {abbreviate_names(programs)}" if programs else ""
    subject = f"{abbreviate_names(names)} cannot" if names else "no device can"
    return f"{subject} run {image} yet{available}{_fix_hint(request)}"


def _fix_hint(request: TaskRequest) -> str:
    if not request.image.startswith(PROGRAM_SCHEME):
        return ""
    if project_digest(request.image):
        return "; a device runs a project only after its owner has approved it"
    if request.image == PROGRAM_SCHEME + SCRIPT:
        allow = f"roost program allow {SCRIPT} --script -- sh"
        return f"; the device owner can allow scripts with `{allow}`"
    return "; run `roost program allow` on a device to allow it"
