"""Commits a new release of Roost once it has connected and runs what ran before the update."""

import sqlite3
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.background import BackgroundComponent
from roost.chassis.logs import get_logger
from roost.proplet.adapters.update_program_check import ProgramRegressionCheck
from roost.proplet.adapters.update_service_check import ServiceRegressionCheck, read_services
from roost.proplet.guest import GuestRun, ModuleCache, run_guest
from roost.updater.launch import commit_update, find_unexpected_running_release
from roost.updater.record import UpdateRecord
from roost.updater.release_store import ReleaseStore

_RETRY_S: Final = 5.0
_TEST_S: Final = 60.0
_TEST_TASK: Final = bytes.fromhex(
    "0061736d01000000"  # a module
    "010401600000"  # with a type of functions without arguments,
    "03020100"  # one such function,
    "0503010001"  # one page of memory,
    "071302066d656d6f72790200065f73746172740000"  # both exported as memory and _start,
    "0a040102000b"  # and the function does nothing
)


@dataclass
class PostUpdateHealthCheck(BackgroundComponent):
    """The health check that a newly installed release runs on itself before it is committed.

    Attributes:
        updates: The releases installed on this device.
        is_connected: Returns whether the broker has accepted this proplet's connection.
        modules: The module cache for the test task, or None if this device runs no guests.
        restart: Stops this process so that it is restarted.
        joined_s: How long the connection must stay up, in seconds.
        programs: Probes the approved programs; None skips that check.
        poll_s: The interval between checks of the services, in seconds.
        clock: Returns monotonic time in seconds.
    """

    updates: ReleaseStore
    is_connected: Callable[[], bool]
    modules: ModuleCache | None
    restart: Callable[[], None]
    joined_s: float = 2.0
    programs: ProgramRegressionCheck | None = None
    poll_s: float = 0.5
    clock: Callable[[], float] = time.monotonic
    thread: threading.Thread | None = None
    _stopped: threading.Event = field(default_factory=threading.Event)

    def start(self) -> None:
        """Start the post-update health check if the running release has not passed it yet."""
        if self.updates.read().trial is not None:
            self.thread = threading.Thread(target=self._watch, name="update-trial", daemon=True)
            self.thread.start()

    def stop(self) -> None:
        """Stop the check."""
        self._stopped.set()

    def _watch(self) -> None:
        record = self.updates.read()
        if (running := find_unexpected_running_release(record)) is not None:
            self._reject(f"did not start: {running} runs instead")
            return
        while not self._stays_connected():
            if self._stopped.is_set():
                return
        problem = None if self.modules is None else run_test_task(self.modules)
        if problem is not None:
            get_logger().error("update.failed", why=f"its test task failed: {problem}")
            self.restart()
            return
        if (regression := self._find_regression(record)) is not None:
            self._reject(regression)
            return
        while not self._stopped.is_set():
            try:
                record = commit_update(self.updates)
            except OSError as error:  # the disk may be full only temporarily
                get_logger().warning("update.unsettled", why=str(error))
                self._stopped.wait(_RETRY_S)
            else:
                get_logger().info("update.settled", release=record.runs)
                return

    def _find_regression(self, record: UpdateRecord) -> str | None:
        """Return what worked before the update but now fails, waiting for long-running tasks."""
        assert record.trial is not None
        if self.programs is not None and (failure := self.programs.failure(record.trial.order)):
            return failure
        try:
            check = ServiceRegressionCheck(read_services(self.updates.saved_state(record.before)))
        except sqlite3.Error as error:
            get_logger().warning("update.services_unchecked", why=str(error))
            return None
        logged: list[str] = []
        while check.before and not self._stopped.wait(self.poll_s):
            with suppress(sqlite3.Error):  # The next poll may succeed.
                check.observe(read_services(self.updates.state), self.clock())
                if check.failure is not None or not check.waiting_for:
                    break
            if logged != check.waiting_for:  # If the trial times out, this is its reason.
                logged = check.waiting_for
                message = (
                    f"services that ran before the update are not running yet: {', '.join(logged)}"
                )
                get_logger().info("update.waiting", why=message)
        return check.failure

    def _reject(self, problem: str) -> None:
        """Roll back a newly installed release that failed its health check.

        If the rollback cannot be recorded, the trial's own timeout still applies.
        """
        get_logger().error("update.failed", why=problem)
        with suppress(OSError):
            self.updates.write(self.updates.read().rejected(problem))
            self.restart()

    def _stays_connected(self) -> bool:
        was_connected = self.is_connected()
        self._stopped.wait(self.joined_s)
        return was_connected and self.is_connected()


def run_test_task(modules: ModuleCache) -> str | None:
    """Run a no-op guest, and return the failure message, or None on success."""
    with tempfile.TemporaryDirectory(prefix="roost-") as folder:
        image = Path(folder, "test.wasm")
        image.write_bytes(_TEST_TASK)
        run = GuestRun(image, Path(folder, "out"), Path(folder, "stdout"), wall_s=_TEST_S)
        outcome = run_guest(run, modules)
    return None if outcome.reason is None else outcome.message
