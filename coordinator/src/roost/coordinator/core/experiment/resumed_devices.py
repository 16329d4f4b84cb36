"""The devices and the quorum with which an experiment resumes (EXP-086)."""

from dataclasses import replace
from typing import Final

from roost.coordinator.core.errors import ResumeError
from roost.coordinator.core.experiment.differencing import (
    advise_on_exposure,
    describe_removal,
    find_exposure,
    list_sum_sizes,
)
from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.state import Experiment
from roost.coordinator.core.planning.device_consents import assess_devices
from roost.coordinator.core.planning.device_readiness import (
    FleetSnapshot,
    assess_device_consent,
    selected_devices,
    unmet_requirements,
)
from roost.protocol.round.messages import ExperimentResume, ExperimentStart
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.planning.approvals import READY, WITHDRAWN, assess_approval
from roost.protocol.round.planning.consents import REFUSED_CODES
from roost.protocol.round.planning.quorum import dataset_name
from roost.protocol.round.planning.resume import (
    apply_resume,
    apply_sum_policies,
    describe_unable_device,
    find_missing_code_error,
    find_unknown_device_error,
    list_added_devices,
)
from roost.protocol.task.projects import project_digest
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import INFO, WARNING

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
    if problem := find_unknown_device_error(options, fleet.proplets.keys() - fleet.removed):
        raise ResumeError(problem)
    devices = selected_devices(request, fleet)
    sets_quorum = not _QUORUM_FIELDS.isdisjoint(options.selection)
    notices = _check_differencing(experiment, request, fleet, sets_quorum=sets_quorum)
    history = replace(experiment.devices, needed=())
    if options.selection:
        known = (fleet.proplets[name].capabilities for name in devices if name in fleet.proplets)
        minimums = (device.min_sum_devices.get(dataset_name(request), 0) for device in known)
        request = apply_sum_policies(request, minimums)
        notices.append(Notice.of(NoticeCode.RESUMED, _describe(request, devices), level=INFO))
        experiment = replace(experiment, payload=request.encode().decode())
        history = replace(history, ready=tuple(sorted({*history.ready} & {*devices})))
    replaced = {*experiment.devices.needed} & {*devices} & fleet.proplets.keys()
    _require_not_refused(request, fleet)
    _require_able(request, list_added_devices(before, options, replaced), fleet)
    return add_notices(replace(experiment, devices=history), notices)


def _require_not_refused(request: ExperimentStart, fleet: FleetSnapshot) -> None:
    """Reject a resume that needs a device whose owner has rejected or withdrawn its consent."""
    quorum, states = assess_devices(request, fleet)
    digest = project_digest(request.task_wasm_image)
    for name in states.keys() & fleet.proplets.keys() if digest else ():
        state = assess_approval(
            fleet.proplets[name].capabilities, digest or "", (), is_offline=False
        )
        if state == WITHDRAWN:
            states[name] = state._replace(text="its owner withdrew the approval of the project")
    refused = {name: state.text for name, state in states.items() if state.code in REFUSED_CODES}
    if not quorum.is_met({name: READY for name in states if name not in refused}):
        name, reason = next(iter(refused.items()))
        raise ResumeError(describe_unable_device(name, reason))


def _require_able(request: ExperimentStart, added: list[str], fleet: FleetSnapshot) -> None:
    """Reject a new device on which the task would fail. An offline one may omit its programs."""
    for name in (name for name in added if not fleet.proplets[name].offline):
        capabilities = fleet.proplets[name].capabilities
        runtimes, programs = capabilities.runtimes, capabilities.programs
        if problem := find_missing_code_error(request, name, runtimes, programs):
            raise ResumeError(problem)
        is_awaited = assess_device_consent(request, fleet, name) != READY
        if not is_awaited and (why := next(unmet_requirements(request, capabilities), None)):
            raise ResumeError(describe_unable_device(name, why))


def _describe(request: ExperimentStart, devices: list[str]) -> str:
    needed = min(request.k_of_n, request.at_least or request.k_of_n)
    sums = f", in a secure sum of at least {request.sum_of}" if request.sum_of else ""
    names = abbreviate_names(devices) or "the devices that match"
    return f"a round now needs {needed} update{'s' * (needed != 1)} from {names}{sums}"


def _check_differencing(
    experiment: Experiment, request: ExperimentStart, fleet: FleetSnapshot, *, sets_quorum: bool
) -> list[Notice]:
    """Return a warning if the next sum could reveal data together with an earlier sum (EXP-088).

    Raises:
        ResumeError: Instead, if the resume or a removal causes that exposure.
    """
    before, devices = experiment.request, selected_devices(request, fleet)
    is_changed = set(devices) != set(before.participants or selected_devices(before, fleet))
    certain = find_exposure(experiment, devices, removed=fleet.removed)
    possible = find_exposure(
        experiment, devices, list_sum_sizes(request, len(devices)), fleet.removed
    )
    if certain and (is_changed or not fleet.removed.isdisjoint(certain.exposed)):
        raise ResumeError(advise_on_exposure(request, certain, fleet.removed))
    if possible and (sets_quorum or is_changed or not fleet.removed.isdisjoint(possible.exposed)):
        safe = () if certain else devices
        raise ResumeError(advise_on_exposure(request, possible, fleet.removed, safe))
    exposure = certain or possible
    return [Notice.of(NoticeCode.RESUMED, str(exposure), level=WARNING)] if exposure else []
