"""Time to a target accuracy with one tenfold straggler: `--work` against the alternatives."""

import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from statistics import median
from typing import Any, Final, NamedTuple

import numpy as np
from roost.client.digits import Split, demo_partitions, load_digits, split_off_test

from benchmarks.slowdevices.run import rare_classes_on_stragglers

from . import real, virtual

DEVICES: Final = 5
LAST: Final = DEVICES - 1
LIMIT_S: Final = 1500.0
BUDGET: Final = 0.5
METHOD: Final = (
    "Adaptive local steps (`--work`): time to a target test accuracy on five devices, one of "
    "them ten times slower. The target is 95% with the demo's partitions, and 90% in the "
    "rare-class rows, where only the straggler has eights and nines. Virtual rows run the real "
    "core, aggregation and guest: a step takes 0.4 s and a task 1 s more (both ten times longer "
    "on the straggler), plus 1 s of network delay. They are medians of five partitionings, each "
    "with a different straggler in the demo rows. Real rows are single runs of `roost up --slow "
    "10` with steps paced to 0.04 s, so all times, including `--work`, are a tenth. Device "
    "speeds are unknown at the start. The baseline is the best configuration without `--work`, "
    "chosen in hindsight; those configurations train one epoch unless noted. A configuration "
    "that misses the target in virtual time has no real row. Single real runs vary widely. The "
    "cap of 2 on a straggler's update scale was tuned on these partitionings. With the demo's "
    "partitions, the other devices cover every digit, so dropping the straggler costs little."
)
_NOVA: Final = {"strategy": "fednova", "strategy_settings": {"batch_size": virtual.BATCH}}
_FAIR: Final = {"participants_per_round": 3, "choose": "fair"}
WITHOUT: Final[Mapping[str, Mapping[str, Any]]] = {
    "all 5, three epochs (demo default)": {"k_of_n": 5, "epochs": 3},
    "all 5": {"k_of_n": 5},
    "FedNova": {"k_of_n": 5, **_NOVA},
    "`-k 4`": {"k_of_n": 4},
    "`-k 4 --late 4`": {"k_of_n": 4, "max_staleness": 4},
    "`-k 3 --late 40`": {"k_of_n": 3, "max_staleness": 40},
    "`-k 2 --late 40 --per-round 3 --choose fair`": {"k_of_n": 2, "max_staleness": 40, **_FAIR},
}
WITH: Final[Mapping[str, Mapping[str, Any]]] = {
    "`--work 20`": {"k_of_n": 5, "work_s": 20.0},
    "`--work 40`": {"k_of_n": 5, "work_s": 40.0},
}
Data = tuple[Sequence[Split], Split]


class Scenario(NamedTuple):
    """A data partitioning and a target accuracy; `slow` maps a seed to the straggler's index."""

    name: str
    deal: Callable[[int], Data]
    slow: Callable[[int], int]
    target: float


def _rare(seed: int) -> Data:
    train, test = split_off_test(load_digits(), seed)
    kinds = [1.0] * LAST + [virtual.SLOWER]
    return rare_classes_on_stragglers(train, kinds, np.random.default_rng(seed)), test


SCENARIOS: Final = (
    Scenario("demo", lambda seed: demo_partitions(DEVICES, seed), lambda seed: LAST - seed, 0.95),
    Scenario("rare classes", _rare, lambda _seed: LAST, 0.9),
)


def measure() -> list[dict[str, Any]]:
    """Return a row for each configuration, in virtual time and then in real time."""
    rows: list[dict[str, Any]] = []
    for scenario in SCENARIOS:
        simulated = in_virtual_time(scenario)
        viable = {variant for variant, seconds in simulated.items() if math.isfinite(seconds)}
        rows += _rows(f"{scenario.name}, virtual", simulated, LIMIT_S)
        measured = in_real_time(scenario, viable)
        rows += _rows(f"{scenario.name}, real", measured, LIMIT_S * real.SCALE)
    return rows


def in_virtual_time(scenario: Scenario) -> dict[str, float]:
    """Return the seconds of each configuration, and of a fleet without a slow device."""
    deals = [scenario.deal(seed) for seed in range(DEVICES)]

    def seconds(fields: Mapping[str, Any], slow: Callable[[int], int] = scenario.slow) -> float:
        return median(
            virtual.reach(fields, data, slow(seed), scenario.target, LIMIT_S)
            for seed, data in enumerate(deals)
        )

    results = {variant: seconds(fields) for variant, fields in {**WITHOUT, **WITH}.items()}
    results["all 5, no straggler"] = seconds(WITHOUT["all 5"], lambda _seed: -1)
    return results


def in_real_time(scenario: Scenario, viable: Collection[str]) -> dict[str, float]:
    """Return the seconds of each viable configuration with one epoch, and of `--work 20`."""
    shares, test = scenario.deal(0)
    variants = {
        variant: fields
        for variant, fields in WITHOUT.items()
        if variant in viable and "epochs" not in fields
    }
    variants["`--work 20`"] = WITH["`--work 20`"]
    with real.site(shares) as roost:
        return {
            variant: real.reach(roost, fields, test, scenario.target, LIMIT_S)
            for variant, fields in variants.items()
        }


def _rows(what: str, results: Mapping[str, float], limit_s: float) -> Iterator[dict[str, Any]]:
    best = min(results.keys() & WITHOUT.keys(), key=lambda variant: (results[variant], variant))
    peer = min(results[best], limit_s)
    for variant, value in results.items():
        is_reached = math.isfinite(value)
        yield {
            "row": f"{what}: {variant}",
            "value": value if is_reached else f"not within {limit_s:g} s",
            "unit": "s",
            "peer": best if math.isfinite(results[best]) else "none reached the target",
            "peer_value": peer,
            "ratio": value / peer if is_reached else None,
            "budget": f"≤ {BUDGET}" if variant in WITH else "–",
            "met": variant not in WITH or value <= BUDGET * peer,
        }
