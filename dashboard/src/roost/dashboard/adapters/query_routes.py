"""Read-only routes: lists, single entities and the overview."""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Annotated, Any, Final

from fastapi import APIRouter, HTTPException, Query, Response
from pydantic import BaseModel, Field
from roost.client.errors import NoBroker
from roost.client.state.read_model import EntityKind
from roost.dashboard.adapters.entity_responses import WaitSeconds, entity_response, not_found_error
from roost.dashboard.adapters.live_read_model import LiveReadModel
from roost.dashboard.adapters.route_dependencies import LiveModelDep
from roost.dashboard.core import overview
from roost.dashboard.core.learning_curves import (
    DEFAULT_MAX_POINTS,
    Curve,
    experiment_curve,
    model_curve,
)
from roost.dashboard.core.list_pagination import Filters, list_page
from roost.dashboard.core.openapi_operations import JSON, VALID_VALUES_KEY
from roost.dashboard.core.response_builders import build_entity_response
from roost.dashboard.core.response_models import (
    ExperimentItem,
    ModelItem,
    PropletItem,
    ResponseModel,
    RoundDetail,
    RoundItem,
    ScheduleItem,
    TaskItem,
)
from roost.dashboard.core.round_timeline import Timeline, build_timeline
from roost.dashboard.core.search import Labels, SearchResults, count_device_labels, search
from roost.protocol.round.messages import ExperimentStatus, RoundStatus
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.state import TaskStatus

router = APIRouter(tags=["Status"])

MAX_LIMIT: Final = 1000
DEFAULT_LIMIT: Final = 100
DETAIL_ONLY_FIELDS: Final = frozenset(RoundDetail.model_fields) - frozenset(RoundItem.model_fields)
"""Fields that lists omit, because they grow with the number of participants."""

MaxPoints = Annotated[
    int,
    Query(ge=1, le=10_000, description="maximum number of points; longer curves are downsampled"),
]
SearchText = Annotated[
    str, Field(description="filter by words that must all occur in the id or a label")
]


def _status_filter(words: Iterable[str]) -> Any:
    known = [str(word) for word in words]
    description = f"filter by status, comma-separated: {', '.join(known)}"
    return Field(
        default="", description=description, json_schema_extra={VALID_VALUES_KEY: [*known]}
    )


class _ListQuery(BaseModel):
    """The pagination parameters of a list. Subclasses add filters."""

    limit: int = Field(
        default=DEFAULT_LIMIT, ge=1, le=MAX_LIMIT, description="maximum number of items"
    )
    after: str | None = Field(default=None, description="the `next` cursor of the previous page")

    @property
    def filters(self) -> Filters:
        """The list's filters."""
        fields = self.model_dump(exclude={"limit", "after"})
        status, labels = (
            frozenset(filter(None, fields.pop(name, "").split(","))) for name in ("status", "label")
        )
        return Filters(status, text=fields.pop("q"), labels=labels, **fields)


class _ModelQuery(_ListQuery):
    q: SearchText = ""


class _PropletQuery(_ModelQuery):
    status: str = _status_filter(PresenceStatus)
    label: str = Field(
        default="", description="filter by labels such as room=attic, comma-separated"
    )


class _ScheduleQuery(_ModelQuery):
    status: str = _status_filter(("planned", "paused"))


class _ExperimentQuery(_ModelQuery):
    status: str = _status_filter(ExperimentStatus)


class _RoundQuery(_ModelQuery):
    status: str = _status_filter(RoundStatus)
    proplet: str = Field(default="", description="filter by proplet")
    experiment: str = Field(default="", description="filter by experiment")


class _TaskQuery(_RoundQuery):
    status: str = _status_filter(TaskStatus)
    group: str | None = Field(
        default=None,
        description="list only the per-device tasks of this multi-device task; if empty, list "
        "each multi-device task once, without its per-device tasks",
    )
    rounds: bool = Field(default=True, description="whether to include tasks launched by rounds")
    routine: bool = Field(
        default=True,
        description="if false, omit the tasks that run or prepare rounds, unless they failed",
    )


