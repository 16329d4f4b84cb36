"""The state of an experiment as users see it."""

from collections.abc import Iterable

from roost.chassis.effects import Publish
from roost.coordinator.core.experiment import time_estimate
from roost.coordinator.core.experiment.notices import list_notices
from roost.coordinator.core.experiment.results import build_result
from roost.coordinator.core.experiment.state import (
    Baselines,
    Ended,
    Experiment,
    FinalEvaluation,
    Preparing,
)
from roost.coordinator.core.round.reports import start_request_fields
from roost.protocol.round.messages import ExperimentState, ExperimentStatus
from roost.protocol.round.topics import EXPERIMENT_STATE, model_name, unquantized_topic
from roost.protocol.task.cron import format_time
from roost.wire.requester import analyst_name, name_of


def published_status(experiment: Experiment) -> ExperimentStatus:
    """Return the status that users see: an experiment runs until its local baselines have ended."""
    if experiment.results.baselines is None:
        return experiment.status
    pending = {
        ExperimentStatus.COMPLETED: ExperimentStatus.RUNNING,
        ExperimentStatus.STOPPED: ExperimentStatus.STOPPING,
    }
    return pending.get(experiment.status, experiment.status)


def find_model_conflict(experiment: Experiment, running: Iterable[Experiment]) -> str | None:
    """Return an error message if another running experiment trains the same model, else None.

    Their versions would interleave, and it would be unclear which produced the latest. An
    experiment that is stopping is not a conflict, since it produces at most one more version.
    """
    name = model_name(experiment.model_uri)
    other = next(
        (
            candidate
            for candidate in running
            if published_status(candidate) is ExperimentStatus.RUNNING
            and model_name(candidate.model_uri) == name
        ),
        None,
    )
    if other is None or not name:
        return None
    id_, total = other.experiment_id, other.rounds - other.replaced
    number = min(other.rounds_ended + 1 - other.replaced, total)
    if analyst_name(experiment.requester) not in (None, name_of(other.requester)):
        return (
            f"experiment {id_} is already training {name}, and only its owner or an administrator "
            f"can stop it. To train a copy, run `roost model pull {name} -o copy.safetensors` and "
            "`roost model push copy.safetensors --model COPY`, and start again with --model COPY"
        )
    if isinstance(other.phase, Preparing):
        return (
            f"experiment {id_} is already waiting to train {name}; withdraw it with "
            f"`roost experiment stop {id_}`, or train another model"
        )
    return (
        f"experiment {id_} is already training {name} (round {number} of {total}), and "
        "concurrent experiments would interleave their versions. Wait for it to finish or run "
        f"`roost experiment stop {id_}`, then retry with a new id; or train a model with a "
        "different name"
    )


def _models_in_use(experiment: Experiment) -> tuple[str, ...]:
    if experiment.results.baselines is None:
        return experiment.devices.straggler_models
    return *experiment.devices.straggler_models, unquantized_topic(experiment.request.model_uri)


def _progress_message(experiment: Experiment) -> str | None:
    baselines = experiment.results.baselines
    if baselines is None or not isinstance(experiment.phase, Baselines):
        return experiment.message
    total = experiment.rounds_ended
    return f"training each device alone, round {min(max(1, baselines.step), total)} of {total}"


def _is_dismissed(experiment: Experiment) -> bool | None:
    if experiment.is_dismissible:
        return False
    return (
        experiment.status is ExperimentStatus.FAILED and experiment.failure == "dismissed"
    ) or None


def state_message(experiment: Experiment, expiry_s: float) -> Publish:
    """Build an experiment's retained state message, which outlasts its versions by `expiry_s`."""
    phase, schedule, status = experiment.phase, experiment.schedule, published_status(experiment)
    waits = experiment.is_waiting
    submission = phase.submission if isinstance(phase, Preparing | Ended) else None
    step = submission.waiting if submission else None
    lacks_model = submission is not None and submission.preparation.base == "new"
    ended_at = experiment.results.ended_at
    state = ExperimentState(
        experiment_id=experiment.experiment_id,
        state=status,
        rounds=experiment.rounds - experiment.replaced,
        rounds_completed=experiment.completed,
        rounds_failed=experiment.failed - experiment.replaced or None,
        rounds_replaced=experiment.replaced or None,
        current_round=experiment.current_round,
        model_topic=None if lacks_model else experiment.model_uri or None,
        waiting=step if isinstance(phase, Preparing) else None,
        failed_while=step if status is ExperimentStatus.FAILED else None,
        fingerprint=experiment.origin.fingerprint,
        in_use=_models_in_use(experiment),
        continues=experiment.origin.continues,
        result=build_result(experiment),
        promotion=experiment.promotion.decision,
        measuring=isinstance(phase, FinalEvaluation) and status.final,
        time_left_s=None if waits or schedule else time_estimate.time_left_s(experiment),
        waits=waits if experiment.devices.ready or waits else None,
        end_time=format_time(ended_at, "UTC") if ended_at else None,
        dismissed=_is_dismissed(experiment),
        last_resume=experiment.last_resume,
        removed_devices=experiment.devices.needed or None,
        next_round_at=schedule.next_at if schedule and waits else None,
        message=_progress_message(experiment),
        ignored_fields=experiment.origin.ignored_fields or None,
        notices=tuple(list_notices(experiment)),
        device_failures=experiment.diagnostics.device_failures,
        privacy=experiment.privacy,
        fit=experiment.fit,
        order=start_request_fields(experiment.payload),
        requested_by=name_of(experiment.requester),
    )
    topic = EXPERIMENT_STATE.format(experiment_id=experiment.experiment_id)
    expiry = expiry_s if experiment.status.final and not experiment.results.has_versions else None
    return Publish(topic, state.encode(), retain=True, expiry_s=expiry)
