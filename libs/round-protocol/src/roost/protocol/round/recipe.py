"""The training recipe of a table's MLP, for a request without its own settings (RECIPE-001 ff.).

The recipe is SGD with settings that every round derives from the previous round's outcome. Its
constants were chosen on 35 public tables, none of which is in `benchmarks/mlp`.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from roost.protocol.round.feature_compatibility import (
    Feature,
    Features,
    RoundOption,
    request_features,
    request_options,
)
from roost.protocol.round.majority_baseline import BASELINE, with_baseline
from roost.protocol.round.messages import ACCEPTED, NOT_ASKED, RecipePart, RoundComplete
from roost.protocol.round.topics import MODEL, unquantized_topic

OPTIMIZATION_SETTINGS: Final = frozenset(
    {"epochs", "batch_size", "lr", "optimizer", "momentum", "weight_decay", "max_grad_norm"}
    | {"scaffold", "proximal_mu", "scale"}
)
"""The hyperparameters with which a request takes over from the recipe."""
_WITHOUT_RECIPE: Final = frozenset({Feature.DP, Feature.SCRIPT})
WITHOUT_SCAFFOLD: Final = frozenset(
    {Feature.ASYNC, Feature.WORK, Feature.TOP_K, Feature.QUANTIZED_MODEL, Feature.TUNING}
    | {RoundOption.STRATEGY, RoundOption.SAMPLING}
)
"""SCAFFOLD assumes that each round averages the same work of all devices."""

_BATCH_SIZE: Final = 64
_RATE, _UNCLIPPED_RATE = 0.15, 0.03
_MAX_GRAD_NORM: Final = 2
_FINAL_RATE_FACTOR: Final = 0.1
"""A small last rate keeps the last batches from deciding the mean prediction."""
_CONSTANT_RATE_FACTOR: Final = 0.5
_FULL_ROUNDS: Final = 10
"""A shorter experiment takes longer rounds, so that it trains about as much."""
_PROGRESS_PER_ROW: Final = 0.005
"""A round's steps times the rate. More overfits a small table, and less underfits a large one."""
_MIN_STEPS, _MAX_STEPS = 30, 600
_MIN_SCHEDULED_STEPS: Final = 600
"""A scheduled round is the only one before its version is served, so it must learn a new class."""
_MAX_EPOCHS: Final = 100
_DECAY_ROWS, _MAX_DECAY = 15, 0.02
"""The guest also decays biases, so more decay would move the intercept into the categories."""
_MIN_SCHEDULED_DECAY: Final = 0.01
"""A schedule trains without end, so less decay overfits inputs that drift, which held-out rows of
the same days cannot show."""
_SEPARABLE_SHARE, _NOISY_DECAY_FACTOR = 0.1, 0.5
"""Above that unexplained share the smallest decay falls, at most by that factor, because the full
decay keeps a network with a large training error nearly linear."""
_COMMON_SHARE: Final = 0.1
"""The share of the rows outside the majority class from which that decay applies in full."""
_ASSUMED_ROWS: Final = 2000
_MIN_UNEXPLAINED: Final = 0.01
_RECORD_ONLY: Final = 1e-6
"""A SCAFFOLD strength that corrects nothing. With 0, the guest would not record its drift."""


@dataclass(frozen=True, slots=True)
class RecipeRound:
    """The settings of one round.

    Attributes:
        hyperparams: The hyperparameters to add to the request's.
        steps: Each participant's training steps, or 0 if `hyperparams` has epochs instead.
    """

    hyperparams: Mapping[str, Any] = field(default_factory=dict)
    steps: int = 0


@dataclass(frozen=True, slots=True)
class RoundPosition:
    """A round's base version, its devices and its place in an experiment.

    Attributes:
        base: The topic of its base version.
        participants: The devices that it invites.
        fleet_size: The number of devices from which those are sampled.
        previous: The latest completed round of the model, or None.
        rounds: The length of its experiment; None for a single or a scheduled round.
        remaining: The number of rounds that follow it.
        is_scheduled: Whether it runs on a schedule.
        follows_failure: Whether a round failed after `previous`, which some devices may have run.
    """

    base: str
    participants: Collection[str]
    fleet_size: int = 0
    previous: RoundComplete | None = None
    rounds: int | None = None
    remaining: int = 0
    follows_failure: bool = False
    is_scheduled: bool = False


def choose_parts(
    fields: Mapping[str, Any], extra: Features = frozenset()
) -> frozenset[RecipePart] | None:
    """Return the parts that a request's options allow; None if it trains in its own way."""
    used = {*request_features(fields), *request_options(fields), *extra}
    given = fields.get("hyperparams", {})
    is_unset = isinstance(given, Mapping) and OPTIMIZATION_SETTINGS.isdisjoint(given)
    if not is_unset or "measure_on" in fields or used & _WITHOUT_RECIPE:
        return None
    is_ruled_out = {
        RecipePart.EQUAL_STEPS: Feature.WORK in used,
        RecipePart.SCAFFOLD: bool(used & WITHOUT_SCAFFOLD),
    }
    return frozenset(part for part in RecipePart if not is_ruled_out.get(part))


