"""The ledger of privacy costs for the tasks that read a mount (rules BUDGET-020 ff.).

Each line holds the CRC-32 of a JSON object, a space, and that object. The last line with a given id
wins: a run is first charged its maximum cost, and then its actual cost if that was lower.
"""

import zlib
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, Literal

from pydantic import BaseModel, ConfigDict
from roost.proplet.core.data_grants import PrivacyBudgetLimit
from roost.proplet.errors import BudgetExceededError, PrivacyBudgetError
from roost.protocol.task import accounting
from roost.protocol.task.privacy_budgets import Budget, Cost, format_epsilon

_BEFORE_JSON: Final = len("00000000 ")


class PrivacyLedgerEntry(BaseModel):
    """A ledger entry for one run of a task.

    Attributes:
        v: The version of the line format.
        id: A unique id for the run. A task that restarts after a crash is charged again.
        at: Unix time in seconds, on the device's clock.
        task: The task's id.
        program: A guest's SHA-256, or ``program:NAME``.
        cost: The cost charged for the run.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    v: Literal[1] = 1
    id: str
    at: float
    task: str
    program: str
    cost: Cost

    def to_line(self) -> bytes:
        """Serialize the entry as a ledger line."""
        return _with_checksum(self.model_dump_json().encode()) + b"\n"

    @staticmethod
    def from_line(line: bytes) -> "PrivacyLedgerEntry | None":
        """Parse a line without its newline, or return None if it is incomplete or corrupt."""
        text = line[_BEFORE_JSON:].removesuffix(b"\r")
        try:
            return (
                PrivacyLedgerEntry.model_validate_json(text)
                if line.startswith(_with_checksum(text))
                else None
            )
        except ValueError:
            return None


def _with_checksum(text: bytes) -> bytes:
    return b"%08x %s" % (zlib.crc32(text), text)


@dataclass(slots=True)
class PrivacyBudgetLedger:
    """The privacy costs recorded in one data mount's ledger file.

    Attributes:
        entries: The runs by id, oldest first.
        damaged: The numbers of the unreadable lines.
        is_copy: Whether the ledger comes from a backup, and so lacks later spending.
    """

    entries: dict[str, PrivacyLedgerEntry] = field(default_factory=dict)
    damaged: tuple[int, ...] = ()
    is_copy: bool = False
    _steps: Counter[tuple[float, float]] = field(default_factory=Counter)

    @classmethod
    def read(cls, content: bytes) -> "PrivacyBudgetLedger":
        """Parse a ledger. A partial last line is ignored, because no run has relied on it."""
        ledger, lines = cls(), content.split(b"\n")
        for number, line in enumerate(lines, 1):
            entry = PrivacyLedgerEntry.from_line(line)
            if entry is not None:
                ledger.add(entry)
            elif number < len(lines):
                ledger.damaged += (number,)
        return ledger

    def add(self, entry: PrivacyLedgerEntry) -> None:
        """Add a run's cost, replacing any earlier entry for the same run."""
        previous = self.entries.get(entry.id)
        for mechanism in () if previous is None else previous.cost.gaussian:
            self._steps[mechanism.noise, mechanism.rate] -= mechanism.steps
        for mechanism in entry.cost.gaussian:
            self._steps[mechanism.noise, mechanism.rate] += mechanism.steps
        self.entries[entry.id] = entry

    def merge(self, entries: Iterable[PrivacyLedgerEntry]) -> None:
        """Merge in the entries of another copy of this privacy ledger.

        If both copies record the same run, the lower cost is the later one.
        """
        for entry in entries:
            existing = self.entries.get(entry.id)
            if existing is None or entry.cost.is_within(existing.cost):
                self.add(entry)

    @property
    def integrity_problem(self) -> str | None:
        """Why actual privacy spending may exceed what this ledger records, or None."""
        if self.damaged:
            return f"line {self.damaged[0]} of its ledger is damaged"
        return "its ledger is from a backup, and lacks later spending" if self.is_copy else None

    def budget(self, limit: PrivacyBudgetLimit) -> Budget:
        """Return the data mount's privacy budget: the owner's limit and the amount spent."""
        renyi = accounting.compose_costs(
            accounting.gaussian(noise, rate, steps) for (noise, rate), steps in self._steps.items()
        )
        spent = accounting.epsilon(renyi, limit.delta)
        return Budget(
            epsilon=limit.epsilon,
            delta=limit.delta,
            spent=spent,
            renyi=renyi,
            problem=self.integrity_problem,
        )


def require_budget(mount: str, budget: Budget, cost: Cost) -> None:
    """Check that a data mount's remaining privacy budget covers the privacy cost of a run.

    Raises:
        PrivacyBudgetError: If the cost would exceed the budget, or the spending so far is unknown.
    """
    if budget.problem is not None:
        raise PrivacyBudgetError(
            f"cannot determine the remaining privacy budget of dataset '{mount}': {budget.problem}",
            "Ask the device's owner to run `roost data budget` on it.",
        )
    renyi = cost.renyi()
    if not budget.allows(renyi):
        raise BudgetExceededError(
            f"dataset '{mount}' has a budget of epsilon {budget.epsilon:g} "
            f"(delta {budget.delta:g}); {format_epsilon(budget.spent)} is spent, "
            f"and this task would make it {format_epsilon(budget.epsilon_after(renyi))}",
            "Submit it with more noise, or ask the device's owner for a larger budget.",
        )
