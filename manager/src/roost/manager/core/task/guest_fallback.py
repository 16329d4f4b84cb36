"""Falls back to a task's next guest when a device refuses one (TASK-113).

A presence does not show every refusal: it omits the device's image policy, and terms that exceed
its size limit. Programs are never substituted.
"""

from roost.manager.core.task.model import AttemptReported, Task
from roost.protocol.task.report import FailureReason
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.state import TaskStatus


def is_refused_before_start(task: Task, event: AttemptReported) -> bool:
    """Return whether a device refused a task's guest program before it read data."""
    report = event.report
    return (
        report.reason in (FailureReason.DATA_REFUSED, FailureReason.IMAGE_REFUSED)
        and task.status is TaskStatus.DISPATCHED
        and report.usage is None
    )


def may_try_another_guest(task: Task, event: AttemptReported) -> bool:
    """Return whether a task that a device refused is retried with another guest program."""
    guests = untried_guests(task)
    is_choice = task.pinned and task.image in guests and len(guests) > 1
    return is_choice and is_refused_before_start(task, event)


def untried_guests(task: Task) -> list[str]:
    """Return a task's alternative guest images that have not been refused, preferred one first."""
    return [
        image
        for image in dict.fromkeys(task.request.images)
        if not image.startswith(PROGRAM_SCHEME) and image not in task.refused_images
    ]
