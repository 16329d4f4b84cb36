"""An experiment's final summary: its promotion, best version, privacy spending and next steps."""

from typing import Final

from roost.client.errors import RoostError
from roost.client.model_download import fetch_header
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.built_in_guests import is_training_guest
from roost.client.results.verdict import ScoredVersion, resolve_result
from roost.client.trees.devices import suggest_trees
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, ModelLine, ModelVersion
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.model_types.tree_progress import (
    describe_fit_error,
    describe_fit_result,
    describe_rate_result,
)
from roost.protocol.round.notices import NoticeCode
from roost.protocol.round.objective import Split
from roost.protocol.round.planning.dp_calibration import privacy_cost
from roost.protocol.round.privacy import dp_sgd_of, format_epsilon, subtract_mechanisms
from roost.protocol.round.topics import model_name
from roost.protocol.task import accounting
from roost.tables import TableError, schema_from_json
from roost.tables.series_rows import is_anomaly_label
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.quantities import format_count

_FETCH_TIMEOUT_S: Final = 5.0
_NO_HOLDOUT: Final = (
    "no held-out score: a device with under 200 rows holds out none by default, and one that "
    "holds out fewer than 5 people reports no score. To get a score, train a new --model with "
    "`--set holdout=0.2`"
)


def format_promotion(end: ExperimentState, line: ModelLine | None) -> list[str]:
    """Return an experiment's last promotion decision, and the version that is now in production."""
    if end.promotion is None:
        return []
    if line is None:
        return [end.promotion.text]
    if line.production is None:
        return [end.promotion.text, "no version is in production"]
    topic = line.production.topic
    command = f"roost model pull {model_name(topic)}@production"
    return [end.promotion.text, f"in production: {topic}; fetch it with `{command}`"]


def format_fit(end: ExperimentState) -> list[str]:
    """Return the size of an experiment's last trees, why their fit stopped, and their error."""
    if end.fit is None or end.state is not ExperimentStatus.COMPLETED:
        return []
    rmse = [] if end.fit.label_scale is None else [describe_fit_error(end.fit)]
    return [describe_fit_result(end.fit), *rmse, *describe_rate_result(end.fit)]


def format_missing_score(end: ExperimentState, line: ModelLine | None) -> list[str]:
    """Return how to get a score, if the built-in guest's default held out no rows anywhere."""
    order = end.order or {}
    if (
        line is None
        or end.state is not ExperimentStatus.COMPLETED
        or end.privacy is not None
        or "holdout" in (order.get("hyperparams") or {})
        or not is_training_guest(str(order.get("task_wasm_image")))
        or any(version.evaluation or version.test for version in line.versions)
    ):
        return []
    return [_NO_HOLDOUT]


def format_next_steps(
    connection: BrokerConnection, end: ExperimentState, newest: ModelVersion | None
) -> list[str]:
    """Return the commands that use new boosted trees or, after an MLP on a table, train some."""
    if newest is None or end.state is not ExperimentStatus.COMPLETED:
        return []
    if any(notice.code == NoticeCode.LABEL_TYPE for notice in end.notices):
        return []  # The warning has the next step.
    if end.fit is not None:
        name = model_name(newest.topic)
        return [
            f"predict: `roost model predict FILE --model {name}`",
            f"export for XGBoost: `roost model export {name} -o {name}.json`",
            f"feature importance: `roost experiment report {end.experiment_id}`",
        ]
    order = end.order or {}
    dataset = (order.get("hyperparams") or {}).get("dataset")
    is_built_in = is_training_guest(str(order.get("task_wasm_image")))
    if not (dataset and is_built_in and end.privacy is None):
        return []
    command = suggest_trees(connection, str(dataset), order.get("participants") or None)
    if command is None or not _predicts_column(connection, newest):
        return []
    return [f"boosted trees are often more accurate on tables: `{command}`"]


def _predicts_column(connection: BrokerConnection, version: ModelVersion) -> bool:
    """Return whether a version is an MLP for a table's label; False if it cannot be fetched."""
    if not type_of_version(version).has_dense_layers:
        return False
    try:
        schema = fetch_header(connection, version, _FETCH_TIMEOUT_S).metadata.get("schema")
        return schema is not None and not is_anomaly_label(schema_from_json(schema).output.name)
    except (RoostError, TableError):
        return False


def best_version(line: ModelLine, end: ExperimentState) -> ModelVersion | None:
    """Return an experiment's best version with its score; None if there is none in the index."""
    own = [version for version in line.versions if _is_round_of(version.publish_id, end)]
    is_alone = all(version in own or version.version == 0 for version in line.versions)
    scored = [
        ScoredVersion(version.topic, 0, version.evaluation, version.test)
        for version in (line.versions if is_alone else own)
    ]
    best = resolve_result(end, scored).best
    listed = next((v for v in line.versions if best and v.topic == best.topic), None)
    if best is None or listed is None:
        return None
    field = "test" if best.population.split is Split.TEST else "evaluation"
    return listed.model_copy(update={"test": {}, field: best.metrics})


def epsilon_breakdown(newest: ModelVersion, end: ExperimentState) -> str | None:
    """Itemize the privacy budget spent after the newest model version was made; None if none."""
    order = end.order or {}
    dp_sgd = dp_sgd_of(order.get("hyperparams") or {})
    if dp_sgd is None or not dp_sgd.steps or end.privacy is None or newest.privacy is None:
        return None
    later = subtract_mechanisms(end.privacy.gaussian, newest.privacy.gaussian)
    steps = sum(
        sums.steps for sums in later if (sums.noise, sums.rate) == (dp_sgd.noise, dp_sgd.rate)
    )
    if not (rounds := steps // dp_sgd.steps):
        return None
    is_test_free = order.get("test_on") not in order.get("participants", ())
    if order.get("promote"):  # The incumbent's evaluations are not listed with this version.
        return (
            f"epsilon spent: {format_epsilon(newest.privacy.epsilon)} up to {newest.topic}, "
            f"{format_epsilon(end.privacy.epsilon)} with {format_count(rounds, 'later round')}"
        )
    evaluations = [
        round_id
        for round_id in newest.measured_by
        if _is_round_of(round_id, end) and not (is_test_free and round_id.endswith(".test"))
    ]
    rest = subtract_mechanisms(end.privacy.gaussian, dp_sgd.mechanisms(len(evaluations)))
    parts = [f"{format_epsilon(newest.privacy.epsilon)} up to {newest.topic}"]
    if (failed := rounds - len(evaluations)) > 0:
        epsilon = accounting.epsilon(privacy_cost(rest), end.privacy.delta)
        parts.append(f"{format_epsilon(epsilon)} with {format_count(failed, 'failed round')}")
    if evaluations:
        parts.append(
            f"{format_epsilon(end.privacy.epsilon)} with "
            f"{format_count(len(evaluations), 'evaluation round')} ({', '.join(evaluations)})"
        )
    return f"epsilon spent: {', '.join(parts)}"


def _is_round_of(round_id: str, end: ExperimentState) -> bool:
    return round_id.startswith(f"{end.experiment_id}{DERIVED_SEPARATOR}")
