"""The wait until enough devices have approved and installed an experiment's project (EXP-061)."""

import math
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from roost.coordinator.core.planning import device_readiness
from roost.coordinator.core.submission.context import (
    MAX_NAMES_SHOWN,
    TASK,
    PreparationError,
    SubmissionContext,
)
from roost.protocol.round.messages import UpdateType
from roost.protocol.round.preparation import ProjectDelivery, WaitReason
from roost.protocol.round.quorum import dataset_name
from roost.protocol.task.projects import ProjectState
from roost.protocol.task.runtimes import PROJECTS
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import derive_id
from roost.wire.name_lists import abbreviate_names

SETTLE_S: Final = 30.0
"""How long to wait for devices that are still installing, once enough others are ready."""
_ACTIVE: Final = frozenset({"receiving", "installing"})
_ABSENT: Final = frozenset({"pending", "offline"})
_FAULTS: Final = frozenset({"failed", "undelivered", "blocked"})
_MAX_STATES_SHOWN: Final = 8


class _Progress(NamedTuple):
    """A device's state, as in `Waiting.devices`, and its explanation."""

    code: str
    text: str


_READY: Final = _Progress("ready", "ready")


def await_approvals(context: SubmissionContext, project: ProjectDelivery) -> list[str] | None:
    """Return the participants that can start now, or None if the experiment must wait.

    Raises:
        PreparationError: If too few devices can become ready, or the wait has expired.
    """
    if not context.fleet.is_complete:
        return None
    trainers = list(device_readiness.check_participant_readiness(context.request, context.fleet))
    _apply_sum_policies(context, project, trainers)
    request = context.request
    tests = [request.test_on] if request.test_on else []
    names = (*trainers, *tests, *(request.reserve or ()))
    states = {name: _progress(context, project, name) for name in names}
    needed = max(project.needed, request.sum_of or 0)

    def suffice(codes: Collection[str]) -> bool:
        usable = {name for name, state in states.items() if state.code in ("ready", *codes)}
        return len(usable.intersection(trainers)) >= needed and usable.issuperset(tests)

    ready = [name for name in trainers if states[name] is _READY]
    others = {name: state for name, state in states.items() if state is not _READY}
    codes, since = {state.code for state in others.values()}, context.submission.quorum_since
    since = (since or context.at) if suffice(()) else None
    context.update(
        quorum_since=since, awaited_owner=context.submission.awaited_owner or bool(codes & _ABSENT)
    )
    context.update_waiting(ready=len(ready), needed=needed)
    if since and (not codes & _ACTIVE or context.at >= since + SETTLE_S):
        return ready
    summary = f"project {context.submission.waiting.project}: {len(ready)} of {needed} devices"
    summary += f" ready{_describe(others)}"
    reason = WaitReason.INSTALLATION if codes & {*_ACTIVE, "failed"} else WaitReason.DEVICES
    reason = WaitReason.APPROVAL if "pending" in codes else reason
    devices = {name: state.code for name, state in others.items()}
    context.wait(reason, devices, f"waiting for {summary}")
    if not suffice({*_ACTIVE, *_ABSENT, *(_FAULTS if context.submission.awaited_owner else ())}):
        raise PreparationError(f"too few devices can run {summary}")
    if since is None and context.at > context.experiment.started_at + project.timeout_s:
        context.update_waiting(timed_out=True)
        raise PreparationError(
            f"timed out after {project.timeout_s:g} s: {summary}. The devices retain the project "
            "and its approvals; submit it again, with a longer --approval-timeout if needed"
        )
    return None


def restrict_participants(context: SubmissionContext, ready: list[str]) -> None:
    """Leave out the devices that are not ready, unless the experiment lets them join later."""
    request, preparation = context.request, context.preparation
    if request.at_least is not None:
        return
    if late := sorted(set(request.participants) - set(ready)):
        context.notify(
            f"starting without {abbreviate_names(late, MAX_NAMES_SHOWN)}; with --at-least "
            "(`at_least`), devices join an experiment when they become ready"
        )
    context.update_request(participants=tuple(ready))
    if preparation.share is not None:
        count = math.ceil(preparation.share * len(ready))
        fewest = 1 if "k_of_n" in preparation.defaults else request.k_of_n
        context.update_request(participants_per_round=max(count, fewest))
    if "k_of_n" in preparation.defaults:
        context.update_request(k_of_n=context.request.participants_per_round or len(ready))


def _apply_sum_policies(
    context: SubmissionContext, project: ProjectDelivery, trainers: list[str]
) -> None:
    """Use secure aggregation if an owner has come to require it during the review."""
    request, known = context.request, context.fleet.proplets
    devices = (known[name].capabilities for name in trainers if name in known)
    size = max(
        (
            device.min_sum_devices.get(dataset_name(request), 0)
            for device in devices
            if project.digest in device.programs
        ),
        default=0,
    )
    can_sum = request.update_type in (None, UpdateType.SUM) and not request.max_staleness
    if can_sum and (request.sum_of or 0) < size <= len(trainers):
        context.update_request(update_type=UpdateType.SUM, sum_of=size)
        if request.at_least is not None and "at_least" in context.preparation.defaults:
            context.update_request(at_least=max(size, request.at_least))
        context.notify(f"the device owners require secure aggregation over at least {size} devices")


def _progress(context: SubmissionContext, project: ProjectDelivery, name: str) -> _Progress:
    info = context.fleet.proplets.get(name)
    if info is not None and PROJECTS not in info.capabilities.runtimes:
        return _Progress(
            "unsupported",
            "cannot receive projects (a phone, or an older Roost: upgrade it with "
            "`roost proplet update`)",
        )
    if info is None or info.offline:
        return _Progress("offline", "offline")
    device = info.capabilities
    status = next((item for item in device.projects if item.digest == project.digest), None)
    if status is None or status.delivery in project.superseded:
        return _delivery_progress(context, derive_id(project.task_id, name))
    if status.state != ProjectState.READY:
        texts: dict[str, str] = {
            ProjectState.INSTALLING: "installing",
            ProjectState.FAILED: f"installation failed: {status.message}",
            ProjectState.REJECTED: "rejected by the owner",
        }
        code = status.state if status.state in texts else "pending"
        return _Progress(code, texts.get(code, "awaiting the owner's approval"))
    if project.digest not in device.programs:
        return _Progress("blocked", "blocked until the owner fixes programs.toml")
    problem = next(device_readiness.unmet_requirements(context.request, device), None)
    hint = "(its owner can check with `roost data policy`)"
    return _READY if problem is None else _Progress("blocked", f"{problem} {hint}")


def _delivery_progress(context: SubmissionContext, task_id: str) -> _Progress:
    """Explain why an online device does not list the project."""
    ended = context.changes.get(TASK, task_id)
    hint = "(repeat the command to send it again)"
    if ended is not None and ended.task.state is not TaskStatus.SUCCEEDED:
        return _Progress(
            "undelivered", f"delivery failed: {ended.task.message or ended.task.state} {hint}"
        )
    if ended is not None and context.at > ended.at + SETTLE_S:
        return _Progress("undelivered", f"displaced by newer requests {hint}")
    return _Progress("receiving", "receiving")


def _describe(states: Mapping[str, _Progress]) -> str:
    by_text: dict[str, list[str]] = {}
    for name, state in states.items():
        by_text.setdefault(state.text, []).append(name)
    groups = sorted(by_text.items())[:_MAX_STATES_SHOWN]
    return "".join(
        f"; {abbreviate_names(names, MAX_NAMES_SHOWN)}: {text}" for text, names in groups
    )
