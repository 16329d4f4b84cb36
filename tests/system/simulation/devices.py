"""Stand-ins of the proplet's adapters: guests, outputs."""

from collections.abc import Callable, Iterable
from typing import Any
from zlib import crc32

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import GuestEnded, GuestStarted, OutputsDelayed, OutputsSent
from roost.chassis.effects import Publish
from roost.chassis.errors import ChassisError, FetchTimeoutError
from roost.chassis.transfer.fetcher import RetainedFetcher, publish_all
from roost.proplet.core.effects import Execute, PutOff, StopGuest, Sweep
from roost.proplet.core.events import TaskPreparationDeferred
from roost.proplet.errors import DataRefusedError, SecureSumError
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason

from .disk import Disk
from .process import Process
from .scenario import BAD
from .sums import READINGS, Member

Guest = Callable[[str, str, bytes], bytes]
"""A guest, which computes its output from a round's id, its base model's topic and that model.

A survey of the device's table has an empty round id and an empty model.
"""


class GuestError(Exception):
    """An error with which a guest exits."""


_IMAGE_S, _LONG_S, _LONG_OF = 0.02, 4.0, 6
"""An image takes the first time; that of one task in so many the second."""


class SimExecutor:
    """Fetches the model, computes, leaves the update on the disk; can be stopped on the way."""

    def __init__(
        self,
        process: Process,
        fetcher: RetainedFetcher,
        post: Callable[[Any], None],
        guest: Guest,
        run_s: Callable[[], float],
        begins: Callable[[str, int], None],
    ) -> None:
        self._hub, self._disk, self._clock = process.hub, process.disk, process.clock
        self._fetcher, self._post, self._guest = fetcher, post, guest
        self._run_s, self._begins, self._name = run_s, begins, process.name
        self._stopped: set[tuple[str, int]] = set()
        self._preparing: set[tuple[str, int]] = set()
        self._put_off: set[tuple[str, int]] = set()
        self.running = 0

    def stop(self, effect: StopGuest) -> None:
        """Stop an attempt."""
        self._stopped.add((effect.task_id, effect.attempt))

    def defer(self, effect: PutOff) -> None:
        """Defer an attempt, unless its guest has started."""
        key = (effect.task_id, effect.attempt)
        if key in self._preparing:
            self._preparing.remove(key)
            self._put_off.add(key)

    def execute(self, effect: Execute) -> Iterable[Any]:
        """Run an attempt to its end; one that was stopped has none."""
        key = (effect.task_id, effect.attempt)
        if key in self._stopped:
            return ()
        self.running += 1
        self._preparing.add(key)
        try:
            outcome = self._outcome(effect)
        finally:
            self.running -= 1
        if key in self._put_off:
            self._put_off.remove(key)
            return (TaskPreparationDeferred(self._clock(), *key),)
        if key in self._stopped or outcome is None:
            return ()
        return (GuestEnded(self._clock(), *key, outcome),)

    def _outcome(self, effect: Execute) -> AttemptOutcome | None:
        """Return how an attempt ends; None: it was put off."""
        spec = effect.spec
        patience = max(0.0, min(30.0, (effect.until - self._clock()) * 0.8))
        model = b""
        try:
            for wanted in spec.inputs:
                model = self._fetcher.fetch_topic(wanted.topic or "", patience).payload
        except ChassisError as error:
            return AttemptOutcome(FailureReason.INPUT_UNAVAILABLE, str(error))
        is_long = crc32(effect.task_id.encode()) % _LONG_OF == 0
        self._hub.sleep(_LONG_S if is_long else _IMAGE_S)
        key = (effect.task_id, effect.attempt)
        if key in self._stopped or key not in self._preparing:
            return None
        self._preparing.remove(key)
        self._begins(effect.task_id, effect.attempt)
        self._post(GuestStarted(self._clock(), effect.task_id, effect.attempt))
        if spec.is_service:
            return self._stay_up(effect)
        self._hub.sleep(self._run_s())
        if effect.until <= self._clock():
            return AttemptOutcome(FailureReason.TIME_LIMIT, "the deadline passed")
        return self._write_outputs(effect, model)

    def _write_outputs(self, effect: Execute, model: bytes) -> AttemptOutcome:
        """Run the guest, and store its outputs."""
        spec, folder = effect.spec, f"tasks/{effect.task_id}/{effect.attempt}"
        try:
            for output in spec.outputs:
                if "MODEL_URI" in spec.env:
                    made = self._guest(spec.env.get("ROUND_ID", ""), spec.env["MODEL_URI"], model)
                else:
                    made = READINGS[self._name]
                self._disk.write(f"{folder}/{output.file}", made)
        except GuestError as error:
            return AttemptOutcome(FailureReason.EXIT_CODE, str(error), exit_code=1)
        except OSError as error:
            return AttemptOutcome(FailureReason.INTERNAL, str(error))
        return AttemptOutcome(None, exit_code=0)

    def _stay_up(self, effect: Execute) -> AttemptOutcome:
        """Run until it is stopped, or until a bad version ends."""
        key, left = (effect.task_id, effect.attempt), 2
        while key not in self._stopped and left:
            self._hub.sleep(1.0)
            left -= effect.spec.env["VERSION"] == BAD
        return AttemptOutcome(FailureReason.EXIT_CODE, "a bad version")


class SimOutputs:
    """Publishes what guests left, and removes it."""

    def __init__(
        self, disk: Disk, session: Any, clock: Callable[[], float], member: Member | None
    ) -> None:
        self._disk, self._session, self._clock, self._member = disk, session, clock, member
        self._found = disk.names("tasks/")

    def send(self, effect: SendOutputs) -> Iterable[Any]:
        """Publish every output of an attempt."""
        folder, who = f"tasks/{effect.task_id}/{effect.attempt}", (effect.task_id, effect.attempt)
        try:
            if not self._session.wait_connected(30.0):
                raise FetchTimeoutError("no broker within 30 s")
            messages = []
            for output in effect.spec.outputs:
                made = self._disk.path(f"{folder}/{output.file}").read_bytes()
                if self._member is None or output.sum is None:
                    messages.append(Publish(output.topic, made, durable=False))
                else:
                    messages.append(self._member.submit(output, made, effect.attempt))
            publish_all(self._session, messages, 30.0)
        except FileNotFoundError as error:
            gone = AttemptOutcome(
                FailureReason.INTERNAL, f"{error.filename} is gone from this device"
            )
            return (OutputsSent(self._clock(), *who, refused=gone),)
        except (DataRefusedError, SecureSumError) as error:
            return (
                OutputsSent(self._clock(), *who, refused=AttemptOutcome(error.reason, str(error))),
            )
        except ChassisError:
            return (OutputsDelayed(self._clock(), *who),)
        return (OutputsSent(self._clock(), *who),)

    def discard(self, effect: Discard) -> None:
        """Remove the files of attempts."""
        for name in self._disk.names(f"tasks/{effect.task_id}/"):
            if int(name.split("/")[2]) < effect.below:
                self._disk.path(name).unlink(missing_ok=True)

    def sweep(self, effect: Sweep) -> None:
        """Remove the orphaned files that existed at startup."""
        kept = {f"{task_id}/{attempt}" for task_id, attempt in effect.keep}
        for name in self._found:
            if "/".join(name.split("/")[1:3]) not in kept:
                self._disk.path(name).unlink(missing_ok=True)
