"""The rounds that fit a candidate to all rows of a series, and check it (SERIES-030 ff.)."""

from dataclasses import replace
from typing import Any, Final

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import phases
from roost.coordinator.core.experiment.promotion_state import Comparison
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    publish_round_start,
    round_id_of,
)
from roost.coordinator.core.experiment.state import Comparing, Experiment
from roost.coordinator.core.experiment.sum_encoding import all_support_wide, appendix_hyperparams
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import base_evaluation
from roost.protocol.round.messages import (
    OnTimeout,
    RoundComplete,
    RoundPolicy,
    RoundStart,
    UpdateType,
)
from roost.protocol.round.planning.evaluation_rounds import (
    EvaluationKind,
    build_request,
    evaluation_round_id,
)
from roost.protocol.round.publish_ids import final_fit_id
from roost.wire.name_lists import abbreviate_names

ANOMALY_RATE: Final = "anomaly_rate"
MAX_ANOMALY_RATE: Final = 0.5
_NEWEST_ROWS: Final = 50
"""The rows of an average device on which a detector is judged. A tenth could be a month of them."""
_MAX_SHARE: Final = 0.1
_MAX_ALARMING_DEVICES: Final = 0.1
"""The share of devices that may flag most of their rows. A large fleet always has some faults."""


def request_fit(
    experiment: Experiment, comparison: Comparison, training: RoundContext
) -> ExperimentChange:
    """Request a round without held-out rows from exactly the devices that trained the candidate.

    All of them must deliver, because two secure sums over different devices reveal the difference.
    """
    request = experiment.request
    round_id = final_fit_id(round_id_of(experiment, experiment.rounds_ended))
    devices = tuple(name for name, participant in training.participants() if participant.accepted)
    appendix = appendix_hyperparams(experiment, round_id, devices)
    policy: dict[str, Any] = {name: getattr(request, name) for name in RoundPolicy.model_fields} | {
        "participants": devices,
        "k_of_n": len(devices),
        "at_least": None,
        "sum_of": _sum_of_all(experiment, devices),
        "reserve": None,
        "reserve_after_s": None,
        "on_worse": None,
        "work_s": None,
        "on_timeout": OnTimeout.FAIL,
        "hyperparams": {**request.hyperparams, "holdout": 0, **appendix},
    }
    if request.sum_encoding is None and all_support_wide(experiment, round_id, devices):
        policy["sum_encoding"] = "wide"
    start = RoundStart(round_id=round_id, model_uri=experiment.model_uri, **policy)
    return _request(experiment, comparison, round_id, start.encode(), training.at)


def request_alarm_check(
    experiment: Experiment, comparison: Comparison, fit: RoundContext
) -> ExperimentChange:
    """Request an evaluation of a detector's final fit on each device's newest rows."""
    devices = tuple(name for name, _ in fit.participants())
    share = min(_MAX_SHARE, _NEWEST_ROWS * len(devices) / max(_count_rows(fit), 1))
    hyperparams = {**experiment.request.hyperparams, "holdout": share}
    trained = round_id_of(experiment, experiment.rounds_ended)
    round_id = evaluation_round_id(trained, EvaluationKind.ALARMS)
    payload = build_request(
        experiment.request.model_copy(
            update={"hyperparams": hyperparams, "sum_of": _sum_of_all(experiment, devices)}
        ),
        round_id,
        comparison.fitted or "",
        EvaluationKind.EVALUATION,
        devices,
        quorum=(1, 1),
        sum_hyperparams=appendix_hyperparams(experiment, round_id, devices),
    )
    return _request(experiment, comparison, round_id, payload, fit.at)


def _sum_of_all(experiment: Experiment, devices: tuple[str, ...]) -> int | None:
    """Return the `sum_of` with which a secure sum that lacks one of the devices stays masked."""
    request = experiment.request
    return len(devices) if request.update_type == UpdateType.SUM else request.sum_of


def _count_rows(fit: RoundContext) -> int:
    outcome = fit.changes.require(kinds.OUTCOME, fit.round.round_id)
    return RoundComplete.decode(outcome.payload.encode()).samples or 0


def measure_alarms(check: RoundContext) -> float | None:
    """Return the share of all devices' newest rows that is flagged; None if one is missing."""
    tally = check.round.tally
    return None if tally.updates < tally.invited else base_evaluation(check).get(ANOMALY_RATE)


def find_excess_alarms(check: RoundContext, rate: float) -> str | None:
    """Explain why a detector with this pooled rate of alarms is not promoted; None if it may be.

    One device that flags all of its rows hardly shows in the pooled rate.
    """
    devices, where = check.round.tally.invited, ""
    if check.round.policy.is_summed:  # Only the pooled rate is known.
        is_excessive = rate > MAX_ANOMALY_RATE * max(1 / devices, _MAX_ALARMING_DEVICES)
    else:
        updates = ((name, participant.accepted) for name, participant in check.participants())
        rates = {name: u.base_evaluation.get(ANOMALY_RATE, 0.0) for name, u in updates if u}
        names = [name for name, own in rates.items() if own > MAX_ANOMALY_RATE]
        is_excessive = rate > MAX_ANOMALY_RATE or len(names) >= _MAX_ALARMING_DEVICES * devices
        where = f", and most of those on {abbreviate_names(names, 3)},"
    if not is_excessive:
        return None
    return (
        f"it flags {rate:.0%} of the newest rows{where} although it was trained on them; if they "
        "show a fault, remove them with `roost data collect --drop-last`, and if they are the new "
        "normal, collect more of them and train again"
    )


def _request(
    experiment: Experiment, comparison: Comparison, round_id: str, payload: bytes, at: float
) -> ExperimentChange:
    phase = Comparing(replace(comparison, request=payload.decode()))
    after = phases.enter(experiment, phase, round_id)
    return after, publish_round_start(after, at)
