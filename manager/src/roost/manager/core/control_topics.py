"""Roost's control topics, which tasks may not read or write and forwards may not target."""

from collections.abc import Iterable
from typing import Final

from roost.protocol.task.refusals import LAUNCH_TASK
from roost.protocol.task.request import TaskRequest
from roost.protocol.task.stream_topics import SENSOR_FIELD, is_local, may_overlap, widen
from roost.protocol.task.topics import TOPICS
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.refusal import RejectedError
from roost.wire.requester import attributed_filters
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS
from roost.wire.topic import overlaps

_TABLES: Final = (*TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS)
_BRIDGED: Final = ("ios", "phones")
"""Top-level topics of the phone protocol, which control its bridge."""
CONTROL_FILTERS: Final = (
    *(topic.filter for topic in _TABLES),
    *(f"{level}/#" for level in _BRIDGED),
)
CONTROL_LEVELS: Final = frozenset(text.split("/", 1)[0] for text in CONTROL_FILTERS)
_UNREADABLE: Final = (*CONTROL_FILTERS, *attributed_filters(CONTROL_FILTERS))


def is_control_topic(topic: str) -> bool:
    """Return whether a topic's first level is reserved for Roost's control topics."""
    return topic.split("/", 1)[0] in CONTROL_LEVELS


def check_no_control_topics(request: TaskRequest) -> None:
    """Reject a task that would publish to control topics or stream from them.

    Raises:
        RejectedError: If an output or stream uses a control topic (``launch_task``).
    """
    check_followed_topics(request)
    for output in request.outputs:
        _refuse_control(request, f"its output '{output.file}'", output.topic)
    if request.stream is not None:
        if not is_local(request.stream.to):
            _refuse_control(request, "its stream output", request.stream.to)
        for topic in request.stream.topics:
            if any(overlaps(widen(topic), own) for own in _UNREADABLE):
                text = f"task '{request.task_id}': it may not read '{topic[:200]}', which covers"
                raise RejectedError(LAUNCH_TASK, f"{text} topics that are reserved for Roost")
            _check_placeholders(request.task_id, topic, request.stream.to)


def check_followed_topics(request: TaskRequest, launch_filters: Iterable[str] = ()) -> None:
    """Reject a service that would follow a topic on which the manager receives requests.

    Raises:
        RejectedError: If an input follows a control or launch topic (``launch_task``).
    """
    launches = list(launch_filters)
    for topic in (str(item.topic) for item in request.followed_inputs):
        reserved = (*_UNREADABLE, *launches, *attributed_filters(launches))
        if topic.startswith("$") or any(overlaps(topic, own) for own in reserved):
            text = f"task '{request.task_id}': it may not follow '{topic[:200]}'"
            raise RejectedError(LAUNCH_TASK, f"{text}, which is reserved for Roost")


def _check_placeholders(task_id: str, topic: str, to: str) -> None:
    if SENSOR_FIELD in widen(topic) + to:
        text = f"{SENSOR_FIELD} must be a whole level of an input topic"
        raise RejectedError(LAUNCH_TASK, f"task '{task_id}': {text}")
    if widen(topic) != topic and may_overlap(topic, to):
        text = f"it could read its own output: '{to[:200]}' matches '{topic[:200]}'"
        raise RejectedError(LAUNCH_TASK, f"task '{task_id}': {text}")


def _refuse_control(request: TaskRequest, what: str, topic: str) -> None:
    if is_control_topic(topic) or topic.startswith("$"):
        text = f"task '{request.task_id}': {what} may not go to"
        raise RejectedError(LAUNCH_TASK, f"{text} '{topic[:200]}', which is reserved for Roost")
