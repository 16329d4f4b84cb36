"""Storing a table classifier's positive class and threshold, and advice on its predictions."""

from collections.abc import Iterator
from shlex import quote
from typing import Final

from roost.client.errors import RoostError, UsageError
from roost.client.formatting.reporter import NoticeReporter
from roost.client.ids import generate_id
from roost.client.models import (
    find_newest_trusted_version,
    find_version,
    inherit_spend,
    publish_next_version,
)
from roost.client.mqtt.connection import BrokerConnection, list_retained
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.state.production import promotion_history
from roost.client.state.queries import experiment_states
from roost.client.state.service_faults import Notify
from roost.client.state.serving_status import follows_model
from roost.client.trainable_models import open_for_inference
from roost.client_wasm.images import training_images
from roost.modeling.inference import with_decision_rule
from roost.modeling.table_metadata import read_decision_rule
from roost.protocol.round.formats.model import Model
from roost.protocol.round.formats.model_label import read_label
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.majority_baseline import IMBALANCED_SHARE, rare_class
from roost.protocol.round.messages import ModelIndex, ModelVersion
from roost.protocol.round.objective import metric_of
from roost.protocol.round.publish_ids import CONFIGURE, is_configure_publish_id
from roost.protocol.round.significance import standardized_gain
from roost.protocol.round.topics import model_name
from roost.protocol.task.state import TaskState
from roost.protocol.task.topics import STATE
from roost.tables.decision_rule import DecisionRule

_HALF: Final = 0.5
_MIN_GAIN: Final = 1.0
"""In standard errors. On a few held-out rows, a smaller gain is chance."""


def store_decision_rule(
    connection: BrokerConnection,
    name: str,
    which: str,
    *,
    positive: str | None,
    threshold: float | None,
    note: Notify,
    timeout_s: float,
) -> ModelVersion:
    """Publish a version again with another positive class or threshold, as the latest version.

    Raises:
        UsageError: If the model is not a table classifier, a value is missing or invalid, or a
            low threshold would apply to the common class although `positive` does not name it.
        RoostError: If an experiment is training the model.
    """
    if positive is None and threshold is None:
        raise UsageError("specify a threshold, a positive class or both")
    source = (
        find_newest_trusted_version(connection, name)
        if which == "latest"
        else find_version(connection, name, which)
    )
    name = model_name(source.topic)
    model = open_for_inference(connection, source, timeout_s)
    model = with_decision_rule(model, positive, threshold)
    if positive is None and (misplaced := _find_misplaced_rule(source, model)):
        rule, rare = misplaced
        raise UsageError(
            f"the threshold {threshold:g} would apply to the common class {rule.positive!r}, so "
            f"hardly any row would be predicted as {rare!r}; add --positive {quote(rare)} to flag "
            f"the rare class, or --positive {quote(rule.positive)} to confirm"
        )
    for state in experiment_states(connection):
        if not state.state.final and model_name(state.model_topic or "") == name:
            raise RoostError(
                f"cannot configure {name}: the next version of experiment {state.experiment_id} "
                "would undo that; wait for it, or run "
                f"`roost experiment stop {state.experiment_id}`"
            )
    # A published regression is a version 0 that was fitted, so it must not gain an epsilon of 0.
    has_guarantee = source.privacy is not None or "regression" not in model.metadata
    label = read_label(model.form, model.metadata).model_copy(
        update={
            "parent": source.version,
            "metrics": source.metrics,
            "parent_evaluation": {},
            "dp_spent": inherit_spend(connection, source) if has_guarantee else None,
        }
    )
    version = publish_next_version(
        connection, name, model, generate_id(CONFIGURE), timeout_s, inherited=label
    )
    if (stored := read_decision_rule(model)) and stored.threshold is not None:
        note(
            f"{version.topic} predicts {stored.positive!r} if its probability is at least "
            f"{stored.threshold:g}"
        )
    if promotion_history(connection, name):
        note(f"to put it in production, run `roost model promote {name}@{version.version}`")
    # Stored: 0.4.0
    if any(
        follows_model(task, name) and not task.state.final and _is_retired_guest(task.image or "")
        for task in list_retained(connection, STATE, TaskState)
    ):
        NoticeReporter.of(note).warn(
            f"{name} is served by the guest of an earlier release, which may ignore the "
            "threshold and report no probability; repeat your `roost model serve` command"
        )
    return version


def _is_retired_guest(image: str) -> bool:
    return is_training_guest(image) and image not in training_images()


def advise_on_version(index: ModelIndex | None, used: ModelVersion, model: Model) -> Iterator[str]:
    """Yield notes on a version that predicts: a better one, or a missing or unlikely rule."""
    name = model_name(used.topic)
    line = index.models.get(name) if index else None
    if line and (best := line.best) and line.objective and best.digest != used.digest:
        metric = metric_of(line.objective)
        scores = used.test if best.test else used.evaluation
        best_scores = best.test or best.evaluation
        own, other = scores.get(metric), best_scores[metric]
        has_same_rows = scores.get(NUM_SAMPLES) == best_scores.get(NUM_SAMPLES)
        is_comparable = own is not None and has_same_rows
        if is_comparable and standardized_gain(scores, best_scores, line.objective) >= _MIN_GAIN:
            yield (
                f"{best.topic} has a better {metric} than {used.topic} ({other:.4g} against "
                f"{own:.4g}); to use it, pass --model {name}@{best.version}"
            )
    newer = [v for v in line.versions if v.version > used.version] if line else []
    configured = [v.topic for v in newer if is_configure_publish_id(v.publish_id)]
    if configured and (stored := _read_rule(model)) and stored.threshold is None:
        yield (
            f"{used.topic} has no threshold, and does not inherit what was configured in "
            f"{configured[-1]}; to store one for these weights, run "
            f"`roost model configure {name}@{used.version} --threshold P`"
        )
    if misplaced := _find_misplaced_rule(used, model):
        rule, rare = misplaced
        threshold = "" if rule.threshold is None else f" --threshold {rule.threshold:g}"
        yield (
            f"the probability is that of the common class {rule.positive!r}; for the rare one, run "
            f"`roost model configure {name}@{used.version} --positive {quote(rare)}"
            f"{threshold}`"
        )


def _read_rule(model: Model) -> DecisionRule | None:
    return read_decision_rule(model) if "schema" in model.metadata else None


def _find_misplaced_rule(version: ModelVersion, model: Model) -> tuple[DecisionRule, str] | None:
    """Return a model's rule and rare class if the rule is about the common class; otherwise None.

    A threshold above one half on the common class does flag the rare one, so it is accepted.
    """
    rule = _read_rule(model)
    rare = rare_class(version.test or version.evaluation or version.metrics, IMBALANCED_SHARE)
    if rule is None or rare in (None, rule.index) or (rule.threshold or 0) > _HALF:
        return None
    return rule, rule.classes[1 - rule.index]
