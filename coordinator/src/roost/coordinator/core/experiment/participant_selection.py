"""The selection of the participants of an experiment's next training round (RULE-001 ff.)."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final, TypeAlias

from roost.coordinator.core.experiment.notices import add_notices
from roost.coordinator.core.experiment.start_requests import idle_participants
from roost.coordinator.core.experiment.state import Experiment, ScheduleState, Training
from roost.coordinator.core.planning import client_sampling, device_readiness, schedule
from roost.coordinator.core.planning.candidate_pool import bound_history, check_candidates
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.planning.schedule import RoundStartDelay
from roost.protocol.round.messages import MAX_PARTICIPANTS, Choose, ExperimentStart
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.planning.consents import REFUSED_CODES
from roost.wire.name_lists import abbreviate_names

RECHECK_INTERVAL_S: Final = 5.0
RECONNECT_S: Final = 35.0
"""The time after a broker outage in which every device has tried to reconnect."""
Selection: TypeAlias = tuple[Experiment, Training | RoundStartDelay]


def select_participants(
    experiment: Experiment, round_id: str, fleet: FleetSnapshot, at: float
) -> Selection:
    """Return the updated experiment, with the round's devices or the reason why it must wait."""
    request = experiment.request
    draw = client_sampling.sampling_id(round_id, experiment.devices.sampling_seed)
    if request.at_least is None:
        return _select_remaining(experiment, request, draw, fleet)
    if request.cron is None:
        return _select_ready(experiment, request, draw, fleet, at)
    wall = fleet.clock_steps.wall_time(at)
    table, wait = schedule.advance_schedule(experiment.schedule or ScheduleState(), request, wall)
    if wait is not None:
        return replace(experiment, schedule=table), wait
    experiment, selection = _select_ready(experiment, request, draw, fleet, at)
    if isinstance(selection, Training):
        return replace(experiment, schedule=ScheduleState(wall)), selection
    hindrance = selection.reason.replace("waiting", "it was waiting", 1)
    return replace(experiment, schedule=replace(table, hindrance=hindrance)), selection


def _select_remaining(
    experiment: Experiment, request: ExperimentStart, draw: str, fleet: FleetSnapshot
) -> Selection:
    """Select from the request's participants, except those that an operator removed."""
    left = tuple(name for name in request.participants if name not in fleet.removed)
    ready = () if left == request.participants else left
    devices = replace(experiment.devices, ready=ready, quorum=None)
    experiment = replace(experiment, devices=devices)
    if not ready:
        return _select_listed(experiment, request, draw, fleet)
    # The quorum exceeds the devices only if fewer updates suffice at the timeout.
    k_of_n = min(request.k_of_n, len(left) + len(request.reserve or ()))
    request = request.model_copy(update={"participants": left, "k_of_n": k_of_n})
    experiment, selection = _select_listed(experiment, request, draw, fleet)
    if isinstance(selection, Training):
        sample = client_sampling.sample_uniformly(left, request.participants_per_round, draw)
        selection = Training(selection.invited or sample, k_of_n)
    return experiment, selection


def _select_listed(
    experiment: Experiment, request: ExperimentStart, draw: str, fleet: FleetSnapshot
) -> Selection:
    """Select from the request's participants, whether or not they are online."""
    devices, count = experiment.devices, request.participants_per_round
    free, busy = idle_participants(experiment, request), len(devices.stragglers)
    if count is not None:
        count = max(1, count - busy)
    if request.choose is not Choose.FAIR:
        invited = (
            client_sampling.sample_uniformly(free, count, draw) if request.max_staleness else ()
        )
        return experiment, Training(invited)
    eligible = client_sampling.with_sufficient_power(free, fleet.power)
    if not eligible or len(eligible) + busy < request.k_of_n:
        reason = (
            f"waiting: {len(eligible) + busy} of {len(request.participants)} participants have at "
            f"least {client_sampling.MIN_BATTERY_PERCENT:g}% battery and are not too hot; "
            f"{request.k_of_n} required"
        )
        return experiment, RoundStartDelay(reason, RECHECK_INTERVAL_S)
    invited = client_sampling.sample_fairly(
        eligible, count or len(eligible), devices.invitations, fleet.power, draw
    )
    invitations = client_sampling.count_invitations(devices.invitations, invited)
    return replace(experiment, devices=replace(devices, invitations=invitations)), Training(invited)


