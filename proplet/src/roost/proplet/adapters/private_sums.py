"""Hides an output in a private sum: from here on no server can read it alone."""

import os
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.files import replacing
from roost.proplet.adapters.once import Once
from roost.proplet.adapters.sum_keys import SumKeys
from roost.proplet.adapters.sum_plans import SumPlans, Untrue
from roost.proplet.errors import DataRefused, NotAddable, NotSummed
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.sums import PrivateSum
from roost.protocol.task.topics import SUM_PART
from roost.sums import masks
from roost.sums.adder import NUMBER_BYTES, Floats, NotAdded, Words, add
from roost.sums.numbers import WORDS, NotNumbers, read_text, steps
from roost.sums.plan import Plan

_PART: Final = Path("sum", "part")


@dataclass(frozen=True, slots=True)
class PrivateSums:
    """Masks what leaves this device only inside a sum.

    Attributes:
        proplet_id: Of this device.
        keys: Its keys.
        once: What it has used up.
        plans: What others add.
        chance: The system's source of random bytes.
    """

    proplet_id: str
    keys: SumKeys
    once: Once
    plans: SumPlans
    chance: Callable[[int], bytes] = os.urandom

    def topic(self, wanted: PrivateSum) -> str:
        """Return where this device hands in."""
        return SUM_PART.format(sum_id=wanted.id or "", proplet_id=self.proplet_id)

    def planned(self, wanted: PrivateSum) -> int:
        """Return with how many devices a sum was planned that this device hands in to."""
        return len(self._plan(wanted).says.devices)

    @staticmethod
    def has_part(folder: Path) -> bool:
        """Tell whether the part of an attempt is there already, so that its output need not be."""
        return (folder / _PART).exists()

    def check_unused(self, outputs: Iterable[TaskOutput], folder: Path) -> None:
        """Reject a task whose sum this device has contributed to, before it reads any data.

        Args:
            outputs: The task's outputs.
            folder: The attempt's folder; a part that is still there would be sent again.

        Raises:
            DataRefused: If the sum's id was used before.
        """
        for wanted in (output.sum for output in outputs if output.sum is not None):
            plan = self.once.recorded(f"sum {wanted.id}")
            if plan and self.once.recorded(f"part {plan.hex()}") and not self.has_part(folder):
                raise DataRefused(
                    f"this device already contributed to the secure sum '{wanted.id}', and a "
                    "second contribution could reveal its data, so nothing was run. If the server "
                    "was restored from a backup, start the work again with a new id",
                    cure="",
                )

    def part(
        self,
        output: TaskOutput,
        wanted: PrivateSum,
        source: Path,
        folder: Path,
        counts: Collection[int] = (),
    ) -> Path:
        """Return the file that hands in an output; it is made once, and then stays the same.

        Args:
            output: Which output.
            wanted: What the task says of the sum.
            source: The output's file.
            folder: Of the attempt, for what is made here.
            counts: How many numbers the device's owner wants it to have, as others see that.

        Raises:
            PropletError: it cannot be added, or must not be.
            roost.chassis.errors.ChassisError: the plan is not there yet.
            OSError: the disk has no room.
        """
        plan = self._plan(wanted)
        made = folder / _PART
        made.parent.mkdir(exist_ok=True)
        if not made.exists():
            try:
                self._make(plan, output, source, made.parent, counts)
            finally:
                (made.parent / "numbers").unlink(missing_ok=True)
        # What was begun and never promised to the disk may be made anew; what has left may not.
        with made.open("rb") as part:
            if not self.once.only(f"part {plan.digest.hex()}", part.readline()):
                raise DataRefused(
                    "this device has handed in other numbers for this sum already", cure=""
                )
        return made

    def _plan(self, wanted: PrivateSum) -> Plan:
        """Return the plan, if this output may follow it."""
        if wanted.id is None:
            raise NotSummed("its task does not say which sum it is for: update the manager's Roost")
        try:
            plan = self.plans.get(wanted.id)
        except Untrue as why:
            raise DataRefused(str(why), cure="") from None
        if plan.says.at_least < wanted.at_least or plan.says.limit != wanted.limit:
            raise DataRefused(
                "the plan of this sum is for fewer devices, or other numbers", cure=""
            )
        # No part leaves before its own record is durable.
        if not self.once.only(f"sum {wanted.id}", plan.text, durable=False):
            raise DataRefused(
                "this sum had another plan before: two totals tell more than one", cure=""
            )
        return plan

    def _make(
        self, plan: Plan, output: TaskOutput, source: Path, folder: Path, counts: Collection[int]
    ) -> None:
        """Mask an output."""
        limit = plan.says.limit
        numbers: Words | Floats
        if limit is None:
            numbers = Words(folder / "numbers")
            try:
                numbers.path.write_bytes(read_text(source.read_bytes()))
            except NotNumbers as why:
                raise NotAddable(f"'{output.file}' cannot be added: {why}") from None
        else:
            numbers = Floats(source, limit, steps(limit, len(plan.says.devices)))
        count, rest = divmod(numbers.path.stat().st_size, NUMBER_BYTES)
        if rest or not count:
            raise NotAddable(f"'{output.file}' cannot be added: it has no whole float32 numbers")
        found = count if limit is not None else count // WORDS
        is_extensible = limit is not None and output.sum and output.sum.extension_factor
        # Drop an extension that the owner's count does not allow for. The threshold is fixed:
        # with the task's own factor, a requester could search for the output's length.
        if is_extensible and counts and found >= 2 * min(counts):
            count = found = min(counts)
        if any(found != each for each in counts):
            must = " and ".join(map(str, sorted(counts)))
            raise NotSummed(
                f"how many numbers it hands in can be seen, so this device's owner wants {must}: "
                "let it make so many, or ask the owner for another `numbers`"
            )
        place = plan.places[self.proplet_id]
        own = self.keys.private(plan.says.devices[place].agree)
        cover = masks.cover(plan, place, own, self.chance)
        with replacing(folder / _PART.name) as part:
            part.write(cover.head(plan, count).encode() + b"\n")
            try:
                add(part, count, [numbers], cover.masks)
            except NotAdded as why:
                raise NotAddable(f"'{output.file}' cannot be added: {why}") from None