class _ServiceQuery(_ModelQuery):
    @property
    def filters(self) -> Filters:
        return Filters(text=self.q, services=True)


class _PageInfo(BaseModel):
    total: int = Field(description="number of items across all pages")
    next: str | None = Field(
        description="cursor to pass as `after` for the next page; null on the last page"
    )


class Proplets(_PageInfo):
    """A page of proplets, by name."""

    items: list[PropletItem]


class Tasks(_PageInfo):
    """A page of tasks: unfinished ones first, then the newest."""

    items: list[TaskItem]


class Schedules(_PageInfo):
    """A page of schedules, by name."""

    items: list[ScheduleItem]


class Rounds(_PageInfo):
    """A page of rounds: unfinished ones first, then the newest."""

    items: list[RoundItem]


class Experiments(_PageInfo):
    """A page of experiments: unfinished ones first, then the newest."""

    items: list[ExperimentItem]


class Models(_PageInfo):
    """A page of models, by name."""

    items: list[ModelItem]


def serialize_list_item(entity: ResponseModel) -> str:
    """Serialize an item as it appears in lists and events."""
    return entity.model_dump_json(exclude=set(DETAIL_ONLY_FIELDS))


@router.get(
    "/now",
    response_model=overview.Overview,
    summary="Get running work and problems that need attention",
)
def _now(watch: LiveModelDep) -> Response:
    with watch.lock_for_reading() as site:
        current = overview.build_overview(
            site, connected=watch.connected, silent_servers=watch.silent_servers
        )
    return Response(current.model_dump_json(), media_type=JSON)


@router.get("/search", summary="Search by name or device label")
def _search(
    watch: LiveModelDep,
    q: Annotated[str, Query(description="words to search for, case-insensitive")] = "",
    limit: Annotated[int, Query(ge=1, le=MAX_LIMIT, description="maximum number of results")] = 20,
) -> SearchResults:
    """Tasks that belong to rounds are excluded."""
    with watch.lock_for_reading() as site:
        return search(site, q, limit)


@router.get("/labels", summary="List device labels")
def _labels(watch: LiveModelDep) -> Labels:
    _require_all_proplets(watch)
    with watch.lock_for_reading() as site:
        return count_device_labels(site)


@router.get("/proplets", response_model=Proplets, summary="List devices by name")
def _proplets(watch: LiveModelDep, query: Annotated[_PropletQuery, Query()]) -> Response:
    _require_all_proplets(watch)
    return _list_response(watch, EntityKind.PROPLET, query)


@router.get("/proplets/{name}", response_model=PropletItem, summary="Get a device")
def _proplet(watch: LiveModelDep, name: str) -> Response:
    return entity_response(watch, EntityKind.PROPLET, name)


