"""Privacy budget enforcement: estimate the cost, charge it, run, then correct (BUDGET-010 ff.)."""

import os
import shutil
import time
import uuid
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.adapters.data.program_policy import raise_if_refused
from roost.proplet.core.data_grants import PrivacyBudgetLimit
from roost.proplet.core.privacy_ledger import PrivacyLedgerEntry
from roost.proplet.errors import PrivacyBudgetError, TaskStoppedError
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.untrusted_dirs import open_regular_file, remove_tree
from roost.proplet.runtimes.interface import RunnableImage, RunRequest
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.privacy_budgets import (
    COST_FILE,
    COST_MODE_VARIABLE,
    DECLARE_MODE,
    MAX_BYTES,
    REPORT_MODE,
    Cost,
)
from roost.protocol.task.report import FailureReason, Usage
from roost.protocol.task.stderr_summary import find_error_line

_MAX_REASON_CHARS: Final = 500
_SIGNAL_EXIT_BASE: Final = 128


@dataclass(frozen=True, slots=True)
class PrivacyBudgetedProgram:
    """An owner-approved program that runs on mounts with a privacy budget.

    Attributes:
        runnable: The program.
        limits: The budget of each mount.
        ledgers: The record of spending, or None if this device has no ledger.
    """

    runnable: RunnableImage
    limits: Mapping[str, PrivacyBudgetLimit]
    ledgers: PrivacyLedgerStore | None

    def run(
        self, run: RunRequest, stopper: Stopper, on_charged: Callable[[], None]
    ) -> GuestOutcome:
        """Charge a task's maximum privacy cost to its data mounts' ledgers, then run the task.

        Raises:
            PrivacyBudgetError: If the program is denied the data, or its outputs must not be sent.
            ProgramRefusedError: If the program refuses the task when it is asked for the cost.
            TaskStoppedError: If the task was stopped before it had access to the data.
        """
        if self.ledgers is None:
            raise self._refusal("cannot be charged: this device has no ledger")
        if isinstance(self.runnable, Program) and self.runnable.entry.script:
            raise self._refusal("runs task-supplied scripts, so its reported cost is not trusted")
        started_at = time.monotonic()
        max_cost, estimate = self._estimate_cost(run, stopper)
        entry = PrivacyLedgerEntry(
            id=uuid.uuid4().hex,
            at=round(time.time()),
            task=run.task_id,
            program=self.runnable.identity,
            cost=max_cost,
        )
        self.ledgers.charge(self.limits, entry)
        on_charged()
        run = replace(
            run,
            env={**run.env, COST_MODE_VARIABLE: REPORT_MODE},
            wall_s=max(0.001, run.wall_s - (estimate.wall_s or 0.0)),
            left_s=run.left_s - (time.monotonic() - started_at),  # includes a job's queue
        )
        outcome = self.runnable.run(run, stopper, None)
        if estimate.queue_s:
            queue_s = estimate.queue_s + (outcome.usage.queue_s or 0.0)
            outcome = replace(outcome, usage=outcome.usage.model_copy(update={"queue_s": queue_s}))
        # Stdout substitutes for a missing output, and the budget does not cover what it reveals.
        os.truncate(run.stdout, 0)
        if not _exited_on_its_own(outcome):
            return outcome
        actual_cost = None
        with suppress(ValueError):  # the error message would quote the program's output
            actual_cost = _read_cost(run.out)
        if actual_cost is None or not actual_cost.is_within(max_cost):
            if outcome.reason is None:
                raise self._refusal(
                    "reported no final cost, or exceeded its estimate, so its outputs are withheld"
                )
        elif actual_cost != max_cost:
            with suppress(OSError):
                self.ledgers.lower_charge(
                    self.limits, entry.model_copy(update={"cost": actual_cost})
                )
        return outcome

    def _estimate_cost(self, run: RunRequest, stopper: Stopper) -> tuple[Cost, Usage]:
        """Run the program without data; return its maximum privacy cost and the run's usage."""
        folder = run.out.with_name("ask")
        remove_tree(folder)
        try:
            # Running a program consumes its inputs, so give it copies.
            inputs = shutil.copytree(run.inputs, folder / "in", copy_function=_link)
            dry_run = replace(
                run,
                env={**run.env, COST_MODE_VARIABLE: DECLARE_MODE},
                mounts={},
                inputs=inputs,
                out=folder / "out",
                stdout=folder / "stdout",
            )
            outcome = self.runnable.run(dry_run, stopper, None)
            if outcome.stopped:
                raise TaskStoppedError("stopped while estimating its privacy cost")
            raise_if_refused(outcome)
            return self._read_estimate(outcome, dry_run.out), outcome.usage
        finally:
            remove_tree(folder)

    def _read_estimate(self, ended: GuestOutcome, out: Path) -> Cost:
        reason = find_error_line(ended.stderr_tail).removeprefix("error: ") or ended.message
        if ended.reason is None:
            try:
                return _read_cost(out)
            except ValueError as error:
                reason = str(error)
        # Hide the reason if the program is not sandboxed: it may have read the data anyway.
        detail = (
            f": {reason[:_MAX_REASON_CHARS]}"
            if self.runnable.is_isolated
            else ". Does the request enable differential privacy noise?"
        )
        raise self._refusal(f"did not report a privacy cost{detail}")

    def _refusal(self, why: str) -> PrivacyBudgetError:
        names = ", ".join(f"'{name}'" for name in self.limits)
        return PrivacyBudgetError(
            f"dataset {names} has a privacy budget, and the program {why}", ""
        )


def _exited_on_its_own(ended: GuestOutcome) -> bool:
    """Return whether a program exited without being killed.

    A killed program may have left an outdated privacy cost.
    """
    exited_with_error = (
        ended.reason is FailureReason.EXIT_CODE and 0 < (ended.exit_code or 0) < _SIGNAL_EXIT_BASE
    )
    return not ended.stopped and (ended.reason is None or exited_with_error)


def _read_cost(out: Path) -> Cost:
    """Read the privacy cost that a program reported in its output directory.

    Raises:
        ValueError: If the cost file is missing or invalid.
    """
    handle = open_regular_file(out, COST_FILE)
    if handle is None:
        raise ValueError(f"it wrote no output '{COST_FILE}'")
    with os.fdopen(handle, "rb") as file:
        return Cost.decode(file.read(MAX_BYTES + 1))


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # not every file system supports hard links
        shutil.copyfile(source, target)
