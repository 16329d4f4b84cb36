"""How the demo's digits are learned, by `roost demo` and from the page alike."""

from collections.abc import Mapping
from typing import Final

#: Guests see a proplet's own part as /data/train.
MOUNT: Final = "train"
LAYERS: Final = (64, 32, 10)
SEED: Final = 0
HYPERPARAMS: Final[Mapping[str, object]] = {
    "epochs": 3,
    "lr": 0.05,
    "batch_size": 10,
    "momentum": 0.9,
}
ROUNDS: Final = 15
