"""The record of an experiment, and its report."""

from types import SimpleNamespace

import pytest
from roost.client.results import record as records
from roost.client.results.record import ExperimentRecord, load_record
from roost.client.results.report import render_report
from roost.protocol.round.notices import Notice

from tests.coordinator.core.test_learning_curves import curve_points
from tests.coordinator.core.test_result_table import run_rounds, scores, start_experiment


def test_names_settings_and_notices_stay_text():
    markup = "</svg><script>é"
    world = start_experiment(objective=f"max:{markup}", hyperparams={markup: markup})
    run_rounds(world, lambda *_: {markup: 1.0, "num_samples": 9})
    state = world.experiment("e").model_copy(update={"notices": (Notice.of("script", markup),)})
    html = render_report(ExperimentRecord(state=state, scores=scores(world)), markup)
    assert "<script" not in html
    assert "<td>&lt;/svg&gt;&lt;script&gt;é</td>" in html


@pytest.mark.parametrize(("value", "is_plotted"), [(0.0, True), (-1e300, False), (5e-324, False)])
def test_extreme_values_are_listed_instead_of_plotted(value, is_plotted):
    world = run_rounds(start_experiment(), lambda *_: {"mse": value, "num_samples": 9})
    html = render_report(ExperimentRecord(state=world.experiment("e"), scores=scores(world)))
    assert ("mse, mean over devices</text>" in html) is is_plotted


def test_reader_without_access_to_the_table_gets_its_means_and_the_reason(monkeypatch):
    monkeypatch.setattr(records, "model_index", lambda _: None)
    world, viewer = run_rounds(start_experiment()), SimpleNamespace(collect=lambda *_: [])
    record = load_record(viewer, world.experiment("e"), curve_points(world))
    assert list(record.scores) == [score for score in scores(world) if score.device is None]
    assert "Viewers cannot read them" in render_report(record)
