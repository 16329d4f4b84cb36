"""The detection of the faults that the coordinator can see end (WIRE-100 ff.)."""

from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.chassis.problems.records import MAX_INTERVAL_S, Fault
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import failures, unscored_candidates
from roost.coordinator.core.experiment.state import Experiment, Waiting
from roost.coordinator.core.planning.removed_devices import list_removed
from roost.coordinator.core.round.fit.state import FIT
from roost.coordinator.core.round_problems import find_round_faults
from roost.coordinator.core.status import STATUS
from roost.protocol.round.messages import ExperimentStatus
from roost.protocol.task.problem_codes import DATASET_MISSING_FOR_S
from roost.wire.name_lists import abbreviate_names
from roost.wire.problems import Problem

SCANNED_KINDS: Final = (kinds.EXPERIMENT, kinds.ROUND)
MIN_WAIT_S: Final = 3600.0
"""The shortest wait that counts as unusually long."""
READINESS_WAIT_S: Final = 86_400.0
"""The same for an experiment that waits for devices by design, such as for charging phones."""
FIRST_ROUND_WAIT_S: Final = 6 * 3600.0
"""The same for a running round, while no earlier round shows how long one takes."""
FIT_WAIT_S: Final = 300.0
"""The same for one sum of a fit, which needs every device."""
USUAL_ROUNDS: Final = 3
"""A wait must also outlast this many of the experiment's longest recent rounds."""
ENDED_FOR_S: Final = 86_400.0
"""How long failed rounds remain a problem after their experiment has completed."""
MIN_DEVICE_FAILURES: Final = 2
"""This many failures of one device in a row are unlikely to be a coincidence."""
_MIN_SKIPPED_ROWS: Final = 5
"""Fewer rows than this cannot form a class that is common enough to learn."""
_MAX_NAMES_SHOWN: Final = 5


class ExperimentProblemCode(StrEnum):
    """A type of problem of an experiment or a model."""

    EXPERIMENT_FAILED = "experiment_failed"
    ROUNDS_FAILING = "rounds_failing"
    EXPERIMENT_WAITING = "experiment_waiting"
    PARTICIPANTS_FAILING = "participants_failing"
    MODEL_UNADOPTED = "model_unadopted"
    CLASS_UNKNOWN = "class_unknown"
    CANDIDATES_UNSCORED = "candidates_unscored"


def find_faults(state: TypedChanges, at: float) -> Iterator[Fault]:
    """Yield the current fault of each experiment and model that has one."""
    for experiment in state.all(kinds.EXPERIMENT).values():
        fault = _failing_rounds(experiment, at) or _long_wait(experiment)
        fault = fault or _long_round(state, experiment) or _failing_devices(state, experiment)
        if fault := fault or _lost_datasets(state, experiment) or _skipped_rows(experiment):
            yield fault
        if fault := _unscored_candidates(experiment):  # No other fault may interrupt it.
            yield fault
    yield from find_round_faults(state, at)
    for experiment, age_s, is_unproven in failures.list_open_failures(state, at):
        yield Fault(
            ExperimentProblemCode.EXPERIMENT_FAILED,
            "experiment",
            experiment.experiment_id,
            "has failed, and has not run",
            _add_class_advice(experiment, failures.suggest_remedy(experiment)),
            failures.describe_cause(experiment),
            at - age_s,
            is_unproven=is_unproven,
            has_own_alert=experiment.failure is None,
            is_urgent=True,
        )
    status = state.get(STATUS, "")
    for name in status.unadopted if status else ():
        yield Fault(
            ExperimentProblemCode.MODEL_UNADOPTED,
            "model",
            name,
            "cannot be trained",
            f"Run `roost site restore` to restore the state, or `roost model adopt {name}` "
            "to continue from the newest version",
            "the coordinator has no record of its versions: it lost its state, or another "
            "coordinator created them",
        )


def explain_end(state: TypedChanges, problem: Problem) -> str | None:
    """Return why an experiment's problem has ended, or None if the experiment has recovered."""
    is_experiment = problem.kind == "experiment"
    experiment = state.get(kinds.EXPERIMENT, problem.subject) if is_experiment else None
    if experiment is None:
        return None
    if problem.code == ExperimentProblemCode.EXPERIMENT_FAILED:
        return failures.explain_end(state, experiment)
    return "the experiment has ended" if experiment.status.final else None


def _unscored_candidates(experiment: Experiment) -> Fault | None:
    """Return the fault of a scheduled experiment that could not score its last candidate."""
    if (explanation := unscored_candidates.explain_open_problem(experiment)) is None:
        return None
    return Fault(
        ExperimentProblemCode.CANDIDATES_UNSCORED,
        "experiment",
        experiment.experiment_id,
        "cannot score its new versions for promotion",
        explanation.remedy,
        explanation.cause,
        is_urgent=True,
    )


