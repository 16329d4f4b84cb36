"""The stored progress of an experiment's automatic promotions."""

from dataclasses import dataclass

from roost.protocol.round.promotion import PromotionDecision, PromotionEvidence, VersionScore


@dataclass(frozen=True, slots=True)
class Measurement:
    """A version's score in an evaluation round.

    Attributes:
        score: The score.
        objective: The objective that it measures.
        data: A digest of each device's sample count.
        classes: The indexes of the classes that have samples, or None if that is unknown.
    """

    score: VersionScore
    objective: str
    data: str
    classes: tuple[int, ...] | None = None


@dataclass(frozen=True, slots=True)
class Comparison:
    """A comparison of an experiment's newest version with the version in production.

    Attributes:
        reached: The stopping criterion that ends the experiment afterwards, or None.
        incumbent: The topic of the version in production when it began, or None.
        devices: The devices that evaluate both versions. Empty until it has begun.
        request: The start request of the current evaluation round.
        rounds: The number of its evaluation rounds that have ended.
        new: The candidate's measurement, once it has one.
        old: The incumbent's measurement, once it has one.
        fitted: The topic of the candidate's final fit, once it has one.
        evidence: The evidence that was sent to the model server, or None until then.
        deadline: The time in epoch seconds by which the model server must respond.
    """

    reached: str | None = None
    incumbent: str | None = None
    devices: tuple[str, ...] = ()
    request: str = ""
    rounds: int = 0
    new: Measurement | None = None
    old: Measurement | None = None
    evidence: PromotionEvidence | None = None
    deadline: float = 0.0
    fitted: str | None = None


@dataclass(frozen=True, slots=True)
class PromotionProgress:
    """An experiment's progress from one comparison to the next.

    Attributes:
        sequence: The last move of the alias that it has accounted for.
        decision: Its last decision.
        shortfall: How much its promotions have worsened the objective, less later gains (EXP-100).
    """

    sequence: int | None = None
    decision: PromotionDecision | None = None
    shortfall: float = 0.0
