"""Execution of the ``SendOutputs`` and ``Discard`` effects: publishing and removing outputs."""

import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from roost.agent.effects import Discard, SendOutputs
from roost.agent.events import OutputsDelayed, OutputsSent, ResendRequested
from roost.agent.reports import rejected_output_reason
from roost.agent.task import DataAccess
from roost.chassis.errors import BrokerRejectedError, ChassisError, PacketTooLargeError
from roost.chassis.files import open_atomic
from roost.chassis.logs import get_logger
from roost.chassis.transfer.file_publisher import FilePublisher, read_blob_list
from roost.proplet.adapters.checkpoints import pass_checkpoints_on
from roost.proplet.adapters.data.consent_refusals import ExplainRefusal, keep_refusal
from roost.proplet.adapters.data.mounts import Mounts, mount_names
from roost.proplet.adapters.logs.egress_log import (
    MAX_LISTED_DEVICES,
    EgressRecord,
    ignore_egress_record,
    record_refusal,
)
from roost.proplet.adapters.logs.input_summary import summarize_task_inputs
from roost.proplet.adapters.secure_sum.masking import OutputMasker
from roost.proplet.adapters.stored_outputs import StoredOutputs
from roost.proplet.adapters.task_folders import AttemptFolder, TaskFolders
from roost.proplet.core.data_guard import DataGuard
from roost.proplet.core.effects import Sweep
from roost.proplet.errors import DataRefusedError, InvalidSumValueError, SecureSumError
from roost.proplet.guest.untrusted_dirs import open_regular_file, remove_tree
from roost.protocol.task.outcome import AttemptOutcome
from roost.protocol.task.report import FailureReason
from roost.protocol.task.request import TaskOutput, TaskSpec
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.sums.partners import Partnership
from roost.wire.blob import INLINE_LIMIT

_REPORTABLE_REASONS: Final = (FailureReason.DATA_REFUSED, FailureReason.OUTPUT_REFUSED)
"""Failure reasons whose messages reveal nothing about the data."""
_REDACTED_SUM_ERROR: Final = (
    "the output cannot be added to the secure sum: it must contain only numbers within the sum's "
    "limit. The position of the invalid value is withheld, because the program could use it to "
    "leak data"
)


