"""Routes that submit requests, with the same messages and errors as the `roost` command."""

from itertools import pairwise
from typing import Annotated, Final, Literal

from fastapi import APIRouter, Query, Response
from pydantic import BaseModel, ConfigDict, Field
from roost.client.errors import RoostError, UsageError
from roost.client.requests.plan import ExperimentPlan
from roost.client.schedules import pause_schedule, remove_schedule, schedule_state, set_schedule
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.entity_responses import WaitSeconds, created_response, entity_response
from roost.dashboard.adapters.error_mapping import (
    RESPONSE_TIMEOUT_S,
    limit_concurrency_and_map_errors,
)
from roost.dashboard.adapters.program_routes import resolve_program_image
from roost.dashboard.adapters.route_dependencies import LiveModelDep, LocalStorageDep
from roost.dashboard.adapters.uploads import Upload, file_body_schema
from roost.dashboard.core.openapi_operations import JSON
from roost.dashboard.core.request_bodies import (
    ExperimentBody,
    Integer,
    RoundBody,
    ScheduleBody,
    TaskBody,
)
from roost.dashboard.core.response_models import ExperimentItem, RoundDetail, ScheduleItem, TaskItem
from roost.protocol.round.messages import ModelName, ModelVersion
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.promotion import MAX_REASON_CHARS
from roost.protocol.task.schedule import PauseSchedule, SetSchedule
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES
from roost.wire.ids import Id

_MAX_WEIGHTS: Final = 16_000_000
_MAX_MODEL_BYTES: Final = 2 << 30

router = APIRouter(tags=["Actions"])


class StopReason(BaseModel):
    """The reason for stopping an experiment or cancelling a task."""

    reason: str = Field(default="cancelled", max_length=4096)


class ExperimentStopOptions(StopReason):
    """The reason for stopping an experiment, and whether to cancel its current round."""

    now: bool = False


class ResumeOptions(BaseModel):
    """The new totals of a resumed experiment's rounds and privacy budget, and its new devices."""

    model_config = ConfigDict(extra="forbid")

    rounds: int | None = Field(default=None, ge=1)
    epsilon: float | None = Field(default=None, gt=0)
    participants: list[str] | None = None
    labels: dict[str, str] | None = None
    k_of_n: int | None = Field(default=None, ge=1)
    at_least: int | None = Field(default=None, ge=1)
    participants_per_round: int | float | str | None = None
    reserve: list[str] | None = None
    on_timeout: Literal["fail", "aggregate"] | None = None
    min_updates: int | None = Field(default=None, ge=1)


class RollbackTarget(BaseModel):
    """The version to roll back to."""

    version: Integer = Field(ge=0)


class PromotionTarget(BaseModel):
    """The version to put in production, and the reason for the audit log."""

    version: Integer = Field(ge=0)
    reason: str | None = Field(default=None, max_length=MAX_REASON_CHARS)


class NewModel(BaseModel):
    """The name and architecture of a new model."""

    model_config = ConfigDict(strict=True)

    name: ModelName
    layers: list[Annotated[int, Field(ge=1, le=100_000)]] | None = Field(
        default=None, min_length=2, max_length=64, description="layer sizes from input to output"
    )
    architecture: Literal["mlp", "trees"] = Field(
        default="mlp", description="with `data`: trees builds gradient-boosted trees"
    )
    data: Id | None = Field(
        default=None, description="instead of layers: build the model for this tabular dataset"
    )
    sum_of: int | None = Field(
        default=None,
        ge=1,
        le=MAX_SUM_DEVICES,
        description="with `data`: collect statistics only in a secure sum of at least this many "
        "devices, at least 3. Trees on fewer devices need 1 or 2",
    )


class StartedRound(RoundDetail):
    """A newly started round, with notes about its setup."""

    notes: tuple[str, ...] = ()


class SavedSchedule(ScheduleItem):
    """A created or updated schedule, with warnings about its task."""

    notes: tuple[str, ...] = ()


class StartedExperiment(ExperimentItem):
    """A newly started experiment, with notes about its setup."""

    notes: tuple[str, ...] = ()


class LaunchedTask(TaskItem):
    """A newly launched task, with warnings such as topics that the broker's ACL denies."""

    notes: tuple[str, ...] = ()


