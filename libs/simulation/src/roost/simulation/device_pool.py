"""Simulated devices on one broker connection, for secure aggregation.

Each device follows the task protocol like a proplet, so the services cannot tell them apart. Only
the state that must survive a crash is left out, since these simulations never resume.
"""

import threading
import time
import uuid
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError
from roost.chassis.received_message import ReceivedMessage
from roost.chassis.transfer.fetcher import publish_all
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.proplet.adapters.secure_sum.committee import CommitteeMember
from roost.proplet.errors import PropletError
from roost.proplet.runtimes.interface import RunRequest
from roost.protocol.task import topics
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.proplet_requests import StartTask, StopReason, StopTask
from roost.protocol.task.report import FailureReason, Report, ReportStatus
from roost.simulation.config import SimulationConfig
from roost.simulation.device_presence import presence_messages
from roost.simulation.device_tasks import DeviceTask, TaskExecutor
from roost.simulation.workers.interface import Workers
from roost.simulation.workers.script_workers import ScriptWorkers
from roost.wire.ids import DERIVED_SEPARATOR

_HEARTBEAT_S: Final = 20.0
_POLL_S: Final = 0.1
_PUBLISH_S: Final = 30.0
_STORED_ROUNDS: Final = 2
"""The number of rounds per experiment whose outputs can be sent again."""


class TaskObserver:
    """A hook into the tasks of simulated devices. This base class changes nothing.

    Attributes:
        workers: The script's processes, once the site has started.
        device: The device whose tasks should start first, or None.
    """

    workers: ScriptWorkers
    device: str | None = None

    def wrap(self, workers: Workers) -> Workers:
        """Return the workers that the driver uses. The other methods serve secure aggregation."""
        return workers

    def intercept(self, task: DeviceTask, fetch: Callable[[], RunRequest]) -> bool:  # noqa: ARG002
        """Return True to fail a new task without running it. `fetch` downloads its inputs."""
        return False

    def on_failure(self, task: DeviceTask, run: RunRequest) -> None:
        """Handle a task that has failed, while its inputs still exist."""


