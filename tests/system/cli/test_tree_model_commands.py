"""The commands that use a tree model, on a running site."""

import csv
import json

import pytest
from roost.client import connect
from roost.client.errors import UsageError
from roost.protocol.round.formats.model import encode_model
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tree_models import (
    OUTPUTS,
    expected_outputs,
    random_rows,
    random_trees,
    write_csv,
)

pytestmark = [pytest.mark.system, pytest.mark.thorough]
DEVICES = ("proplet-1", "proplet-2", "proplet-3")


def test_pushed_trees_are_evaluated_configured_and_exported(roost, tmp_path):
    output, state = OUTPUTS["binary"], StateDir.at(tmp_path / "state")
    model = random_trees(output)
    rows = [{**row, "state": output.classes[n % 2]} for n, row in enumerate(random_rows())]
    risks, table = expected_outputs(model, output, rows)[:, 1], write_csv(tmp_path / "t.csv", rows)
    (tmp_path / "trees.safetensors").write_bytes(encode_model(model))

    def run(*args):
        result = roost(*args, "--state", state.root)
        assert result.code == 0, result
        return result

    with up(state, "--proplets", 3, "--port", free_port()):
        for device in DEVICES:
            run("data", "import", table, "--label", "state", "--dataset", "pumps", "--on", device)
        run("model", "push", tmp_path / "trees.safetensors", "--model", "pumps")
        site = connect(state=state.root)
        request = {"model_uri": "fl/models/pumps_v0", "hyperparams": {"dataset": "pumps"}}
        with pytest.raises(UsageError, match="--arch trees"):
            site.rounds.submit(request)
        accuracy = sum((risk > 0.5) == n % 2 for n, risk in enumerate(risks)) / len(rows)
        for privacy in ({}, {"update_type": "sum"}):
            *_, done = site.rounds.watch(
                site.rounds.submit({**request, **privacy, "measure_on": "all"})
            )
            assert done.base_evaluation.get("accuracy") == pytest.approx(accuracy), done
        for device in DEVICES:
            run("stats", "allow", "--dataset", "pumps", "--on", device)
        assert "AUC" in run("stats", "roc", "--dataset", "pumps").out

        run("model", "configure", "--model", "pumps", "--positive", "worn", "--threshold", 0.3)
        run("model", "predict", table, "--model", "pumps", "-o", tmp_path / "out.csv")
        with (tmp_path / "out.csv").open(encoding="utf-8") as file:
            flags = [row["predicted state"] == "worn" for row in csv.DictReader(file)]
        assert flags == list(risks >= 0.3)
        for name in ("pumps.json", "pumps.onnx"):
            run("model", "export", "--model", "pumps", "-o", tmp_path / name)
        exported = json.loads((tmp_path / "pumps.json").read_bytes())
        assert exported["learner"]["attributes"]["threshold"] == "0.3"
        assert b"TreeEnsembleRegressor" in (tmp_path / "pumps.onnx").read_bytes()
        run("model", "rollback", 0, "--model", "pumps")
        assert site.models.pull(name="pumps").metadata["architecture"] == "trees"