class CreatedModel(ModelVersion):
    """Version 0 of a model, with notes on the devices and columns that it leaves out."""

    notes: tuple[str, ...] = ()


class DisclosurePreview(BaseModel):
    """An experiment's plan, and notices about the data that it would leave unprotected."""

    notes: tuple[str, ...]
    plan: ExperimentPlan | None = Field(description="null if the request would be rejected now")
    problem: str | None = Field(description="why it would be rejected")


class RerunOptions(BaseModel):
    """The id of the new task."""

    task_id: str | None = Field(default=None, description="generated if null")


@router.post("/rounds", status_code=201, response_model=StartedRound, summary="Start a round")
def _start_round(watch: LiveModelDep, body: RoundBody, wait: WaitSeconds = 0) -> Response:
    """Responds once the coordinator has accepted the request.

    Omitted fields have the same defaults as in `roost round start`: the newest version of
    `global_model` and all online proplets. `model_uri` may be a model's name. Instead of
    `task_wasm_image`, `program` may name a program that the devices allow.
    """
    notes: list[str] = []
    with limit_concurrency_and_map_errors():
        name = watch.sharing.roost().rounds.submit(body.fields, notes.append)
    return created_response(watch, EntityKind.ROUND, name, wait, notes=notes)


@router.post(
    "/experiments", status_code=201, response_model=StartedExperiment, summary="Start an experiment"
)
def _start_experiment(
    watch: LiveModelDep, body: ExperimentBody, wait: WaitSeconds = 0, *, detach: bool = False
) -> Response:
    """Responds once the coordinator has accepted the request.

    Omitted fields have the same defaults as for a round. With `data`, the devices are asked for
    their tables' columns. The response's `notes` explain which devices are excluded and why, what
    `epsilon` means, and what a private request leaves unprotected. With `detach`, the response does
    not wait for a program to create its initial model.
    """
    notes: list[str] = []
    with limit_concurrency_and_map_errors():
        experiments = watch.sharing.roost().experiments
        name = experiments.submit(body.fields, notes.append, detach=detach).experiment_id
    return created_response(watch, EntityKind.EXPERIMENT, name, wait, notes=notes)


@router.post("/previews", summary="Preview an experiment's plan and what it would reveal")
def _preview_experiment(watch: LiveModelDep, body: ExperimentBody) -> DisclosurePreview:
    """A dry run: no task runs, nothing is started, and no privacy budget is spent.

    `plan` is the result of `roost experiment start --dry-run`. `notes` list what secure
    aggregation and `epsilon` would not protect, even if the request cannot start yet.
    """
    from roost.client import dry_run, request_parsing, training_requests  # noqa: PLC0415 - NumPy
    from roost.client.requests import privacy_notices  # noqa: PLC0415

    with limit_concurrency_and_map_errors(), watch.sharing.roost().wire() as connection:
        try:
            request = request_parsing.read_request("experiment", body.fields)
        except RoostError as error:
            return DisclosurePreview(notes=(), plan=None, problem=str(error))
        notes = tuple(privacy_notices.preview_disclosures(connection, request, body.data))
        try:
            request = training_requests.parse_request("experiment", body.fields)
            plan = dry_run.plan_experiment(connection, request, RESPONSE_TIMEOUT_S)
        except RoostError as error:
            return DisclosurePreview(notes=notes, plan=None, problem=str(error))
    return DisclosurePreview(notes=notes, plan=plan, problem=None)


@router.post(
    "/experiments/{experiment_id}/stop",
    response_model=ExperimentItem,
    summary="Stop an experiment after its current round or now, or dismiss its failure",
)
def _stop(
    watch: LiveModelDep, experiment_id: str, body: ExperimentStopOptions | None = None
) -> Response:
    with limit_concurrency_and_map_errors():
        reason = "stopped" if body is None else body.reason
        watch.sharing.roost().experiments(experiment_id).stop(reason, now=bool(body and body.now))
    return entity_response(watch, EntityKind.EXPERIMENT, experiment_id)