def _select_ready(
    experiment: Experiment, request: ExperimentStart, draw: str, fleet: FleetSnapshot, at: float
) -> Selection:
    """Select from the devices that are ready now."""
    if not fleet.is_complete:
        return experiment, RoundStartDelay(
            "waiting for the broker's list of devices", RECHECK_INTERVAL_S
        )
    devices = experiment.devices
    busy, needed = frozenset(devices.stragglers), request.at_least or 1
    hindered = check_candidates(request, fleet, draw, busy)
    ready = tuple(proplet_id for proplet_id, reason in hindered.items() if reason is None)
    free = tuple(proplet_id for proplet_id in ready if proplet_id not in busy)
    reserve = device_readiness.check_reserve_readiness(request, fleet)
    spare = sum(reason is None for reason in reserve.values())
    # The reserve only fills gaps. Running on it alone would waste the experiment's rounds.
    if not free or len(ready) + spare < needed:
        hindered |= {proplet_id: "still training" for proplet_id in ready if not free}
        shortage = device_readiness.describe_device_shortage(
            len(ready) if free else 0, needed, hindered | reserve
        )
        return experiment, RoundStartDelay(f"waiting with {shortage}", RECHECK_INTERVAL_S)
    has_reconnected = experiment.timing.started_at < fleet.connected_at
    if has_reconnected and at < fleet.connected_at + RECONNECT_S:
        known = fleet.proplets
        expected = (name for name in devices.ready or hindered if name not in fleet.removed)
        if absent := [name for name in expected if name not in known or known[name].offline]:
            reason = f"waiting for devices to reconnect: {abbreviate_names(absent, 3)}"
            return experiment, RoundStartDelay(reason, RECHECK_INTERVAL_S)
    count = max(1, (request.participants_per_round or MAX_PARTICIPANTS) - len(busy))
    invitations = devices.invitations
    if request.choose is Choose.FAIR:
        invited = client_sampling.sample_fairly(free, count, invitations, fleet.power, draw)
        invitations = bound_history(client_sampling.count_invitations(invitations, invited))
    else:
        invited = client_sampling.sample_uniformly(free, count, draw)
    quorum = min(request.k_of_n, max(needed, len(invited) + len(ready) - len(free)))
    devices = replace(devices, invitations=invitations, ready=ready)
    notices = _incompatibility_notices(hindered, fleet) + _consent_notices(request, hindered, fleet)
    experiment = add_notices(experiment, notices)
    return replace(experiment, devices=devices), Training(invited, quorum)


def _consent_notices(
    request: ExperimentStart, reasons: Mapping[str, str | None], fleet: FleetSnapshot
) -> list[Notice]:
    """Name the candidates that are left out because their owners have refused (EXP-112)."""
    unready = (name for name, reason in reasons.items() if reason is not None)
    states = {
        name: device_readiness.assess_device_consent(request, fleet, name) for name in unready
    }
    return [
        Notice.of(NoticeCode.DEVICE_LEFT_OUT, f"rounds ran without a device: {state.text}", [name])
        for name, state in states.items()
        if state.code in REFUSED_CODES
    ]


def _incompatibility_notices(names: Iterable[str], fleet: FleetSnapshot) -> list[Notice]:
    """Name the candidates that are left out until an operator updates them (TASK-102)."""
    left_out = [
        name
        for name in names
        if (info := fleet.proplets.get(name)) and info.capabilities.incompatibility
    ]
    text = (
        f"rounds ran without {abbreviate_names(left_out)}, whose release the server does not "
        "support. Run `roost device update` on the server, or see `roost device list`"
    )
    return [Notice.of(NoticeCode.DEVICE_LEFT_OUT, text, left_out)] if left_out else []
