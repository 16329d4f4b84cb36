"""An experiment's stored record: its state, its table of results and its local baselines."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Literal

from pydantic import BaseModel, ConfigDict
from roost.client.errors import RoostError
from roost.client.mqtt.connection import BrokerConnection, decode_received
from roost.client.state.device_rows import Row
from roost.client.state.queries import collect_in_batches, model_index
from roost.protocol.round.formats.update import NUM_SAMPLES
from roost.protocol.round.messages import CurvePoint, ExperimentState
from roost.protocol.round.metric_aggregation import SPREAD, WORST_TENTH
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.objective import Split, metric_of
from roost.protocol.round.provenance import ModelCode
from roost.protocol.round.result_table import ExperimentResults, ScoreRecord, SiteComparison
from roost.protocol.round.topics import EXPERIMENT_RESULTS
from roost.wire.ids import DERIVED_SEPARATOR

RESULT_COLUMNS: Final = ("version", "round", "device", "split", "metric", "value", "samples")
_DOWNLOAD_TIMEOUT_S: Final = 10.0


class PooledBaseline(BaseModel):
    """The result of one simulated device that trained on all partitions.

    Attributes:
        scores: Its held-out scores. Their `round` is the federated round with as many passes.
        note: Why there are no scores, or why they may not be comparable; otherwise None.
        is_unequal: Whether whole rounds could not match the federated training, so that the scores
            allow no verdict.
        has_failed: Whether training failed, so that resuming the run trains it again.
    """

    model_config = ConfigDict(frozen=True, defer_build=True)

    scores: tuple[ScoreRecord, ...] = ()
    note: str | None = None
    is_unequal: bool = False
    has_failed: bool = False


class ExperimentRecord(BaseModel):
    """The results of an experiment or a simulation, as the coordinator recorded them.

    Attributes:
        format: The version of this record's format in a simulation's `results.json`.
        state: The experiment's state, with its settings, best version and notices.
        scores: The metrics of each model by split, in total and by device.
        sites: Each device's comparison with its local baseline, once those have finished.
        code: The code that trained the experiment's stored versions, without duplicates.
        gap: Why some devices' scores are missing, or None.
        importance: For boosted trees, each column's share of the latest version's total gain,
            largest first. None for other models, or if the version cannot be downloaded.
        pooled_baseline: The result of pooled training, or None unless a simulation requested it.
    """

    model_config = ConfigDict(frozen=True, defer_build=True)

    format: Literal[1] = 1
    state: ExperimentState
    scores: tuple[ScoreRecord, ...] = ()
    sites: tuple[SiteComparison, ...] = ()
    code: tuple[ModelCode, ...] = ()
    gap: str | None = None
    importance: dict[str, float] | None = None
    pooled_baseline: PooledBaseline | None = None

    @property
    def metric(self) -> str | None:
        """The metric that ranked the versions, or None if none was ranked."""
        result = self.state.result
        return metric_of(result.objective) if result and result.best and result.objective else None

    def held_out_means(self) -> list[ScoreRecord]:
        """Return each version's held-out score over all devices, in the order of the rounds."""
        return [s for s in self.scores if s.device is None and s.split is Split.HELD_OUT]

    def rows(self) -> list[Row]:
        """Return the table with one row per version, device, split and metric.

        `device` is None for the mean over devices, and `version` is None for a local model.
        """
        return [
            {
                "version": score.version,
                "round": score.round,
                "device": score.device,
                "split": score.split.value,
                "metric": metric,
                "value": value,
                "samples": (score.partial or {}).get(metric, score.samples),
            }
            for score in self.scores
            for metric, value in score.metrics.items()
        ]

    def site_rows(self) -> list[Row]:
        """Return each device's comparison by the objective, or by every metric without one."""
        return [
            {
                "device": site.device,
                "samples": site.samples,
                "rounds": site.rounds if site.alone else None,
                "metric": metric,
                "federated": site.federated.get(metric),
                "alone": site.alone.get(metric),
                "federation": str(outcome) if (outcome := site.verdict or site.effect) else None,
                "best_alone": site.best_alone,
            }
            for site in self.sites
            for metric in ([self.metric] if self.metric else list(site.federated) or [""])
        ]


