"""The devices and the data that a training request needs."""

from roost.protocol.round.feature_compatibility import Feature, request_features
from roost.protocol.round.messages import ExperimentStart, OnTimeout, RoundStart
from roost.protocol.task.sums import MIN_SUM_DEVICES

TrainingRequest = RoundStart | ExperimentStart


def has_quorum(request: TrainingRequest, unable: set[str]) -> bool:
    """Return whether the rounds of a request can complete without some of its devices."""
    if not unable:
        return True
    reserve = request.reserve or ()
    able = sum(name not in unable for name in (*request.participants, *reserve))
    needed = min(request.k_of_n, request.at_least or request.k_of_n)
    if isinstance(request, ExperimentStart) and request.at_least is not None:
        # Only ready devices are invited, and with `among` more of them may come later.
        return able > 0 if request.among is not None else able >= request.at_least
    if request.on_timeout is OnTimeout.AGGREGATE:
        needed = request.min_updates
    if Feature.SECURE_AGGREGATION in request_features(dict(request)):
        needed = max(needed, request.sum_of or MIN_SUM_DEVICES)
    if isinstance(request, ExperimentStart) and request.participants_per_round:
        # The sample of a round may contain all devices that are unable.
        sampled = max(0, request.participants_per_round - len(unable - set(reserve)))
        able = sampled + sum(name not in unable for name in reserve)
    return able >= needed


def dataset_name(request: TrainingRequest) -> str:
    """Return the name of the mount that a request reads."""
    return str(request.hyperparams.get("dataset", "train"))
