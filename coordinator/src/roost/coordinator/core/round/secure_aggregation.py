"""Secure aggregation results: the sum of a round's updates, and which participants it includes.

The result arrives as two messages, in either order: the total, and the sum server's outcome.
"""

from dataclasses import dataclass, field, replace
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.formats.secure_aggregation_extension import SecureTotalExtension
from roost.protocol.round.formats.secure_aggregation_total import max_samples_per_device
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import Evaluation

SUMMED: Final[Kind["SecureSum"]] = Kind("summed")


@dataclass(frozen=True, slots=True)
class SecureSum:
    """The secure sum of a round's updates, as far as it has been received.

    Attributes:
        spool: The total's spool file, or empty if the total has not arrived.
        share: The sum of the devices' weights: samples with an extension, else samples / cap.
        base_share: The same sum for their held-out samples.
        parameters: The number of parameter values in the total.
        metrics: The means of the devices' training metrics.
        evaluation: The means of their evaluations of the base model, made before training.
        size: The size in bytes of the total, and of each device's masked input.
        ended: Whether the sum server has reported the outcome.
        missing: The devices that are not included in the sum.
        problem: The reason why there is no total, or None.
        extension: None if the total has only the compact encoding.
        unextended: The devices that sent no extension, if others did.
        is_wide: Whether the total has the wide encoding, which omits frozen tensors.
        excluded: The missing devices whose inputs arrived but could not be added.
        exclusion: The sum server's reason for that, or None.
    """

    spool: str = ""
    share: float = 0.0
    base_share: float = 0.0
    parameters: int = 0
    metrics: dict[str, float] = field(default_factory=dict)
    evaluation: Evaluation = field(default_factory=dict)
    size: int = 0
    ended: bool = False
    missing: tuple[str, ...] = ()
    problem: str | None = None
    extension: SecureTotalExtension | None = None
    unextended: tuple[str, ...] = ()
    is_wide: bool = False
    excluded: frozenset[str] = frozenset()
    exclusion: str | None = None

    @property
    def is_complete(self) -> bool:
        """Whether both the secure sum's total and the list of its contributors have arrived."""
        return self.ended and bool(self.spool)

    @property
    def is_lost(self) -> bool:
        """Whether the secure sum's total was lost in transit.

        It is sent before the outcome, but only the outcome has arrived.
        """
        return self.ended and not self.spool and self.problem is None

    def samples(self, max_samples: int) -> int:
        """Return the total number of samples that the devices trained on."""
        return round(self.share * self._unit(max_samples))

    def base_evaluation(self, max_samples: int) -> Evaluation:
        """Return the devices' evaluation of the base model, including its sample count."""
        samples = round(self.base_share * self._unit(max_samples))
        return {**self.evaluation, NUM_SAMPLES: samples} if samples else {}

    def _unit(self, max_samples: int) -> int:
        """Return the number of samples that a weight of 1 stands for."""
        return max_samples_per_device(max_samples) if self.extension is None else 1


def get_secure_sum(changes: StateChanges, round_id: str) -> SecureSum | None:
    """Return a round's secure sum as received so far, if any."""
    return changes.get(SUMMED, round_id)


def store_total(changes: StateChanges, round_id: str, total: SecureSum) -> bool:
    """Store a round's secure aggregation total. Return False if it already has one."""
    stored = get_secure_sum(changes, round_id) or SecureSum()
    if stored.spool:
        return False
    total = replace(total, ended=stored.ended, missing=stored.missing, problem=stored.problem)
    total = replace(total, excluded=stored.excluded, exclusion=stored.exclusion)
    changes.put(SUMMED, round_id, replace(total, unextended=stored.unextended))
    return True


def store_exclusion(
    changes: StateChanges, round_id: str, excluded: tuple[str, ...], why: str | None
) -> None:
    """Record which submitted inputs the sum server could not add to a round's total, and why."""
    if excluded and (stored := get_secure_sum(changes, round_id)) and stored.problem is None:
        changes.put(SUMMED, round_id, replace(stored, excluded=frozenset(excluded), exclusion=why))


def store_outcome(
    changes: StateChanges,
    round_id: str,
    missing: tuple[str, ...],
    why: str | None,
    unextended: tuple[str, ...],
) -> None:
    """Record the outcome that the sum server reported for a round."""
    stored = get_secure_sum(changes, round_id) or SecureSum()
    ended = replace(stored, ended=True, missing=missing, problem=why, unextended=unextended)
    changes.put(SUMMED, round_id, ended)