def _failing_devices(state: TypedChanges, experiment: Experiment) -> Fault | None:
    """Return the fault of an experiment that continues without devices that keep failing."""
    failing = {
        name: rounds
        for name, rounds in experiment.diagnostics.failing.items()
        if rounds.count >= MIN_DEVICE_FAILURES and name not in list_removed(state)
    }
    if not failing or experiment.status.final:
        return None
    name, rounds = min(failing.items(), key=lambda item: item[1].since)
    return Fault(
        ExperimentProblemCode.PARTICIPANTS_FAILING,
        "experiment",
        experiment.experiment_id,
        f"gets no updates from {abbreviate_names(sorted(failing), _MAX_NAMES_SHOWN)}",
        _add_class_advice(experiment, f"`roost round show {rounds.round_id}` has the details"),
        f"{name} failed in {rounds.count} rounds in a row: {rounds.cause}",
        rounds.since,
    )


def _skipped_rows(experiment: Experiment) -> Fault | None:
    """Return the fault of a private fit of trees, which skips an unknown class without failing."""
    advice, fit = experiment.diagnostics.class_advice, experiment.fit
    rows = fit.skipped_rows if fit and fit.variance_power is None else 0  # A rate has no classes.
    if advice is None or rows < _MIN_SKIPPED_ROWS or experiment.status.final:
        return None
    return Fault(
        ExperimentProblemCode.CLASS_UNKNOWN,
        "experiment",
        experiment.experiment_id,
        "does not learn a new class",
        advice,
        f"its last fit skipped {rows} rows whose class the model lacks",
    )


def _add_class_advice(experiment: Experiment, fix: str) -> str:
    """Name the manual step for a new class, whose error a private device withholds (TABLE-074)."""
    return ". ".join(filter(None, (fix, experiment.diagnostics.class_advice)))


def _lost_datasets(state: TypedChanges, experiment: Experiment) -> Fault | None:
    """Return the fault of an experiment that leaves out earlier contributors for lack of data.

    The manager alerts about the same loss first. This fault alerts only after the manager's problem
    has expired, so that the last alert does not suggest that the data is back.
    """
    among = None if experiment.status.final else experiment.request.among
    if among is None or among.mount is None:
        return None
    names = [
        name
        for name in sorted(experiment.diagnostics.contributed)
        if (device := state.get(kinds.PROPLET, name)) and not device.offline
        if among.mount not in device.capabilities.mounts
    ]
    if not names:
        return None
    return Fault(
        ExperimentProblemCode.PARTICIPANTS_FAILING,
        "experiment",
        experiment.experiment_id,
        f"gets no updates from {abbreviate_names(names, _MAX_NAMES_SHOWN)}",
        "Run `roost doctor` there, or start the experiment again if the data was withdrawn",
        f"the dataset '{among.mount}' is missing there",
        min_alert_delay_s=DATASET_MISSING_FOR_S + MAX_INTERVAL_S,
    )


def _failing_rounds(experiment: Experiment, at: float) -> Fault | None:
    failed = experiment.failed_rounds
    if failed is None or experiment.status in (ExperimentStatus.STOPPED, ExperimentStatus.FAILED):
        return None
    if experiment.status.final and at - failed.last_at >= ENDED_FOR_S:
        return None
    times = f", {failed.count} times in a row" if failed.count > 1 else ""
    return Fault(
        ExperimentProblemCode.ROUNDS_FAILING,
        "experiment",
        experiment.experiment_id,
        f"fails its scheduled rounds{times}",
        _add_class_advice(
            experiment, f"`roost round show {failed.round_id}` names the devices and their errors"
        ),
        failed.cause,
        failed.since,
    )


def _long_wait(experiment: Experiment) -> Fault | None:
    """Return the fault of a waiting experiment. Waiting for a scheduled time is none."""
    phase, timing, name = experiment.phase, experiment.timing, experiment.experiment_id
    if not experiment.is_waiting:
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
    """Return the fault of an experiment whose current round takes far longer than usual."""
    round_ = state.get(kinds.ROUND, experiment.current_round or "")
    if round_ is None or not round_.is_collecting_updates:
        return None
    name, durations = experiment.experiment_id, experiment.timing.durations
    cause = round_.timing.wait_status
    if cause is None:
        return None
    since = round_.started_at
    grace_s = max(MIN_WAIT_S, USUAL_ROUNDS * max(durations)) if durations else FIRST_ROUND_WAIT_S
    if (fit := state.get(FIT, round_.round_id)) is not None:
        since, grace_s = fit.waits_since, FIT_WAIT_S
    return Fault(
        ExperimentProblemCode.EXPERIMENT_WAITING,
        "experiment",
        name,
        "has been waiting in a round",
        f"Check those devices, or cancel the round with `roost experiment stop {name} --now`",
        cause,
        since,
        grace_s,
    )
