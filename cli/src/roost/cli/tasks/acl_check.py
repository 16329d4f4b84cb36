"""Checking that the broker's ACL lets devices read a task's inputs and publish its stream.

A broker accepts a subscription that the ACL denies, and silently delivers nothing.
"""

from roost.cli.errors import UsageError
from roost.manager.core.bindings.topics import WorkloadTopics
from roost.protocol.task.request import TaskRequest
from roost.site.acl import proplet_readable_topics, proplet_writable_topics
from roost.site.broker_folder import BrokerFolder, workload_topics
from roost.site.state_dir import StateDir
from roost.wire.topic import matches, overlaps

_SOME_DEVICE = ""
"""A name that no device has, which stands for the permissions common to all devices."""


def unreadable_topics_warning(request: TaskRequest, state: StateDir) -> str | None:
    """Return a note on the topics that devices may not use and the fix, or None."""
    broker = BrokerFolder(state.broker)
    if not broker.exists:
        return None
    site = broker.site()
    try:
        workloads = workload_topics(site)
    except UsageError:
        return None  # While a binding file is invalid, the previous ACL stays in force.
    notes = []
    if silent := _unreadable_stream_topics(request, workloads):
        notes.append(
            f"Enrolled devices will receive nothing on {', '.join(silent)}: they can only read "
            "topics that workload bindings name. Describe this task as a [[service]] in a file in "
            f"{site.workloads}, and run `roost workload reload`"
        )
    if denied := _unwritable_stream_topic(request, workloads):
        notes.append(
            f"Enrolled devices may not publish on {denied}, so their lines will be dropped. "
            "Publish under outputs/{proplet}/, or describe this task as a [[service]] in a file "
            f"in {site.workloads}, and run `roost workload reload`"
        )
    if unread := _unreadable_inputs(request, workloads):
        name, topic = next(iter(unread.items()))
        notes.append(
            f"Enrolled devices may not read {', '.join(unread.values())}: they can only read their "
            f"own outputs and topics that workload bindings name. Save {topic} locally (for a "
            f"task's output, with `roost task output`) and pass it with --in {name}=FILE; or "
            f"describe this task in a file in {site.workloads}, and run `roost workload reload`"
        )
    return "\n".join(notes) or None


def _unreadable_stream_topics(request: TaskRequest, workloads: WorkloadTopics) -> list[str]:
    """Return a stream's topics that no workload binding lets devices read as an input."""
    topics = () if request.stream is None else request.stream.topics
    return [topic for topic in topics if not any(overlaps(topic, n) for n in workloads.inputs)]


def _candidate_devices(request: TaskRequest) -> list[str]:
    named = request.proplets if isinstance(request.proplets, tuple) else (request.proplet,)
    return [device or _SOME_DEVICE for device in named]


def _unwritable_stream_topic(request: TaskRequest, workloads: WorkloadTopics) -> str | None:
    """Return a stream's output topic if at least one candidate device may not publish on it."""
    if request.stream is None or not request.stream.to:
        return None
    for device in _candidate_devices(request):
        topic = request.stream.to.replace("{proplet}", device)
        if not any(matches(right, topic) for right in proplet_writable_topics(device, workloads)):
            return request.stream.to
    return None


def _unreadable_inputs(request: TaskRequest, workloads: WorkloadTopics) -> dict[str, str]:
    """Return the topics, by input name, that at least one candidate device may not read."""
    rights = [proplet_readable_topics(device, workloads) for device in _candidate_devices(request)]
    return {
        item.name: item.topic
        for item in request.inputs
        if item.topic is not None
        and not all(any(matches(right, item.topic) for right in reads) for reads in rights)
    }
