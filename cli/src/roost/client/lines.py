"""What lists need to know of things, kept in the order in which they are listed."""

import re
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from math import inf
from typing import Final, NamedTuple, Self, TypeAlias

from roost.client.waits import Wait
from roost.protocol.round.baseline import BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE
from roost.protocol.round.messages import CurvePoint, MeasureOn, RoundComplete
from roost.protocol.round.privacy import Spent
from roost.protocol.round.topics import ROUND_EVALUATE, ROUND_START
from roost.protocol.task.state import TaskState

Name: TypeAlias = tuple[tuple[int, str], ...]
Place: TypeAlias = tuple[float, Name, str]
DRAWN: Final = ("accuracy", "loss", "num_samples", BASELINE, MEAN_PROBABILITY, POSITIVE_SHARE)
_DIGITS: Final = re.compile(r"([0-9]+)")


class Result(NamedTuple):
    """What a round that ended says of models.

    Attributes:
        base: Topic of the model that it began with.
        made: Topic of the model that it made, if it made one.
        measured: How good the base is on samples that nobody trains on.
        trained: What the participants saw while they trained.
        updates: How many counted.
        samples: From how many they were learned.
        duration_s: How long it took.
        traffic: Bytes that travelled.
        evaluation: How good the model that it made is, if a round did nothing but measure it.
        test: The same on a test set.
        epsilon: What was spent up to it under differential privacy; None: nothing is promised.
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

    @classmethod
    def of(cls, told: RoundComplete | CurvePoint) -> Self:
        """Keep only what is drawn: there may be many."""
        is_test = isinstance(told, RoundComplete) and told.measure_on is MeasureOn.ALL
        later = (told.evaluation, told.test) if isinstance(told, CurvePoint) else ({}, {})
        measured, trained, evaluation, test = (
            {name: found[name] for name in DRAWN if name in found}
            for found in ({} if is_test else told.base_evaluation, told.metrics, *later)
        )
        return cls(
            told.base_model, told.model_topic, measured, trained, told.updates, told.samples,
            told.duration_s, told.traffic, evaluation, test, epsilon_of(told.privacy),
        )  # fmt: skip


@dataclass(frozen=True)
class Line:
    """What lists need to know of a thing.

    Attributes:
        id: Its id.
        status: Where it stands.
        ended_at: When it ended, in Unix seconds; infinity: it has not, or it never does.
        proplet: Of a task: where it runs.
        group: Of a task on one of several devices: the task for all of them.
        is_of_round: Of a task: whether a round launched it.
        measures: Of a task: whether that round only measures.
        began_at: When it was first heard of; None: it was there before.
        since: When its status last changed; None: before the dashboard looked.
        result: Of a round that has ended: what curves are drawn of.
        waits: Of a device: why it begins no task now.
        cpu_s: Of a task that has run: its processor seconds, 0 if its device does not tell.
        summed: Of a task: whether what it put out left only inside a sum; None: it put out nothing.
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
    result: Result | None = None
    waits: Wait | None = None
    cpu_s: float | None = None
    summed: bool | None = None

    @classmethod
    def of_task(cls, id_: str, task: TaskState) -> Self:
        """Take what a task's state says; when that came, others know."""
        launched_by = None if task.launch is None else task.launch.topic
        summed = [each.sum is not None for each in task.outputs or ()]
        return cls(
            id_,
            task.state,
            proplet=task.proplet,
            group=task.group,
            is_of_round=launched_by in (ROUND_START.template, ROUND_EVALUATE.template),
            measures=launched_by == ROUND_EVALUATE.template,
            cpu_s=(task.usage.cpu_s or 0.0) if task.state.final and task.usage else None,
            summed=all(summed) if summed else (False if task.stdout_tail else None),
        )

    @cached_property
    def place(self) -> Place:
        """Sorts lists: by its end, then by its id."""
        return place(self.ended_at, self.id)


class Lines(Mapping[str, Line]):
    """The lines of one kind, by id; `values` are in order."""

    def __init__(self) -> None:
        """Begin with none."""
        self._by_id: dict[str, Line] = {}
        self._places: list[Place] = []

    def __getitem__(self, id_: str) -> Line:
        return self._by_id[id_]

    def __iter__(self) -> Iterator[str]:
        return (place[2] for place in self._places)

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, id_: object) -> bool:
        return id_ in self._by_id

    def put(self, line: Line) -> None:
        """Add a line, or replace that of the same id."""
        before = self._by_id.get(line.id)
        self._by_id[line.id] = line
        if before is not None and before.place == line.place:
            return
        if before is not None:
            del self._places[bisect_left(self._places, before.place)]
        insort(self._places, line.place)

    def remove(self, id_: str) -> bool:
        """Drop a line; False: there was none."""
        before = self._by_id.pop(id_, None)
        if before is None:
            return False
        del self._places[bisect_left(self._places, before.place)]
        return True

    def rising(self, after: Place | None = None) -> Iterator[Line]:
        """Yield the lines in order, from the one after a place on."""
        begin = 0 if after is None else bisect_right(self._places, after)
        return (self._by_id[self._places[n][2]] for n in range(begin, len(self._places)))

    def falling(self, after: Place | None = None) -> Iterator[Line]:
        """Yield the lines from the last one on, or from the one before a place."""
        end = len(self._places) if after is None else bisect_left(self._places, after)
        return (self._by_id[self._places[n][2]] for n in range(end - 1, -1, -1))


def epsilon_of(spent: Spent | None) -> float | None:
    """Return the epsilon that is spent; None: nothing is promised."""
    return None if spent is None else spent.epsilon


def place(ended_at: float, id_: str) -> Place:
    """Return the place of a thing in lists."""
    return ended_at, natural(id_), id_


def natural(id_: str) -> Name:
    """Return what sorts ids as people do: r-2 before r-10."""
    parts = _DIGITS.split(id_)
    return tuple((int(part), "") if part.isdigit() else (-1, part) for part in parts if part)
