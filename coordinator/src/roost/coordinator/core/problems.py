"""The detection of the faults that the coordinator can see end (WIRE-100 ff.)."""

from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import Fault
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment_state import Experiment, Preparing, Waiting
from roost.protocol.round.messages import ExperimentStatus

SCANNED_KINDS: Final = (kinds.EXPERIMENT,)
MIN_WAIT_S: Final = 3600.0
"""The shortest wait that counts as unusually long."""
READINESS_WAIT_S: Final = 86_400.0
"""The same for an experiment that waits for devices by design, such as for charging phones."""
FIRST_ROUND_WAIT_S: Final = 6 * 3600.0
"""The same for a running round, while no earlier round shows how long one takes."""
USUAL_ROUNDS: Final = 3
"""A wait must also outlast this many of the experiment's longest recent rounds."""
ENDED_FOR_S: Final = 86_400.0
"""How long failed rounds remain a problem after they have ended their experiment."""


class ExperimentProblemCode(StrEnum):
    """A type of problem of an experiment."""

    ROUNDS_FAILING = "rounds_failing"
    EXPERIMENT_WAITING = "experiment_waiting"


def find_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield the current fault of each experiment that has one."""
    for experiment in state.all(kinds.EXPERIMENT).values():
        fault = _failing_rounds(experiment, at) or _long_wait(experiment)
        if fault := fault or _long_round(state, experiment):
            yield fault


def _failing_rounds(experiment: Experiment, at: float) -> Fault | None:
    failed = experiment.failed_rounds
    if failed is None or experiment.status is ExperimentStatus.STOPPED:
        return None
    if experiment.status.final and at - failed.last_at >= ENDED_FOR_S:
        return None
    times = f", {failed.count} times in a row" if failed.count > 1 else ""
    return Fault(
        ExperimentProblemCode.ROUNDS_FAILING,
        "experiment",
        experiment.experiment_id,
        f"fails its scheduled rounds{times}",
        f"`roost round show {failed.round_id}` names the devices and their errors",
        failed.cause,
        failed.since,
    )


def _long_wait(experiment: Experiment) -> Fault | None:
    """Return the fault of a waiting experiment. Waiting for a scheduled time is none."""
    phase, timing, name = experiment.phase, experiment.timing, experiment.experiment_id
    if not isinstance(phase, Preparing | Waiting):
        return None
    code = ExperimentProblemCode.EXPERIMENT_WAITING
    fix = f"`roost experiment watch {name}` shows what it waits for"
    if (schedule := experiment.schedule) is not None:
        if schedule.left_out is None:
            return None
        return Fault(code, "experiment", name, "skips its scheduled rounds", fix, schedule.left_out)
    is_expected = isinstance(phase, Waiting) and not phase.storage_faults
    grace_s = max(
        READINESS_WAIT_S if is_expected else MIN_WAIT_S,
        USUAL_ROUNDS * max(timing.durations, default=0.0),
    )
    since = max(timing.started_at, timing.round_ended_at)
    cause = experiment.message
    return Fault(code, "experiment", name, "has been waiting", fix, cause, since, grace_s)


def _long_round(state: TypedChanges, experiment: Experiment) -> Fault | None:
    """Return the fault of an experiment whose current round still waits for participants."""
    round_ = state.get(kinds.ROUND, experiment.current_round or "")
    if round_ is None or round_.status.final or round_.wait_status is None:
        return None
    name, durations = experiment.experiment_id, experiment.timing.durations
    return Fault(
        ExperimentProblemCode.EXPERIMENT_WAITING,
        "experiment",
        name,
        "has been waiting in a round",
        f"Check those devices, or cancel the round with `roost experiment stop {name} --now`",
        round_.wait_status,
        round_.started_at,
        max(MIN_WAIT_S, USUAL_ROUNDS * max(durations)) if durations else FIRST_ROUND_WAIT_S,
    )
