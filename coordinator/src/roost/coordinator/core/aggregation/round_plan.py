"""The information with which a strategy selects and configures a round's clients."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import numpy as np


@dataclass(frozen=True, slots=True)
class Client:
    """A device, and its results in the current experiment.

    Attributes:
        id: The device's id.
        rounds: The number of its updates that have counted.
        last_round: The number of the last round in which one did; 0 if none has.
        samples: The sample count of that update.
        metrics: The training metrics of that update.
        evaluation: Its latest evaluation of a global model, including ``num_samples``.
    """

    id: str
    rounds: int = 0
    last_round: int = 0
    samples: int = 0
    metrics: Mapping[str, float] = field(default_factory=dict, hash=False)
    evaluation: Mapping[str, int | float] = field(default_factory=dict, hash=False)


@dataclass(frozen=True, slots=True)
class RoundPlan:
    """A round that is about to start.

    Attributes:
        number: The round's number in its experiment, from 1.
        clients: The clients that can be selected, in the order of the request.
        selected: The round's clients. During `select`, these are Roost's own sample.
        hyperparams: The experiment's hyperparameters.
        rng: A random generator that follows from the experiment's seed and the round. It is not
            secret.
    """

    number: int
    clients: tuple[Client, ...]
    selected: tuple[Client, ...]
    hyperparams: Mapping[str, Any]
    rng: "np.random.Generator"
