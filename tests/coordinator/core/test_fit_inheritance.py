"""What a fit inherits from its model's last fit, whichever version is its base."""

import json

import pytest
from roost.boosting.model import TreeModel
from roost.coordinator.adapters import fits
from roost.protocol.round.formats.model import encode_safetensors, parse_model
from roost.protocol.round.topics import MODEL

from tests.coordinator.fit_fleet import HYPERPARAMS, SCHEMA, FitFleet
from tests.coordinator.world import BASE
from tests.support.boosting import schema_json

REGRESSION_SCHEMA = schema_json([None, None], 0)
FIRST_COLUMN, SECOND_COLUMN = (column["name"] for column in json.loads(REGRESSION_SCHEMA)["inputs"])
POISSON_HYPERPARAMS = {"objective": "poisson", "exposure": SECOND_COLUMN}


@pytest.fixture
def started(monkeypatch):
    """The fits that the coordinator has started."""
    fits_, start_fit = [], fits.start_fit
    monkeypatch.setattr(fits, "start_fit", lambda *a: fits_.append(start_fit(*a)) or fits_[-1])
    return fits_


def store(fleet, topic, metadata):
    tensors = TreeModel.untrained(2, 1).to_tensors()
    fleet.adapters.retain(topic, encode_safetensors(tensors, metadata))


def fit_once(folder, **hyperparams):
    """Return a fleet whose model has a fitted version 1, and that version's metadata."""
    fleet = FitFleet(folder=folder).start_fit(hyperparams={**HYPERPARAMS, **hyperparams})
    return fleet, parse_model(fleet.adapters.models.path(fleet.finish()).read_bytes()).metadata


def fit_from_first_version(fleet, first, last, **hyperparams):
    store(fleet, BASE, first)
    store(fleet, MODEL.format(name="global_model", version=1), last)
    fleet.start_fit(experiment_id="f", model_uri=BASE, hyperparams={**HYPERPARAMS, **hyperparams})


def poisson_metadata():
    link = {"exposure": SECOND_COLUMN, "variance_power": 1.0}
    return {"schema": json.dumps({**json.loads(REGRESSION_SCHEMA), "v": 2, "log_link": link})}


def test_fit_from_the_first_version_inherits_the_objective(tmp_path, started):
    """A fit takes its objective and exposure from the last fit, not from its base (BOOST-009)."""
    fit_from_first_version(fit_once(tmp_path)[0], {"schema": REGRESSION_SCHEMA}, poisson_metadata())
    assert (started[-1].settings.objective, started[-1].settings.exposure) == (
        "poisson",
        SECOND_COLUMN,
    )


@pytest.mark.parametrize(
    ("last", "hyperparams"),
    [
        (poisson_metadata(), {"objective": "tweedie"}),
        ({"schema": REGRESSION_SCHEMA}, POISSON_HYPERPARAMS),
    ],
)
def test_fit_from_the_first_version_cannot_change_the_objective(tmp_path, last, hyperparams):
    """An objective that differs from the last fit's fails and suggests a new model (BOOST-009)."""
    fleet, _ = fit_once(tmp_path)
    fit_from_first_version(fleet, {"schema": REGRESSION_SCHEMA}, last, **hyperparams)
    assert "train with a new --model" in fleet.outcome("f:0001").message


@pytest.mark.parametrize("positive", json.loads(SCHEMA)["output"]["classes"])
def test_inherited_constraints_keep_their_meaning_with_either_class(tmp_path, started, positive):
    """An inherited constraint restricts the trees alike for either positive class (BOOST-012)."""
    fleet, last = fit_once(tmp_path, monotone_constraints={FIRST_COLUMN: 1})
    fit_from_first_version(fleet, {"schema": SCHEMA, "positive_class": positive}, last)
    assert [fit.directions for fit in started] == [(1, 0), (1, 0)]


def test_cleared_constraints_are_neither_applied_nor_stored(tmp_path, started):
    """The value "none" removes the monotone constraints that a fit would inherit (BOOST-012)."""
    fleet, last = fit_once(tmp_path, monotone_constraints={FIRST_COLUMN: 1})
    fit_from_first_version(fleet, last, last, monotone_constraints="none")
    model = parse_model(fleet.adapters.models.path(fleet.finish("f:0001")).read_bytes())
    assert (started[-1].directions, "monotone_constraints" in model.metadata) == ((), False)


def test_an_unconstrained_comparison_does_not_change_a_fit_from_production(tmp_path, started):
    """A fit keeps its base's constraints, although the model's last fit has none (BOOST-012)."""
    fleet, production = fit_once(tmp_path, monotone_constraints={FIRST_COLUMN: 1})
    fit_from_first_version(fleet, production, {"schema": SCHEMA})
    assert started[-1].directions == (1, 0)
