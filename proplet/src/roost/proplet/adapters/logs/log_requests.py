"""Handling of requests to read the stored output of this device's programs."""

import queue
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from roost.chassis.background import BackgroundComponent
from roost.chassis.effects import Publish
from roost.chassis.handwritten import decode_request
from roost.chassis.logs import get_logger
from roost.chassis.ports import AckToken, SessionPort
from roost.chassis.received_message import ReceivedMessage
from roost.proplet.adapters.logs.egress_log import EgressRecord, ignore_egress_record
from roost.proplet.adapters.logs.output_log import Entry, OutputLog
from roost.protocol.task.logs import LogLine, LogPage, ReadLog, Source
from roost.protocol.task.topics import LOG, LOGGED
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.refusal import RejectedError

PAGE_BYTES: Final = 200_000
PAGE_LINES: Final = 2_000
_EXPIRY_S: Final = 60.0


@dataclass
class LogRequestHandler(BackgroundComponent):
    """A background service that sends the output log to operators, one page at a time.

    Attributes:
        session: The proplet's broker connection.
        proplet_id: This proplet's id.
        log: The output log.
        clock: Returns the time in seconds, on the same clock as the log.
        record_egress: Records data in the egress log before it leaves the device.
    """

    session: SessionPort
    proplet_id: str
    log: OutputLog
    clock: Callable[[], float]
    record_egress: Callable[[EgressRecord], None] = ignore_egress_record
    _requests: "queue.SimpleQueue[ReadLog | None]" = field(default_factory=queue.SimpleQueue)

    def start(self) -> None:
        """Subscribe to log requests and start answering them."""
        threading.Thread(target=self._answer, name="log-requests", daemon=True).start()
        self.session.subscribe(
            LOG.format(proplet_id=self.proplet_id), self._on_request, retained=False
        )

    def stop(self) -> None:
        """Stop answering requests and flush the log's buffered lines."""
        self._requests.put(None)
        self.log.close()

    def _on_request(self, received: ReceivedMessage, token: AckToken) -> None:
        self.session.ack(token)
        try:
            self._requests.put(decode_request(ReadLog, received.payload))
        except RejectedError as refused:
            get_logger().warning("message.refused", topic=received.topic, why=str(refused))

    def _answer(self) -> None:
        topic = LOGGED.format(proplet_id=self.proplet_id)
        while (request := self._requests.get()) is not None:
            page = read_page(self.log, request, self.clock())
            answer = Publish(topic, page.encode(), expiry_s=_EXPIRY_S, durable=False)
            if page.lines:
                try:
                    self.record_egress(
                        EgressRecord("kept log", request.task_id, None, topic, len(answer.payload))
                    )
                except OSError as error:
                    get_logger().warning("log.unsent", why=str(error))
                    continue
            self.session.publish(answer, lambda _problem: None)


def read_page(log: OutputLog, request: ReadLog, now: float) -> LogPage:
    """Return as many of the requested program output lines as fit in one response page."""
    since = 0.0 if request.since_s is None else now - request.since_s
    lines: list[LogLine] = []
    size, cursor = 0, request.after
    for position, entry in log.read(since, request.after):
        if size >= PAGE_BYTES or len(lines) >= PAGE_LINES:
            return LogPage(request_id=request.request_id, lines=tuple(lines), next=cursor)
        cursor = position
        if _is_wanted(entry, request.task_id):
            lines.append(_line(entry, now))
            size += len(entry[3])
    return LogPage(request_id=request.request_id, lines=tuple(lines))


def _is_wanted(entry: Entry, task_id: str | None) -> bool:
    """Return whether a log entry is for the requested task or group. Gap markers always match."""
    entry_task = entry[1]
    if entry_task is None or task_id is None:
        return True
    return entry_task == task_id or entry_task.startswith(task_id + DERIVED_SEPARATOR)


def _line(entry: Entry, now: float) -> LogLine:
    at, task_id, stream, text = entry
    source = Source.STDERR if stream == Source.STDERR else Source.STDOUT
    return LogLine(ago_s=max(0.0, now - at), task_id=task_id, source=source, text=text)
