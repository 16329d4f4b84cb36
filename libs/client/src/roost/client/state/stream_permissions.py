"""Detecting streams that the broker's ACL silences: it accepts a subscription that it denies."""

from collections.abc import Iterable

from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.request import TaskRequest, TaskStream
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.protocol.task.workloads import DeviceTopics, WorkloadsState
from roost.wire.topic import overlaps

STREAM_FIX = (
    "Describe this task as a [[service]] in a workload binding on the server, and run "
    "`roost workload reload`"
)
_PROPLET = "{proplet}"
_ALWAYS_READABLE = tuple(
    topic.filter
    for topic in (*TASK_TOPICS, *ROUND_TOPICS)
    if {"proplet", "anyone"} & {*topic.readers}
)


def find_stream_problems(
    stream: TaskStream, devices: Iterable[str], allowed: DeviceTopics
) -> list[str]:
    """Describe the topics of a stream that at least one of the devices may not use."""

    def is_denied(topic: str, filters: tuple[str, ...], device: str) -> bool:
        own = topic.replace(_PROPLET, device)
        return not any(overlaps(own, right.replace(_PROPLET, device)) for right in filters)

    problems, readable = [], (*allowed.read, *_ALWAYS_READABLE)
    for device in devices:
        if silent := [topic for topic in stream.topics if is_denied(topic, readable, device)]:
            problems.append(f"Enrolled devices will receive nothing on {', '.join(silent)}")
        if is_denied(stream.to, allowed.write, device):
            problems.append(f"Enrolled devices may not publish on {stream.to}")
    return list(dict.fromkeys(problems))


def denied_stream_warning(request: TaskRequest, workloads: WorkloadsState | None) -> str | None:
    """Return a warning and its fix if the site's ACL denies a topic of a task's stream."""
    if request.stream is None or workloads is None or workloads.device_topics is None:
        return None
    named = request.proplets if isinstance(request.proplets, tuple) else (request.proplet,)
    devices = [device or _PROPLET for device in named]
    problems = find_stream_problems(request.stream, devices, workloads.device_topics)
    return ". ".join((*problems, STREAM_FIX)) if problems else None