@router.post(
    "/experiments/{experiment_id}/resume",
    response_model=ExperimentItem,
    summary="Resume a failed, stopped or completed experiment",
)
def _resume(watch: LiveModelDep, experiment_id: str, body: ResumeOptions | None = None) -> Response:
    """`rounds` extends it to a new total. A private experiment then needs a new total `epsilon`.

    The other fields replace those of the request that started the experiment.
    """
    options = (body or ResumeOptions()).model_dump()
    options |= {"k": options.pop("k_of_n"), "per_round": options.pop("participants_per_round")}
    with limit_concurrency_and_map_errors():
        experiment = watch.sharing.roost().experiments(experiment_id)
        experiment.resume(**options)
    return entity_response(watch, EntityKind.EXPERIMENT, experiment_id)


@router.post("/tasks", status_code=201, response_model=LaunchedTask, summary="Launch a task")
def _launch(
    watch: LiveModelDep, machine: LocalStorageDep, body: TaskBody, wait: WaitSeconds = 0
) -> Response:
    """Responds once the manager accepts the request. Only `program` or `image` is required."""
    with limit_concurrency_and_map_errors():
        fields, notes = resolve_program_image(watch, machine, body), list[str]()
        name = watch.sharing.roost().tasks.submit(fields, notes.append).task_id
    return created_response(watch, EntityKind.TASK, name, wait, notes=notes)


@router.post(
    "/tasks/{task_id}/rerun",
    status_code=201,
    response_model=TaskItem,
    summary="Rerun a task as a new task",
)
def _rerun(
    watch: LiveModelDep, task_id: str, new: RerunOptions | None = None, wait: WaitSeconds = 0
) -> Response:
    """Works for any task, regardless of who launched it. The response is the new task."""
    with limit_concurrency_and_map_errors():
        new_id = None if new is None else new.task_id
        name = watch.sharing.roost().tasks.rerun(task_id, new_id).task_id
    return created_response(watch, EntityKind.TASK, name, wait)


@router.post("/tasks/{task_id}/cancel", response_model=TaskItem, summary="Cancel a task")
def _cancel(watch: LiveModelDep, task_id: str, body: StopReason | None = None) -> Response:
    """Responds once the task has ended."""
    with limit_concurrency_and_map_errors():
        watch.sharing.roost().tasks.cancel(task_id, "cancelled" if body is None else body.reason)
    return entity_response(watch, EntityKind.TASK, task_id)


@router.put(
    "/schedules/{name}", response_model=SavedSchedule, summary="Create or update a schedule"
)
def _set_schedule(
    watch: LiveModelDep, machine: LocalStorageDep, name: Id, body: ScheduleBody
) -> Response:
    """Create or update a schedule. A `program` name is resolved now, not at each run."""
    from roost.client.requests.defaults import build_request  # noqa: PLC0415 - loads NumPy

    with limit_concurrency_and_map_errors(), watch.sharing.wire() as connection:
        task, notes = resolve_program_image(watch, machine, body.task), list[str]()
        request = build_request(SetSchedule, {**body.fields, "task": task})
        set_schedule(connection, name, request, RESPONSE_TIMEOUT_S, notes.append)
    return entity_response(watch, EntityKind.SCHEDULE, name, notes=notes)


@router.delete("/schedules/{name}", status_code=204, summary="Delete a schedule")
def _remove_schedule(watch: LiveModelDep, name: str) -> None:
    """A run that has already started continues."""
    with limit_concurrency_and_map_errors(), watch.sharing.wire() as connection:
        remove_schedule(connection, name, RESPONSE_TIMEOUT_S)


@router.post(
    "/schedules/{name}/pause", response_model=ScheduleItem, summary="Pause or resume a schedule"
)
def _pause(watch: LiveModelDep, name: str, body: PauseSchedule | None = None) -> Response:
    with limit_concurrency_and_map_errors(), watch.sharing.roost().wire() as connection:
        pause_schedule(connection, name, RESPONSE_TIMEOUT_S, pause=body is None or body.pause)
    return entity_response(watch, EntityKind.SCHEDULE, name)


@router.post(
    "/schedules/{name}/run",
    status_code=201,
    response_model=TaskItem,
    summary="Run a schedule's task now",
)
def _run_schedule(watch: LiveModelDep, name: str, wait: WaitSeconds = 0) -> Response:
    """Scheduled runs are not affected. The response is the new task."""
    from roost.client.tasks import run_schedule  # noqa: PLC0415 - loads NumPy

    with limit_concurrency_and_map_errors(), watch.sharing.roost().wire() as connection:
        schedule_state(connection, name)
        task = run_schedule(connection, name, RESPONSE_TIMEOUT_S)
    return created_response(watch, EntityKind.TASK, task.task_id, wait)


