"""An experiment's table of results, which is published in parts (EXP-050 ff.)."""

from enum import StrEnum
from typing import Final

from pydantic import Field
from roost.protocol.round.objective import Split
from roost.wire.ids import Id
from roost.wire.message import Count, Message, MessagePart

MAX_LISTED_DEVICES: Final = 100
"""The largest round whose devices are listed, and the most devices with a local baseline."""
LOCAL_BASELINE: Final = "roost.local_baseline"
"""The hyperparameter that requests a step of a local baseline, and the metric that confirms it."""


class ScoreRecord(MessagePart):
    """The metrics of one model on one split, from one device or averaged over all."""

    version: Count | None = Field(default=None, description="omitted for a device's local model")
    round: Count = Field(description="round that produced the model; 0 for the initial version")
    device: Id | None = Field(default=None, description="omitted for the mean over devices")
    split: Split = Field(strict=False)
    metrics: dict[str, float] = Field(
        default_factory=dict, description="empty for a contributor to a secure sum"
    )
    samples: Count | None = Field(default=None, description="omitted if a secure sum hides it")
    partial: dict[str, Count] | None = Field(
        default=None, description="sample counts of the means that omit a device, as after a NaN"
    )
    pooled: tuple[str, ...] | None = Field(
        default=None, description="metrics that are pooled over all samples instead of averaged"
    )


class Effect(StrEnum):
    """How the federated model compares with a device's local model, by the objective."""

    BETTER = "better"
    WORSE = "worse"
    EQUAL = "equal"


class Verdict(StrEnum):
    """Whether the federated model differs from local models by more than chance explains."""

    BETTER = "better"
    WORSE = "worse"
    UNCLEAR = "unclear"


class SiteComparison(MessagePart):
    """The federated model and a device's local model, both scored on its held-out samples."""

    device: Id
    version: Count = Field(description="the best version, or the last one if none is ranked")
    rounds: Count = Field(default=0, description="rounds that the device trained for that version")
    samples: Count | None = Field(default=None, description="number of held-out samples")
    federated: dict[str, float] = Field(default_factory=dict, description="that version's metrics")
    alone: dict[str, float] = Field(
        default_factory=dict, description="the local model's metrics after as many rounds"
    )
    best_alone: float | None = Field(
        default=None, description="the local model's best value of the objective in any round"
    )
    effect: Effect | None = Field(
        default=None,
        strict=False,
        description="the sign of the difference; omitted without an objective or either score",
    )
    verdict: Verdict | None = Field(
        default=None, strict=False, description="`effect`, if it is statistically significant"
    )
    overall_verdict: Verdict | None = Field(
        default=None, strict=False, description="the same for all devices that have an `effect`"
    )
    note: str | None = Field(default=None, description="why a score is missing")


class ExperimentResults(Message):
    """One retained part of an experiment's table of results."""

    scores: tuple[ScoreRecord, ...] = ()
    sites: tuple[SiteComparison, ...] = ()
