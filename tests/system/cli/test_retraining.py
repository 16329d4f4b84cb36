"""Retraining by hand on a real site: present scales, and the final fit of a series."""

import pandas as pd
import pytest
from roost.protocol.round.formats.model import parse_model
from roost.tables import schema_from_json
from roost.tables.series_rows import SeriesSpec

from benchmarks.mlp.site import run_site
from tests.client_wasm.test_series import boiler
from tests.support.collected_series import cut_samples, serve

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]
ANOMALIES, FORECAST = SeriesSpec(1), SeriesSpec(6, "heat", 3)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with run_site(tmp_path_factory.mktemp("retraining")) as running:
        yield running


def add(site, name, spec, count, *, is_first=False, **changes):
    """Give each device `count` more readings, with some values replaced."""
    readings = [[row | {"voltage": 3025} | changes for row in boiler(count, n)] for n in range(3)]
    tables = [pd.DataFrame(cut_samples(spec, rows)) for rows in readings]
    options = ("--label", spec.label, "--predict", "number") if is_first else ("--append",)
    site.import_tables(name, tables, *options)


def retrain(site, name, *options):
    command = "experiment", "start", "--dataset", name, "--rounds", "1", "--promote"
    return site.roost(*command, *options)


def served(site, name):
    site.roost("model", "pull", f"{name}@production", "-o", file := f"{name}.safetensors")
    return parse_model((site.folder / file).read_bytes())


@pytest.mark.parametrize(("name", "options"), [("plain", ()), ("masked", ("--sum-of", "3"))])
def test_a_detector_learns_a_new_normal_state_from_its_newest_rows(site, name, options):
    """SERIES-025, SERIES-030, SERIES-031. Regression: no training saw the newest tenth."""
    add(site, name, ANOMALIES, 2000, is_first=True)
    assert "_v2 was promoted" in retrain(site, name, *options)
    questions = [{"heat": 60, "flow": flow, "voltage": 3015} for flow in (3, 9)]
    assert [a["anomaly"] for a in serve(served(site, name), questions)] == [False, True]
    add(site, name, ANOMALIES, 190, flow=9, voltage=3015)
    output = retrain(site, name, *options)
    assert "it now flags 0% of the newest rows" in output
    assert output.count("roost model pull") == 1, "only the final fit is recommended"
    model = served(site, name)
    assert not serve(model, questions)[1]["anomaly"]
    scales = {c.name: c.scale for c in schema_from_json(model.metadata["schema"]).inputs}
    assert (scales["flow"] > 1) == (name == "plain"), "only a plain request is surveyed"


def test_a_detector_that_flags_its_newest_rows_is_promoted_once_there_are_more_of_them(site):
    """SERIES-032."""
    add(site, "rare", ANOMALIES, 6000, is_first=True)
    retrain(site, "rare")
    add(site, "rare", ANOMALIES, 60, flow=9)
    assert "was not promoted: it flags 100% of the newest rows" in retrain(site, "rare")
    add(site, "rare", ANOMALIES, 300, flow=9.01)
    assert "was promoted" in retrain(site, "rare")


def test_a_forecast_takes_the_present_scales_and_is_fitted_to_all_rows(site):
    """SERIES-030, TABLE-081."""
    add(site, "air", FORECAST, 500, is_first=True)
    assert "before its final fit on all rows" in retrain(site, "air")
    add(site, "air", FORECAST, 500, voltage=2800)
    assert "was promoted" in retrain(site, "air")
    inputs = schema_from_json(served(site, "air").metadata["schema"]).inputs
    assert next(c.scale for c in inputs if c.name == "voltage") == pytest.approx(128, rel=0.1)


def test_retraining_names_a_new_category_and_the_model_serves_yes_and_no(site):
    """TABLE-078. One site writes 1 and 0 where the others write yes and no."""

    def tables(wards):
        return [
            pd.DataFrame(
                {"ward": wards[n % len(wards)], "smoker": words[n % 5 < 2], "ill": "ab"[n % 7 < 3]}
                for n in range(60)
            )
            for words in (("no", "yes"), ("no", "yes"), (0, 1))
        ]

    site.import_tables("wards", tables(["east", "west"]), "--label", "ill")
    retrain(site, "wards", "--id", "first")
    assert "lacks the categories" not in site.roost("experiment", "show", "first")
    site.import_tables("wards", tables(["East", "north"]), "--append")
    retrain(site, "wards", "--id", "second")
    assert "lacks the categories 'north' of 'ward'" in site.roost("experiment", "show", "second")
    site.roost("model", "pull", "wards", "-o", "wards.safetensors")
    model = parse_model((site.folder / "wards.safetensors").read_bytes())
    answers = serve(model, [{"ward": "east", "smoker": cell} for cell in ("yes", True, 1)])
    assert "error" not in answers[0]
    assert answers == answers[:1] * 3
