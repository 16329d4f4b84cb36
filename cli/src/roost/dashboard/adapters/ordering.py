"""What can be ordered: the messages that the `roost` command sends, with the same refusals."""

import re
from typing import Any

from fastapi import APIRouter, Response
from pydantic import BaseModel, Field
from roost.client.connection import Wire
from roost.client.errors import UsageProblem
from roost.client.ids import require_id
from roost.client.read_model import Kind
from roost.client.schedules import pause_schedule, schedule_state
from roost.client.tasks import run_schedule
from roost.dashboard.adapters.answers import Wait, one, started
from roost.dashboard.adapters.refusals import ANSWER_S, refusals
from roost.dashboard.adapters.watch import Watched
from roost.dashboard.core.described import JSON
from roost.dashboard.core.items import ExperimentItem, ScheduleItem, TaskItem, WholeRound
from roost.dashboard.core.orders import ExperimentOrder, RoundOrder, TaskOrder
from roost.protocol.round.messages import MODEL_NAME_PATTERN, ModelVersion
from roost.protocol.task.schedule import PauseSchedule

Fields = dict[str, Any]

router = APIRouter(tags=["Order"])


class Reason(BaseModel):
    """Why something shall end."""

    reason: str = Field(default="cancelled", max_length=4096)


class Back(BaseModel):
    """Which version to go back to."""

    version: int = Field(ge=0)


class StartedExperiment(ExperimentItem):
    """An experiment, and what is worth telling of its start."""

    notes: tuple[str, ...] = ()


class New(BaseModel):
    """What the new task is called."""

    task_id: str | None = Field(default=None, description="null: chosen for you")


@router.post("/rounds", status_code=201, response_model=WholeRound, summary="Start a round")
def _start_round(watch: Watched, order: RoundOrder, wait: Wait = 0) -> Response:
    """Answer once the coordinator has taken the order.

    What is left out is chosen as `roost round start` does: the newest version of `global_model`,
    all proplets that are online. `model_uri` may be a model's name. Instead of `task_wasm_image`
    there may be a `program`, the name of one that devices allow.
    """
    with refusals():
        name = watch.sharing.roost().rounds.order(order.fields)
    return started(watch, Kind.ROUND, name, wait)


@router.post(
    "/experiments", status_code=201, response_model=StartedExperiment, summary="Start an experiment"
)
def _start_experiment(watch: Watched, order: ExperimentOrder, wait: Wait = 0) -> Response:
    """Answer once the coordinator has taken the order.

    What is left out is chosen as for a round. With `data` the devices are asked what columns their
    tables have; `notes` in the answer say who is left out, and why.
    """
    roost, notes = watch.sharing.roost(), list[str]()
    with refusals():
        fields = order.fields
        if order.data is not None:
            with roost.wire() as wire:
                fields = _for_tables(wire, order.data, fields, notes)
        name = roost.experiments.order(fields).experiment_id
    return started(watch, Kind.EXPERIMENT, name, wait, notes=notes)


def _for_tables(wire: Wire, data: str, given: Fields, notes: list[str]) -> Fields:
    from roost.client import orders, table_models  # noqa: PLC0415 - load NumPy

    fields = orders.with_labels(wire, orders.naming_program(given))
    model = fields.get("model_uri", data)
    if "/" not in model and not re.fullmatch(MODEL_NAME_PATTERN, model):
        raise UsageProblem(f"{model!r} cannot be a model's name: say another one as model_uri")
    for each in fields.get("participants", ()):
        require_id("proplet", each)
    return table_models.for_tables(table_models.Survey(wire, ANSWER_S, notes.append), data, fields)


@router.post(
    "/experiments/{experiment_id}/stop",
    response_model=ExperimentItem,
    summary="End an experiment after its running round",
)
def _stop(watch: Watched, experiment_id: str, why: Reason | None = None) -> Response:
    with refusals():
        reason = "stopped" if why is None else why.reason
        watch.sharing.roost().experiments(experiment_id).stop(reason)
    return one(watch, Kind.EXPERIMENT, experiment_id)


@router.post(
    "/tasks", status_code=201, response_model=TaskItem, summary="Run a program on a proplet"
)
def _launch(watch: Watched, order: TaskOrder, wait: Wait = 0) -> Response:
    """Answer once the manager has taken the order. Only `image` must be there."""
    with refusals():
        fields = order.fields
        if "image" not in fields:
            raise UsageProblem("name the image to run, such as blob:… or program:…")
        name = watch.sharing.roost().tasks.launch(**fields).task_id
    return started(watch, Kind.TASK, name, wait)


@router.post(
    "/tasks/{task_id}/rerun",
    status_code=201,
    response_model=TaskItem,
    summary="Run a task once more, as a new one",
)
def _rerun(watch: Watched, task_id: str, new: New | None = None, wait: Wait = 0) -> Response:
    """Whoever launched it. The answer is the new task."""
    with refusals():
        new_id = None if new is None else new.task_id
        name = watch.sharing.roost().tasks.rerun(task_id, new_id).task_id
    return started(watch, Kind.TASK, name, wait)


@router.post("/tasks/{task_id}/cancel", response_model=TaskItem, summary="End a task")
def _cancel(watch: Watched, task_id: str, why: Reason | None = None) -> Response:
    """Answer once it has ended."""
    with refusals():
        watch.sharing.roost().tasks.cancel(task_id, "cancelled" if why is None else why.reason)
    return one(watch, Kind.TASK, task_id)


@router.post(
    "/schedules/{name}/pause",
    response_model=ScheduleItem,
    summary="Let a schedule launch nothing for a while, or go on",
)
def _pause(watch: Watched, name: str, order: PauseSchedule | None = None) -> Response:
    with refusals(), watch.sharing.roost().wire() as wire:
        pause_schedule(wire, name, ANSWER_S, pause=order is None or order.pause)
    return one(watch, Kind.SCHEDULE, name)


@router.post(
    "/schedules/{name}/run",
    status_code=201,
    response_model=TaskItem,
    summary="Run the task of a schedule now",
)
def _run_schedule(watch: Watched, name: str, wait: Wait = 0) -> Response:
    """The planned runs stay as they are. The answer is the new task."""
    with refusals(), watch.sharing.roost().wire() as wire:
        schedule_state(wire, name)
        task = run_schedule(wire, name, ANSWER_S)
    return started(watch, Kind.TASK, task.task_id, wait)


@router.post(
    "/models/{name}/rollback", response_model=ModelVersion, summary="Go back to an earlier version"
)
def _roll_back(watch: Watched, name: str, to: Back) -> Response:
    """Make a new version with the content of an old one.

    If the newest version has that content already, it is returned.
    """
    with refusals():
        version = watch.sharing.roost().models.roll_back(to.version, name)
    return Response(version.model_dump_json(), media_type=JSON)
