"""Each strategy against numbers that somebody else published, and against the plain mean."""

from collections.abc import Sequence
from typing import Any

import numpy as np
import pytest
from roost.coordinator.core.aggregation.strategy_loader import load, strategy_class, strategy_names
from roost.coordinator.core.strategies import Floats, Strategy
from roost.wire.refusal import RejectedError


def average(
    by: Strategy, updates: Any, base: Any = None, weights: Sequence[int] = (), steps: Any = ()
) -> Floats:
    """Average updates, on a base model of zeros if none is given."""
    start = np.zeros(len(updates[0])) if base is None else base
    return by.combine(start, updates, weights, [{"steps": each} for each in steps])


def walk(by: Strategy, gradient: float = 2.0, start: float = 1.0) -> list[float]:
    """Let all updates step by the same gradient four times, and return the way of the model."""
    way, state = [start], dict[str, Floats]()
    for number in range(1, 5):
        made = by.combine(way[-1:], [[way[-1] - gradient]], state=state, rounds=number)
        way.append(float(made[0]))
    return way


@pytest.mark.parametrize(
    ("name", "settings", "published"),
    [
        ("fedavgm", {"lr": 0.01, "momentum": 0.5}, [1, 0.98, 0.95, 0.915, 0.8775]),
        ("fedavgm", {"lr": 0.01, "momentum": 0}, [1, 0.98, 0.96, 0.94, 0.92]),
        (
            "fedadam",
            {"lr": 0.1, "beta1": 0.9, "beta2": 0.999, "tau": 0},
            [1, 0.9000007, 0.8000017, 0.700002, 0.600003],
        ),
        (
            "fedyogi",
            {"lr": 0.1, "beta1": 0.9, "beta2": 0.999, "tau": 0},
            [1, 0.9000007, 0.8000267, 0.700077, 0.600153],
        ),
        ("fedadagrad", {"lr": 0.01, "tau": 0}, [1, 0.99, 0.9829289, 0.9771554, 0.9721554]),
    ],
)
def test_server_optimizers_match_tensorflow_federated(
    name: str, settings: dict[str, float], published: list[float]
) -> None:
    """The values come from its `sgdm`, `adam`, `yogi` and `adagrad` tests."""
    np.testing.assert_allclose(walk(load(name, settings)), published, rtol=1e-5)


def test_fedadagrad_matches_flower() -> None:
    """The values come from Flower's `fedadagrad_test`."""
    by = load("fedadagrad", {"lr": 0.1, "tau": 0.5})
    made = average(by, [[0.2] * 4, [1.0] * 4], np.full(4, 0.1), [5, 5])
    np.testing.assert_allclose(made, [0.15] * 4)


FLOWER_VECTORS = [
    [0.5, 0.5, 0.5, 0.5],
    [1.0, 0.2, 0.5, 1.0],
    [0.2, 0.5, 1.0, 0.2],
    [0.5, 1.0, 0.2, 0.5],
]
#: Seven vectors, the third and the sixth of attackers.
VECTORS_WITH_ATTACKERS = [
    [0.0, 0.3, -0.27], [-0.89, -0.45, -0.99], [8.06, 9.34, 7.51], [-0.62, 0.49, 0.36],
    [0.11, -0.93, -0.03], [-5.3, -7.34, -6.46], [-1.9, -1.29, -1.84],
]  # fmt: skip


