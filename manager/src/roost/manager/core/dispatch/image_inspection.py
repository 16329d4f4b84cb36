"""Finding out which images are WebAssembly components, which only some proplets can run.

A reference does not reveal the format, so an effect reads the image's first bytes. That happens
only before the image would go to a proplet that cannot run components. An image that the manager
cannot read counts as a module, until a device reports otherwise. None of this state is persisted.
"""

from typing import Final

from roost.chassis.effects import note
from roost.manager.core.changes import ManagerChanges
from roost.manager.core.dispatch.images import registry_lane
from roost.manager.core.effects import InspectImage
from roost.manager.core.placement.proplet import Proplet
from roost.manager.core.states import COMPONENT, INSPECTION, ImageInspection
from roost.manager.core.task.model import Task

TIMEOUT_S: Final = 5.0
RETRY_AFTER_S: Final = 300.0
"""How long the format of an unreadable image is assumed, before a new task has it checked again."""
_DEADLINE_FRACTION: Final = 0.25
"""The part of a task's remaining time that an inspection may use."""
_BLOB: Final = "blob:"
_OCI: Final = "oci://"


def ensure_format_checked(
    changes: ManagerChanges, image: str, proplet: Proplet, left_s: float, at: float
) -> bool:
    """Return whether an image needs no inspection before it goes to a proplet; if not, start one.

    Args:
        changes: The changes of the current event.
        image: A reference that is not a mutable tag.
        proplet: The proplet that would run the image.
        left_s: The seconds until the deadline of the task that waits.
        at: The current time.
    """
    if proplet.runs_components or not image.startswith((_BLOB, _OCI)):
        return True
    inspection = changes.get(INSPECTION, image)
    if inspection is not None:
        return not inspection.is_pending
    changes.put(INSPECTION, image, ImageInspection(at, is_pending=True))
    # Digest lookups have a much longer timeout, so inspections must not queue behind them.
    lane = f"inspecting {registry_lane(image)}" if image.startswith(_OCI) else "blob inspections"
    changes.emit(InspectImage(image, min(TIMEOUT_S, max(0.0, left_s) * _DEADLINE_FRACTION), lane))
    return False


def ensure_group_formats_checked(changes: ManagerChanges, group: Task, at: float) -> bool:
    """Return whether the formats that decide a group's members are known; if not, check them."""
    if isinstance(group.request.proplets, tuple):
        return True  # each member's image is checked when it is dispatched
    is_checked = True
    for proplet in changes.all_proplets(at).matching(group.request):
        image = proplet.pick_image(group.request.images, changes.components)
        assert image is not None  # it matches
        is_checked &= ensure_format_checked(changes, image, proplet, group.deadline_at - at, at)
    return is_checked


def record_format(
    changes: ManagerChanges, image: str, inspection: ImageInspection, *, is_component: bool
) -> None:
    """Store the result of inspecting an image."""
    changes.put(INSPECTION, image, inspection)
    if is_component:
        changes.put(COMPONENT, image, inspection.at)
        changes.emit(note("image.found_component", image=image))


def was_read(changes: ManagerChanges, image: str) -> bool:
    """Return whether the manager has read an image's format itself."""
    inspection = changes.get(INSPECTION, image)
    return inspection is not None and inspection.was_read


def forget_old_assumptions(changes: ManagerChanges, images: tuple[str, ...], at: float) -> None:
    """Forget the formats assumed for unreadable images, which may be readable or changed by now."""
    for image in images:
        inspection = changes.get(INSPECTION, image)
        if inspection is None or inspection.is_pending or inspection.was_read:
            continue
        if at - inspection.at >= RETRY_AFTER_S:
            _forget(changes, image)


def forget_unused(changes: ManagerChanges) -> None:
    """Forget the formats of the images that no open task names."""
    in_use = {image for task in changes.open_tasks() for image in task.request.images}
    for image in changes.all(INSPECTION).keys() - in_use:
        _forget(changes, image)


def _forget(changes: ManagerChanges, image: str) -> None:
    changes.put(INSPECTION, image, None)
    if image in changes.components:
        changes.put(COMPONENT, image, None)