@dataclass(frozen=True, slots=True)
class OutputPublisher:
    """The publisher of task outputs, which also withdraws the blobs used for large ones.

    Attributes:
        proplet_id: The publisher of the blobs.
        folders: The directories of attempts.
        mounts: The rules for reading the device's data and publishing results from it.
        offers: Sends files.
        clock: Returns the event time in seconds.
        sums: Masks outputs that may leave only as part of a secure sum.
        record_egress: Records data in the egress log before it leaves the device.
        stored: The record of large outputs on disk.
        explain_refusal: Returns the refusal to report, which may name the owner's decision.
        stays_loaded: Returns whether an image is a program whose process outlives its tasks.
    """

    proplet_id: str
    folders: TaskFolders
    mounts: Mounts
    offers: FilePublisher
    clock: Callable[[], float]
    sums: OutputMasker
    record_egress: Callable[[EgressRecord], None] = ignore_egress_record
    stored: StoredOutputs = field(default_factory=lambda: StoredOutputs(time.time))
    stays_loaded: Callable[[str], bool] = lambda _image: False
    explain_refusal: ExplainRefusal = keep_refusal

    def send(self, effect: SendOutputs) -> Iterable[Any]:
        """Publish every output of an attempt: inline, or as a blob if it is large."""
        key = (effect.task_id, effect.attempt)
        folder = self.folders.attempt(*key)
        guard = self._current_guard(effect)
        try:
            guard = _admit(guard, effect)
            for output in effect.spec.outputs:
                self._send_output(effect, output, guard)
        except (DataRefusedError, SecureSumError) as error:
            if isinstance(error, DataRefusedError):
                error = self.explain_refusal(effect.task_id, effect.spec, error)
                program = _access(effect).image
                record_refusal(self.record_egress, effect.task_id, effect.spec, program, error)
            message = (
                _REDACTED_SUM_ERROR
                if isinstance(error, InvalidSumValueError) and guard.sum_of
                else str(error)
            )
            refused = AttemptOutcome(error.reason, message, message_code=error.message_code)
        except PacketTooLargeError as error:
            refused = AttemptOutcome(FailureReason.OUTPUT_TOO_LARGE, str(error))
        except BrokerRejectedError as error:
            hint = f"publish under outputs/{self.proplet_id}/, or to a topic that a workload names"
            refused = AttemptOutcome(rejected_output_reason(error), f"{error}: {hint}")
            refused = guard.redact(refused)  # The error may contain the output's size.
        except FileNotFoundError as error:
            refused = AttemptOutcome(
                FailureReason.INTERNAL, f"{error.filename} no longer exists on this device"
            )
        except (ChassisError, OSError) as error:
            get_logger().warning("outputs.delayed", task=effect.task_id, why=str(error))
            return (OutputsDelayed(self.clock(), *key),)
        else:
            self._limit_disk_use(folder, effect.task_id)
            return (OutputsSent(self.clock(), *key),)
        self._stop_serving(folder)
        if refused.reason not in _REPORTABLE_REASONS:
            refused = guard.redact(refused)
        # Log only after redacting: a failed Roost update publishes this log's last reason.
        get_logger().warning("outputs.refused", task=effect.task_id, why=refused.message)
        return (OutputsSent(self.clock(), *key, refused=refused),)

    def _current_guard(self, effect: SendOutputs) -> DataGuard:
        """Return an attempt's restrictions under the rules, which may have changed since it ran."""
        guard = self.mounts.guard(_access(effect).mounts, self.mounts.find())
        return replace(guard, summed=effect.spec.is_summed)

    def _send_output(self, effect: SendOutputs, output: TaskOutput, guard: DataGuard) -> None:
        folder = self.folders.attempt(effect.task_id, effect.attempt)
        access, person = _access(effect), effect.spec.requested_by
        sent = EgressRecord(
            "output", effect.task_id, access.image, output.topic, requested_by=person
        )
        with ExitStack() as stack:
            source, keep_s = folder.root, output.keep_s
            check: Callable[[Iterable[str]], None] = guard.check
            if output.sum is None or not self.sums.has_masked_input(folder.root):
                source = _open_output(folder, output, stack)
            if output.sum is not None:
                partnership = Partnership(guard.partners, access.task_digest)
                source = self.sums.mask_output(
                    output, output.sum, source, folder.root, guard.required_lengths, partnership
                )
                # A masked input may go to any topic, since only the total reveals anything.
                check, keep_s = _allow_any_topic, None
                sent = self._as_masked_input(sent, output.sum, partnership)
                sent = replace(sent, inputs=summarize_task_inputs(effect.spec, folder.root))
                _delete_unmasked(folder, effect.spec)
            topic, size = sent.topic, source.stat().st_size
            if effect.spec.log_group is not None:
                sent = sent.in_group(effect.spec.log_group, self.proplet_id)
            on_demand = self._is_on_demand(output, size)
            if on_demand:
                is_writable = output.sum is None and self.stays_loaded(access.image)
                if guard.mounts and is_writable:
                    source = _seal_output(folder, output, source)
                check = partial(self._begin_serving, effect, output)
            before_send = partial(self._check_and_record, source, sent, check)
            self.offers.send(
                source,
                topic,
                self.proplet_id,
                folder.blob_list,
                effect.until - self.clock(),
                before_send,
                keep_s=keep_s,
                on_demand=on_demand,
                progress=partial(
                    self.stored.record_progress,
                    folder,
                    output.file,
                    is_public=not guard.withholds_details,
                ),
            )

    def _as_masked_input(
        self, sent: EgressRecord, wanted: PrivateSum, partnership: Partnership
    ) -> EgressRecord:
        """Return an output's egress record with the secure sum that masks it, and its devices."""
        devices = self.sums.planned_devices(wanted)
        return replace(
            sent,
            what="part of a sum",
            topic=self.sums.topic(wanted),
            sum=wanted.id,
            devices=len(devices),
            others=[name for name in devices if name != self.proplet_id][:MAX_LISTED_DEVICES],
            partners=partnership.names_except(self.proplet_id) or None,
        )

    def _is_on_demand(self, output: TaskOutput, size: int) -> bool:
        is_large = size > max(INLINE_LIMIT, self.offers.on_demand_above)
        if not is_large or self.offers.server is None:
            return False
        if output.sum is not None:
            return self.sums.accepts_on_demand(output.sum)
        return bool(output.on_demand)

    def _begin_serving(
        self, effect: SendOutputs, output: TaskOutput, topics: Iterable[str]
    ) -> None:
        """Check that an output may be served on ``topics``, now and for as long as it is."""
        blob_topics = tuple(topics) if output.sum is None else ()  # Masked inputs reveal nothing.

        def authorize() -> None:
            _admit(self._current_guard(effect), effect).check(blob_topics)

        authorize()
        folder = self.folders.attempt(effect.task_id, effect.attempt)
        self.stored.begin_serving(folder, effect.task_id, output.file, authorize)

    def _check_and_record(
        self,
        source: Path,
        sent: EgressRecord,
        check: Callable[[Iterable[str]], None],
        topics: Iterable[str],
    ) -> None:
        """Check that a file may be sent to ``topics``, then record it in the egress log."""
        check(topics)
        self.record_egress(replace(sent, bytes=source.stat().st_size))

    def _limit_disk_use(self, folder: AttemptFolder, task_id: str) -> None:
        """Record an attempt's blobs, and evict earlier outputs if they take too much space."""
        with suppress(OSError):  # The attempt was removed meanwhile.
            if size := sum(manifest.size for manifest in read_blob_list(folder.blob_list)):
                self.stored.record_size(folder, task_id, size)
                excess = self.stored.find_excess(shutil.disk_usage(folder.root).free, keep=folder)
                for attempt in excess:
                    get_logger().warning("outputs.evicted", folder=str(attempt.root))
                self._remove(excess)

    def review_served(self) -> None:
        """Stop serving outputs that the owner's rules no longer allow, and report the unread."""
        for folder, authorize in self.stored.served():
            try:
                authorize()
            except DataRefusedError as error:
                get_logger().warning("outputs.withdrawn", folder=str(folder.root), why=str(error))
                self._stop_serving(folder)
            except OSError as error:
                get_logger().warning("outputs.unchecked", folder=str(folder.root), why=str(error))
        self.stored.announce()

    def _stop_serving(self, folder: AttemptFolder) -> None:
        if self.stored.stop_serving(folder):
            self.offers.withdraw([folder.blob_list])

    def discard(self, effect: Discard) -> None:
        """Remove task attempts' files, and withdraw the blobs that no other attempt offers."""
        attempts = self.folders.attempts(effect.task_id)
        earlier = [attempt for number, attempt in attempts if number < effect.below]
        for attempt in earlier if effect.has_successor else ():
            with suppress(OSError):  # The successor then starts from the beginning.
                pass_checkpoints_on(attempt, self.folders.attempt(effect.task_id, effect.below))
        self._remove(earlier)

    def sweep(self, effect: Sweep, found: Iterable[AttemptFolder]) -> list[ResendRequested]:
        """Remove the files of attempts that this proplet no longer tracks.

        Args:
            effect: Lists the attempts to keep.
            found: The attempt directories that existed at startup.

        Returns:
            A request to resend each task with on-demand outputs. Resending checks the owner's
            current rules, and then serves the outputs again.
        """
        kept = {self.folders.attempt(task_id, number): task_id for task_id, number in effect.keep}
        self._remove(attempt for attempt in found if attempt not in kept)
        resends = []
        for folder, task_id in kept.items():
            if manifests := read_blob_list(folder.blob_list):
                self.stored.record_size(folder, task_id, sum(blob.size for blob in manifests))
            if any(manifest.on_demand for manifest in manifests):
                resends.append(ResendRequested(self.clock(), task_id))
        return resends

    def _remove(self, attempts: Iterable[AttemptFolder]) -> None:
        existing = [attempt for attempt in attempts if attempt.root.is_dir()]
        self.offers.withdraw([attempt.blob_list for attempt in existing])
        for attempt in existing:
            self.stored.forget(attempt)
            try:
                self.folders.remove(attempt)
            except OSError as error:
                # The next start removes them. Do not log file names, which the guest chose.
                get_logger().error("files.left", folder=str(attempt.root), why=error.strerror)


