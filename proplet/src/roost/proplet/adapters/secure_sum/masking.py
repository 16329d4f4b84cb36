"""Masking of outputs before they leave the device for a secure sum."""

import os
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.chassis.errors import ChassisError
from roost.chassis.files import open_atomic
from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.proplet.adapters.secure_sum.plans import UntrustedPlanError, VerifiedPlanCache
from roost.proplet.adapters.secure_sum.replay_guard import ReplayGuard
from roost.proplet.errors import DataRefusedError, InvalidSumValueError, SecureSumError
from roost.protocol.task.request import TaskOutput
from roost.protocol.task.secure_sum.sums import PrivateSum
from roost.protocol.task.topics import SUM_PART
from roost.sums import masks
from roost.sums.fixed_point import (
    WORDS_PER_VALUE,
    InvalidNumbersError,
    encode_text_numbers,
    fixed_point_scale,
)
from roost.sums.masked_addition import NUMBER_BYTES, AdditionError, Float32File, Uint32File, add
from roost.sums.partners import Partnership, add_partner_masks, find_partner_error
from roost.sums.plan import PublishedSumPlan

_MASKED_INPUT: Final = Path("sum", "part")
_NO_PARTNERS: Final = Partnership()


@dataclass(frozen=True, slots=True)
class OutputMasker:
    """The masker for outputs that may leave this device only as part of a secure sum.

    Attributes:
        proplet_id: This proplet's id.
        keys: This device's secure sum keys.
        replay_guard: The replay guard, which records the sums already contributed to.
        plans: Fetches and verifies sum plans.
        random_bytes: The system's source of random bytes.
    """

    proplet_id: str
    keys: SumKeys
    replay_guard: ReplayGuard
    plans: VerifiedPlanCache
    random_bytes: Callable[[int], bytes] = os.urandom

    def topic(self, wanted: PrivateSum) -> str:
        """Return the MQTT topic on which this device submits its masked input to a secure sum."""
        return SUM_PART.format(sum_id=wanted.id or "", proplet_id=self.proplet_id)

    def planned_devices(self, wanted: PrivateSum) -> list[str]:
        """Return the ids of the devices that a secure sum's plan lists as contributors."""
        return list(self._plan(wanted).indexes)

    def accepts_on_demand(self, wanted: PrivateSum) -> bool:
        """Return whether the sum server can request a large masked input for a secure sum."""
        return bool(self._plan(wanted).content.on_demand)

    @staticmethod
    def has_masked_input(folder: Path) -> bool:
        """Return whether an attempt's masked input exists, so its raw output is not needed."""
        return (folder / _MASKED_INPUT).exists()

    def has_contributed(self, output: TaskOutput) -> bool:
        """Return whether this device has already masked an input for an output's secure sum."""
        plan = output.sum and self.replay_guard.recorded(f"sum {output.sum.id}")
        return bool(plan and self.replay_guard.recorded(f"part {plan.hex()}"))

    def reject_repeat_contribution(self, outputs: Iterable[TaskOutput], folder: Path) -> None:
        """Reject a task, before it reads data, if this device already contributed to its sum.

        Args:
            outputs: The task's outputs.
            folder: The attempt's directory. A masked input that is still there is sent again.

        Raises:
            DataRefusedError: If the sum's id was used before.
        """
        for output in outputs:
            wanted = output.sum
            if wanted and self.has_contributed(output) and not self.has_masked_input(folder):
                raise DataRefusedError(
                    f"this device already contributed to the secure sum '{wanted.id}', and a "
                    "second contribution could reveal its data, so nothing was run. If the server "
                    "was restored from a backup, start the work again with a new id",
                    hint="",
                )

    def reject_missing_partners(
        self, outputs: Iterable[TaskOutput], partners: Iterable[str]
    ) -> None:
        """Reject a task, before it reads data, if its sum's plan lacks a named partner.

        Raises:
            PropletError: If it does, or the plan cannot be trusted.
        """
        for wanted in (output.sum for output in outputs if output.sum is not None):
            with suppress(ChassisError):  # The plan is late. Masking repeats the check.
                self._require_partners(self._plan(wanted), partners)

    def _require_partners(self, plan: PublishedSumPlan, partners: Iterable[str]) -> None:
        signing_keys = {device.id: device.sign for device in plan.content.devices}
        if (error := find_partner_error(self.proplet_id, partners, signing_keys)) is not None:
            raise DataRefusedError(error, hint="")

    def mask_output(
        self,
        output: TaskOutput,
        wanted: PrivateSum,
        source: Path,
        folder: Path,
        counts: Collection[int] = (),
        partnership: Partnership = _NO_PARTNERS,
    ) -> Path:
        """Mask a task's output for a secure sum, and return the file. Later calls reuse it.

        Args:
            output: The task output.
            wanted: The task's secure sum settings.
            source: The output file.
            folder: The attempt's directory, where the masked input is stored.
            counts: The lengths that the device owner requires, since others can see the length.
            partnership: The partners that the device owner requires in the sum.

        Raises:
            PropletError: If the output cannot or must not be added to the sum.
            roost.chassis.errors.ChassisError: If the plan is not available yet.
            OSError: If the disk is full.
        """
        plan = self._plan(wanted)
        self._require_partners(plan, partnership.partners)
        masked_file = folder / _MASKED_INPUT
        masked_file.parent.mkdir(exist_ok=True)
        if not masked_file.exists():
            try:
                self._make(plan, output, source, masked_file.parent, counts, partnership)
            finally:
                (masked_file.parent / "numbers").unlink(missing_ok=True)
        # A masked input may be recreated until it is recorded, but never after it may have left.
        with masked_file.open("rb") as part:
            if not self.replay_guard.claim(f"part {plan.digest.hex()}", part.readline()):
                raise DataRefusedError(
                    "this device already submitted different values for this sum", hint=""
                )
        return masked_file

    def _plan(self, wanted: PrivateSum) -> PublishedSumPlan:
        """Return a secure sum's plan, after checking it against the task and any earlier plan."""
        if wanted.id is None:
            raise SecureSumError("the task has no secure sum id; update Roost on the manager")
        try:
            plan = self.plans.get(wanted.id)
        except UntrustedPlanError as error:
            raise DataRefusedError(str(error), hint="") from None
        if plan.content.at_least < wanted.at_least or plan.content.limit != wanted.limit:
            raise DataRefusedError(
                "the sum's plan has a lower device minimum or a different limit", hint=""
            )
        if plan.content.type != wanted.type:
            raise DataRefusedError("the sum's plan has a different type of values", hint="")
        # No need to sync yet: the masked input's record is synced before anything is sent.
        if not self.replay_guard.claim(f"sum {wanted.id}", plan.text, durable=False):
            raise DataRefusedError(
                "this sum already had a different plan; a second total could leak data", hint=""
            )
        return plan

    def _make(
        self,
        plan: PublishedSumPlan,
        output: TaskOutput,
        source: Path,
        folder: Path,
        counts: Collection[int],
        partnership: Partnership,
    ) -> None:
        """Mask a task's output to produce this device's contribution to a secure sum."""
        limit = plan.content.limit
        numbers: Uint32File | Float32File
        if plan.content.is_text:
            numbers = Uint32File(folder / "numbers")
            try:
                numbers.path.write_bytes(encode_text_numbers(source.read_bytes()))
            except InvalidNumbersError as error:
                raise InvalidSumValueError(f"'{output.file}' cannot be added: {error}") from None
        elif limit is None:
            numbers = Uint32File(source)
        else:
            numbers = Float32File(
                source, limit, fixed_point_scale(limit, len(plan.content.devices))
            )
        count, remainder = divmod(numbers.path.stat().st_size, NUMBER_BYTES)
        if remainder or not count:
            raise InvalidSumValueError(
                f"'{output.file}' cannot be added: it is not a sequence of "
                f"{plan.content.type or 'float32'} values"
            )
        length = count // WORDS_PER_VALUE if plan.content.is_text else count
        is_extensible = limit is not None and output.sum and output.sum.extension_factor
        # Drop an extension that the owner's count does not allow for. The threshold is fixed:
        # with the task's own factor, a requester could search for the output's length.
        if is_extensible and counts and length >= 2 * min(counts):
            count = length = min(counts)
        if any(length != required for required in counts):
            sizes = " and ".join(map(str, sorted(counts)))
            raise SecureSumError(
                f"the output's length is visible to others, so this device's owner requires "
                f"exactly {sizes} values; output that many, or ask the owner to change `numbers`"
            )
        index = plan.indexes[self.proplet_id]
        private_key = self.keys.private(plan.content.devices[index].agree)
        cover = masks.generate_masks(plan, index, private_key, self.random_bytes)
        cover = add_partner_masks(cover, plan, self.proplet_id, private_key, partnership)
        with open_atomic(folder / _MASKED_INPUT.name) as part:
            part.write(cover.build_header(plan, count).encode() + b"\n")
            try:
                add(part, count, [numbers], cover.masks)
            except AdditionError as error:
                raise InvalidSumValueError(f"'{output.file}' cannot be added: {error}") from None
