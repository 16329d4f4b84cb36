"""An experiment's request with the steps that precede its first round."""

from typing import TypeVar

from roost.protocol.round.messages import ExperimentStart, RoundPolicy
from roost.protocol.round.preparation import Preparation
from roost.protocol.round.privacy import DP_SGD

_Request = TypeVar("_Request", bound=RoundPolicy)


class ExperimentSubmission(ExperimentStart):
    """Request to prepare an experiment and then run it (``fl/experiments/start``)."""

    preparation: Preparation | None = None


def without_epsilon(request: _Request) -> _Request:
    """Return a request without its uncalibrated privacy settings, so that it can be validated."""
    if request.epsilon is None:
        return request
    plain = {name: value for name, value in request.hyperparams.items() if name != DP_SGD}
    return request.model_copy(update={"epsilon": None, "hyperparams": plain})
