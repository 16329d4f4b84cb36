"""What the tasks that read a mount have cost, line by line (rules BUDGET-020 ff.).

A line is the CRC-32 of a JSON object, a space, and that object. Of lines with one id the last
counts: first what a task may cost at most, then what it did, if that was less.
"""

import zlib
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, Literal

from pydantic import BaseModel, ConfigDict
from roost.proplet.core.data_grants import Limit
from roost.proplet.errors import NotCounted
from roost.protocol.task import accounting
from roost.protocol.task.budgets import Budget, Cost, shown

_BEFORE_JSON: Final = len("00000000 ")


class Entry(BaseModel):
    """One run of a task.

    Attributes:
        v: The form of the line.
        id: Of this run alone: a task that begins again after a crash costs again.
        at: Seconds since 1970, by the device's clock.
        task: The task's id.
        program: A guest's SHA-256, or ``program:NAME``.
        cost: What is counted for it.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    v: Literal[1] = 1
    id: str
    at: float
    task: str
    program: str
    cost: Cost

    def line(self) -> bytes:
        """Return it as it is stored."""
        return _checked(self.model_dump_json().encode()) + b"\n"

    @staticmethod
    def of(line: bytes) -> "Entry | None":
        """Read a line without its end; None: it is not whole."""
        text = line[_BEFORE_JSON:].removesuffix(b"\r")
        try:
            return Entry.model_validate_json(text) if line.startswith(_checked(text)) else None
        except ValueError:
            return None


def _checked(text: bytes) -> bytes:
    return b"%08x %s" % (zlib.crc32(text), text)


@dataclass(slots=True)
class Ledger:
    """All that one mount's file says.

    Attributes:
        entries: The runs by their ids, the oldest first.
        damaged: Numbers of the lines that cannot be read.
        is_copy: Whether it is from a backup, and so lacks what was spent since.
    """

    entries: dict[str, Entry] = field(default_factory=dict)
    damaged: tuple[int, ...] = ()
    is_copy: bool = False
    _steps: Counter[tuple[float, float]] = field(default_factory=Counter)

    @classmethod
    def read(cls, content: bytes) -> "Ledger":
        """Read a file. Half a line at its end is no damage: nothing was done on its word."""
        ledger, lines = cls(), content.split(b"\n")
        for number, line in enumerate(lines, 1):
            entry = Entry.of(line)
            if entry is not None:
                ledger.add(entry)
            elif number < len(lines):
                ledger.damaged += (number,)
        return ledger

    def add(self, entry: Entry) -> None:
        """Count a run, in the place of what was counted for it before."""
        before = self.entries.get(entry.id)
        for each in () if before is None else before.cost.gaussian:
            self._steps[each.noise, each.rate] -= each.steps
        for each in entry.cost.gaussian:
            self._steps[each.noise, each.rate] += each.steps
        self.entries[entry.id] = entry

    def take_over(self, entries: Iterable[Entry]) -> None:
        """Count the runs of another copy, too; of two costs of one run the lower is the later."""
        for entry in entries:
            known = self.entries.get(entry.id)
            if known is None or entry.cost.is_within(known.cost):
                self.add(entry)

    @property
    def doubt(self) -> str | None:
        """Why more may have been spent than it says."""
        if self.damaged:
            return f"line {self.damaged[0]} of its ledger is damaged"
        return (
            "its ledger is from a backup, and lacks what was spent since" if self.is_copy else None
        )

    def budget(self, limit: Limit) -> Budget:
        """Return how much of what the owner allows is spent."""
        renyi = accounting.total(
            accounting.gaussian(noise, rate, steps) for (noise, rate), steps in self._steps.items()
        )
        spent = accounting.epsilon(renyi, limit.delta)
        return Budget(
            epsilon=limit.epsilon, delta=limit.delta, spent=spent, renyi=renyi, problem=self.doubt
        )


def demand_room(mount: str, budget: Budget, cost: Cost) -> None:
    """Make sure that a task of this cost may read a mount.

    Raises:
        NotCounted: it would go over the budget, or nobody knows.
    """
    if budget.problem is not None:
        raise NotCounted(
            f"nobody knows what is left of the budget of mount '{mount}': {budget.problem}",
            "Ask the device's owner to look there: `roost data budget`.",
        )
    renyi = cost.renyi()
    if not budget.allows(renyi):
        raise NotCounted(
            f"mount '{mount}' has a budget of epsilon {budget.epsilon:g} (delta {budget.delta:g}); "
            f"{shown(budget.spent)} is spent, and this task would make it "
            f"{shown(budget.after(renyi))}",
            "Order it with more noise, or ask the device's owner for a larger budget.",
        )
