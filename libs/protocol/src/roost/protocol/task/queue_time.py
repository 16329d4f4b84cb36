"""The progress that a proplet reports while a task's job waits in a queue (PROJ-083)."""

from collections.abc import Mapping
from typing import Any, Final

_QUEUE: Final = "queue"
_WAITING: Final = "waiting for "


def queue_progress(seconds: float, *, has_started: bool) -> dict[str, Any]:
    """Return the progress of a job that has spent `seconds` in its queue."""
    return {_QUEUE: f"{'left after ' if has_started else _WAITING}{seconds:.0f} s"}


def describe_queueing(progress: Mapping[str, Any] | None) -> str | None:
    """Return a text such as `queued for 40 s`, or None unless the task's job is waiting."""
    text = str((progress or {}).get(_QUEUE))
    return f"queued for {text.removeprefix(_WAITING):.20}" if text.startswith(_WAITING) else None
