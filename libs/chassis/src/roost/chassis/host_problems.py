"""Problems of a service's machine, tracked outside its store so that a full disk is reported."""

import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from pydantic import TypeAdapter
from roost.chassis.background import BackgroundComponent, PeriodicTask
from roost.chassis.effects import Publish
from roost.chassis.files import write_atomic
from roost.chassis.problems.records import Fault, OpenProblems
from roost.chassis.problems.tracker import CheckTimes, track
from roost.chassis.service import ServiceContext

FILE_NAME: Final = "host-problems.json"
CHECK_INTERVAL_S: Final = 5.0
MAX_UNSENT: Final = 100


@dataclass(frozen=True, slots=True)
class HostRecord:
    """The open problems of a machine, and the alerts that have not been delivered yet."""

    problems: OpenProblems = field(default_factory=OpenProblems)
    unsent: tuple[str, ...] = ()


class HostProblemMonitor(BackgroundComponent):
    """A background component that publishes a machine's problems and sends their alerts.

    It stores its record in a file whenever the disk allows, so that a restart repeats no alert.
    """

    def __init__(
        self,
        context: ServiceContext,
        topic: str,
        file: Path,
        find_faults: Callable[[float], Iterable[Fault]],
        *,
        deliver: Callable[[str], None],
        alert_after_s: float | None,
    ) -> None:
        """Load the stored record, if there is a valid one.

        Args:
            context: The service's connection and clock.
            topic: The retained topic of the list.
            file: The file that stores the record.
            find_faults: Returns the faults at a time on the service's clock.
            deliver: Sends an alert, and may block until it is delivered.
            alert_after_s: How long a problem lasts before its alert; None disables alerts.
        """
        self._session, self._clock, self._topic = context.session, context.clock, topic
        self._file, self._find_faults = file, find_faults
        self._deliver, self._alert_after_s = deliver, alert_after_s
        self._lock = threading.Lock()
        self._format = TypeAdapter(HostRecord)
        self._record = HostRecord()
        with suppress(OSError, ValueError):
            self._record = self._format.validate_json(file.read_bytes())
        self._stored = self._record
        self._published: tuple[int, bytes] | None = None
        self._tasks = (
            PeriodicTask(CHECK_INTERVAL_S, "host-problems", self.check),
            PeriodicTask(CHECK_INTERVAL_S, "host-alerts", self.send_alerts),
        )

    def start(self) -> None:
        """Queue the stored list for the first connection, and start checking."""
        self._publish(1)
        for task in self._tasks:
            task.start()

    def stop(self) -> None:
        """Stop checking."""
        for task in self._tasks:
            task.stop()

    def problems(self) -> OpenProblems:
        """Return the open problems."""
        return self._record.problems

    def check(self) -> None:
        """Compare the faults with the open problems, and publish any change."""
        at, session = self._clock(), self._session
        if not session.generation:  # Some faults are known only from retained messages.
            return
        faults, lead_s = list(self._find_faults(at)), time.time() - at
        times = CheckTimes(at, self._alert_after_s, lambda moment: moment + lead_s)
        with self._lock:
            problems, alerts = track(self._record.problems, faults, times)
            unsent = (*self._record.unsent, *map(" ".join, alerts))
            self._store(HostRecord(problems, unsent[:MAX_UNSENT]))
        if session.connected:
            self._publish(session.generation)

    def _publish(self, generation: int) -> None:
        """Publish the list, unless the connection with this number already has it."""
        payload = self.problems().message().encode()
        if (generation, payload) != self._published:
            self._published = generation, payload
            self._session.publish(Publish(self._topic, payload, retain=True, durable=False))

    def send_alerts(self) -> None:
        """Deliver the pending alerts in order."""
        with suppress(InterruptedError):  # The next process sends the rest.
            while self._record.unsent:
                self._deliver(self._record.unsent[0])
                with self._lock:
                    self._store(replace(self._record, unsent=self._record.unsent[1:]))

    def _store(self, record: HostRecord) -> None:
        self._record = record
        if record != self._stored:
            with suppress(OSError):  # The next check retries.
                write_atomic(self._file, self._format.dump_json(record), mode=0o600)
                self._stored = record
