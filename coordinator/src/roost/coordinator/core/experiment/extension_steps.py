"""The default number of training steps in a scheduled round of an extended MLP (TABLE-079).

It applies only without the recipe, as in an experiment that an earlier release started.
A schedule runs one round before each promotion. One epoch on a few hundred rows is only about ten
steps, which is too few to learn a new class. The default is in steps rather than epochs, because a
table may have grown many times over since the last round, and so many more steps overfit it.
"""

# Stored: 0.5.0

from collections.abc import Sequence
from typing import Final

from roost.coordinator.core import kinds
from roost.coordinator.core.experiment.start_requests import round_id_of
from roost.coordinator.core.experiment.state import Experiment, Training
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.messages import MAX_PARTICIPANTS, RoundComplete
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.recipe import OPTIMIZATION_SETTINGS
from roost.protocol.task.runtimes import PROGRAM_SCHEME

_STEPS: Final = 300
"""More steps gain about 0.01 on a first fault, but lose more on later data whose inputs drift."""
_GUEST_BATCH_SIZE: Final = 32
_USER_SETTINGS: Final = frozenset({"epochs", "batch_size", "lr", DP_SGD})


def choose_default_steps(changes: StateChanges, experiment: Experiment) -> int:
    """Return the next round's steps; 0 if the request sets its length or one epoch is longer."""
    request = experiment.request
    if (
        request.cron is None
        or find_model_type(request.architecture).is_fitted
        or request.work_s is not None
        or PROGRAM_SCHEME in request.task_wasm_image
        or not _USER_SETTINGS.isdisjoint(request.hyperparams)
    ):
        return 0
    for number in range(experiment.rounds_ended, 0, -1):
        stored = changes.get(kinds.OUTCOME, round_id_of(experiment, number))
        outcome = RoundComplete.decode(stored.payload.encode()) if stored else None
        if outcome and outcome.samples and outcome.updates:
            rows = outcome.samples / outcome.updates
            return _STEPS if rows < _STEPS * _GUEST_BATCH_SIZE else 0
    return _STEPS


def plan_default_steps(training: Training, devices: Sequence[str]) -> dict[str, int]:
    """Give a round's default steps to each device for which the strategy sets no length."""
    settings = OPTIMIZATION_SETTINGS if training.recipe_hyperparams else _USER_SETTINGS
    return {
        device: training.default_steps
        for device in devices[:MAX_PARTICIPANTS]
        if settings.isdisjoint(training.client_hyperparams.get(device, {}))
    }