class DevicePool:
    """The task agent of all simulated devices.

    Args:
        connection: A broker connection that only the devices use.
        simulation: The simulation.
        executor: Runs the tasks.
        observer: Sees each task before it runs.
    """

    def __init__(
        self,
        connection: BrokerConnection,
        simulation: SimulationConfig,
        executor: TaskExecutor,
        observer: TaskObserver,
    ) -> None:
        self._connection, self._simulation = connection, simulation
        self._executor, self._observer = executor, observer
        self._devices, self._boot_id = simulation.proplets, uuid.uuid4().hex
        self._committee: list[CommitteeMember] = []
        # Only the receiving thread changes these two.
        self._tasks: dict[str, DeviceTask] = {}
        self._rounds: dict[str, dict[str, list[str]]] = defaultdict(dict)
        self._lock = threading.Lock()
        self._queues: dict[str, deque[Callable[[], object]]] = {}
        # The extra threads transfer files while all workers are training.
        self._threads = ThreadPoolExecutor(2 * simulation.worker_count + 1, "device")
        self._is_closed = False
        self._receiver = threading.Thread(target=self._receive, name="devices", daemon=True)

    def start(self) -> None:
        """Bring all devices online.

        Raises:
            RoostError: If the broker does not accept their presence.
        """
        requests = (topics.START, topics.STOP, topics.RESEND_OUTPUTS)
        self._connection.subscribe(*(topic.filter for topic in requests), retained=False)
        if self._simulation.update_type == "sum":
            self._committee = list(map(self._executor.committee_member, self._devices))
        for member in self._committee:
            member.start()
        self._connection.session.wait_subscribed(_PUBLISH_S)
        try:
            self._publish_all(
                (topics.KEYS.format(proplet_id=member.proplet_id), member.keys.public.encode())
                for member in self._committee
            )
            self._publish_all(presence_messages(self._simulation, self._boot_id))
        except ChassisError as error:
            raise RoostError(f"cannot start the simulated devices: {error}") from error
        self._receiver.start()

    def close(self) -> None:
        """Cancel all tasks, and wait until their scripts have exited."""
        self._is_closed = True
        if self._receiver.is_alive():
            self._receiver.join()
        for task in self._tasks.values():
            task.cancel()
        self._threads.shutdown(cancel_futures=True)
        for member in self._committee:
            member.stop()

    def _publish_all(self, retained: Iterable[tuple[str, bytes]]) -> None:
        messages = (Publish(*message, retain=True, durable=False) for message in retained)
        publish_all(self._connection.session, messages, _PUBLISH_S)

    def _publish(self, topic: str, payload: bytes) -> None:
        self._connection.session.publish(Publish(topic, payload, durable=False), lambda _: None)

    def _receive(self) -> None:
        """Handle the manager's requests, and send the devices' heartbeats in turn."""
        interval_s, turn = _HEARTBEAT_S / len(self._devices), 0
        due, heartbeat = time.monotonic() + interval_s, Telemetry().encode()
        while not self._is_closed:
            if (received := self._connection.next(_POLL_S)) is not None:
                self._handle(received)
            due = max(due, time.monotonic() - _HEARTBEAT_S)  # The machine may have slept.
            while due <= time.monotonic():
                self._publish(topics.TELEMETRY.format(proplet_id=self._devices[turn]), heartbeat)
                due, turn = due + interval_s, (turn + 1) % len(self._devices)
                for task in self._tasks.values() if turn == 0 else ():
                    if task.outcome is not None and not task.is_recorded:
                        self._report_status(task)

    def _handle(self, received: ReceivedMessage) -> None:
        _, device, _, task_id, _ = received.topic.split("/")
        known = self._tasks.get(task_id)
        if start := decode_received(topics.START, received, StartTask):
            if known is None or known.start.attempt < start.attempt:
                self._accept(DeviceTask(device, task_id, start))
            else:
                self._report_status(known)
        elif known is None:
            return
        elif stop := decode_received(topics.STOP, received, StopTask):
            if stop.attempt < known.start.attempt:
                return
            if stop.reason is StopReason.RECORDED and known.outcome is not None:
                known.is_recorded = True
            else:
                self._forget(task_id)
        elif known.outcome is not None and known.outcome.reason is None:
            self._enqueue(device, partial(self._executor.send_outputs, known))

    def _accept(self, task: DeviceTask) -> None:
        """Queue a task, and forget the finished tasks of its experiment's earlier rounds."""
        self._forget(task.task_id)
        self._tasks[task.task_id] = task
        round_id = task.task_id.rpartition(DERIVED_SEPARATOR)[0]
        rounds = self._rounds[round_id.partition(DERIVED_SEPARATOR)[0]]
        rounds.setdefault(round_id, []).append(task.task_id)
        if len(rounds) > _STORED_ROUNDS:
            for task_id in rounds.pop(next(iter(rounds))):
                if (earlier := self._tasks.get(task_id)) is not None and earlier.is_recorded:
                    self._forget(task_id)
                elif earlier is not None:  # A straggler's update may still count.
                    rounds[round_id].append(task_id)
        if self._observer.intercept(task, partial(self._executor.fetch_inputs, task)):
            task.outcome = AttemptOutcome(FailureReason.INTERNAL, "stopped for debugging")
            self._report_status(task)
        else:
            self._enqueue(task.device, partial(self._execute, task))

    def _forget(self, task_id: str) -> None:
        if (task := self._tasks.pop(task_id, None)) is not None:
            task.cancel()
            self._enqueue(task.device, partial(self._executor.discard, task))

    def _enqueue(self, device: str, job: Callable[[], object]) -> None:
        """Run a job after the device's earlier ones, because they share the device's files."""
        with self._lock:
            jobs = self._queues.setdefault(device, deque())
            jobs.append(job)
            if len(jobs) == 1:
                self._threads.submit(self._run_next, device)

    def _run_next(self, device: str) -> None:
        jobs = self._queues[device]
        try:
            jobs[0]()
        finally:
            with self._lock, suppress(RuntimeError):  # The pool has been shut down.
                jobs.popleft()
                if jobs:
                    self._threads.submit(self._run_next, device)

    def _execute(self, task: DeviceTask) -> None:
        if task.is_cancelled:
            return
        try:
            run = self._executor.fetch_inputs(task)
            outcome = self._executor.execute(task, run, partial(self._report, task))
            if outcome is not None and outcome.reason is not None:
                self._observer.on_failure(task, run)
        except PropletError as error:
            outcome = AttemptOutcome(error.reason, str(error))
        except Exception as error:  # noqa: BLE001 - fail the task, or its round would hang
            outcome = AttemptOutcome(FailureReason.INTERNAL, f"cannot run the script: {error}")
        if outcome is not None and not task.is_cancelled:
            task.outcome = outcome
            self._report_status(task)

    def _report_status(self, task: DeviceTask) -> None:
        if task.outcome is None:
            self._report(task, ReportStatus.RUNNING if task.is_running else ReportStatus.ACCEPTED)
        else:
            self._send_report(task, task.outcome.report(task.start.attempt, self._boot_id))

    def _report(
        self, task: DeviceTask, status: ReportStatus, progress: dict[str, Any] | None = None
    ) -> None:
        attempt = task.start.attempt
        report = Report(attempt=attempt, boot_id=self._boot_id, status=status, progress=progress)
        self._send_report(task, report)

    def _send_report(self, task: DeviceTask, report: Report) -> None:
        topic = topics.REPORT.format(proplet_id=task.device, task_id=task.task_id)
        self._publish(topic, report.encode())
