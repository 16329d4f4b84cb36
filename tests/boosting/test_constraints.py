"""Monotone constraints of boosted trees (BOOST-011)."""

import numpy as np
import pytest
from roost.boosting.checkpoint import decode_fit, encode_fit
from roost.boosting.constraints import inherit_constraints
from roost.boosting.errors import BoostingError
from roost.boosting.fit import advance, start_fit
from roost.boosting.settings import BoostingSettings

from tests.support.boosting import ReferenceSite, add_answers, run_fit, schema_json

RANDOM = np.random.default_rng(0)
X = np.column_stack([*RANDOM.uniform(-2, 2, (2, 1500)), RANDOM.integers(3, size=1500)])
SIGNAL = (X[:, 0] - X[:, 1]) / 2 + np.sin(4 * X[:, 0]) * X[:, 2] + np.cos(4 * X[:, 1])
CONSTRAINTS = {"monotone_constraints": "x0:+1, x1:-1"}


def steps_along(model, column):
    """Return the changes of the margin as one input rises in each of 50 rows."""
    rows = np.repeat(X[:50], 41, axis=0)
    rows[:, column] = np.tile(np.linspace(-2, 2, 41), 50)
    return np.diff(model.margins(rows).reshape(50, 41))


@pytest.mark.parametrize(
    ("y", "classes", "objective"),
    [(SIGNAL, 0, None), (SIGNAL > 0, 2, None), (RANDOM.poisson(np.exp(SIGNAL)), 0, "poisson")],
    ids=["number", "classes", "poisson"],
)
def test_predictions_follow_the_constraints_in_every_row(y, classes, objective):
    sites, schema = [ReferenceSite(X, y)], schema_json([None, None, 3], classes)
    free, model = (
        run_fit(sites, schema, trees=6, lr=0.5, objective=objective, **own).model()
        for own in ({}, CONSTRAINTS)
    )
    assert steps_along(free, 0).min() < 0 < steps_along(free, 1).max()
    assert steps_along(model, 0).min() == 0 < steps_along(model, 0).max()
    assert steps_along(model, 1).max() == 0 > steps_along(model, 1).min()


def test_a_constraint_applies_to_the_positive_class_and_survives_checkpoints():
    settings = BoostingSettings.from_hyperparams({"trees": 2, "monotone_constraints": {"x0": -1}})
    fit = start_fit("f", schema_json([None, None, 3], 2), settings, positive_class="c0")
    sites = [ReferenceSite(X, SIGNAL > 0)]
    while not fit.is_done:
        fit = decode_fit(encode_fit(advance(fit, add_answers(sites, fit.query()))))
    assert steps_along(fit.model(), 0).min() == 0 < steps_along(fit.model(), 0).max()


@pytest.mark.parametrize(
    ("classes", "constraints", "message"),
    [
        (0, [1, 0, 0], "must name each column"),
        (0, "(1,0,0)", "must name each column"),
        (0, {"x0": 2}, "must name each column"),
        (0, {"x2": 1}, "'x2', which is not a numeric input; the model has x0, x1"),
        (3, {"x0": 1}, "has 3 classes"),
    ],
)
def test_an_invalid_constraint_is_refused(classes, constraints, message):
    schema = schema_json([None, None, 3], classes)
    with pytest.raises(BoostingError, match=message):
        run_fit([], schema, monotone_constraints=constraints)


def test_malformed_stored_constraints_name_the_way_to_remove_them():
    """BOOST-012."""
    with pytest.raises(BoostingError, match="monotone_constraints=none"):
        inherit_constraints({}, {"monotone_constraints": "[1]"}, {})
