"""Default timeouts that follow the work: whom a round waits for, and how long (ROUND-140 ff.).

A waiting round's deadline is its hard limit from the start. Once its timeout has passed, each
periodic check reviews whether the wait is still useful, and otherwise moves the deadline to now.
"""

from dataclasses import replace
from statistics import median
from typing import Final, NamedTuple

from roost.coordinator.core import kinds
from roost.coordinator.core.planning.device_readiness import has_all_device_states, is_available
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.dropouts import DROPOUT_AFTER_S
from roost.coordinator.core.round.objective import experiment_of
from roost.coordinator.core.round.reports import (
    count_needed_updates,
    fewest_helpers,
    participants_with_masked_updates,
)
from roost.coordinator.core.round.task_tracking import cancel_running_tasks
from roost.protocol.round.messages import RoundStatus
from roost.protocol.round.planning.evaluation_rounds import is_local_baseline, is_promotion_round
from roost.protocol.round.planning.request_validation import find_schedule_error
from roost.protocol.round.topics import ROUND_START
from roost.protocol.task.cron import format_time, next_run_after
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import DERIVED_SEPARATOR
from roost.wire.name_lists import abbreviate_names

REPORT_AFTER_S: Final = 300.0
"""How long a round runs before its status names whom it waits for, even if they are online."""
SCHEDULE_MARGIN_S: Final = 90.0
"""How long before its next time a scheduled round stops waiting. It covers unmasking a sum."""
_MAX_NAMES_SHOWN: Final = 5


class _Progress(NamedTuple):
    """The participants that can still send an update, and the number of updates, masked or not."""

    pending: list[str]
    delivered: int


def limit_to_schedule(context: RoundContext) -> None:
    """Make a scheduled experiment's round stop waiting before the next scheduled time."""
    round_, policy = context.round, context.round.policy
    experiment_id = round_.round_id.rpartition(DERIVED_SEPARATOR)[0]
    experiment = context.changes.get(kinds.EXPERIMENT, experiment_id) if policy.waits else None
    request = experiment.request if experiment else None
    if request is None or request.cron is None or find_schedule_error(request):
        return
    wall = context.changes.clock_steps.wall_time(context.at)
    left_s = next_run_after(request.cron, request.zone or "UTC", wall) - wall - SCHEDULE_MARGIN_S
    deadline_s = max(policy.timeout_s, min(policy.deadline_s or left_s, left_s))
    context.update_round(policy=replace(policy, deadline_s=deadline_s))


def review(context: RoundContext) -> None:
    """Decide whether an open round continues to wait after its timeout, and update its status."""
    round_ = context.round
    if round_.status is not RoundStatus.OPEN or not has_all_device_states(context.changes):
        return
    is_due = round_.policy.waits and round_.timeout_at <= context.at < round_.deadline
    is_long = context.at >= round_.started_at + REPORT_AFTER_S
    is_reported = is_long or needs_offline_device(context, DROPOUT_AFTER_S)
    if not (is_due or is_reported or round_.timing.wait_status):
        return
    pending, delivered = _read_progress(context)
    status = _describe_wait(context, pending) if is_reported else None
    context.update_group("timing", wait_status=status)
    if is_due:
        _continue_or_stop(context, pending, delivered)


def needs_offline_device(context: RoundContext, min_offline_s: float = 0.0) -> bool:
    """Return whether a round cannot close without a device that has been offline that long."""
    round_, policy = context.round, context.round.policy
    offline = {
        name
        for name in context.invited
        if (info := context.changes.get(kinds.PROPLET, name)) and info.offline
        if context.at - (info.unavailable_since or 0.0) >= min_offline_s
    }
    if not offline:
        return False
    pending, delivered = _read_progress(context)
    if policy.is_summed and not pending:
        return round_.tally.invited - len(offline) < fewest_helpers(context)
    needed = min(round_.quorum, policy.target_update_count)
    return not offline.isdisjoint(pending) and delivered + len(set(pending) - offline) < needed