@router.get("/tasks", response_model=Tasks, summary="List tasks, newest first")
def _tasks(watch: LiveModelDep, query: Annotated[_TaskQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.TASK, query)


@router.get("/tasks/{task_id}", response_model=TaskItem, summary="Get a task")
def _task(watch: LiveModelDep, task_id: str, wait: WaitSeconds = 0) -> Response:
    return entity_response(watch, EntityKind.TASK, task_id, wait)


@router.get("/services", response_model=Tasks, summary="List running services")
def _services(watch: LiveModelDep, query: Annotated[_ServiceQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.TASK, query)


@router.get("/schedules", response_model=Schedules, summary="List schedules by name")
def _schedules(watch: LiveModelDep, query: Annotated[_ScheduleQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.SCHEDULE, query)


@router.get("/schedules/{name}", response_model=ScheduleItem, summary="Get a schedule")
def _schedule(watch: LiveModelDep, name: str) -> Response:
    return entity_response(watch, EntityKind.SCHEDULE, name)


@router.get("/rounds", response_model=Rounds, summary="List rounds, newest first")
def _rounds(watch: LiveModelDep, query: Annotated[_RoundQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.ROUND, query)


@router.get("/rounds/{round_id}", response_model=RoundDetail, summary="Get a round")
def _round(watch: LiveModelDep, round_id: str, wait: WaitSeconds = 0) -> Response:
    return entity_response(watch, EntityKind.ROUND, round_id, wait)


@router.get(
    "/rounds/{round_id}/timeline",
    response_model=Timeline,
    summary="Get a round's per-device timeline",
)
def _timeline(watch: LiveModelDep, round_id: str) -> Response:
    with watch.lock_for_reading() as site:
        result = build_timeline(site, round_id)
    if result is None:
        raise not_found_error(EntityKind.ROUND, round_id)
    return Response(result.model_dump_json(by_alias=True), media_type=JSON)


@router.get("/experiments", response_model=Experiments, summary="List experiments, newest first")
def _experiments(watch: LiveModelDep, query: Annotated[_ExperimentQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.EXPERIMENT, query)


@router.get(
    "/experiments/{experiment_id}", response_model=ExperimentItem, summary="Get an experiment"
)
def _experiment(watch: LiveModelDep, experiment_id: str, wait: WaitSeconds = 0) -> Response:
    return entity_response(watch, EntityKind.EXPERIMENT, experiment_id, wait)


@router.get(
    "/experiments/{experiment_id}/curve",
    response_model=Curve,
    summary="Get an experiment's learning curve",
)
def _curve(
    watch: LiveModelDep, experiment_id: str, points: MaxPoints = DEFAULT_MAX_POINTS
) -> Response:
    with watch.lock_for_reading() as site:
        if experiment_id not in site.summaries(EntityKind.EXPERIMENT):
            raise not_found_error(EntityKind.EXPERIMENT, experiment_id)
        result = experiment_curve(site, experiment_id, points)
    return Response(result.model_dump_json(), media_type=JSON)


@router.get("/models", response_model=Models, summary="List models by name")
def _models(watch: LiveModelDep, query: Annotated[_ModelQuery, Query()]) -> Response:
    return _list_response(watch, EntityKind.MODEL, query)


@router.get("/models/{name}", response_model=ModelItem, summary="Get a model")
def _model(watch: LiveModelDep, name: str) -> Response:
    return entity_response(watch, EntityKind.MODEL, name)


@router.get("/models/{name}/curve", response_model=Curve, summary="Get a model's learning curve")
def _curve_of_model(
    watch: LiveModelDep, name: str, points: MaxPoints = DEFAULT_MAX_POINTS
) -> Response:
    """Covers versions from all rounds, whether part of an experiment or started individually."""
    with watch.lock_for_reading() as site:
        if name not in site.summaries(EntityKind.MODEL):
            raise not_found_error(EntityKind.MODEL, name)
        result = model_curve(site, name, points)
    return Response(result.model_dump_json(), media_type=JSON)


def _require_all_proplets(watch: LiveReadModel) -> None:
    try:
        watch.require_all_proplets()
    except NoBroker as error:
        raise HTTPException(HTTPStatus.SERVICE_UNAVAILABLE, str(error)) from error


def _list_response(watch: LiveReadModel, kind: EntityKind, query: _ListQuery) -> Response:
    with watch.lock_for_reading() as site:
        try:
            listing = list_page(site, kind, query.filters, query.limit, query.after)
        except ValueError:
            raise HTTPException(
                422, "`after` must be the `next` cursor of an earlier page"
            ) from None
        items = [build_entity_response(site, kind, id_) for id_ in listing.ids]
    rows = ",".join(serialize_list_item(entry) for entry in items if entry is not None)
    tail = _PageInfo(total=listing.total, next=listing.next).model_dump_json()
    return Response(f'{{"items":[{rows}],{tail[1:]}', media_type=JSON)