def plan_round(parts: Collection[RecipePart], position: RoundPosition) -> RecipeRound:
    """Return the settings of a round that uses the recipe with these optional parts."""
    peak_rate = _RATE if RecipePart.CLIPPING in parts else _UNCLIPPED_RATE
    site_rows, rows = _estimate_rows(position)
    # A label with little noise supports more training, as a larger table does. The training error
    # also falls by overfitting, hence the root.
    effective_rows = rows / math.sqrt(_unexplained_share(position.previous))
    fewest = _MIN_SCHEDULED_STEPS if position.is_scheduled else _MIN_STEPS
    wanted = max(fewest, effective_rows * _PROGRESS_PER_ROW / peak_rate)
    wanted *= max(1, _FULL_ROUNDS / (position.rounds or _FULL_ROUNDS))
    steps = math.ceil(min(wanted, max(_MAX_STEPS, site_rows / _BATCH_SIZE)))
    rate = _round(peak_rate * _rate_factor(position))
    decay = max(_DECAY_ROWS / effective_rows, _least_decay(parts, position))
    hyperparams: dict[str, Any] = {
        "lr": rate,
        "batch_size": _BATCH_SIZE,
        "weight_decay": _round(min(_MAX_DECAY, decay)),
    }
    if RecipePart.CLIPPING in parts:
        hyperparams["max_grad_norm"] = _MAX_GRAD_NORM
    if RecipePart.EQUAL_STEPS not in parts:
        epochs = math.ceil(steps / math.ceil(site_rows / _BATCH_SIZE))
        return RecipeRound({**hyperparams, "epochs": min(epochs, _MAX_EPOCHS)})
    if RecipePart.SCAFFOLD in parts:
        # The guest repeats the previous round's drift, which grows with the steps and the rate.
        before = _previous_progress(position)
        hyperparams["scaffold"] = _round(min(1, rate * steps / before)) if before else _RECORD_ONLY
    return RecipeRound(hyperparams, steps)


def _least_decay(parts: Collection[RecipePart], position: RoundPosition) -> float:
    """Return the smallest weight decay of a round.

    Decay also pulls the biases toward 0, which overstates a rare class and weakens its inputs. So
    it falls with that class's share, and spares a schedule that uses SCAFFOLD for its mean risk.
    """
    if not position.is_scheduled or RecipePart.SCAFFOLD in parts:
        return 0.0
    metrics = with_baseline(position.previous.metrics if position.previous else {})
    balance = min(1.0, (1 - metrics.get(BASELINE, 0.0)) / _COMMON_SHARE)
    separability = min(1.0, _SEPARABLE_SHARE / _unexplained_share(position.previous))
    return _MIN_SCHEDULED_DECAY * balance * max(_NOISY_DECAY_FACTOR, separability)


def _estimate_rows(position: RoundPosition) -> tuple[float, float]:
    """Return the training rows of an average device, and of all devices."""
    previous, devices = position.previous, max(position.fleet_size, len(position.participants), 1)
    if previous is None or not (previous.samples and previous.updates):
        return _ASSUMED_ROWS / devices, _ASSUMED_ROWS
    site_rows = previous.samples / previous.updates
    return site_rows, site_rows * devices


def _unexplained_share(previous: RoundComplete | None) -> float:
    """Return the training error as a share of the error of the majority class, or of the mean."""
    metrics = with_baseline(previous.metrics if previous else {})
    if "accuracy" not in metrics:
        share = metrics.get("loss", 1.0)  # The label is standardized.
    elif metrics.get(BASELINE, 1) < 1:
        share = (1 - metrics["accuracy"]) / (1 - metrics[BASELINE])
    else:
        share = 1.0
    return min(1.0, max(_MIN_UNEXPLAINED, share))


def _rate_factor(position: RoundPosition) -> float:
    """Return 1 in the first half of an experiment, and then a factor that falls linearly."""
    if position.rounds is None or position.rounds == 1:
        return _CONSTANT_RATE_FACTOR
    return min(1.0, _FINAL_RATE_FACTOR + 2 * position.remaining / position.rounds)


def _previous_progress(position: RoundPosition) -> float | None:
    """Return the previous round's steps times its rate, if the drift that it recorded is valid.

    The corrections cancel out only if exactly the same devices trained the preceding version.
    Otherwise their sum would bias this round and all later ones.
    """
    previous = position.previous
    if previous is None or previous.model_topic != unquantized_topic(position.base):
        return None
    asked = {name: text for name, text in previous.verdicts.items() if text != NOT_ASKED}
    base = MODEL.match(previous.base_model or "")
    hyperparams = (previous.order or {}).get("hyperparams")
    steps = {work.steps for work in (previous.work or {}).values()}
    if not (
        asked == dict.fromkeys(position.participants, ACCEPTED)
        and base is not None
        and previous.model_version == int(base["version"]) + 1
        and isinstance(hyperparams, dict)
        and hyperparams.get("scaffold")
        and isinstance(rate := hyperparams.get("lr"), int | float)
        and len(steps) == 1
        and not position.follows_failure
    ):
        return None
    return rate * steps.pop()


def _round(value: float) -> float:
    return float(f"{value:.3g}")
