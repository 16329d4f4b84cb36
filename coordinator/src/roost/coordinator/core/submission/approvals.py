"""The wait until enough devices have approved and installed an experiment's project (EXP-061)."""

from roost.coordinator.core.planning import device_readiness
from roost.coordinator.core.submission.context import MAX_NAMES_SHOWN, TASK, SubmissionContext
from roost.protocol.round.messages import UpdateType
from roost.protocol.round.planning.approvals import (
    ABSENT_CODES,
    ACTIVE_CODES,
    OFFLINE,
    PENDING,
    READY,
    RECEIVING,
    SETTLE_S,
    Approval,
    ApprovalQuorum,
    assess_approval,
    describe_late_devices,
)
from roost.protocol.round.planning.quorum import choose_quorum, dataset_name, find_required_sum_size
from roost.protocol.round.preparation import ProjectDelivery, WaitReason
from roost.protocol.task.state import TaskStatus
from roost.wire.ids import derive_id
from roost.wire.name_lists import abbreviate_names


def await_approvals(context: SubmissionContext) -> bool:
    """Record the participants that are ready, and return whether the experiment can proceed.

    Raises:
        PreparationError: If too few devices can become ready, or the wait has expired.
    """
    project = context.preparation.project
    assert project is not None
    if not context.fleet.is_complete:
        return False
    trainers = list(device_readiness.check_participant_readiness(context.request, context.fleet))
    _apply_sum_policies(context, project, trainers)
    request = context.request
    tests = [request.test_on] if request.test_on else []
    names = (*trainers, *tests, *(request.reserve or ()))
    states = {name: _progress(context, project, name) for name in names}
    quorum = ApprovalQuorum(trainers, max(project.needed, request.sum_of or 0), tests)
    context.devices = [name for name in trainers if states[name] == READY]
    others = {name: state.code for name, state in states.items() if state != READY}
    codes, since = set(others.values()), context.submission.quorum_since
    since = (since or context.at) if quorum.is_met(states) else None
    awaited_owner = context.submission.awaited_owner or bool(codes & ABSENT_CODES)
    context.update(quorum_since=since, awaited_owner=awaited_owner)
    context.update_waiting(ready=len(context.devices), needed=quorum.needed)
    summary = f"project {context.submission.waiting.project}: "
    summary += quorum.describe(states)
    reason = WaitReason.INSTALLATION if codes & {*ACTIVE_CODES, "failed"} else WaitReason.DEVICES
    reason = WaitReason.APPROVAL if PENDING.code in codes else reason
    context.wait(reason, others, f"waiting for {summary}")
    return quorum.is_wait_over(
        states,
        summary,
        waited_s=context.at - context.experiment.timing.started_at,
        met_s=context.at - (since or context.at),
        timeout_s=project.timeout_s,
        awaits_fixes=awaited_owner,
    )


def restrict_participants(context: SubmissionContext) -> None:
    """Leave out the devices that are not ready, unless the experiment lets them join later."""
    request, preparation, ready = context.request, context.preparation, context.devices
    if request.at_least is not None:
        return
    if late := sorted(set(request.participants) - set(ready)):
        context.notify(describe_late_devices(abbreviate_names(late, MAX_NAMES_SHOWN)))
    k_of_n = None if "k_of_n" in preparation.defaults else request.k_of_n
    sample, k_of_n = choose_quorum(
        len(ready), preparation.share or request.participants_per_round, k_of_n
    )
    if sample is not None and preparation.share is not None:
        sample = max(sample, k_of_n)  # A fraction of fewer devices must still reach the quorum.
    context.update_request(participants=tuple(ready), participants_per_round=sample, k_of_n=k_of_n)


def _apply_sum_policies(
    context: SubmissionContext, project: ProjectDelivery, trainers: list[str]
) -> None:
    """Use secure aggregation if an owner has come to require it during the review."""
    request, known = context.request, context.fleet.proplets
    devices = (known[name].capabilities for name in trainers if name in known)
    minimums = (
        device.min_sum_devices.get(dataset_name(request), 0)
        for device in devices
        if project.digest in device.programs
    )
    size = find_required_sum_size(
        minimums, request.sum_of, request.update_type, allows_stale=bool(request.max_staleness)
    )
    if size is not None and size <= len(trainers):
        context.update_request(update_type=UpdateType.SUM, sum_of=size)
        if request.at_least is not None and "at_least" in context.preparation.defaults:
            context.update_request(at_least=max(size, request.at_least))
        context.notify(f"the device owners require secure aggregation over at least {size} devices")


def _progress(context: SubmissionContext, project: ProjectDelivery, name: str) -> Approval:
    """Add the delivery's outcome and the data policy to a device's own report."""
    if (info := context.fleet.proplets.get(name)) is None:
        return OFFLINE
    device = info.capabilities
    state = assess_approval(device, project.digest, project.superseded, is_offline=info.offline)
    if state == RECEIVING:
        return _delivery_progress(context, derive_id(project.task_id, name))
    problem = next(device_readiness.unmet_requirements(context.request, device), None)
    if state == READY and problem is not None:
        return Approval("blocked", f"{problem} (its owner can check with `roost data policy`)")
    return state


def _delivery_progress(context: SubmissionContext, task_id: str) -> Approval:
    """Explain why an online device does not list the project."""
    ended = context.changes.get(TASK, task_id)
    hint = "(repeat the command to send it again)"
    if ended is not None and ended.task.state is not TaskStatus.SUCCEEDED:
        return Approval(
            "undelivered", f"delivery failed: {ended.task.message or ended.task.state} {hint}"
        )
    if ended is not None and context.at > ended.at + SETTLE_S:
        return Approval("undelivered", f"displaced by newer requests {hint}")
    return RECEIVING
