"""What devices count, beside what Google's dp-accounting counts for the same steps."""

import math

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from roost.protocol.task.accounting import ORDERS, ZERO_COST, compose_costs, epsilon, gaussian
from roost.protocol.task.privacy_budgets import Budget, Cost, Gaussian

# Noise, rate and steps of each part; delta; epsilon by dp-accounting 0.6.0: Renyi, and tightest.
KNOWN = (
    ([(1.0, 0.01, 1000)], 1e-5, 2.1014, 1.8282),
    ([(0.8, 0.0427, 460)], 1e-5, 10.9173, 9.7532),
    ([(1.5, 0.1, 200)], 1e-5, 5.5499, 5.0544),
    ([(4.0, 0.1, 200)], 1e-5, 1.5568, 1.4217),
    ([(10.0, 1, 20)], 1e-5, 1.9142, 1.7601),
    ([(3.0, 1, 20)], 1e-6, 8.2576, 7.7499),
    ([(1.1, 0.004, 15000)], 1e-5, 2.5029, 2.2955),
)
MORE = (
    [(0.6, 0.02, 2000)],
    [(0.7, 0.001, 100)],
    [(12.0, 0.05, 500)],
    [(1.6, 0.043, 480), (30.0, 1, 40)],
    [(1.0, 0.01, 300), (2.0, 0.2, 50), (8.0, 1, 3)],
)

Parts = list[tuple[float, float, int]]
noises = st.floats(0.01, 1e6)
rates = st.floats(0, 1, exclude_min=True)


def counted(parts: Parts, delta: float) -> float:
    """Return epsilon as a device counts it."""
    return epsilon(compose_costs(gaussian(*each) for each in parts), delta)


def cost(*parts: tuple[float, float, int]) -> Cost:
    """Return what a program would say."""
    return Cost(gaussian=tuple(Gaussian(noise=z, rate=q, steps=n) for z, q, n in parts))


@pytest.mark.parametrize(("parts", "delta", "renyi", "tightest"), KNOWN)
def test_epsilon_matches_recorded_reference_values(
    parts: Parts, delta: float, renyi: float, tightest: float
) -> None:
    """This test does not need dp-accounting to be installed."""
    assert counted(parts, delta) == pytest.approx(renyi, rel=0.01)
    assert counted(parts, delta) > tightest


@pytest.mark.extra
@pytest.mark.parametrize("parts", [KNOWN[1][0], KNOWN[4][0], *MORE])
def test_epsilon_matches_dp_accounting_rdp_and_is_not_below_pld(parts: Parts) -> None:
    dp = pytest.importorskip("dp_accounting")
    steps = dp.ComposedDpEvent(
        [
            dp.SelfComposedDpEvent(dp.PoissonSampledDpEvent(q, dp.GaussianDpEvent(z)), n)
            for z, q, n in parts
        ]
    )
    renyi = dp.rdp.RdpAccountant().compose(steps).get_epsilon(1e-5)
    tight = dp.pld.PLDAccountant(value_discretization_interval=1e-3).compose(steps)

    assert counted(parts, 1e-5) == pytest.approx(renyi, rel=0.03)
    assert counted(parts, 1e-5) >= tight.get_epsilon(1e-5)


@pytest.mark.parametrize("noise", [0.2, 0.5, 1, 3, 50])
def test_fractional_orders_match_the_closed_form_near_full_sampling(noise: float) -> None:
    assert gaussian(noise, 1 - 1e-12) == pytest.approx(gaussian(noise, 1), rel=1e-6)


@settings(max_examples=15, deadline=None)
@given(noises, rates)
def test_cost_is_finite_and_bounded_by_the_full_batch_cost(noise: float, rate: float) -> None:
    found = gaussian(noise, rate)

    assert all(0 < each < math.inf for each in found)
    for order, each in zip(ORDERS, found, strict=True):
        assert each <= math.ceil(order) / (2 * noise**2) * (1 + 1e-9) + 1e-11


def test_zero_steps_cost_nothing_and_tiny_noise_gives_a_huge_epsilon() -> None:
    assert compose_costs([]) == gaussian(1, 0.5, 0) == ZERO_COST
    assert epsilon(ZERO_COST, 1e-5) == 0
    assert counted([(0.1, 0.01, 1)], 1e-5) > 50


def test_budget_allows_a_cost_only_if_the_composed_epsilon_fits() -> None:
    """Renyi costs are composed, because epsilons are not additive."""
    each = gaussian(1.5, 0.1, 10)
    budget = Budget(epsilon=3, delta=1e-5, renyi=compose_costs([each] * 4))

    assert budget.epsilon_after(each) == pytest.approx(counted([(1.5, 0.1, 50)], 1e-5))
    assert budget.allows(each)
    assert Budget(epsilon=3, delta=1e-5, spent=2.401).describe() == "epsilon 2.41 of 3 is spent"
    assert not budget.allows(compose_costs([each] * 3))


def test_is_within_requires_the_bound_at_every_renyi_order() -> None:
    """One step with less noise can reveal more than a hundred with more noise."""
    most = cost((1.0, 0.01, 100))

    assert most.is_within(most)
    assert cost((1.0, 0.01, 30), (1.0, 0.01, 70)).is_within(most)
    assert cost().is_within(most)
    assert not cost((1.0, 0.01, 101)).is_within(most)
    assert not cost((0.9, 0.01, 1)).is_within(most)


@pytest.mark.parametrize(
    "said",
    [
        b"{}",
        b'{"gaussian": []}' + b" " * 5000,
        b'{"gaussian": [], "laplace": [{"scale": 1}]}',
        b'{"gaussian": [{"noise": 0, "rate": 1, "steps": 1}]}',
        b'{"gaussian": [{"noise": 1, "rate": 0, "steps": 1}]}',
        b'{"gaussian": [{"noise": 1, "rate": 1, "steps": -1}]}',
        b'{"gaussian": [{"noise": NaN, "rate": 1, "steps": 1}]}',
        b'{"gaussian": [{"noise": 1, "rate": 1, "steps": 1, "times": 9}]}',
        b'{"gaussian": [{"noise": 1, "rate": 1, "steps": 1}], "gaussian": []}',
    ],
)
def test_malformed_cost_or_unknown_field_is_rejected(said: bytes) -> None:
    """An ignored component would not be charged to the budget."""
    with pytest.raises(ValueError, match=r"field|twice|bytes"):
        Cost.decode(said)