def _read_progress(context: RoundContext) -> _Progress:
    masked = frozenset(participants_with_masked_updates(context))
    pending = [
        name
        for name, participant in context.participants_without_update()
        if not participant.cannot_contribute and name not in masked
    ]
    return _Progress(pending, context.round.tally.updates + len(masked))


def _continue_or_stop(context: RoundContext, pending: list[str], delivered: int) -> None:
    round_, policy = context.round, context.round.policy
    needed = count_needed_updates(context)
    if policy.is_summed and round_.is_evaluation:  # Its few updates may not suffice to unmask it.
        needed = max(needed, fewest_helpers(context))
    awaited = [name for name in pending if not _is_phone(context, name)]
    if delivered < needed:
        is_unbound = context.changes.get(kinds.UNBOUND, ROUND_START.template)
        is_useful = delivered + len(awaited) >= needed and not is_unbound
    elif is_local_baseline(round_.round_id) or is_promotion_round(round_.round_id):
        is_useful = bool(awaited)  # A missing device would end its baseline, or the comparison.
    else:
        is_useful = (round_.timing.is_overtime or round_.is_evaluation) and any(
            _is_working(context, name) for name in awaited
        )
    if is_useful:
        context.update_group("timing", is_overtime=True)
        return
    if policy.is_summed:
        cancel_running_tasks(context)  # The sum is then unmasked without them.
        if delivered >= needed and not any(_is_phone(context, name) for name in context.invited):
            return  # It now waits for the committee.
    extension_s = context.at - round_.started_at - policy.timeout_s
    context.update_round(policy=replace(policy, waits=False))
    context.update_group(
        "timing",
        extension_s=extension_s if round_.timing.is_overtime else round_.timing.extension_s,
    )
    context.set_deadline_timer()


def _is_phone(context: RoundContext, name: str) -> bool:
    info = context.changes.get(kinds.PROPLET, name)
    return info is not None and info.capabilities.labels.get("kind") == "phone"


def _is_working(context: RoundContext, name: str) -> bool:
    """Return whether a participant is online, and runs its task or is about to."""
    if (task := context.task(name)) is None or context.is_offline(name):
        return False
    return task.status is TaskStatus.RUNNING or is_available(context.changes, name)


def _describe_wait(context: RoundContext, pending: list[str]) -> str:
    """Describe whom a round waits for, and since when."""
    since = format_time(context.changes.clock_steps.wall_time(context.round.started_at), "UTC")
    names = [f"{name} ({_activity(context, name)})" for name in pending[:_MAX_NAMES_SHOWN]]
    whom = abbreviate_names(names, _MAX_NAMES_SHOWN, len(pending)) or _describe_committee(context)
    remark = ", much longer than recent rounds" if outlasts_recent_rounds(context) else ""
    return f"waiting for {whom} since {since[:10]} {since[11:16]} UTC{remark}"


def _describe_committee(context: RoundContext) -> str:
    offline = [name for name in context.invited if context.is_offline(name)]
    names = f" ({abbreviate_names(offline, _MAX_NAMES_SHOWN)} offline)" if offline else ""
    return f"the secure sum's committee{names}"


def outlasts_recent_rounds(context: RoundContext) -> bool:
    """Return whether a round has run so long that its experiment's time estimate is void."""
    experiment = experiment_of(context)
    durations = experiment.timing.durations if experiment else ()
    return bool(durations) and context.at - context.round.started_at > 2 * median(durations)


def _activity(context: RoundContext, name: str) -> str:
    if context.is_offline(name):
        return "offline"
    if (task := context.task(name)) is None:
        return "no task; is the manager running?"
    info = context.changes.get(kinds.PROPLET, name)
    if task.status is TaskStatus.QUEUED and info and (found := info.capabilities.incompatibility):
        return found.describe("it")
    return "sending" if task.status is TaskStatus.SUCCEEDED else task.activity
