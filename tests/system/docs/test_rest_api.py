"""The examples of docs/reference/rest-api.md, run as printed against an empty deployment."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import httpx
import pytest
from roost.site.state_dir import StateDir
from safetensors.numpy import load_file

from tests.dashboard.tables import fruit_table
from tests.support.cli import Roost, up
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

ROOT = Path(__file__).parents[3]
BLOCK = re.compile(r"<!-- run: lines -->\n```sh\n(.*?)```", re.DOTALL)


def run(line: str, api: str) -> str:
    """What a line prints."""
    done = subprocess.run(
        ["sh", "-c", line],
        env={"PATH": os.environ["PATH"], "api": api},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{line}\n{done.stderr}"
    return done.stdout


@pytest.mark.system
@pytest.mark.slow
def test_documented_curl_examples_work(roost: Roost, state: StateDir) -> None:
    """API-043, API-047, API-051."""
    if shutil.which("curl") is None:
        pytest.skip("SKIPPED LOUDLY: curl is not installed")
    (block,) = BLOCK.findall((ROOT / "docs/reference/rest-api.md").read_text())
    Path("fruit.csv").write_bytes(fruit_table(400))
    shutil.copy(ROOT / "examples/word-count/word-count.wasm", ".")
    with up(state, "--proplets", 2, "--port", free_port(), "--dashboard-port", 0) as ready:
        api = f"{ready['dashboard']}/api/v1"
        printed = [run(line, api) for line in block.splitlines() if not line.startswith("#")]
        assert roost("model", "export", "--state", state.root).code == 0
        assert httpx.get(f"{api}/schedules", timeout=DEADLINE_S).json()["total"] == 0
        models = [{"name": "own", "layers": [3, 2]}, {"name": "again", "data": "fruit"}]
        assert [
            httpx.post(f"{api}/models", json=model_request, timeout=DEADLINE_S).status_code
            for model_request in models
        ] == [201, 201]
    said = [json.loads(each) for each in printed if each]
    role, digits, look, given, learned, pear, _, _, counts, schedule, found, slip = said
    assert [each["ignored"] for each in said if "ignored" in each] == []
    assert role["role"] == "operator"
    assert digits["state"] == "completed"
    assert digits["accuracy"] > 0.85  # The experiment's ID determines the seeds.
    assert load_file("best.safetensors")["layers.0.weight"].shape == (32, 64)
    assert Path("digits.onnx").read_bytes() == Path("global_model_v5.onnx").read_bytes()
    assert (look["label"], [each["rows"] for each in given["proplets"]]) == ("kind", [200, 200])
    assert learned["notes"] == ["fruit predicts kind from colour, weight"]
    assert (learned["state"], pear["value"], pear["version"]) == ("completed", "pear", 5)
    assert (counts["words"], counts["counts"]["be"]) == (6, 2)
    assert "T06:00:00+0" in schedule["next_run"]
    assert [(each["kind"], each["id"]) for each in found["items"]] == [("task", "count")]
    assert (slip["status"], "epochs" in slip["detail"]) == (422, True)
