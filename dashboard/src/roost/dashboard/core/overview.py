"""The overview: work in progress, and problems that need attention."""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from pydantic import Field
from roost.client.formatting.timestamps import unix_seconds
from roost.client.state.entity_summaries import EntitySummary, natural_sort_key
from roost.client.state.problems import read_problems
from roost.client.state.read_model import PROBLEM_SUBJECTS, EntityKind, ReadModel, format_topic
from roost.client.state.time_left import estimate_round_time_left
from roost.dashboard.core.failure_text import final_failures, summarize_failures
from roost.dashboard.core.response_builders import build_entity_response, is_subtask
from roost.dashboard.core.response_models import (
    ExperimentItem,
    ResponseModel,
    RoundDetail,
    TaskItem,
)
from roost.dashboard.core.round_progress_summary import (
    RoundProgress,
    participant_progress,
    round_progress,
)
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.topics import EXPERIMENT_STATE
from roost.protocol.task.presence import PresenceStatus
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState, format_project
from roost.protocol.task.topics import PRESENCE
from roost.wire.name_lists import abbreviate_names
from roost.wire.problems import Problem, ProblemList
from roost.wire.topic import Topic

MAX_SHOWN: Final = 50
_FAILURE_CODES: Final = frozenset(
    {"experiment_failed", "rounds_failing", "participants_failing", "training_failing"}
)
"""The codes of the problems that `Overview.failures` repeats."""


class Alert(ResponseModel):
    """A problem that needs attention."""

    what: str = Field(description="short summary of the problem")
    why: str = Field(description="the cause, if known")
    cure: str = Field(description="how to fix it")
    kind: str | None = Field(
        default=None, description="proplet, task, round, experiment, model or schedule"
    )
    id: str | None = None
    since: float | None = Field(default=None, description="Unix seconds, if known")
    code: str | None = Field(default=None, description="the code of an open problem, if it is one")


class FailureAlert(ResponseModel):
    """An open problem that is a failure of training."""

    key: str = Field(description="identity of the problem, which lasts until it ends")
    kind: str = Field(description="experiment, or model for rounds outside an experiment")
    id: str
    what: str = Field(description="short summary")
    why: str = Field(description="the cause, if known")
    task_id: str | None = Field(description="a failed task, whose state has any traceback")


class Counts(ResponseModel):
    """Totals for the site."""

    proplets_online: int
    proplets: int
    tasks_running: int
    rounds: int


class BrokerStatus(ResponseModel):
    """The state of the dashboard's broker connection."""

    connected: bool


class Overview(ResponseModel):
    """An overview of the site."""

    running: tuple[ExperimentItem | RoundDetail | TaskItem, ...] = Field(
        description="unfinished experiments, rounds and tasks; tasks that belong to a round "
        "or a multi-device task are not listed separately"
    )
    at_work: Mapping[str, RoundProgress] = Field(
        description="progress of each running round, by id"
    )
    needs_a_hand: tuple[Alert, ...]
    failures: tuple[FailureAlert, ...] = Field(
        description="the failures of training among `needs_a_hand`, newest first"
    )
    counts: Counts
    broker: BrokerStatus


def build_overview(
    site: ReadModel, *, connected: bool, silent_servers: Sequence[Problem] = ()
) -> Overview:
    """Build the overview of a site.

    Args:
        site: The site's read model.
        connected: Whether the dashboard is connected to the broker.
        silent_servers: The problems to show even if no running service has published them.
    """
    proplets = site.summaries(EntityKind.PROPLET)
    online = sum(line.status == PresenceStatus.ONLINE for line in proplets.ascending())
    running, published = tuple(_running(site)), read_problems(site)
    listed = {(problem.code, problem.subject) for problem in published.problems}
    unlisted = (server for server in silent_servers if (server.code, server.subject) not in listed)
    published = published.model_copy(update={"problems": (*unlisted, *published.problems)})
    rounds = [
        (
            entry,
            participant_progress(site, entry.round_id, is_evaluation=entry.measure_on is not None),
        )
        for entry in running
        if isinstance(entry, RoundDetail)
    ]
    return Overview(
        running=running,
        at_work={
            round_.round_id: round_progress(
                devices,
                round_.updates + round_.masked_updates,
                round_.k_of_n or 0,
                estimate_round_time_left(site, round_.round_id, site.time),
            )
            for round_, devices in rounds
        },
        needs_a_hand=tuple(_alerts(site, published, connected=connected)),
        failures=tuple(
            _as_failure(site, problem)
            for problem in reversed(published.problems)
            if problem.code in _FAILURE_CODES
        ),
        counts=Counts(
            proplets_online=online,
            proplets=len(proplets),
            tasks_running=sum(1 for _ in site.unfinished(EntityKind.TASK)),
            rounds=len(site.summaries(EntityKind.ROUND)),
        ),
        broker=BrokerStatus(connected=connected),
    )


def _running(site: ReadModel) -> Iterator[ExperimentItem | RoundDetail | TaskItem]:
    for kind in (EntityKind.EXPERIMENT, EntityKind.ROUND, EntityKind.TASK):
        lines = (
            line
            for line in site.unfinished(kind)
            if kind is not EntityKind.TASK or not is_subtask(site, line.id)
        )
        items = (build_entity_response(site, kind, line.id) for line in islice(lines, MAX_SHOWN))
        yield from (e for e in items if isinstance(e, ExperimentItem | RoundDetail | TaskItem))


