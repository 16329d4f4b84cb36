"""Poisson and Tweedie fits with an exposure (BOOST-009, BOOST-010)."""

import json

import numpy as np
import pytest
from roost.boosting.checkpoint import decode_fit, encode_fit
from roost.boosting.errors import BoostingError, TableChangedError
from roost.boosting.fit import advance, start_fit
from roost.boosting.objective import apply_objective, inherit_objective
from roost.boosting.settings import BoostingSettings
from roost.tables import schema_from_json
from roost.tables.schemas.schema import LogLink

from tests.support.boosting import ReferenceSite, add_answers, run_fit, schema_json

SCHEMA = schema_json([None, 3, None], 0)
POISSON = {"objective": "poisson", "exposure": "x2"}
TWEEDIE = {"objective": "reg:tweedie", "exposure": "x2"}
SMALL = {"trees": 12, "depth": 2, "lr": 0.5}


def policies(rows=6000):
    """Return inputs whose last column is the exposure, the claims, and the true rates."""
    random = np.random.default_rng(0)
    x = np.column_stack([random.integers(n, size=rows) for n in (4, 3, 20)]).astype(float)
    x[:, 2] = (x[:, 2] + 1) / 16
    rates = 0.3 * np.where(x[:, 0] > 1, 3, 1) * np.where(x[:, 1] == 1, 0.5, 1)
    return x, random.poisson(rates * x[:, 2]).astype(float), rates


def settings(**hyperparams):
    return BoostingSettings.from_hyperparams(hyperparams)


@pytest.mark.parametrize("objective", [POISSON, TWEEDIE], ids=["poisson", "tweedie"])
@pytest.mark.parametrize(("amount", "period"), [(1, 1), (7e6, 365), (1e-3, 1e-3)])
def test_the_rates_are_recovered_in_any_currency_and_unit_of_time(objective, amount, period):
    x, claims, rates = policies()
    x[:, 2] *= period
    site = ReferenceSite(x, claims * amount)
    model = run_fit([site], SCHEMA, **objective, **SMALL).model()
    constant = site.y[~site.held_out].sum() / x[~site.held_out, 2].sum()
    assert np.exp(float(model.base[0])) == pytest.approx(constant, rel=1e-4)
    errors = model.margins(x)[:, 0] - np.log(rates * amount / period)
    assert np.abs(errors).mean() < 0.1
    assert model.importance[2] == 0


def test_trees_are_shallow_by_default_only_for_a_label_that_is_mostly_zero():
    x, claims, _ = policies(300)
    fits = (
        run_fit([ReferenceSite(x, y)], SCHEMA, **POISSON, trees=1) for y in (claims, claims + 1)
    )
    assert [fit.max_depth for fit in fits] == [3, 7]


def test_one_huge_claim_does_not_overflow_the_sums():
    x, claims, _ = policies()
    claims[0], x[0, 2] = 4e9, 0.003
    fit = run_fit([ReferenceSite(x, claims)], SCHEMA, **TWEEDIE, trees=5, lr=1, l2=0, patience=0)
    assert fit.losses[-1][0] < fit.losses[0][0]


def test_rows_without_a_positive_exposure_are_skipped_and_counted():
    x, claims, _ = policies(1000)
    x[:30, 2] = [0, -1, np.nan] * 10
    whole = run_fit([ReferenceSite(x, claims)], SCHEMA, **POISSON, trees=2)
    sites = [ReferenceSite(x[part], claims[part]) for part in (slice(30, 500), slice(500, None))]
    assert whole.trees == run_fit(sites, SCHEMA, **POISSON, trees=2).trees
    assert (whole.progress.skipped_rows, decode_fit(encode_fit(whole))) == (30, whole)


@pytest.mark.parametrize(
    ("label", "exposure", "message"),
    [
        (-1, 1, "label is negative in 200 of the devices' rows"),
        (0, 1, "label is 0 in every training row"),
        (1, 0, "with a positive exposure in 'x2'"),
        ([1e30, *[0] * 99], 1, r"above 10\^19"),
    ],
)
def test_a_table_without_a_rate_is_refused_with_the_cause(label, exposure, message):
    site = ReferenceSite(np.tile([0, 0, exposure], (200, 1)), np.resize(label, 200))
    with pytest.raises(BoostingError, match=message):
        run_fit([site], SCHEMA, **POISSON)


def test_a_table_that_grows_after_the_counts_restarts_the_fit():
    x, claims, _ = policies(500)
    fit = start_fit("f", SCHEMA, settings(objective="poisson"))
    while fit.encoding is None:
        fit = advance(fit, add_answers([ReferenceSite(x, claims)], fit.query()))
    with pytest.raises(TableChangedError):
        advance(fit, add_answers([ReferenceSite(x, claims)] * 5, fit.query()))


def test_the_model_stores_its_objective_and_later_fits_inherit_it():
    tweedie = settings(**TWEEDIE, tweedie_variance_power=1.2)
    stored = apply_objective(SCHEMA, tweedie, is_trained=False)
    assert schema_from_json(stored).output.link == LogLink("x2", 1.2)
    for given in ({}, {"objective": "tweedie"}):
        assert settings(**inherit_objective(given, stored)) == tweedie
    assert apply_objective(stored, tweedie, is_trained=True) == stored
    plain = apply_objective(SCHEMA, settings(objective="poisson"), is_trained=False)
    assert inherit_objective({}, plain) == {"objective": "poisson"}
    assert (inherit_objective({}, SCHEMA), json.loads(stored)["v"]) == ({}, 2)
    for schema, other in ((stored, settings(**POISSON)), (stored, settings()), (SCHEMA, tweedie)):
        with pytest.raises(BoostingError, match="new --model"):
            apply_objective(schema, other, is_trained=True)


@pytest.mark.parametrize(
    ("schema", "hyperparams", "message"),
    [
        (schema_json([None], 3), {"objective": "poisson"}, "--replace --predict number"),
        (SCHEMA, {**POISSON, "exposure": "x1"}, "numeric column .* has x0, x2"),
        (schema_json([None], 0), {**POISSON, "exposure": "x0"}, "no input other than"),
        (SCHEMA, {"exposure": "x2"}, "add --set objective=poisson"),
        (SCHEMA, {"objective": "gamma"}, "must be poisson, tweedie or regression"),
        (SCHEMA, {**POISSON, "tweedie_variance_power": 1.5}, "needs objective=tweedie"),
        (SCHEMA, {**TWEEDIE, "tweedie_variance_power": 2}, "less than 2"),
        (SCHEMA, {"sample_weight": "x2"}, "no row weights"),
    ],
)
def test_unsuitable_settings_are_refused_with_the_fix(schema, hyperparams, message):
    with pytest.raises(BoostingError, match=message):
        start_fit("f", schema, settings(**hyperparams))
