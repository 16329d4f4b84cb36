"""Compact summaries of devices, tasks and rounds, kept sorted for listing."""

import re
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from math import inf
from typing import Final, NamedTuple, Self, TypeAlias

from roost.client.state.task_blockers import Blocker
from roost.protocol.round.majority_baseline import BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE
from roost.protocol.round.messages import CurvePoint, MeasureOn, RoundComplete
from roost.protocol.round.privacy import Spent
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.protocol.task.state import TaskState

NaturalKey: TypeAlias = tuple[tuple[int, str], ...]
SortKey: TypeAlias = tuple[float, NaturalKey, str]
PLOTTED_METRICS: Final = (
    "accuracy",
    "loss",
    "num_samples",
    BASELINE,
    MEAN_PROBABILITY,
    POSITIVE_SHARE,
)
"""The metrics that have dedicated fields or texts in the dashboard."""
_DIGITS: Final = re.compile(r"([0-9]+)")


class RoundResult(NamedTuple):
    """The model metrics of a finished round.

    Attributes:
        base: The topic of the model that the round started from.
        made: The topic of the model that the round produced, if any.
        measured: The base model's metrics on held-out samples.
        trained: The participants' training metrics.
        updates: The number of accepted updates.
        samples: The number of training samples behind those updates.
        duration_s: The round's duration.
        traffic: The number of bytes transferred.
        evaluation: The new model's metrics, if an evaluation-only round computed them.
        test: The new model's metrics on a test set, likewise.
        epsilon: The privacy budget spent so far; None if there is no privacy guarantee.
        cached_traffic: The bytes of `traffic` that devices had cached; None without a frozen part.
        digest: The digest of the new model's tensors; None without one, or from a curve.
    """

    base: str | None
    made: str | None
    measured: Mapping[str, float]
    trained: Mapping[str, float]
    updates: int
    samples: int
    duration_s: float
    traffic: int
    evaluation: Mapping[str, float]
    test: Mapping[str, float]
    epsilon: float | None
    cached_traffic: int | None = None
    digest: str | None = None

    @classmethod
    def of(cls, told: RoundComplete | CurvePoint) -> Self:
        """Extract a round's metrics and totals."""
        is_test = isinstance(told, RoundComplete) and told.measure_on is MeasureOn.ALL
        later = (told.evaluation, told.test) if isinstance(told, CurvePoint) else ({}, {})
        measured, trained, evaluation, test = (
            dict(metrics)
            for metrics in ({} if is_test else told.base_evaluation, told.metrics, *later)
        )
        return cls(
            told.base_model, told.model_topic, measured, trained, told.updates, told.samples,
            told.duration_s, told.traffic, evaluation, test, spent_epsilon(told.privacy),
            told.cached_traffic, told.model_digest if isinstance(told, RoundComplete) else None,
        )  # fmt: skip


@dataclass(frozen=True)
class EntitySummary:
    """The fields of a device, task, round or other entity that list views need.

    Attributes:
        id: The object's ID.
        status: Its current status.
        ended_at: When it ended, in Unix seconds; infinity if it has not ended or never does.
        proplet: For a task, the device that runs it.
        group: For a member of a multi-device task, the group task's ID.
        is_of_round: For a task, whether a round launched it.
        measures: For a task, whether that round is evaluation-only.
        began_at: When it was first seen; None if it predates observation.
        since: When its status last changed; None if that predates the dashboard's observation.
        result: For a finished round, the data for learning curves.
        waits: For a device, the reason it cannot start a task now.
        cpu_s: For a finished task, its CPU seconds; 0 if its device does not report them.
        summed: For a task, whether its output left the device only inside a secure sum; None if
            it had no output.
        is_service: For a task, whether it is a service that has not ended, and not a member.
    """

    id: str
    status: str
    ended_at: float = inf
    proplet: str | None = None
    group: str | None = None
    is_of_round: bool = False
    measures: bool = False
    began_at: float | None = None
    since: float | None = None
    result: RoundResult | None = None
    waits: Blocker | None = None
    cpu_s: float | None = None
    summed: bool | None = None
    is_service: bool = False

    @classmethod
    def of_task(cls, id_: str, task: TaskState) -> Self:
        """Summarize a task's state. The caller fills in the timestamps."""
        launched_by = None if task.launch is None else task.launch.topic
        summed = [output.sum is not None for output in task.outputs or ()]
        return cls(
            id_,
            task.state,
            proplet=task.proplet,
            group=task.group,
            is_of_round=launched_by in (ROUND_START.template, ROUND_EVALUATE.template),
            measures=launched_by == ROUND_EVALUATE.template,
            cpu_s=(task.usage.cpu_s or 0.0) if task.state.final and task.usage else None,
            summed=all(summed) if summed else (False if task.stdout_tail else None),
            is_service=task.deployment is not None,
        )

    @cached_property
    def sort_key(self) -> SortKey:
        """The sort key: the end time, then the ID."""
        return make_sort_key(self.ended_at, self.id)


class SortedSummaries(Mapping[str, EntitySummary]):
    """A mapping from ID to summary for one kind of object, iterated in sort order."""

    def __init__(self) -> None:
        """Create an empty collection."""
        self._by_id: dict[str, EntitySummary] = {}
        self._sort_keys: list[SortKey] = []

    def __getitem__(self, id_: str) -> EntitySummary:
        return self._by_id[id_]

    def __iter__(self) -> Iterator[str]:
        return (place[2] for place in self._sort_keys)

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, id_: object) -> bool:
        return id_ in self._by_id

    def put(self, line: EntitySummary) -> None:
        """Add a summary, replacing any with the same ID."""
        before = self._by_id.get(line.id)
        self._by_id[line.id] = line
        if before is not None and before.sort_key == line.sort_key:
            return
        if before is not None:
            del self._sort_keys[bisect_left(self._sort_keys, before.sort_key)]
        insort(self._sort_keys, line.sort_key)

    def remove(self, id_: str) -> bool:
        """Remove a summary and return whether it was present."""
        before = self._by_id.pop(id_, None)
        if before is None:
            return False
        del self._sort_keys[bisect_left(self._sort_keys, before.sort_key)]
        return True

    def ascending(self, after: SortKey | None = None) -> Iterator[EntitySummary]:
        """Yield the summaries in ascending order, starting after the sort key `after`."""
        begin = 0 if after is None else bisect_right(self._sort_keys, after)
        return (self._by_id[self._sort_keys[n][2]] for n in range(begin, len(self._sort_keys)))

    def descending(self, after: SortKey | None = None) -> Iterator[EntitySummary]:
        """Yield the summaries in descending order, starting before the sort key `after`."""
        end = len(self._sort_keys) if after is None else bisect_left(self._sort_keys, after)
        return (self._by_id[self._sort_keys[n][2]] for n in range(end - 1, -1, -1))


def spent_epsilon(spent: Spent | None) -> float | None:
    """Return the epsilon spent, or None if there is no privacy guarantee."""
    return None if spent is None else spent.epsilon


def make_sort_key(ended_at: float, id_: str) -> SortKey:
    """Return an object's sort key for listings."""
    return ended_at, natural_sort_key(id_), id_


def natural_sort_key(id_: str) -> NaturalKey:
    """Return a natural sort key for an ID, so that r-2 sorts before r-10."""
    parts = _DIGITS.split(id_)
    return tuple((int(part), "") if part.isdigit() else (-1, part) for part in parts if part)
