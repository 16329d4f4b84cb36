"""The rounds that fit a candidate to all rows of a series, and check it (SERIES-030 ff.)."""

from dataclasses import replace
from typing import Final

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
from roost.protocol.round.messages import OnTimeout, RoundComplete, RoundPolicy, RoundStart
from roost.protocol.round.planning.evaluation_rounds import (
    EvaluationKind,
    build_request,
    evaluation_round_id,
)
from roost.protocol.round.publish_ids import final_fit_id

ANOMALY_RATE: Final = "anomaly_rate"
MAX_ANOMALY_RATE: Final = 0.5
_NEWEST_ROWS: Final = 50
"""The rows of an average device on which a detector is judged. A tenth could be a month of them."""
_MAX_SHARE: Final = 0.1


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
    policy = {name: getattr(request, name) for name in RoundPolicy.model_fields} | {
        "participants": devices,
        "k_of_n": len(devices),
        "at_least": None,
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
        experiment.request.model_copy(update={"hyperparams": hyperparams}),
        round_id,
        comparison.fitted or "",
        EvaluationKind.EVALUATION,
        devices,
        quorum=(1, 1),
        sum_hyperparams=appendix_hyperparams(experiment, round_id, devices),
    )
    return _request(experiment, comparison, round_id, payload, fit.at)


def _count_rows(fit: RoundContext) -> int:
    outcome = fit.changes.require(kinds.OUTCOME, fit.round.round_id)
    return RoundComplete.decode(outcome.payload.encode()).samples or 0


def describe_alarms(rate: float) -> str:
    """Explain why a detector that flags this share of its newest rows is not promoted."""
    return (
        f"it flags {rate:.0%} of the newest rows although it was trained on them; if they show a "
        "fault, remove them with `roost data collect --drop-last`, and if they are the new normal, "
        "collect more of them and train again"
    )


def _request(
    experiment: Experiment, comparison: Comparison, round_id: str, payload: bytes, at: float
) -> ExperimentChange:
    phase = Comparing(replace(comparison, request=payload.decode()))
    after = phases.enter(experiment, phase, round_id)
    return after, publish_round_start(after, at)
