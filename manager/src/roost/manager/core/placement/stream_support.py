"""The capability that a proplet needs for a task's stream (STREAM-009, STREAM-011)."""

from roost.protocol.task.request import TaskStream
from roost.protocol.task.runtimes import EXTENDED_STREAMS, STREAMS


def stream_runtime(stream: TaskStream) -> str:
    """Return the runtime that a proplet's presence must list to run a stream."""
    return EXTENDED_STREAMS if stream.is_extended else STREAMS


def describe_missing_support(stream: TaskStream) -> str:
    """Explain which devices lack the runtime for a stream."""
    text = "phones and devices with an older Roost do not support streams"
    features = "binary payloads, overlapping filters, local topics or no input"
    return f"{text} with {features}: update Roost there" if stream.is_extended else text
