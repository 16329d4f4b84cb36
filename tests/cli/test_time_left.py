"""Time left is the same in the command line and on the page."""

from typing import Any

import pytest
from roost.cli.rounds.progress import format_experiment, format_round_state
from roost.cli.task_formatting import format_task_progress
from roost.cli.top_screen import render_screen
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.time_left import TimeEstimate, estimate_time_left
from roost.dashboard.core.overview import build_overview
from roost.dashboard.core.response_builders import build_entity_response
from roost.protocol.round.messages import ExperimentState, ExperimentStatus, RoundState, RoundStatus
from roost.protocol.round.topics import ROUND_STATE
from roost.protocol.task.queue_time import queue_progress
from roost.protocol.task.state import Durations, TaskState, TaskStatus
from roost.protocol.task.topics import STATE

from .fleet.test_top_screen import deliver


def task(who: str, epoch: int, spent_s: float = 10.0) -> TaskState:
    """Return a task of the round `r` that has done so many of ten epochs."""
    return TaskState(
        task_id=f"r:{who}", state=TaskStatus.RUNNING, proplet=who,
        progress={"epoch": epoch, "epochs": 10}, durations=Durations(running_s=spent_s),
    )  # fmt: skip


def round_(**more: Any) -> RoundState:
    """Return a round that needs two more updates within 300 s."""
    fields = {"state": RoundStatus.OPEN, "k_of_n": 3, "time_left_s": 300.0, **more}
    return RoundState(round_id="r", model_uri="m", participants=4, updates=1, **fields)


TASKS = (task("a", 5), task("b", 1), task("c", 2))


@pytest.mark.parametrize(
    ("state", "tasks", "left"),
    [
        (task("a", 2), (), TimeEstimate(40)),
        (task("a", 0), (), None),
        (task("a", 2, spent_s=1), (), None),
        (round_(), TASKS, TimeEstimate(40)),
        (round_(k_of_n=4), TASKS, TimeEstimate(90)),
        (round_(), TASKS[:1], TimeEstimate(300, is_limit=True)),
        (round_(time_left_s=30.0), TASKS, TimeEstimate(30, is_limit=True)),
        (round_(state=RoundStatus.COMPLETED), TASKS, None),
    ],
)
def test_round_estimate_uses_the_fastest_tasks_needed_for_quorum(
    state: TaskState | RoundState, tasks: tuple[TaskState, ...], left: TimeEstimate | None
) -> None:
    """The timeout caps the estimate, and is used if tasks report no progress."""
    assert estimate_time_left(state, tasks) == left


def test_round_status_shows_the_time_in_a_job_queue() -> None:
    """PROJ-083."""
    queued = task("a", 0).model_copy(update={"progress": queue_progress(40, has_started=False)})
    status = format_round_state(round_(missing=("a", "b")), tasks=[queued, task("b", 0)])
    assert "waiting for a (queued for 40 s), b" in status


def test_dashboard_and_cli_show_the_same_time_left() -> None:
    site, said = ReadModel(), "about 40 seconds left"
    deliver(site, ROUND_STATE, round_(), round_id="r")
    for each in TASKS:
        deliver(site, STATE, each, task_id=each.task_id)
    assert said in build_overview(site, connected=True).at_work["r"].text
    assert said in format_round_state(round_(), tasks=TASKS)
    assert said in next(
        line for line in render_screen(site, 99, site.time) if line.startswith("r ")
    )
    assert vars(build_entity_response(site, EntityKind.TASK, "r:c"))["time_left"] == said
    assert said in format_task_progress(TASKS[2])
    running = ExperimentState(
        experiment_id="e", state=ExperimentStatus.RUNNING, rounds=5, rounds_completed=1,
        time_left_s=40.0,
    )  # fmt: skip
    assert said in format_experiment(running)
    assert "at most 5 minutes left" in format_round_state(round_())
    assert "left" not in format_round_state(round_(timeout_is_default=True))
