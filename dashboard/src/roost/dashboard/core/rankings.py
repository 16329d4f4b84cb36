"""The best version of an experiment or a model, as the coordinator or the index reports it."""

from collections.abc import Sequence
from typing import NamedTuple

from roost.client.results.verdict import ScoredVersion, resolve_result
from roost.client.state.read_model import ReadModel
from roost.dashboard.core.model_version_history import (
    VersionRecord,
    experiment_version_history,
    version_number_from_topic,
)
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.model_ranking import Candidate, select_best
from roost.protocol.round.objective import Split


class Ranking(NamedTuple):
    """An objective and its best version, or a note that explains why there is none."""

    objective: str | None
    best: VersionRecord | None
    note: str | None = None


def experiment_ranking(site: ReadModel, state: ExperimentState) -> Ranking:
    """Return the verdict on an experiment."""
    steps = experiment_version_history(site, state.experiment_id)
    scored = [ScoredVersion(step.topic, step.number, step.evaluation, step.test) for step in steps]
    result = resolve_result(state, scored)
    if (best := result.best) is None:
        return Ranking(result.objective, None, result.note)
    is_test = best.population.split is Split.TEST
    record = VersionRecord(
        best.round, best.topic, version_number_from_topic(best.topic) or 0, None, None,
        {} if is_test else best.metrics, best.metrics if is_test else {}, {},
        next((step.epsilon for step in steps if step.topic == best.topic), None), None,
    )  # fmt: skip
    return Ranking(result.objective, record, result.note)


def model_ranking(site: ReadModel, name: str, steps: Sequence[VersionRecord]) -> Ranking:
    """Return the index's best version of a model, or else the best of `steps`."""
    line = site.index.models.get(name)
    if line is None or not any(version.rank for version in line.versions):
        return index_ranking(steps)
    best = line.best
    step = next((step for step in steps if best and step.topic == best.topic), None)
    return Ranking(line.objective, step) if step else index_ranking(steps, line.objective)


def index_ranking(steps: Sequence[VersionRecord], objective: str | None = None) -> Ranking:
    """Apply the model index's rule to a model's versions, or to those that are still stored."""
    candidates = [Candidate(step.version, step.evaluation, step.test) for step in steps]
    number, objective = select_best(candidates, objective)
    return Ranking(objective, next((step for step in steps if step.version == number), None))
