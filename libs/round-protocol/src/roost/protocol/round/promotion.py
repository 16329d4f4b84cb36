"""A model's ``production`` alias, and the evidence behind each of its moves (MODEL-100 ff.)."""

from enum import StrEnum
from math import sqrt
from typing import Final

from pydantic import Field
from roost.protocol.round.forecast_baseline import FORECAST_MAE, LAST_VALUE_MAE, describe_forecast
from roost.protocol.round.objective import Population, Split, metric_of
from roost.wire.ids import DerivedId, Id, Sha256
from roost.wire.message import Count, MessagePart

PRODUCTION: Final = "production"
MAX_HISTORY: Final = 20
MAX_REASON_CHARS: Final = 500
_STANDARD_ERRORS: Final = 1.96
_RELATIVE_NOISE: Final = 0.02
"""The relative difference that counts as noise in a metric with no known standard error."""


class VersionScore(MessagePart):
    """A version's score in one evaluation round."""

    version: Count
    value: float = Field(description="value of the objective's metric")
    samples: Count
    round_id: DerivedId
    forecast_mae: float | None = Field(
        default=None, description="a forecast's mean absolute error, in the sensor's units"
    )
    last_value_mae: float | None = Field(
        default=None, description="the same error of repeating the last value"
    )

    anomaly_rate: float | None = Field(
        default=None, description="the share of the samples that a detector flags"
    )
    baseline_accuracy: float | None = Field(
        default=None, description="the accuracy of predicting the majority class"
    )

    def forecast_metrics(self) -> dict[str, float]:
        """Return a forecast's error and its baseline; empty for any other model."""
        if self.forecast_mae is None or self.last_value_mae is None:
            return {}
        return {FORECAST_MAE: self.forecast_mae, LAST_VALUE_MAE: self.last_value_mae}


class PromotionEvidence(MessagePart):
    """The scores of a candidate and of the incumbent, which is the version in production."""

    experiment_id: Id
    objective: str = Field(max_length=132, description="max:METRIC or min:METRIC")
    population: Population
    candidate: VersionScore
    incumbent: VersionScore | None = Field(default=None, description="omitted if there was none")
    final_fit: Count | None = Field(
        default=None, description="version that then trained the candidate on all rows of a series"
    )
    final_anomaly_rate: float | None = Field(
        default=None, description="the share of the newest rows that a detector's final fit flags"
    )

    def describe(self) -> str:
        """Summarize the comparison in one line."""
        new, old = self.candidate, self.incumbent
        split = "test" if self.population.split is Split.TEST else "held-out"
        is_close = old and old.value != new.value and f"{old.value:.4g}" == f"{new.value:.4g}"
        digits = 8 if is_close else 4
        against = f" against {old.value:.{digits}g} for version {old.version}" if old else ""
        forecast = describe_forecast(new.forecast_metrics())
        fitted = "" if self.final_fit is None else ", before its final fit on all rows"
        if self.final_anomaly_rate is not None:
            fitted += f"; it now flags {self.final_anomaly_rate:.0%} of the newest rows"
        return (
            f"{metric_of(self.objective)} {new.value:.{digits}g}{against} "
            f"on {new.samples} {split} samples{fitted}"
        ) + (f"; {forecast}" if forecast else "")

    @property
    def noise_margin(self) -> float:
        """The largest difference between the scores that sampling noise explains; 0 with one."""
        new, old = self.candidate, self.incumbent
        if old is None:
            return 0.0
        if metric_of(self.objective) != "accuracy":
            return _RELATIVE_NOISE * abs(old.value)
        variance = sum(s.value * (1 - s.value) / max(s.samples, 1) for s in (new, old))
        return _STANDARD_ERRORS * sqrt(max(variance, 0.0))

    @property
    def is_within_noise(self) -> bool:
        """Whether sampling noise explains the difference between the two scores."""
        margin, old = self.noise_margin, self.incumbent
        return old is not None and abs(self.candidate.value - old.value) <= margin


class Promotion(MessagePart):
    """One move of a model's production alias."""

    sequence: Count = Field(description="1 for the model's first promotion, then 2, and so on")
    version: Count
    sha256: Sha256 = Field(description="digest of the version's file")
    previous: Count | None = Field(default=None, description="version that it replaced")
    time: str = Field(description="in ISO 8601")
    requested_by: Id | None = Field(default=None, description="absent if the request named nobody")
    reason: str | None = Field(default=None, description="the user's explanation")
    evidence: PromotionEvidence | None = Field(
        default=None, description="omitted for a manual promotion"
    )

    def describe(self) -> str:
        """Explain in one line why the version was promoted."""
        if self.evidence is not None:
            return f"experiment {self.evidence.experiment_id}: {self.evidence.describe()}"
        user = f" by {self.requested_by}" if self.requested_by else ""
        return f"promoted manually{user}" + (f": {self.reason}" if self.reason else "")


class PromotionOutcome(StrEnum):
    """The result of an automatic promotion. It is a string on the wire, since more may be added."""

    PROMOTED = "promoted"
    REJECTED = "rejected"
    UNSCORED = "unscored"
    SUPERSEDED = "superseded"
    UNCONFIRMED = "unconfirmed"
    SINGLE_CLASS = "single_class"
    UNTESTED_CLASS = "untested_class"
    MOSTLY_ALARMS = "mostly_alarms"


class PromotionDecision(MessagePart):
    """An experiment's decision on a candidate. It never quotes a task's output."""

    round: Count = Field(description="round after which it was made")
    candidate: str = Field(description="the candidate's topic")
    outcome: str = Field(description=", ".join(PromotionOutcome))
    text: str = Field(description="explanation")
    evidence: PromotionEvidence | None = Field(default=None, description="omitted if incomplete")

    @property
    def needs_attention(self) -> bool:
        """Whether the candidate was not promoted for a reason other than a user's request."""
        return self.outcome not in (PromotionOutcome.PROMOTED, PromotionOutcome.SUPERSEDED)

    @property
    def is_within_noise(self) -> bool:
        """Whether the candidate was rejected for a difference that sampling noise explains."""
        is_rejected = self.outcome == PromotionOutcome.REJECTED
        return is_rejected and self.evidence is not None and self.evidence.is_within_noise
