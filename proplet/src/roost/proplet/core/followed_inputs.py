"""Recognition of followed inputs, which reach a device as blobs of the manager (TASK-311)."""

from roost.agent.task import HeldTask
from roost.proplet.core.effects import StopGuest
from roost.protocol.task.presence import IMAGE_OWNER
from roost.protocol.task.request import TaskSpec


def followed_digests(spec: TaskSpec | None) -> dict[str, str]:
    """Return the SHA-256 of each input that a service follows, by file name."""
    if spec is None or not spec.is_service:
        return {}
    blobs = {item.name: (item.blob or "").partition("/") for item in spec.inputs}
    return {name: sha256 for name, (owner, _, sha256) in blobs.items() if owner == IMAGE_OWNER}


def stop_attempt(task_id: str, attempt: int, current: HeldTask | None) -> StopGuest:
    """Return the effect that stops an attempt, which the task's `current` one may replace."""
    is_replaced = current is not None and current.attempt > attempt and current.phase.is_listed
    digests = followed_digests(current.spec) if current and is_replaced else {}
    return StopGuest(task_id, attempt, tuple(digests.values()))