@router.post("/models", status_code=201, summary="Create a model")
def _make_model(watch: LiveModelDep, new: NewModel) -> CreatedModel:
    """Publish version 0 of an MLP with random weights, of which it can have up to 16 million."""
    from roost.client import model_choice, models  # noqa: PLC0415 - load NumPy
    from roost.client.tabular import model_builder  # noqa: PLC0415 - load NumPy
    from roost.client.trees import initial_model  # noqa: PLC0415 - load NumPy

    model_type = find_model_type(new.architecture)
    with limit_concurrency_and_map_errors(), watch.sharing.wire() as connection:
        if new.data is not None and new.layers is None:
            if not model_type.is_fitted:
                model_choice.check_masked_sum_size(new.sum_of)
            notes: list[str] = []
            survey = model_builder.QueryContext(connection, RESPONSE_TIMEOUT_S, notes.append)
            version = initial_model.publish_model_from_devices(
                survey, new.name, new.data, None, architecture=new.architecture,
                hidden=model_builder.HIDDEN_SIZES, sum_of=new.sum_of,
            )  # fmt: skip
            return CreatedModel(**dict(version), notes=tuple(notes))
        if new.layers is None or new.data is not None:
            raise UsageError("specify either `layers` or `data`, but not both")
        if new.sum_of is not None:
            raise UsageError("`sum_of` needs `data` instead of `layers`")
        if not model_type.has_dense_layers:
            raise UsageError(f"{model_type.title} need `data` instead of `layers`")
        if sum(a * b for a, b in pairwise(new.layers)) > _MAX_WEIGHTS:
            raise UsageError(
                "the model has more than 16 million weights; create it with `roost model init`"
            )
        model = models.create_model(new.architecture, new.layers, 0)
        return CreatedModel(
            **dict(models.publish_new_model(connection, new.name, model, RESPONSE_TIMEOUT_S))
        )


@router.put(
    "/models/{name}",
    status_code=201,
    summary="Upload a model",
    openapi_extra=file_body_schema(_MAX_MODEL_BYTES),
)
def _upload_model(
    watch: LiveModelDep,
    name: str,
    upload: Upload,
    file: Annotated[str, Query(description="file name, for error messages")] = "",  # noqa: ARG001 - read by `upload`
) -> ModelVersion:
    """Publish a safetensors or JSON file of up to 2 GB as version 0, as `roost model push` does."""
    try:
        return watch.sharing.roost().models.push(upload, name)
    except UsageError as error:
        raise UsageError(str(error).replace(str(upload), upload.name)) from error


@router.post(
    "/models/{name}/rollback",
    response_model=ModelVersion,
    summary="Roll back to an earlier version",
)
def _roll_back(watch: LiveModelDep, name: str, to: RollbackTarget) -> Response:
    """Publish a new version with the content of an earlier one.

    If the newest version already has that content, it is returned instead.
    """
    with limit_concurrency_and_map_errors():
        version = watch.sharing.roost().models.roll_back(to.version, name)
    return Response(version.model_dump_json(), media_type=JSON)


@router.post("/models/{name}/protect", status_code=204, summary="Protect a model")
def _protect(watch: LiveModelDep, name: str) -> None:
    """Afterwards, only administrators and operators can change what is in production."""
    with limit_concurrency_and_map_errors():
        watch.sharing.roost().models.protect(name)


@router.post("/models/{name}/unprotect", status_code=204, summary="End a model's protection")
def _unprotect(watch: LiveModelDep, name: str) -> None:
    with limit_concurrency_and_map_errors():
        watch.sharing.roost().models.unprotect(name)


@router.post("/models/{name}/promote", response_model=ModelVersion, summary="Promote a version")
def _promote(watch: LiveModelDep, name: str, to: PromotionTarget) -> Response:
    """Move the model's `production` alias to a newer or older version."""
    with limit_concurrency_and_map_errors():
        version = watch.sharing.roost().models.promote(to.version, name, reason=to.reason)
    return Response(version.model_dump_json(), media_type=JSON)
