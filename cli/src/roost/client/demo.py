"""How the demo's digits are learned, by `roost demo` and from the page alike."""

from collections.abc import Mapping
from typing import Final

#: Guests see a proplet's own part as /data/train.
MOUNT: Final = "train"
#: Folder below the state folder's data/ with the samples that no proplet sees.
TEST_SPLIT: Final = "digits-test"
#: Dirichlet concentration of the split: smaller is more non-IID.
ALPHA: Final = 0.5
LAYERS: Final = (64, 32, 10)
SEED: Final = 0
HYPERPARAMS: Final[Mapping[str, object]] = {
    "epochs": 3,
    "lr": 0.05,
    "batch_size": 10,
    "momentum": 0.9,
}
ROUNDS: Final = 15