def _alerts(site: ReadModel, published: ProblemList, *, connected: bool) -> Iterator[Alert]:
    if not connected:
        yield Alert(
            what="No connection to the broker",
            why="The dashboard shows the last known state.",
            cure="Run `roost doctor` to diagnose the problem.",
        )
        return
    yield from _setup_alerts(site)
    yield from map(_as_alert, published.problems)
    for code, count in published.omitted.items():
        yield Alert(
            what=f"{count:,} more problems of the type {code}",
            why="Only the oldest are listed.",
            cure="Fix those, and the others will be listed.",
        )
    yield from islice(_project_alerts(site), MAX_SHOWN)


def _as_alert(problem: Problem) -> Alert:
    kind = PROBLEM_SUBJECTS.get(problem.kind)
    return Alert(
        what=_summarize(problem),
        why=problem.cause or "",
        cure=problem.fix,
        kind=kind,
        id=kind and problem.subject,
        since=unix_seconds(problem.since),
        code=problem.code,
    )


def _as_failure(site: ReadModel, problem: Problem) -> FailureAlert:
    identity = f"{problem.code} {problem.subject} {problem.since}"
    return FailureAlert(
        key=hashlib.sha256(identity.encode()).hexdigest()[:16],
        kind=problem.kind,
        id=problem.subject,
        what=_summarize(problem),
        why=problem.cause or "",
        task_id=_find_failed_task(site, problem),
    )


def _find_failed_task(site: ReadModel, problem: Problem) -> str | None:
    """Return a retained task that failed in a problem's experiment, or None."""
    is_experiment = problem.kind == EntityKind.EXPERIMENT
    state = site.read(EXPERIMENT_STATE, ExperimentState, problem.subject) if is_experiment else None
    if state is None:
        return None
    failures = final_failures(site, state) if state.state.final else state.device_failures or ()
    return next(filter(None, (item.task_id for item in summarize_failures(site, failures))), None)


def _summarize(problem: Problem) -> str:
    kind = "" if problem.kind == EntityKind.PROPLET else f"{problem.kind.capitalize()} "
    return f"{kind}{problem.subject} {problem.text}"


def _setup_alerts(site: ReadModel) -> Iterator[Alert]:
    """Yield an alert for each missing prerequisite of a first round: an online device, a model."""
    if not any(
        line.status == PresenceStatus.ONLINE
        for line in site.summaries(EntityKind.PROPLET).ascending()
    ):
        has_devices = bool(site.summaries(EntityKind.PROPLET))
        yield Alert(
            what="No device is online",
            why="Rounds and tasks will wait until a device connects.",
            cure="Run `roost status` on the server. If Roost was started without `--listen` or "
            "`--phones`, that shows the command that lets the enrolled devices connect."
            if has_devices
            else "Run `roost up --proplets 3` to simulate devices on this machine, or `roost "
            "device invite` to enroll one.",
        )
    if not site.summaries(EntityKind.MODEL) and not site.summaries(
        EntityKind.TASK
    ):  # Tasks alone need no model.
        yield Alert(
            what="There is no model yet",
            why="A round needs an existing model to train.",
            cure="Create one with `roost model init --arch mlp --layers 64,32,10`.",
            kind=EntityKind.MODEL,
        )


def _ids_with_payload(
    site: ReadModel,
    lines: Iterable[EntitySummary],
    topic: Topic,
    predicate: Callable[[bytes], bool],
) -> list[str]:
    """Return the ids of the entities whose raw retained MQTT payload satisfies a predicate.

    This avoids parsing every message, which would be slow when nearly all are healthy.
    """
    retained = ((line.id, site.retained.get(format_topic(topic, line.id))) for line in lines)
    return [
        name for name, message in retained if message is not None and predicate(message.payload)
    ]


def _project_alerts(site: ReadModel) -> Iterator[Alert]:
    """Yield the pending approvals and failed installations of each project's newest version."""
    rows, pending = (
        site.summaries(EntityKind.PROPLET).ascending(),
        dict[tuple[str, str], list[str]](),
    )
    for device in _ids_with_payload(
        site, rows, PRESENCE, lambda payload: b'"pending"' in payload or b'"failed"' in payload
    ):
        presence = site.presence(device)
        for status in {item.name: item for item in (presence and presence.projects) or ()}.values():
            if status.state == ProjectState.PENDING:
                pending.setdefault((status.name, status.digest), []).append(device)
            elif status.state == ProjectState.FAILED:
                yield Alert(
                    what=f"{device} cannot install {format_project(status.name, status.digest)}",
                    why=status.message or "",
                    cure="Fix the project's dependencies, or the device's index or environment.",
                    kind=EntityKind.PROPLET,
                    id=device,
                )
    for (name, digest), devices in pending.items():
        devices.sort(key=natural_sort_key)
        yield Alert(
            what=f"Project {format_project(name, digest)} awaits approval",
            why=f"Not yet approved on {abbreviate_names(devices, MAX_SHOWN)}.",
            cure=f"Each owner runs `roost program review {digest[:SHORT_DIGITS]}`, then "
            "`roost program approve`.",
        )
