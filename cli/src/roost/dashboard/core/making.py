"""Makes the things that readers see of the messages that say what there is."""

from collections.abc import Callable, Mapping
from math import inf
from typing import Any, Final

from roost.client.lines import Line, epsilon_of
from roost.client.read_model import Kind, Site
from roost.client.reserve import reserve_lines, whole_of
from roost.client.time_left import time_left
from roost.client.waits import Cause
from roost.dashboard.core import leaving, results
from roost.dashboard.core.items import (
    ExperimentItem,
    Item,
    ModelItem,
    PropletItem,
    ScheduleItem,
    TaskItem,
    WholeRound,
)
from roost.dashboard.core.settings_told import differs, settings
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.protocol.task.schedule import ScheduleState
from roost.protocol.task.topics import SCHEDULE_STATE
from roost.wire.ids import DERIVED_SEPARATOR

Fields = Mapping[str, Any]


def item(site: Site, kind: Kind, id_: str) -> Item | None:
    """Return a thing with all that is known of it; None: there is none of this id."""
    line = site.lines(kind).get(id_)
    if line is None:
        return None
    made, fields = _MAKERS[kind]
    ended_at = None if line.ended_at == inf else line.ended_at
    return made.model_validate({"ended_at": ended_at, **fields(site, line)})


def _proplet(site: Site, line: Line) -> Fields:
    """Add to what a proplet says of itself how often it was late."""
    rounds = site.late()
    return {
        **site.proplet(line.id),
        "proplet": line.id,
        "since": line.since,
        "waits": line.waits,
        "late": rounds.late[line.id],
        "recent_rounds": rounds.invited[line.id],
    }


def _task(site: Site, line: Line) -> Fields:
    """Show a task as its manager tells it."""
    state = site.task(line.id)
    waits = site.holds_up(state)
    return {
        **vars(state),
        "waits": None if waits is None or waits.reason is Cause.FAILED else waits,
        "outputs": state.outputs or (),
        "time_left": (left := time_left(state)) and str(left),
        "round_id": round_of(site, line.id),
        "devices": None if state.tally is None else state.tally.proplets,
    }


def _round(site: Site, line: Line) -> Fields:
    """Add to a round when it began: of an old one its outcome says how long it took."""
    found = site.round(line.id)
    started_at = line.began_at
    if started_at is None and found.outcome is not None:
        started_at = line.ended_at - found.outcome.duration_s
    return {
        **found.fields,
        "experiment_id": experiment_of(line.id),
        "started_at": started_at,
        "reserve_told": reserve_lines(said) if (said := found.outcome or found.state) else (),
        "epsilon": epsilon_of(found.fields.get("privacy")),
    }


def is_part(site: Site, task_id: str) -> bool:
    """Tell whether a task belongs to a round, or to a task for several devices."""
    whole = whole_of(task_id)
    return whole in site.lines(Kind.ROUND) or whole in site.lines(Kind.TASK)


def round_of(site: Site, task_id: str) -> str | None:
    """Return the round that a task belongs to: the task's id begins with the round's."""
    round_id = whole_of(task_id)
    return round_id if round_id in site.lines(Kind.ROUND) else None


def experiment_of(round_id: str) -> str | None:
    """Return the experiment that a round belongs to: it is the first part of its id."""
    experiment, separator, _ = round_id.partition(DERIVED_SEPARATOR)
    return experiment if separator else None


def _experiment(site: Site, line: Line) -> Fields:
    state = site.existing(EXPERIMENT_STATE, ExperimentState, line.id)
    return {
        **vars(state),
        **results.figures(site, state),
        "epsilon": epsilon_of(state.privacy),
        "settings": settings(site, line.id),
        "differs": differs(site, line.id),
        "leaves": leaving.of_experiment(site, state),
    }


def _model(site: Site, line: Line) -> Fields:
    """Show a model as the index lists it."""
    listed = site.index.models[line.id]
    best = listed.best and listed.best.version
    return {**vars(listed), "name": line.id, "best": best}


def _schedule(site: Site, line: Line) -> Fields:
    return vars(site.existing(SCHEDULE_STATE, ScheduleState, line.id))


_MAKERS: Final[Mapping[Kind, tuple[type[Item], Callable[[Site, Line], Fields]]]] = {
    Kind.PROPLET: (PropletItem, _proplet),
    Kind.TASK: (TaskItem, _task),
    Kind.ROUND: (WholeRound, _round),
    Kind.EXPERIMENT: (ExperimentItem, _experiment),
    Kind.MODEL: (ModelItem, _model),
    Kind.SCHEDULE: (ScheduleItem, _schedule),
}
"""What readers see of each kind, and who gathers its fields."""
