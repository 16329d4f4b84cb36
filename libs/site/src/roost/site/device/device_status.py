"""A device's status for its owner, read from its own files without the server (PROJ-101)."""

import shlex
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from roost import client_wasm
from roost.chassis.alerts.channels import SUBJECT_KIND
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.installed_purposes import load_purposes
from roost.client.errors import UsageError
from roost.proplet.adapters.activity import Activity, DataUse, read_activity
from roost.proplet.adapters.startup_delay import REJECTION_FILE
from roost.protocol.task.problem_codes import ProblemCode
from roost.protocol.task.projects import SHORT_DIGITS, ProjectState
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.stream_topics import LOCAL_PREFIX
from roost.site.device import proplet_requests
from roost.site.device.alert_channels import (
    find_failing_channels,
    list_channels,
    read_alert_settings,
)
from roost.site.device.budgets import BudgetStatus, read_budgets
from roost.site.device.consent_requests import RequestGroup, list_waiting_groups
from roost.site.device.device_problems import LocalProblem, find_input_problems
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.project_approvals import DeviceProjects, Version
from roost.site.device.project_terms import Blocker, find_blocked_approvals
from roost.site.device.site_trust import describe_trust

_JOB_PAUSE_S: Final = 15.0
"""How long a short task still counts as running, because a fit is a series of such tasks."""


@dataclass(frozen=True)
class DeviceStatus:
    """The state of a device at one moment.

    Attributes:
        name: The proplet's id.
        is_running: Whether its proplet runs.
        waiting: The versions of projects that wait for the owner's decision.
        requests: The requests for consent that wait for the owner's decision.
        trust: What the owner's trust in the site allows, or None without such trust.
        blocked: The terms that keep approved projects waiting for the owner.
        running: The tasks that read a dataset or the local broker now. Programs have their names.
        last_used: The last task that read each dataset that no task reads now.
        budgets: The privacy budgets of its datasets.
        problems: Its open problems.
        alert_channels: The names of the channels that announce what waits for the owner.
    """

    name: str
    is_running: bool
    waiting: tuple[Version, ...]
    requests: tuple[RequestGroup, ...]
    trust: str | None
    blocked: tuple[Blocker, ...]
    running: tuple[DataUse, ...]
    last_used: tuple[DataUse, ...]
    budgets: tuple[BudgetStatus, ...]
    problems: tuple[LocalProblem, ...]
    alert_channels: tuple[str, ...]

    @property
    def is_healthy(self) -> bool:
        """Whether the proplet runs and has no problem. A waiting project is not a problem."""
        return self.is_running and not self.problems


def read_device_status(proplet: LocalProplet) -> DeviceStatus:
    """Read a proplet's status from its files.

    Raises:
        UsageError: If a file is unreadable or invalid.
    """
    try:
        is_running = proplet_requests.is_running(proplet)
        activity = read_activity(proplet.state)
    except OSError as error:
        raise UsageError(f"cannot read {error.filename}: {error.strerror}; try sudo") from error
    device = DeviceProjects(proplet)
    versions = device.versions()
    current = [version for version in versions if not version.is_superseded]
    budgets, alerts = read_budgets(proplet), read_alert_settings(proplet)
    names = _name_programs(versions)
    running = [u for u in activity.running if is_running and (u.datasets or u.local_topics)]
    last_uses, now = [*_last_uses(proplet, activity, running)], time.time()
    # After a change of terms, such as a withdrawal, the series of tasks may not continue.
    changed_at = proplet.rules.stat().st_mtime if proplet.rules.exists() else 0
    since = max(now - _JOB_PAUSE_S, changed_at)
    running += [use for use in last_uses if is_running and since < use.started_at <= now]
    return DeviceStatus(
        proplet.name,
        is_running,
        waiting=tuple(version for version in current if version.state is ProjectState.PENDING),
        requests=tuple(list_waiting_groups([device])),
        trust=describe_trust(proplet),
        blocked=tuple(find_blocked_approvals(current)),
        running=tuple(_with_name(use, names) for use in running),
        last_used=tuple(_with_name(use, names) for use in last_uses if use not in running),
        budgets=budgets,
        problems=(
            *_find_connection_problems(proplet, activity, is_running=is_running),
            *(find_input_problems(proplet, activity) if is_running else ()),
            *_find_owner_problems(proplet, current, budgets, alerts),
        ),
        alert_channels=list_channels(alerts),
    )


