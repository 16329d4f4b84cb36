"""The topics on which sensors may publish: stream inputs and some launch topics (BROKER-017)."""

from collections.abc import Iterable

from roost.manager.core.bindings.topics import RESULTS, USER, WorkloadTopics
from roost.manager.core.control_topics import CONTROL_LEVELS
from roost.protocol.phone.topics import OWNTRACKS
from roost.site.topic_filters import ANY, minimal_filters
from roost.wire.topic import covers, overlaps

_RESERVED_ROOTS = CONTROL_LEVELS | {ANY, "#", USER, "teams", OWNTRACKS.filter.partition("/")[0]}


def sensor_rules(
    workloads: WorkloadTopics, protocol_filters: Iterable[str], name: str | None = None
) -> tuple[list[str], list[str]]:
    """Return the filters to grant to a sensor (%u is its name), and the filters to deny.

    However wide a stream's filter is, a sensor cannot forge the results of tasks, and can launch
    only those whose rule permits it. `name` is None for a sensor that no rule names.
    """
    opened = {
        item.launch: item.granted for item in workloads.sensor_launches if item.user in (None, name)
    }
    closed = (topic for topic in workloads.launches if topic not in opened)
    results = (RESULTS, *workloads.outputs, *workloads.totals, *workloads.destinations)
    reserved = [topic.replace(USER, ANY) for topic in (*protocol_filters, *closed, *results)]
    granted = [
        topic
        for topic in (*workloads.readings, *opened.values())
        if topic.partition("/")[0] not in _RESERVED_ROOTS
        and not any(covers(other, topic) for other in reserved)
    ]
    denied = (
        other
        for other in reserved
        if any(overlaps(other, topic.replace(USER, ANY)) for topic in granted)
    )
    return granted, minimal_filters(denied)