def _access(effect: SendOutputs) -> DataAccess:
    return effect.access or DataAccess(tuple(mount_names(effect.spec.mounts)), image="")


def _admit(guard: DataGuard, effect: SendOutputs) -> DataGuard:
    """Check that an attempt's outputs may leave the device, and return its program's restrictions.

    Raises:
        DataRefusedError: If they may not.
    """
    access = _access(effect)
    guard = guard.admit_task(access.image, effect.spec).bind(effect.spec)
    guard.require_budgets_charged(access.charged)
    guard.require_same_terms(access.terms)
    guard.check(output.topic for output in effect.spec.outputs)
    return guard


def _seal_output(folder: AttemptFolder, output: TaskOutput, source: Path) -> Path:
    """Replace an output with a copy that its program cannot reach, and return the copy's path.

    A process that stays loaded can keep the original open, and could otherwise release new data
    with every request for it, without an entry in the egress log or a charge to a budget.
    """
    sealed = folder.sealed_output(output.file)
    if not sealed.exists():
        with source.open("rb") as original, open_atomic(sealed, mode=0o600) as copy:
            shutil.copyfileobj(original, copy)
        with suppress(OSError):
            (folder.out / output.file).unlink()
    return sealed


def _open_output(folder: AttemptFolder, output: TaskOutput, stack: ExitStack) -> Path:
    """Open an output file until ``stack`` exits; return a path that a guest cannot redirect.

    Raises:
        FileNotFoundError: If the output no longer exists.
    """
    if (sealed := folder.sealed_output(output.file)).exists():
        return sealed
    handle = open_regular_file(folder.out, output.file)
    if sys.platform != "linux":  # only Linux has warm processes that could still create a link
        if handle is None:
            return folder.stdout.resolve(strict=True)
        os.close(handle)
        return folder.out / output.file
    if handle is None:
        handle = os.open(folder.stdout, os.O_RDONLY | os.O_CLOEXEC)
    stack.callback(os.close, handle)
    return Path(f"/proc/self/fd/{handle}")


def _allow_any_topic(_topics: Iterable[str]) -> None:
    """Accept every destination topic, as a no-op replacement for the data access check."""


def _delete_unmasked(folder: AttemptFolder, spec: TaskSpec) -> None:
    """Delete the unmasked outputs, if all of the task's outputs go into secure sums.

    Call this only once the masked input is on disk, because retries send that file.
    """
    if all(output.sum is not None for output in spec.outputs):
        remove_tree(folder.out)
        folder.stdout.unlink(missing_ok=True)
