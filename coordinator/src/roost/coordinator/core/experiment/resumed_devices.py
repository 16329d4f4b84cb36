"""The devices with which an experiment resumes, and the secure sums that restrict the choice.

A failed round is repeated from the same version. If its sum was unmasked, a second sum over almost
the same devices would reveal the updates of the few that differ (EXP-088).
"""

from dataclasses import replace
from typing import Final

from roost.coordinator.core.errors import ResumeError
from roost.coordinator.core.experiment.device_loss import describe_exposure, describe_removal
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.state import Experiment, UnmaskedSum
from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    selected_devices,
    unmet_requirements,
)
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import participants_with_masked_updates
from roost.coordinator.core.round.task_tracking import abandons_sum
from roost.protocol.round.messages import ExperimentResume, ExperimentStart, OnTimeout, RoundStatus
from roost.protocol.round.notices import INFO, WARNING, Notice, NoticeCode
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.resume import apply_resume, apply_sum_policies
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names

_QUORUM_FIELDS: Final = {
    "k_of_n",
    "at_least",
    "participants_per_round",
    "on_timeout",
    "min_updates",
}


def change_devices(
    experiment: Experiment, options: ExperimentResume, fleet: FleetSnapshot
) -> Experiment:
    """Return an experiment with the participants and quorum of a resume.

    Raises:
        ResumeError: If it names unfit devices, needs removed ones, or would reveal an update.
    """
    before = experiment.request
    request = apply_resume(before, options)
    if problem := describe_removal(experiment, request, fleet.removed):
        raise ResumeError(problem)
    named = (*(options.participants or ()), *(options.reserve or ()))
    if unknown := [name for name in named if name not in fleet.proplets or name in fleet.removed]:
        raise ResumeError(
            f"unknown devices: {abbreviate_names(unknown)}; run `roost device list` to see all"
        )
    devices = selected_devices(request, fleet)
    is_changed = set(devices) != set(before.participants or selected_devices(before, fleet))
    notices = _check_differencing(experiment, devices, is_changed=is_changed)
    if options.selection.keys() & _QUORUM_FIELDS and _may_omit_device(request, devices):
        _check_differencing(experiment, devices[1:], is_changed=True)
    history = replace(experiment.devices, needed=())
    if options.selection:
        known = (fleet.proplets[name].capabilities for name in devices if name in fleet.proplets)
        minimums = (device.min_sum_devices.get(dataset_name(request), 0) for device in known)
        request = apply_sum_policies(request, minimums)
        _require_able(request, sorted({*named} - {*before.participants}), fleet)
        notices.append(Notice.of(NoticeCode.RESUMED, _describe(request, devices), level=INFO))
        experiment = replace(experiment, payload=request.encode().decode())
        history = replace(history, ready=tuple(sorted({*history.ready} & {*devices})))
    return add_notices(replace(experiment, devices=history), notices)


def _require_able(request: ExperimentStart, added: list[str], fleet: FleetSnapshot) -> None:
    """Reject an added device on which the task would fail. An offline one may omit its programs."""
    for name in added:
        info = fleet.proplets[name]
        if not info.offline and (why := next(unmet_requirements(request, info.capabilities), None)):
            raise ResumeError(f"{name} cannot take part: {why}; ask its owner, or leave it out")


def _may_omit_device(request: ExperimentStart, devices: list[str]) -> bool:
    """Return whether a round can complete without one of these devices."""
    is_lenient = request.on_timeout is OnTimeout.AGGREGATE
    needed = request.min_updates if is_lenient else request.at_least or request.k_of_n
    return len(devices) > max(min(needed, request.k_of_n), request.sum_of or MIN_SUM_DEVICES)


def _describe(request: ExperimentStart, devices: list[str]) -> str:
    needed = min(request.k_of_n, request.at_least or request.k_of_n)
    sums = f", in a secure sum of at least {request.sum_of}" if request.sum_of else ""
    names = abbreviate_names(devices) or "the devices that match"
    return f"a round now needs {needed} update{'s' * (needed != 1)} from {names}{sums}"


def _check_differencing(
    experiment: Experiment, devices: list[str], *, is_changed: bool
) -> list[Notice]:
    """Return a warning if the next sum and an unmasked one differ by fewer devices than a sum has.

    Raises:
        ResumeError: Instead, if `is_changed`: the resume or a removal has changed the devices.
    """
    if (text := describe_exposure(experiment, devices)) is None:
        return []
    if is_changed:
        raise ResumeError(f"{text}; resume with exactly the devices of that sum, and wait for all")
    return [Notice.of(NoticeCode.RESUMED, text, level=WARNING)]


def record_unmasked_sum(experiment: Experiment, context: RoundContext) -> Experiment:
    """Record the devices of a failed training round's secure sum, if it may have been unmasked."""
    round_ = context.round
    if round_.status is not RoundStatus.FAILED or round_.is_evaluation:
        return experiment
    devices = _list_summed_devices(context) if round_.policy.is_summed else ()
    if len(devices) < (experiment.request.sum_of or MIN_SUM_DEVICES):
        return experiment
    unmasked = UnmaskedSum(round_.model_uri, devices)
    return replace(experiment, devices=replace(experiment.devices, unmasked_sum=unmasked))


def _list_summed_devices(context: RoundContext) -> tuple[str, ...]:
    """Return the devices whose inputs the sum server has added, or will add once tasks end."""
    total, fit = context.secure_sum, context.round.fit
    if fit is not None:
        return context.invited if fit.sums else ()
    if total is not None and total.ended:
        return () if total.problem else tuple(sorted(set(context.invited) - set(total.missing)))
    masked = participants_with_masked_updates(context)
    is_open = len(masked) < context.round.tally.possible and len(masked) < context.round.policy.k
    return () if is_open and abandons_sum(context) else tuple(masked)
