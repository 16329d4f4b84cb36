"""An experiment's objective, such as ``max:val/dice``, and its result (EXP-025 ff.)."""

import re
from collections.abc import Container
from enum import StrEnum
from typing import Annotated, Final

from pydantic import AfterValidator, Field
from roost.protocol.round.forecast_baseline import FORECAST_MAE, is_forecast
from roost.wire.message import Count, MessagePart

DEFAULT_OBJECTIVES: Final = ("max:accuracy", "min:loss")
"""The objectives that apply if none is declared, in order of preference."""
_TRAINER_OBJECTIVES: Final = (
    *("max:eval_accuracy", "min:eval_loss"),
    *("max:val_accuracy", "max:val_acc", "min:val_loss"),
    *("max:test_accuracy", "max:test_acc", "min:test_loss"),
)
"""The same objectives, under the usual names in Hugging Face, Keras and Lightning."""
MAX_SAMPLE_RATIO: Final = 10
"""A score is not ranked against one from more than this many times as many samples."""


def check_objective(text: str) -> str:
    """Return an objective unchanged.

    Raises:
        ValueError: If it is not a direction followed by a metric's name.
    """
    if re.fullmatch(r"(count:)?poisson|(reg:)?tweedie", text):
        raise ValueError(
            f"this option ranks versions by a metric; to choose the loss of boosted trees, use the "
            f"hyperparameter: --set objective={text}"
        )
    if not (re.fullmatch(r"(max|min):\S.{0,127}", text) and text.isprintable()):
        raise ValueError("expected max:METRIC or min:METRIC, such as max:val/dice")
    return text


Objective = Annotated[str, AfterValidator(check_objective)]


def metric_of(objective: str) -> str:
    """Return the name of an objective's metric. A name without a direction is returned as is."""
    return re.sub(r"^(max|min):", "", objective)


def sign_of(objective: str) -> int:
    """Return 1 if higher values are better, and -1 for a minimized metric or the name `loss`."""
    return -1 if objective == "loss" or objective.startswith("min:") else 1


def applicable_objective(declared: str | None, metrics: Container[str]) -> str | None:
    """Return the declared or default objective; None if `metrics` lacks its metric."""
    # The forecast of an imported series also reports `mae`, and keeps its released objective.
    if not declared and is_forecast(metrics) and "mae" not in metrics:
        return f"min:{FORECAST_MAE}"
    candidates = (declared,) if declared else (*DEFAULT_OBJECTIVES, *_TRAINER_OBJECTIVES)
    return next((objective for objective in candidates if metric_of(objective) in metrics), None)


def objective_hint(metric: str = "METRIC") -> str:
    """Explain how to declare an objective."""
    return (
        f"start the experiment with --objective max:{metric} if higher is better, or --objective "
        f"min:{metric} if lower is; `objective` of fl.evaluate takes the same values"
    )


class Split(StrEnum):
    """The data behind a score, in ascending order of precedence."""

    TRAINING = "training"
    HELD_OUT = "held_out"
    TEST = "test"


class Population(MessagePart):
    """The devices and the split on which an experiment scores its versions."""

    split: Split = Field(strict=False)
    devices: Count = Field(description="number of devices, including those not sampled")
    digest: str = Field(description="abbreviated digest of their ids")


class BestScore(MessagePart):
    """An experiment's best version and its metrics."""

    topic: str
    round: Count = Field(description="round that produced it; 0 for the initial version")
    value: float = Field(description="value of the objective's metric")
    metrics: dict[str, int | float] = Field(description="all its metrics, and num_samples")
    population: Population


class ExperimentResult(MessagePart):
    """The coordinator's verdict on an experiment so far. Front ends only display it."""

    objective: Objective | None = Field(default=None, description="declared or default objective")
    best: BestScore | None = Field(default=None, description="omitted if no version is ranked")
    first_version: Count = Field(default=0, description="lowest version that was considered")
    last_version: Count = Field(default=0, description="highest version that was considered")
    note: str | None = Field(default=None, description="why evaluated versions were not ranked")
    unread_settings: tuple[str, ...] | None = Field(
        default=None, strict=False, description="hyperparameters that nothing has read so far"
    )
    read_settings: tuple[str, ...] | None = Field(
        default=None, strict=False, description="with those, the names that a simulation has read"
    )
    sizes_schedule: bool | None = Field(
        default=None, description="whether a simulated script used the total of rounds"
    )
    parts: tuple[Count, Count] = Field(
        default=(0, 0),
        strict=False,
        description="first retained part of the table of results, and one more than the last",
    )


class VersionRank(MessagePart):
    """An experiment's verdict on one version, as copied into the model index."""

    experiment_id: str
    objective: Objective
    population: Population
    is_best: bool | None = Field(default=None, description="omitted until it has been considered")
