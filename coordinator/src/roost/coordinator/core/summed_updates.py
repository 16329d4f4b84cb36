"""Updates of which only the sum came: what it holds, and which participants are in it.

Two messages tell of it, in any order: the total itself, and the sum server's word how it ended.
"""

from dataclasses import dataclass, field, replace
from typing import Final

from roost.coordinator.core.changes import Changes
from roost.protocol.round.messages import Evaluation
from roost.protocol.round.total_extension import Extension
from roost.protocol.round.totals import cap_of
from roost.protocol.round.update import NUM_SAMPLES

SUMMED: Final = "summed"


@dataclass(frozen=True, slots=True)
class Summed:
    """A private sum of a round's updates, as far as it is known.

    Attributes:
        spool: The total's file; empty: it has not come.
        share: The sum of the devices' weights: samples with an extension, else samples / cap.
        base_share: The same of the samples that they hold out.
        parameters: How many numbers the total has of parameters.
        metrics: Means of what devices measured while they trained.
        evaluation: Means of what they measured of the base model before.
        size: Bytes of the total, and of what each device handed in.
        ended: Whether the sum server said how it ended.
        missing: Who is not in it.
        problem: Why there is no total.
        extension: None if the total has only the compact encoding.
        unextended: The devices that sent no extension, if others did.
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
    extension: Extension | None = None
    unextended: tuple[str, ...] = ()

    @property
    def is_whole(self) -> bool:
        """Whether the total is here, and who is in it is known."""
        return self.ended and bool(self.spool)

    @property
    def is_lost(self) -> bool:
        """Whether there is a total that has not come: it is sent before its end is told."""
        return self.ended and not self.spool and self.problem is None

    def samples(self, max_samples: int) -> int:
        """Return on how many samples the devices trained."""
        return round(self.share * self._unit(max_samples))

    def base_evaluation(self, max_samples: int) -> Evaluation:
        """Return how good the devices find the base model, and on how many samples."""
        samples = round(self.base_share * self._unit(max_samples))
        return {**self.evaluation, NUM_SAMPLES: samples} if samples else {}

    def _unit(self, max_samples: int) -> int:
        """Return the number of samples that a weight of 1 stands for."""
        return cap_of(max_samples) if self.extension is None else 1


def summed(changes: Changes, round_id: str) -> Summed | None:
    """Return what is known of a round's sum."""
    found: Summed | None = changes.get(SUMMED, round_id)
    return found


def learn_total(changes: Changes, round_id: str, total: Summed) -> bool:
    """Keep a total; False: there is one already."""
    known = summed(changes, round_id) or Summed()
    if known.spool:
        return False
    total = replace(total, ended=known.ended, missing=known.missing, problem=known.problem)
    changes.put(SUMMED, round_id, replace(total, unextended=known.unextended))
    return True


def learn_end(
    changes: Changes,
    round_id: str,
    missing: tuple[str, ...],
    why: str | None,
    unextended: tuple[str, ...],
) -> None:
    """Note how a sum has ended."""
    known = summed(changes, round_id) or Summed()
    ended = replace(known, ended=True, missing=missing, problem=why, unextended=unextended)
    changes.put(SUMMED, round_id, ended)
