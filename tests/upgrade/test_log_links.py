"""A recorded model with a log link keeps its predictions (MODEL-140).

``python -m tests.upgrade.test_log_links 1`` records one.
"""

import json
import sys
from functools import cache
from pathlib import Path

import pytest
from roost.boosting.fit import start_fit
from roost.boosting.settings import BoostingSettings
from roost.client_wasm import released_guests, released_stats_guests
from roost.modeling.inference import predict_record
from roost.protocol.round.formats.model import encode_model, parse_model

from scripts.stats_driver import run_query
from tests.client_wasm import runner
from tests.client_wasm.runner import Job, run
from tests.client_wasm.stats.tree_sites import CATEGORIES, GuestSite, sample
from tests.client_wasm.test_log_link import RATES, ROWS, TREES, linear_model
from tests.client_wasm.test_serving import serve
from tests.support.boosting import schema_json

FOLDER = Path(__file__).parent / "log_links"


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.safetensors")), ids=lambda path: path.stem)
def test_recorded_model_predicts_the_same_in_python_and_in_the_guest(path):
    model = parse_model(path.read_bytes())
    rows, claims = zip(*json.loads(path.with_suffix(".json").read_text()), strict=True)
    for answers in ([predict_record(model, row) for row in rows], serve(model, rows)):
        assert [answer["predicted claims"] for answer in answers] == pytest.approx(claims, rel=1e-4)


@pytest.mark.slow
def test_the_released_guests_neither_serve_nor_fit(tmp_path, monkeypatch):
    (training,) = (path for path in released_guests() if "9d3722d72800" in path.name)
    monkeypatch.setattr(runner, "guest_path", lambda: training)
    monkeypatch.setattr(runner, "_compiled", cache(runner._compiled.__wrapped__))
    for model in (TREES, linear_model()):
        outcome = run(Job(encode_model(model), argv=["serve"]))
        assert (outcome.code, "written by a newer Roost" in outcome.stderr) == (2, True)
    settings = BoostingSettings.from_hyperparams({"objective": "poisson", "dataset": "table"})
    query = start_fit("f", schema_json(CATEGORIES, 0), settings).query()
    (statistics,) = (path for path in released_stats_guests().values() if "8e671699" in path.name)
    outcome = run_query(
        GuestSite(tmp_path, *sample(9, 0), 0).table, query.encode(), guest=statistics
    )
    assert (outcome.code, "written by a newer Roost" in outcome.stderr) == (2, True)


if __name__ == "__main__":
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / f"{sys.argv[1]}.safetensors").write_bytes(encode_model(TREES))
    expected = [(row, row["years"] * rate) for row, rate in zip(ROWS[:8], RATES, strict=False)]
    (FOLDER / f"{sys.argv[1]}.json").write_text(json.dumps(expected) + "\n")
