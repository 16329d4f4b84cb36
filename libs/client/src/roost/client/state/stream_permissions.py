"""Detecting task topics that the broker's ACL denies: it accepts the subscription anyway."""

import re
from collections.abc import Iterable

from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.request import TaskRequest, TaskStream
from roost.protocol.task.stream_topics import expand_filter, is_local
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.protocol.task.workloads import DeviceTopics, WorkloadsState
from roost.wire.topic import overlaps

STREAM_FIX = (
    "Describe this task as a [[service]] in a workload binding on the server, and run "
    "`roost workload reload`"
)
_PROPLET = "{proplet}"
_FIELD_LEVEL = re.compile(r"[^/]*\{[^/]*")
_ALWAYS_READABLE = tuple(
    topic.filter
    if "anyone" in topic.readers
    else _FIELD_LEVEL.sub(
        lambda level: _PROPLET if level[0] == "{proplet_id}" else "+", topic.template
    )
    for topic in (*TASK_TOPICS, *ROUND_TOPICS)
    if {"proplet", "anyone"} & {*topic.readers}
)


def find_stream_problems(
    stream: TaskStream, devices: Iterable[str], allowed: DeviceTopics
) -> list[str]:
    """Describe the topics of a stream that at least one of the devices may not use."""
    problems, readable = [], (*allowed.read, *_ALWAYS_READABLE)
    for device in devices:
        if silent := [topic for topic in stream.topics if _is_denied(topic, readable, device)]:
            problems.append(f"Enrolled devices will receive nothing on {', '.join(silent)}")
        if _is_denied(stream.to, allowed.write, device):
            problems.append(f"Enrolled devices may not publish on {stream.to}")
    return list(dict.fromkeys(problems))


def denied_topics_warning(request: TaskRequest, workloads: WorkloadsState | None) -> str | None:
    """Return a warning and its fix if the site's ACL denies a task's stream or input topics."""
    if workloads is None or (allowed := workloads.device_topics) is None:
        return None
    named = request.proplets if isinstance(request.proplets, tuple) else (request.proplet,)
    devices = [device or _PROPLET for device in named]
    notes, readable = [], (*allowed.read, *_ALWAYS_READABLE)
    if request.stream and (problems := find_stream_problems(request.stream, devices, allowed)):
        notes.append(". ".join((*problems, STREAM_FIX)))
    notes += (
        f"Enrolled devices may not read {item.topic}: they can only read their own outputs and "
        "topics that workload bindings name. Save it locally (for a task's output, with `roost "
        f"task output`) and pass it with --in {item.name}=FILE; or describe this task in a "
        "workload binding on the server, and run `roost workload reload`"
        for item in request.inputs
        if item.topic and any(_is_denied(item.topic, readable, device) for device in devices)
    )
    return "\n".join(notes) or None


def _is_denied(topic: str, filters: tuple[str, ...], device: str) -> bool:
    if is_local(topic):
        return False
    own = expand_filter(topic, device)
    return not any(overlaps(own, right.replace(_PROPLET, device)) for right in filters)
