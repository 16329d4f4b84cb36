"""The training guest on a fleet with one straggler, with the real core in virtual time."""

import json
import math
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from roost.client.demo import HYPERPARAMS, LAYERS
from roost.client.digits import Split
from roost.modeling.architectures import accuracy, init_mlp
from roost.protocol.round import topics
from roost.protocol.round.messages import ExperimentStart, RoundStart

from benchmarks.privacy import fleet as guests
from benchmarks.slowdevices.fleet import NAME, Fleet
from benchmarks.strategies.run import Tensors

STEP_S: Final = 0.4
FIXED_S: Final = 1.0
LINE_S: Final = 1.0
SLOWER: Final = 10
BATCH: Final = 10
_HELD_OUT_FROM: Final = 200


class GuestDevices:
    """Devices that run the guest. The straggler's steps and overhead take ten times as long."""

    def __init__(self, shares: Sequence[Split], slow: int) -> None:
        self.names = tuple(str(number) for number in range(len(shares)))
        self._guests, self._shares, self._slow = guests.Fleet(shares), shares, slow

    def close(self) -> None:
        """Delete the devices' data."""
        self._guests.close()

    def seconds(self, start: RoundStart, who: str) -> float:
        """Return a device's training time for one round, in seconds."""
        rows = len(self._shares[int(who)])
        rows -= rows // 10 if rows >= _HELD_OUT_FROM else 0
        by_epochs = start.hyperparams["epochs"] * math.ceil(rows / BATCH)
        own = FIXED_S + STEP_S * (start.steps or {}).get(who, by_epochs)
        return LINE_S + own * (SLOWER if int(who) == self._slow else 1)

    def update(self, start: RoundStart, who: str, base: Tensors) -> bytes:
        """Return a device's update."""
        self._guests.give(base)
        env = {
            "ROUND_ID": start.round_id,
            "MODEL_URI": start.model_uri,
            "HYPERPARAMS": json.dumps(start.hyperparams),
            "STEPS": str((start.steps or {}).get(who, "")),
            "UPDATE_SCALE": str((start.update_scales or {}).get(who, "")),
        }
        return self._guests.run(int(who), env)


def reach(
    fields: Mapping[str, Any],
    data: tuple[Sequence[Split], Split],
    slow: int,
    target: float,
    limit_s: float,
) -> float:
    """Return the virtual seconds to the target accuracy, or infinity if it is not reached.

    Args:
        fields: The request's fields, plus `epochs`.
        data: One partition per device, and the test set.
        slow: The straggler's index.
        target: The target accuracy.
        limit_s: The time limit, in virtual seconds.
    """
    (shares, test), order = data, dict(fields)
    hyperparams = {**HYPERPARAMS, "epochs": order.pop("epochs", 1)}
    with tempfile.TemporaryDirectory() as folder, closing(GuestDevices(shares, slow)) as devices:
        start = ExperimentStart(
            experiment_id="e",
            rounds=10_000,
            model_uri=topics.MODEL.format(name=NAME, version=0),
            task_wasm_image="program:digits",
            participants=devices.names,
            hyperparams=hyperparams,
            timeout_s=limit_s,
            **order,
        )
        fleet = Fleet(Path(folder), init_mlp(LAYERS, 0), devices)
        for model in fleet.learn(start, limit_s):
            if accuracy(model, test.x, test.y) >= target and fleet.now <= limit_s:
                return fleet.now
    return math.inf
