"""Retained messages of a small Roost, as they arrive."""

from collections.abc import Mapping, Sequence
from typing import Any

from roost.chassis.received_message import ReceivedMessage
from roost.protocol.round import topics as learning
from roost.protocol.round.messages import (
    CurvePoint,
    ExperimentCurve,
    ExperimentState,
    ExperimentStatus,
    ModelIndex,
    ModelLine,
    ModelVersion,
    RoundComplete,
    RoundState,
    RoundStatus,
)
from roost.protocol.round.notices import DeviceFailure
from roost.protocol.round.objective import BestScore, ExperimentResult, Population
from roost.protocol.round.result_table import ExperimentResults, ScoreRecord, SiteComparison
from roost.protocol.task import topics as tasks
from roost.protocol.task.presence import Presence, PresenceStatus, Telemetry
from roost.protocol.task.schedule import MissedRule, ScheduleState
from roost.protocol.task.state import Launch, TaskState, TaskStatus
from roost.wire.message import Message
from roost.wire.topic import Topic

from tests.support.model_versions import version

BASE = "fl/models/global_model_v1"


def retained_message(
    topic: Topic,
    message: Message | None,
    *,
    retain: bool = False,
    expiry_s: float | None = None,
    **ids: str,
) -> ReceivedMessage:
    """Return an incoming message. A payload of None clears the topic."""
    payload = b"" if message is None else message.encode()
    return ReceivedMessage(topic.format(**ids), payload, retain=retain, expiry_s=expiry_s)


def presence(name: str, status: str = "online", **more: object) -> ReceivedMessage:
    """Return a proplet's presence."""
    said = Presence(proplet_id=name, status=PresenceStatus(status), boot_id="b", **more)  # type: ignore[arg-type]
    return retained_message(tasks.PRESENCE, said, proplet_id=name)


def telemetry(name: str, **more: object) -> ReceivedMessage:
    """Return a device's telemetry."""
    return retained_message(tasks.TELEMETRY, Telemetry(**more), proplet_id=name)  # type: ignore[arg-type]


def task(name: str, status: str = "running", **more: object) -> ReceivedMessage:
    """Return a task's state."""
    state = TaskState(task_id=name, state=TaskStatus(status), **more)  # type: ignore[arg-type]
    return retained_message(tasks.STATE, state, task_id=name)


def round_task(
    round_id: str, who: str, status: str | None = "running", **more: object
) -> ReceivedMessage:
    """Return the state of a device's task in a round. None clears it."""
    name = f"{round_id}:{who}"
    if status is None:
        return retained_message(tasks.STATE, None, task_id=name)
    topic = learning.ROUND_EVALUATE if round_id.endswith(".last") else learning.ROUND_START
    launch = Launch(topic=topic.template, sha256="a" * 64, key=round_id)
    return task(name, status, proplet=who, launch=launch, **more)


def open_round_state(name: str, updates: int = 0, **more: object) -> ReceivedMessage:
    """Return the state of an open round."""
    usual = {"state": RoundStatus.OPEN, "model_uri": BASE, "k_of_n": 2, "participants": 3}
    state = RoundState(round_id=name, updates=updates, **{**usual, **more})  # type: ignore[arg-type]
    return retained_message(learning.ROUND_STATE, state, round_id=name)


def round_outcome(name: str, outcome: str = "completed", **more: object) -> ReceivedMessage:
    """Return the outcome of a round."""
    said = RoundComplete(
        round_id=name,
        outcome=RoundStatus(outcome),
        **{"base_model": BASE, **more},  # type: ignore[arg-type]
    )
    return retained_message(learning.ROUND_COMPLETE, said, round_id=name)


def experiment(name: str, status: str = "running", done: int = 0, **more: Any) -> ReceivedMessage:
    """Return an experiment's state."""
    state = ExperimentState(
        experiment_id=name,
        state=ExperimentStatus(status),
        rounds_completed=done,
        **{"rounds": 10, **more},
    )
    return retained_message(learning.EXPERIMENT_STATE, state, experiment_id=name)


