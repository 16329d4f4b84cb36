"""Runs a program on data that has a budget: ask, charge, run, correct (rules BUDGET-010 ff.)."""

import os
import shutil
import time
import uuid
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from roost.proplet.adapters.ledgers import Ledgers
from roost.proplet.core.data_grants import Limit
from roost.proplet.core.ledger import Entry
from roost.proplet.errors import NotCounted, TaskStopped
from roost.proplet.guest import GuestOutcome, Stopper
from roost.proplet.guest.folders import read_regular, remove
from roost.proplet.runtimes.port import Run, Runnable
from roost.proplet.runtimes.program.runtime import Program
from roost.protocol.task.budgets import ASK, FILE, MAX_BYTES, TELL, VARIABLE, Cost
from roost.protocol.task.complaint import complaint
from roost.protocol.task.report import FailureReason

_WHY_CHARS: Final = 500
_SIGNALLED: Final = 128


@dataclass(frozen=True, slots=True)
class Counted:
    """A program that its owner allowed on mounts with a budget.

    Attributes:
        runs: The program.
        limits: The budgets, by mount.
        ledgers: What is spent of them; None: this device keeps no count.
    """

    runs: Runnable
    limits: Mapping[str, Limit]
    ledgers: Ledgers | None

    def run(self, run: Run, stopper: Stopper) -> GuestOutcome:
        """Run an attempt, once what it may cost is on the disk.

        Raises:
            NotCounted: it got no data, or nothing of it may leave.
            TaskStopped: before it got any.
        """
        if self.ledgers is None:
            raise self._refusal("is on a device without a ledger")
        if isinstance(self.runs, Program) and self.runs.entry.script:
            raise self._refusal("runs whatever script a task brings, so its word is not taken")
        most, took_s = self._ask(run, stopper)
        entry = Entry(
            id=uuid.uuid4().hex,
            at=round(time.time()),
            task=run.task_id,
            program=self.runs.identity,
            cost=most,
        )
        self.ledgers.charge(self.limits, entry)
        run = replace(run, env={**run.env, VARIABLE: TELL}, wall_s=max(0.001, run.wall_s - took_s))
        ended = self.runs.run(run, stopper, None)
        # It stands in for an output that is missing, and nobody has counted what it tells.
        os.truncate(run.stdout, 0)
        if not _ended_itself(ended):
            return ended
        said = None
        with suppress(ValueError):  # why would be the program's words
            said = _said(run.out)
        if said is None or not said.is_within(most):
            if ended.reason is None:
                raise self._refusal("named no cost afterwards, or more than before: nothing leaves")
        elif said != most:
            with suppress(OSError):
                self.ledgers.correct(self.limits, entry.model_copy(update={"cost": said}))
        return ended

    def _ask(self, run: Run, stopper: Stopper) -> tuple[Cost, float]:
        """Run the program without any data; what it may cost, and how many seconds that took."""
        folder = run.out.with_name("ask")
        remove(folder)
        try:
            # A program takes its inputs away.
            inputs = shutil.copytree(run.inputs, folder / "in", copy_function=_link)
            asking = replace(
                run,
                env={**run.env, VARIABLE: ASK},
                mounts={},
                inputs=inputs,
                out=folder / "out",
                stdout=folder / "stdout",
            )
            ended = self.runs.run(asking, stopper, None)
            if ended.stopped:
                raise TaskStopped("stopped while it was asked for its cost")
            return self._answer(ended, asking.out), ended.usage.wall_s or 0.0
        finally:
            remove(folder)

    def _answer(self, ended: GuestOutcome, out: Path) -> Cost:
        why = complaint(ended.stderr_tail).removeprefix("error: ") or ended.message
        if ended.reason is None:
            try:
                return _said(out)
            except ValueError as error:
                why = str(error)
        # One that is not shut in may have found data all the same.
        told = (
            f": {why[:_WHY_CHARS]}" if self.runs.keeps_apart else ". Does the order ask for noise?"
        )
        raise self._refusal(f"names no cost{told}")

    def _refusal(self, why: str) -> NotCounted:
        names = ", ".join(f"'{name}'" for name in self.limits)
        return NotCounted(f"mount {names} has a budget, and the program {why}", "")


def _ended_itself(ended: GuestOutcome) -> bool:
    """Tell whether a program had the last word: one that was killed may have written it earlier."""
    gave_up = ended.reason is FailureReason.EXIT_CODE and 0 < (ended.exit_code or 0) < _SIGNALLED
    return not ended.stopped and (ended.reason is None or gave_up)


def _said(out: Path) -> Cost:
    """Return the cost among a program's outputs.

    Raises:
        ValueError: there is none that can be read.
    """
    handle = read_regular(out, FILE)
    if handle is None:
        raise ValueError(f"it wrote no output '{FILE}'")
    with os.fdopen(handle, "rb") as file:
        return Cost.decode(file.read(MAX_BYTES + 1))


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # not every disk can
        shutil.copyfile(source, target)
