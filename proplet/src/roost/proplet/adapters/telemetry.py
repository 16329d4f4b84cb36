"""Background publishing of telemetry, and detection of changed data mounts."""

import threading
import time
from collections.abc import Callable
from typing import Any, Final

from roost.chassis.background import PeriodicTask
from roost.chassis.clock import boot_time
from roost.chassis.effects import Publish
from roost.chassis.logs import get_logger
from roost.chassis.ports import SessionPort
from roost.proplet.adapters.data.mounts import Mounts, read_tags
from roost.proplet.adapters.device_info import sample_telemetry
from roost.proplet.adapters.transfer_progress import TransferMeter
from roost.proplet.core.events import DataMountsReported
from roost.proplet.heartbeat_schedule import HeartbeatSchedule
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.protocol.task import topics
from roost.protocol.task.input_faults import InputFault
from roost.protocol.task.presence import TELEMETRY_RETENTION_PERIODS
from roost.protocol.task.reason_codes import TroubleCode

RULES_POLL_S: Final = 0.5
"""The interval between checks for changed data rules and mounts, in seconds."""


class TelemetrySampler(PeriodicTask):
    """A periodic job that publishes telemetry and reports mount changes to the core."""

    def __init__(  # noqa: PLR0913, PLR0917 - one argument per source of telemetry
        self,
        session: SessionPort,
        proplet_id: str,
        period_s: float,
        running: Callable[[], int],
        mounts: Mounts,
        programs: ProgramFiles,
        trouble: Callable[[], str | None],
        clock: Callable[[], float],
        post: Callable[[Any], None],
        is_paused: Callable[[], bool] = bool,
        packet_loss: Callable[[], float | None] = lambda: None,
        is_disk_full: Callable[[], bool] = bool,
        disk_free_mb: Callable[[], int | None] = lambda: None,
        transfers: TransferMeter | None = None,
        schedule: HeartbeatSchedule | None = None,
        is_busy: Callable[[], bool] = bool,
        input_faults: Callable[[], tuple[InputFault, ...]] = tuple,
    ) -> None:
        """Set up periodic telemetry sampling and polling of the data mounts.

        Args:
            session: The proplet's broker connection.
            proplet_id: This proplet's id.
            period_s: The sampling interval in seconds.
            running: Returns the number of running tasks.
            mounts: The data mounts.
            programs: The files in which the device owner approves programs.
            trouble: Returns the fault that prevents this proplet from writing its state, if any.
            clock: Returns the event time in seconds.
            post: Delivers an event to the core.
            is_paused: Returns whether new tasks are paused.
            packet_loss: Samples the fraction of packets that the connection loses.
            is_disk_full: Returns whether the fault that `trouble` reports is a full disk.
            disk_free_mb: Returns the disk space available for tasks, in MiB.
            transfers: The meter of long downloads and uploads.
            schedule: The schedule of heartbeats while the device is idle.
            is_busy: Returns whether the device has work.
            input_faults: Returns the faults of local inputs that may leave the device.
        """
        super().__init__(period_s, "sampler", self._tick)
        self._session = session
        self._topic = topics.TELEMETRY.format(proplet_id=proplet_id)
        self._period_s, self._running, self._mounts = period_s, running, mounts
        self._programs = programs
        self._clock, self._post, self._trouble = clock, post, trouble
        self._is_disk_full = is_disk_full
        self._is_paused, self._reported_paused = is_paused, False
        self._packet_loss = packet_loss
        self._disk_free_mb, self._transfers = disk_free_mb, transfers or TransferMeter()
        self._schedule, self._is_busy = schedule or HeartbeatSchedule(), is_busy
        self._input_faults = input_faults
        self._known: object = None
        self._stamp: object = None
        self._poll_lock = threading.Lock()
        self._mount_names: tuple[str, ...] | None = None

    def start(self) -> None:
        """Report the data mounts before the first presence message, then start sampling."""
        self.poll_mounts()
        super().start()

    def poll_mounts(self) -> None:
        """Report the mounts to the core if they changed."""
        with self._poll_lock:
            self._poll_mounts()

    def poll_rules(self) -> None:
        """Announce changed data rules and mounts promptly, since clients plan requests by them."""
        if self._mounts.stamp() != self._stamp:
            self.poll_mounts()

    def _poll_mounts(self) -> None:
        self._stamp = self._mounts.stamp()
        found = self._mounts.find()
        state = (tuple(found), self._mounts.announce(found), read_tags(found))
        if state[0] != self._mount_names:  # `roost doctor` detects lost data from these lines.
            before, self._mount_names = ",".join(self._mount_names or ()), state[0]
            get_logger().info("mounts.found", mounts=",".join(state[0]), before=before)
        if state != self._known:
            self._known = state
            self._post(DataMountsReported(self._clock(), *state))

    def sample(self, *, if_due: bool = False) -> None:
        """Publish one telemetry sample of this device, if the broker is connected."""
        if self._session.connected:
            # Report faults here, because messages that wait for the disk cannot report its failure.
            trouble = self._trouble() or self._mounts.rules.current().broken
            trouble = trouble or self._programs.current().broken
            self._reported_paused = paused = self._is_paused()
            sample = sample_telemetry(self._running(), trouble=trouble, paused=paused)
            code = TroubleCode.DISK_FULL.value if self._is_disk_full() else None
            sample = sample.model_copy(
                update={
                    "packet_loss": self._packet_loss(),
                    "trouble_code": code,
                    "disk_free_mb": self._disk_free_mb(),
                    "transfers": self._transfers.current or None,
                    "input_faults": self._input_faults() or None,
                }
            )
            is_idle = not (self._is_busy() or sample.transfers or paused)
            period_s = max(self._period_s, self._schedule.idle_period_s if is_idle else 0)
            timing = {"clock": round(time.time(), 0), "period_s": period_s}
            if not self._schedule.is_due(dict(sample) | timing, boot_time()) and if_due:
                return
            payload, expiry_s = (
                sample.model_copy(update=timing).encode(),
                period_s * TELEMETRY_RETENTION_PERIODS,
            )
            self._session.publish(
                Publish(self._topic, payload, retain=True, expiry_s=expiry_s, durable=False)
            )

    def report_pause_change(self) -> None:
        """Publish a sample immediately if the device has just paused or resumed."""
        if self._is_paused() != self._reported_paused:
            self.sample()

    def report_transfers(self) -> None:
        """Publish a sample immediately if a long transfer has advanced, stalled or ended."""
        if self._transfers.measure():
            self.sample()

    def _tick(self) -> None:
        self.poll_mounts()
        self.sample(if_due=True)