def model(number: int) -> str:
    """The topic of a version of the model `m`."""
    return f"fl/models/m_v{number}"


def index_with(*versions: ModelVersion) -> ReceivedMessage:
    """Return an index with these versions of `m`."""
    line = ModelLine(latest=versions[-1].version, versions=versions)
    return retained_message(learning.MODEL_INDEX, ModelIndex(models={"m": line}))


def index(*numbers: int) -> ReceivedMessage:
    """An index with the versions of these numbers, which the experiment `e` made."""
    return index_with(*(version(number, f"e:{number:04d}") for number in numbers))


def experiment_with_curve(
    name: str,
    measured: Sequence[Mapping[str, float]],
    status: str = "running",
    tests: Sequence[Mapping[str, float]] = (),
    **more: Any,
) -> list[ReceivedMessage]:
    """Return the state and curve of an experiment from version 0 with these evaluations."""
    points = [
        CurvePoint(
            round=n + 1, outcome=RoundStatus.COMPLETED, base_model=model(n),
            model_topic=model(n + 1), base_evaluation=dict(numbers), metrics={"accuracy": 0.5},
            updates=2, duration_s=1.5, traffic=40_000, test=dict(tests[n]) if tests else {},
        )
        for n, numbers in enumerate(measured)
    ]  # fmt: skip
    found = [experiment(name, status, len(points), **{"rounds": len(points), **more})]
    for n, first in enumerate(range(0, len(points), learning.ROUNDS_PER_CURVE_PART)):
        part = tuple(points[first : first + learning.ROUNDS_PER_CURVE_PART])
        curve = ExperimentCurve(experiment_id=name, points=part)
        found.append(
            retained_message(learning.EXPERIMENT_CURVE, curve, experiment_id=name, n=str(n))
        )
    return found


def experiment_with_results(
    name: str, status: str = "completed", last: float = 0.7, **more: Any
) -> list[ReceivedMessage]:
    """Return the state, curve and table of an experiment whose best Dice score is version 1's."""
    means = [{"dice": dice, "auc": 0.5, "num_samples": 1000} for dice in (0.5, 0.75, last)]
    population = Population(split="held_out", devices=2, digest=name)
    best = BestScore(topic=model(1), round=1, value=0.75, metrics=means[1], population=population)
    result = ExperimentResult(objective="max:dice", best=best, parts=(0, 1))
    mean, federated, alone = ({"dice": dice, "auc": 0.25} for dice in (0.75, 0.625, 0.875))
    rows = ((1, None, mean), (1, "clinic", federated), (None, "clinic", alone))
    table = ExperimentResults(
        scores=tuple(
            ScoreRecord(version=number, round=1, device=device, split="held_out", metrics=metrics)
            for number, device, metrics in rows
        ),
        sites=(
            SiteComparison(
                device="clinic", version=1, federated=federated, alone=alone, effect="worse"
            ),
        ),
    )
    return [
        *experiment_with_curve(name, means, status, result=result, **more),
        retained_message(learning.EXPERIMENT_RESULTS, table, experiment_id=name, n="0"),
    ]


def failure(device: str, round_id: str = "e:0001", **more: Any) -> DeviceFailure:
    """Return the failure of a device whose script crashed."""
    fields = {"kind": "failed", "cause": "exit_code", "text": "KeyError", **more}
    return DeviceFailure(device=device, round_id=round_id, task_id=f"{round_id}:{device}", **fields)


def schedule(name: str, *, paused: bool = False, **more: object) -> ReceivedMessage:
    """Return a schedule's state."""
    state = ScheduleState(
        schedule_id=name, cron="0 3 * * *", zone="UTC", missed=MissedRule.SKIP, paused=paused,
        image="program:backup", next_run="2026-12-22T03:00:00+00:00", sha256="a" * 64,
        **more,  # type: ignore[arg-type]
    )  # fmt: skip
    return retained_message(tasks.SCHEDULE_STATE, state, schedule_id=name)