@pytest.mark.parametrize(
    ("name", "settings", "updates", "published"),
    [
        ("median", {}, FLOWER_VECTORS, [0.5] * 4),
        ("median", {}, FLOWER_VECTORS[1:], [0.5] * 4),
        ("trimmedmean", {"trim": 0.25}, FLOWER_VECTORS, [0.5] * 4),
        ("median", {}, VECTORS_WITH_ATTACKERS, [-0.62, -0.45, -0.27]),
        ("trimmedmean", {"trim": 0.3}, VECTORS_WITH_ATTACKERS, [-0.50333333, -0.36, -0.43]),
        ("multikrum", {"attackers": 2}, VECTORS_WITH_ATTACKERS, [-0.66, -0.376, -0.554]),
    ],
)
def test_robust_strategies_match_references_despite_inflated_sample_counts(
    name: str, settings: dict[str, float], updates: list[list[float]], published: list[float]
) -> None:
    """The values are from Flower's `fedmedian_test`, `fedtrimmedavg_test` and ByzFL 0.0.11."""
    weights = [5, 2, 9, 1, 3, 10**9, 4][: len(updates)]
    made = average(load(name, settings), updates, weights=weights)
    np.testing.assert_allclose(made, published, rtol=1e-7)


@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("fedavg", {}),
        ("fedavgm", {"momentum": 0}),
        ("trimmedmean", {"trim": 0}),
        ("multikrum", {"attackers": 0}),
        ("normclip", {"norm": 1e9}),
        ("fednova", {}),
    ],
)
def test_strategies_with_neutral_settings_equal_the_plain_mean(
    name: str, settings: dict[str, float]
) -> None:
    updates = np.random.default_rng(3).standard_normal((5, 9))
    made = average(load(name, settings), updates, np.ones(9))
    np.testing.assert_allclose(made, updates.mean(axis=0), rtol=1e-12)


def test_fednova_matches_flsim() -> None:
    """The values come from FLSim's `test_fednova_server`."""
    updates = [[0.0], [-1.0], [-2.0]]
    made = average(load("fednova"), updates, np.ones(1), steps=[1, 2, 3])
    np.testing.assert_allclose(made, [-1.0])
    # As many steps by samples, and weights that follow them: (1·1 + 2·2 + 3·3) / 6 = 14/6 steps.
    made = average(load("fednova", {"batch_size": 10}), updates, np.ones(1), [10, 20, 30])
    np.testing.assert_allclose(made, [1 - 14 / 6])


def test_normclip_clips_deltas_to_the_given_or_median_norm() -> None:
    base, updates = np.ones(2), [[4.0, 5.0], [1.0, 2.0], [1.0, 1.0]]  # steps of 5, 1 and 0
    made = average(load("normclip", {"norm": 2.5}), updates, base, [2, 1, 1])
    np.testing.assert_allclose(made, 1 + np.asarray([3.0, 5.0]) / 4)
    made = average(load("normclip"), updates, base, [2, 1, 1])
    np.testing.assert_allclose(made, 1 + np.asarray([1.2, 2.6]) / 4)


def test_every_strategy_and_setting_is_documented() -> None:
    assert {"fedavg", "fedadam", "multikrum"} <= {*strategy_names()}
    for name in strategy_names():
        strategy = strategy_class(name)
        assert load(name).name == name
        assert strategy.__doc__
        assert all(each.description for each in strategy.model_fields.values())


@pytest.mark.parametrize(
    ("name", "settings", "why"),
    [
        ("fedavgg", {}, "unknown strategy 'fedavgg'; available: fedadagrad, fedadam, fedavg, "),
        ("fedavgm", {"lr": -1}, "'fedavgm': field 'lr': input should be greater than 0, got -1"),
        (
            "fedavgm",
            {"speed": 1},
            "'fedavgm' has no setting 'speed'; available settings: lr, momentum",
        ),
        ("fedavg", {"lr": 1}, "available settings: none"),
        ("scaffold", {}, 'client-side option, not a strategy: add "scaffold": 1 to the hyper'),
        ("multikrum", {"attackers": 1.5}, "'attackers': input should be a valid integer, got 1.5"),
    ],
)
def test_unknown_strategy_or_setting_is_rejected_with_the_choices(
    name: str, settings: dict[str, float], why: str
) -> None:
    """Loading a strategy with a bad name or setting raises an explanatory error (ROUND-070)."""
    with pytest.raises(RejectedError, match=why):
        load(name, settings)