def load_record(
    connection: BrokerConnection, state: ExperimentState, points: Sequence[CurvePoint]
) -> ExperimentRecord:
    """Read an experiment's table. Its curve supplies the means of any parts that are missing."""
    name, numbers = state.experiment_id, range(*state.result.parts) if state.result else range(0)
    topics = [EXPERIMENT_RESULTS.format(experiment_id=name, n=number) for number in numbers]
    received = {
        message.topic: decode_received(EXPERIMENT_RESULTS, message, ExperimentResults)
        for message in collect_in_batches(connection, topics)
    }
    parts = [part for topic in topics if (part := received.get(topic))]
    gap = None
    if len(parts) < len(topics):
        gap = (
            "the broker withheld the scores by device. Viewers cannot read them; for other roles, "
            "update the broker's permissions with `roost broker setup`"
        )
    elif numbers.start:
        gap = "the table reached its size limit, so the earliest rounds have no scores by device"
    # Stored: 0.3.0
    elif state.rounds_completed and not topics:
        gap = "an earlier release ran this experiment, and recorded no scores by device"
    scores = [score for part in parts for score in part.scores]
    return ExperimentRecord(
        state=state,
        scores=_first_of_each([*scores, *(_curve_means(points) if gap else ())]),
        sites=tuple(site for part in parts for site in part.sites),
        code=_training_code(connection, name),
        gap=gap,
        importance=_read_importance(connection, state),
    )


def _read_importance(
    connection: BrokerConnection, state: ExperimentState
) -> dict[str, float] | None:
    index = model_index(connection) if state.fit and state.rounds_completed else None
    version = index.find(state.model_topic or "") if index else None
    if version is None or not type_of_version(version).is_fitted:
        return None
    # These imports load NumPy.
    from roost.client.model_download import open_version  # noqa: PLC0415
    from roost.modeling.runtimes.registry import runtime_of  # noqa: PLC0415

    try:
        model = open_version(connection, version, _DOWNLOAD_TIMEOUT_S)
        return runtime_of(model).feature_importance(model)
    except RoostError:
        return None


def _first_of_each(scores: Iterable[ScoreRecord]) -> tuple[ScoreRecord, ...]:
    """Sort scores by round, and drop repeats: a version is scored again before it is trained."""
    unique: dict[object, ScoreRecord] = {}
    for score in scores:
        unique.setdefault((score.version, score.round, score.device, score.split), score)
    return tuple(sorted(unique.values(), key=lambda score: (score.version is None, score.round)))


def _curve_means(points: Sequence[CurvePoint]) -> Iterator[ScoreRecord]:
    rounds = {point.model_topic: point.round for point in points}
    for point in points:
        for topic, split, values in (
            (point.base_model, Split.HELD_OUT, point.base_evaluation),
            (point.model_topic, Split.TRAINING, {**point.metrics, NUM_SAMPLES: point.samples}),
            (point.model_topic, Split.HELD_OUT, point.evaluation),
            (point.model_topic, Split.TEST, point.test),
        ):
            if topic and values:
                yield ScoreRecord(
                    version=int(topic.rpartition("_v")[2]),
                    round=rounds.get(topic, point.round - 1),
                    split=split,
                    metrics={
                        name: float(value)
                        for name, value in values.items()
                        if name != NUM_SAMPLES and not name.endswith((SPREAD, WORST_TENTH))
                    },
                    samples=int(values.get(NUM_SAMPLES, 0)) or None,
                )


def _training_code(connection: BrokerConnection, experiment_id: str) -> tuple[ModelCode, ...]:
    index = model_index(connection)
    by_digests = {
        version.code.short_digests: version.code
        for line in (index.models.values() if index else ())
        for version in line.versions
        if version.code and version.publish_id.startswith(experiment_id + DERIVED_SEPARATOR)
    }
    return tuple(by_digests.values())
