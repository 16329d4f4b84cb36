"""Per-round participant selection for experiments with `at_least` (RULE-001 ff.)."""

from dataclasses import replace
from typing import Final

from roost.coordinator.core.planning import client_sampling, device_readiness, schedule
from roost.coordinator.core.planning.candidate_pool import bound_history, check_candidates
from roost.coordinator.core.planning.device_readiness import FleetSnapshot
from roost.coordinator.core.planning.schedule import RoundStartDelay
from roost.coordinator.core.states import Experiment, ScheduleState
from roost.protocol.round.messages import MAX_PARTICIPANTS, Choose, ExperimentStart
from roost.wire.name_lists import abbreviate_names

RECHECK_INTERVAL_S: Final = 5.0
_RECONNECT_S: Final = 35.0
"""The time after a broker outage in which every device has tried to reconnect."""


def select_participants(
    experiment: Experiment, request: ExperimentStart, fleet: FleetSnapshot, at: float
) -> tuple[Experiment, RoundStartDelay | None]:
    """Select the devices for an experiment's current round, or decide that the round must wait.

    Return the updated experiment and the delay, if any.
    """
    if request.cron is None:
        return _select_ready(experiment, request, fleet, at)
    if fleet.wall is None:
        return experiment, RoundStartDelay(
            f"waiting for the schedule '{request.cron}'", RECHECK_INTERVAL_S
        )
    table, wait = schedule.advance_schedule(
        experiment.timetable or ScheduleState(), request, fleet.wall
    )
    if wait is None:
        experiment, wait = _select_ready(experiment, request, fleet, at)
        hindrance = wait and wait.reason.replace("waiting", "it was waiting", 1)
        table = replace(table, hindrance=hindrance) if hindrance else ScheduleState(fleet.wall)
    return replace(experiment, timetable=table), wait


def _select_ready(
    experiment: Experiment, request: ExperimentStart, fleet: FleetSnapshot, at: float
) -> tuple[Experiment, RoundStartDelay | None]:
    if not fleet.is_complete:
        return experiment, RoundStartDelay(
            "waiting for the broker's list of devices", RECHECK_INTERVAL_S
        )
    round_id = client_sampling.sampling_id(experiment.current_round or "", experiment.sampling_seed)
    busy, needed = frozenset(experiment.busy), request.at_least or 1
    hindered = check_candidates(request, fleet, round_id, busy)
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
    if experiment.started_at < fleet.connected_at and at < fleet.connected_at + _RECONNECT_S:
        known, expected = fleet.proplets, experiment.ready or hindered
        if absent := [name for name in expected if name not in known or known[name].offline]:
            reason = f"waiting for devices to reconnect: {abbreviate_names(absent, 3)}"
            return experiment, RoundStartDelay(reason, RECHECK_INTERVAL_S)
    count = max(1, (request.participants_per_round or MAX_PARTICIPANTS) - len(busy))
    turns = experiment.turns
    if request.choose is Choose.FAIR:
        invited = client_sampling.sample_fairly(free, count, turns, fleet.power, round_id)
        turns = bound_history(client_sampling.count_invitations(turns, invited))
    else:
        invited = client_sampling.sample_uniformly(free, count, round_id)
    quorum = min(request.k_of_n, max(needed, len(invited) + len(ready) - len(free)))
    return replace(experiment, invited=invited, turns=turns, ready=ready, quorum=quorum), None
