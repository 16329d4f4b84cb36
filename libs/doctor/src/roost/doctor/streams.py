"""A check for streaming tasks whose topics the broker's ACL denies."""

from collections.abc import Iterable, Iterator

from roost.client.state.stream_permissions import STREAM_FIX, find_stream_problems
from roost.doctor.finding import WARNING, Finding, fault_finding
from roost.protocol.task.state import TaskState
from roost.protocol.task.workloads import WorkloadsState


def check_streams(
    tasks: Iterable[TaskState], workloads: WorkloadsState | None
) -> Iterator[Finding]:
    """Report each unfinished task or group that cannot read or publish its stream."""
    if workloads is None or workloads.device_topics is None:
        return
    problems = {}
    for task in tasks:
        counts, stream = task.progress or {}, task.stream
        if stream is None or task.proplet is None:
            continue
        if counts.get("read" if stream.topics else "printed") and not counts.get("dropped"):
            continue  # Not every device enrolls.
        if denied := find_stream_problems(stream, [task.proplet], workloads.device_topics):
            problems[task.group or task.task_id] = ". ".join(denied)
    for name, why in problems.items():
        yield fault_finding(
            f"task {name}", "uses topics that the ACL denies", STREAM_FIX, why=why, level=WARNING
        )
