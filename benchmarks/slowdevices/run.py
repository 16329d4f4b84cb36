"""Time to a target accuracy with stragglers: synchronous, k-of-n and asynchronous rounds.

The coordinator's real core and aggregation run in virtual time, and the devices really train. As
in NVFlare's edge example, training takes a mean of 100, 200 or 400 s depending on the device class,
with a standard deviation of 4 s, plus 5 s of network delay.
"""

import tempfile
from pathlib import Path
from statistics import fmean
from typing import Any, Final

import numpy as np
from roost.client.digits import Split, load_digits, split_off_test
from roost.modeling.architectures import accuracy, init_mlp
from roost.protocol.round import topics
from roost.protocol.round.messages import ExperimentStart

from .fleet import NAME, Fleet, SteadyDevices

DEVICES: Final = 16
KINDS: Final = (100.0, 200.0, 400.0)
DEVIATION_S: Final = 4.0
NETWORK_S: Final = 5.0
TARGET: Final = 0.9
LIMIT_S: Final = 4 * 3600.0
SEEDS: Final = (1, 2, 3)
RARE: Final = 8
METHOD: Final = (
    f"Stragglers and asynchronous aggregation: time to {TARGET:.0%} test accuracy on the demo's "
    "digits. Sixteen devices take 100, 200 or 400 s to train, as in NVFlare's edge example. The "
    "coordinator's real core and aggregation run in virtual time; values are means of three "
    "seeds. In the rare-class rows, only the slowest devices have eights and nines."
)
VARIANTS: Final[dict[str, dict[str, Any]]] = {
    "all 16": {"k_of_n": 16},
    "first 8 of 16": {"k_of_n": 8},
    "FedBuff, 8 updates (`-k 8 --late 10`)": {"k_of_n": 8, "max_staleness": 10},
    "FedBuff, 4 updates (`-k 4 --late 10`)": {"k_of_n": 4, "max_staleness": 10},
    "FedBuff, 4 updates, fair sampling of 12 (`--per-round 12 --choose fair`)": {
        "k_of_n": 4,
        "max_staleness": 10,
        "participants_per_round": 12,
        "choose": "fair",
    },
}


def measure() -> list[dict[str, Any]]:
    """Return a row for each configuration and partitioning."""
    rows = []
    for label, is_uneven in (("IID", False), ("rare classes on stragglers", True)):
        results = {variant: hours(fields, uneven=is_uneven) for variant, fields in VARIANTS.items()}
        plain = results["all 16"]
        rows += [row(f"{label}: {variant}", value, plain) for variant, value in results.items()]
    return rows


def row(what: str, value: float | None, plain: float | None) -> dict[str, Any]:
    """Return a row of the table; it has no target."""
    return {
        "row": what,
        "value": f"not within {LIMIT_S / 3600:g} h" if value is None else value,
        "unit": "h",
        "peer": "all 16",
        "peer_value": plain,
        "ratio": value / plain if value and plain else None,
        "budget": "–",
        "met": True,
    }


def hours(fields: dict[str, Any], *, uneven: bool) -> float | None:
    """Return the mean time to the target; None if a seed does not reach it."""
    results = [reach(fields, seed, uneven=uneven) for seed in SEEDS]
    return (
        None
        if None in results
        else fmean(seconds / 3600 for seconds in results if seconds is not None)
    )


def reach(fields: dict[str, Any], seed: int, *, uneven: bool) -> float | None:
    """Return the virtual seconds to the target accuracy, or None if it is not reached."""
    train, test = split_off_test(load_digits(), seed)
    names = [f"device-{number:02d}" for number in range(DEVICES)]
    rng = np.random.default_rng(seed)
    kinds = [KINDS[number % len(KINDS)] for number in range(DEVICES)]
    delays = [rng.normal(mean, DEVIATION_S) + NETWORK_S for mean in kinds]
    shares = (
        rare_classes_on_stragglers(train, kinds, rng)
        if uneven
        else iid_partitions(train, DEVICES, rng)
    )
    request = ExperimentStart(
        experiment_id="e",
        rounds=10_000,
        model_uri=topics.MODEL.format(name=NAME, version=0),
        task_wasm_image="program:digits",
        participants=tuple(names),
        timeout_s=2 * max(KINDS),
        **fields,
    )
    with tempfile.TemporaryDirectory() as folder:
        fleet = Fleet(
            Path(folder),
            init_mlp((64, 32, 10), seed),
            SteadyDevices(
                dict(zip(names, shares, strict=True)), dict(zip(names, delays, strict=True))
            ),
        )
        for model in fleet.learn(request, LIMIT_S):
            if accuracy(model, test.x, test.y) >= TARGET:
                return fleet.now
    return None


def iid_partitions(samples: Split, count: int, rng: np.random.Generator) -> list[Split]:
    """Split the samples into equal IID partitions."""
    parts = np.array_split(rng.permutation(len(samples)), count)
    return [Split(samples.x[part], samples.y[part]) for part in parts]


def rare_classes_on_stragglers(
    train: Split, kinds: list[float], rng: np.random.Generator
) -> list[Split]:
    """Give classes from `RARE` upward to the slowest devices only, and the rest to all devices."""
    is_rare = train.y >= RARE
    shares = iid_partitions(Split(train.x[~is_rare], train.y[~is_rare]), len(kinds), rng)
    slow = [number for number, kind in enumerate(kinds) if kind == max(kinds)]
    rare = iid_partitions(Split(train.x[is_rare], train.y[is_rare]), len(slow), rng)
    for number, more in zip(slow, rare, strict=True):
        own = shares[number]
        both = np.concatenate([own.x, more.x]), np.concatenate([own.y, more.y])
        shares[number] = Split(*both)
    return shares
