"""Build API items from the retained messages in the read model."""

from collections.abc import Callable, Mapping
from math import inf
from typing import Any, Final

from roost.client.state.entity_summaries import EntitySummary, spent_epsilon
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.reserve_devices import describe_reserve_calls, parent_id
from roost.client.state.task_blockers import BlockerCause
from roost.client.state.time_left import estimate_time_left
from roost.dashboard.core import data_egress, experiment_results
from roost.dashboard.core.experiment_settings import describe_settings, differing_settings
from roost.dashboard.core.failure_text import summarize_failures
from roost.dashboard.core.response_models import (
    ExperimentItem,
    ModelItem,
    PropletItem,
    ResponseModel,
    RoundDetail,
    ScheduleItem,
    TaskItem,
    Transfer,
)
from roost.dashboard.core.round_progress_summary import count_masked_updates
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.topics import SCHEDULE_STATE
from roost.wire.ids import DERIVED_SEPARATOR

Fields = Mapping[str, Any]


def build_entity_response(site: ReadModel, kind: EntityKind, id_: str) -> ResponseModel | None:
    """Return an entity with all its details, or None if the id is unknown."""
    line = site.summaries(kind).get(id_)
    if line is None:
        return None
    item_type, fields = _BUILDERS[kind]
    ended_at = None if line.ended_at == inf else line.ended_at
    return item_type.model_validate({"ended_at": ended_at, **fields(site, line)})


def _proplet(site: ReadModel, line: EntitySummary) -> Fields:
    """Return a proplet's reported fields, and how often its updates were late."""
    rounds = site.straggler_counts()
    return {
        **site.proplet(line.id),
        "proplet": line.id,
        "since": line.since,
        "waits": line.waits,
        "late": rounds.late[line.id],
        "recent_rounds": rounds.invited[line.id],
    }


def _task(site: ReadModel, line: EntitySummary) -> Fields:
    """Return a task's fields as its manager reports them."""
    state = site.task(line.id)
    waits = site.task_blocker(state)
    return {
        **vars(state),
        "waits": None if waits is None or waits.reason is BlockerCause.FAILED else waits,
        "outputs": state.outputs or (),
        "time_left": (left := estimate_time_left(state)) and str(left),
        "transfer": Transfer.of(site.transfer(state)),
        "round_id": round_id_of_task(site, line.id),
        "devices": None if state.tally is None else state.tally.proplets,
        "requested_by": state.launch and state.launch.requested_by,
    }


def _round(site: ReadModel, line: EntitySummary) -> Fields:
    """Return a round's API fields, deriving an unobserved start time from its duration."""
    round_ = site.round(line.id)
    started_at = line.began_at
    if started_at is None and round_.outcome is not None:
        started_at = line.ended_at - round_.outcome.duration_s
    return {
        **round_.fields,
        "experiment_id": experiment_id_of_round(line.id),
        "started_at": started_at,
        "failure_summaries": summarize_failures(site, round_.fields["device_failures"]),
        "masked_updates": count_masked_updates(site, round_),
        "transfers": {name: Transfer.of(progress) for name, progress in round_.transfers.items()},
        "reserve_told": describe_reserve_calls(latest)
        if (latest := round_.outcome or round_.state)
        else (),
        "epsilon": spent_epsilon(round_.fields.get("privacy")),
    }


def is_subtask(site: ReadModel, task_id: str) -> bool:
    """Return whether a task belongs to a round or to a multi-device task."""
    parent = parent_id(task_id)
    return parent in site.summaries(EntityKind.ROUND) or parent in site.summaries(EntityKind.TASK)


def round_id_of_task(site: ReadModel, task_id: str) -> str | None:
    """Return the id of the round that a task belongs to, if any, from the task id's prefix."""
    round_id = parent_id(task_id)
    return round_id if round_id in site.summaries(EntityKind.ROUND) else None


def experiment_id_of_round(round_id: str) -> str | None:
    """Return the id of a round's experiment, if any, from the round id's prefix."""
    experiment, separator, _ = round_id.partition(DERIVED_SEPARATOR)
    return experiment if separator else None


def _experiment(site: ReadModel, line: EntitySummary) -> Fields:
    state = site.require_message(EXPERIMENT_STATE, ExperimentState, line.id)
    return {
        **vars(state),
        **experiment_results.compute_result_fields(site, state),
        "epsilon": spent_epsilon(state.privacy),
        "failure_summaries": summarize_failures(site, state.device_failures or ()),
        "settings": describe_settings(site, line.id),
        "differs": differing_settings(site, line.id),
        "leaves": data_egress.experiment_egress(site, state),
    }


def _model(site: ReadModel, line: EntitySummary) -> Fields:
    """Return a model's fields from the model index."""
    listed = site.index.models[line.id]
    best = listed.best and listed.best.version
    return {
        **vars(listed),
        "name": line.id,
        "best": best,
        "production": listed.production and listed.production.version,
        "objective": listed.objective,
    }


def _schedule(site: ReadModel, line: EntitySummary) -> Fields:
    return vars(site.require_message(SCHEDULE_STATE, ScheduleState, line.id))


_BUILDERS: Final[
    Mapping[EntityKind, tuple[type[ResponseModel], Callable[[ReadModel, EntitySummary], Fields]]]
] = {
    EntityKind.PROPLET: (PropletItem, _proplet),
    EntityKind.TASK: (TaskItem, _task),
    EntityKind.ROUND: (RoundDetail, _round),
    EntityKind.EXPERIMENT: (ExperimentItem, _experiment),
    EntityKind.MODEL: (ModelItem, _model),
    EntityKind.SCHEDULE: (ScheduleItem, _schedule),
}
"""The item class of each kind, and the function that collects its fields."""
