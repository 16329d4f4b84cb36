"""Reading past task output from the logs that devices retain."""

from __future__ import annotations

import heapq
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial

from roost.chassis.received_message import ReceivedMessage
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.protocol.task.logs import LogPage, ReadLog, Source
from roost.protocol.task.topics import LOG, LOGGED


@dataclass(frozen=True, order=True)
class LogEntry:
    """A line of task output.

    Attributes:
        at: The time it was printed, by this machine's clock.
        proplet: The device that ran the task.
        task_id: The task that printed it; None marks a gap in the device's log.
        source: `stdout` or `stderr`.
        text: The line, or the reason for the gap.
    """

    at: float
    proplet: str
    task_id: str | None
    source: str
    text: str


def read_task_logs(
    wire: BrokerConnection,
    proplets: Iterable[str],
    timeout_s: float,
    *,
    since_s: float | None = None,
    task_id: str | None = None,
) -> Iterator[LogEntry]:
    """Yield the log lines of several devices in chronological order.

    Args:
        wire: The broker connection.
        proplets: The devices to query, which must be online.
        timeout_s: The timeout for each response.
        since_s: The maximum age of a line; None includes all retained lines.
        task_id: The task or task group to include; None includes all.

    Raises:
        WaitTimeoutError: If a device does not respond.
    """
    streams = [_read_device_log(wire, proplet, timeout_s, since_s, task_id) for proplet in proplets]
    return heapq.merge(*streams, key=lambda line: line.at)


def _read_device_log(
    wire: BrokerConnection,
    proplet: str,
    timeout_s: float,
    since_s: float | None,
    task_id: str | None,
) -> Iterator[LogEntry]:
    reply_topic, after = LOGGED.format(proplet_id=proplet), None
    wire.subscribe(reply_topic, retained=False)
    while True:
        request = ReadLog(
            request_id=generate_id("l"), since_s=since_s, task_id=task_id, after=after
        )
        with wire.repeating(partial(wire.publish, LOG.format(proplet_id=proplet), request)):
            page = _await_page(wire, reply_topic, request.request_id, proplet, timeout_s)
        now = time.time()
        for line in page.lines:
            source = line.source.value if line.task_id else Source.STDERR.value
            yield LogEntry(now - line.ago_s, proplet, line.task_id, source, line.text)
        if page.next is None:
            return
        after = page.next


def _await_page(
    wire: BrokerConnection, topic: str, request_id: str, proplet: str, timeout_s: float
) -> LogPage:
    latest: list[LogPage] = []

    def is_answer(received: ReceivedMessage) -> bool:
        if received.topic == topic:
            latest[:] = [LogPage.decode(received.payload)]
        return bool(latest) and latest[0].request_id == request_id

    wire.await_message(is_answer, timeout_s, f"{proplet} did not send its task logs")
    return latest[0]