def describe_use(use: DataUse) -> str:
    """Describe which program read which data, for whom and from when."""
    topics = (f"the topic {topic.removeprefix(LOCAL_PREFIX)}" for topic in use.local_topics)
    requester = f" for {use.requested_by}" if use.requested_by else ""
    start = _format_time(use.started_at)
    data = ", ".join((*use.datasets, *topics))
    return f"{data}: {use.program}{requester} (task {use.task_id}, started {start})"


def folder_option(proplet: LocalProplet) -> str:
    """Return the option that selects a proplet in the owner's commands."""
    if proplet.settings:
        return f"--dir {shlex.quote(str(proplet.state.parent))}"
    return f"--on {proplet.name}"


def _last_uses(
    proplet: LocalProplet, activity: Activity, running: list[DataUse]
) -> Iterator[DataUse]:
    in_use = {dataset for use in running for dataset in use.datasets}
    for dataset, use in sorted(activity.last_used.items()):
        if dataset not in in_use and (proplet.data / dataset).exists():
            yield replace(use, datasets=(dataset,), local_topics=())


def _name_programs(versions: list[Version]) -> dict[str, str]:
    """Return the names of the built-in guests and of the projects, by their identity."""
    return {
        **dict.fromkeys(_list_guests(client_wasm.TRAINING), "built-in training"),
        **dict.fromkeys(_list_guests(client_wasm.STATISTICS), "built-in statistics or trees"),
        **{version.digest: f"project {version}" for version in versions},
    }


def _list_guests(name: str) -> tuple[str, ...]:
    purpose = load_purposes()[name]
    return purpose.guest, *purpose.released


def _with_name(use: DataUse, names: Mapping[str, str]) -> DataUse:
    is_named = use.program.startswith(PROGRAM_SCHEME)
    default = use.program if is_named else f"sha256:{use.program[:SHORT_DIGITS]}…"
    return replace(use, program=names.get(use.program, default))


def _find_connection_problems(
    proplet: LocalProplet, activity: Activity, *, is_running: bool
) -> Iterator[LocalProblem]:
    code = ProblemCode.DEVICE_OFFLINE.value
    if is_running and activity.offline_since is not None:
        text = f"has not reached its site since {_format_time(activity.offline_since)}"
        fix = "Check the network and the server, because no project or task can arrive"
        yield LocalProblem(code, "device", proplet.name, text, fix)
    elif not is_running and (proplet.state / REJECTION_FILE).exists():
        fix = "If the operator has removed it, ask for a new invitation"
        yield LocalProblem(code, "device", proplet.name, "was refused by its site's broker", fix)


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at).astimezone():%Y-%m-%d %H:%M:%S}"


def _find_owner_problems(
    proplet: LocalProplet,
    versions: list[Version],
    budgets: tuple[BudgetStatus, ...],
    alerts: AlertSettings,
) -> Iterator[LocalProblem]:
    """Yield the problems that only the owner can solve."""
    option = folder_option(proplet)
    for version in versions:
        if version.state is ProjectState.FAILED:
            text = f"could not be installed: {(version.record.failure or '').rstrip('.')}"
            fix = f"Review it again with `roost program review {version.record.name} {option}`"
            yield LocalProblem("project_failed", "project", str(version), text, fix)
    for budget in budgets:
        if budget.problem is not None:
            fix = f"Continue with `roost data budget --resume --dataset {budget.dataset} {option}`"
            text = f"is closed to all tasks: {budget.problem}"
            yield LocalProblem("ledger_blocked", "dataset", budget.dataset, text, fix)
    for channel in find_failing_channels(alerts):
        text, code = f"does not deliver alerts: {channel.reason}", ProblemCode.ALERTS_UNDELIVERED
        fix = f"Test or replace it with `roost device notify {option}`"
        yield LocalProblem(code.value, SUBJECT_KIND, channel.name, text, fix)
