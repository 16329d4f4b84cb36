"""The promotion guide: a miswired device cannot replace the version in production."""

import random
import shlex
from pathlib import Path

import httpx
import pytest
from roost.site.state_dir import StateDir

from tests.support.cli import up
from tests.support.ports import free_port
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = pytest.mark.system
GUIDE = Page("../guides/training/promotion.md")
AUTOMATIC, MANUAL, PROTECT = map(str.strip, GUIDE.code("sh"))
HYPERPARAMS = """--hyperparams '{"epochs": 5, "seed": 1}'"""


def write_readings(seed, *, is_miswired=False):
    rng, rows = random.Random(seed), ["temp,vib,state"]
    for is_faulty in (True, False) * 150:
        temp, vib = rng.gauss(75 if is_faulty else 60, 4), rng.gauss(5 if is_faulty else 2, 1)
        rows.append(f"{temp:.1f},{vib:.2f},{'ok' if is_faulty == is_miswired else 'fault'}")
    Path("pumps.csv").write_text("\n".join(rows))


def test_a_version_that_fails_the_test_set_never_reaches_production(tmp_path, roost):
    """EXP-070, EXP-072, MODEL-100, MODEL-104."""
    state, alerts = StateDir.at(tmp_path / "state"), tmp_path / "alerts"

    def run(command):
        result = roost(*shlex.split(command)[1:], "--state", state.root, merge=True)
        assert result.code == 0, result.out
        return result.out

    def give(number, option="", **readings):
        write_readings(number, **readings)
        run(
            f"roost data import pumps.csv --label state --on proplet-{number} "
            f"--dataset pumps {option}"
        )

    options = "--proplets", 2, "--port", free_port(), "--dashboard-port", 0
    with up(state, *options, "--alert-command", f"cat >> {alerts}") as ready:
        give(1)
        give(2)
        good = run(f"{AUTOMATIC} --id e-good {HYPERPARAMS}")
        assert "pumps_v3 was promoted: accuracy" in GUIDE.check("promote automatically", good)
        give(2, "--replace", is_miswired=True)
        bad = GUIDE.check("rejection", run(f"{AUTOMATIC} --id bad {HYPERPARAMS}"))
        assert "pumps_v6 was not promoted: accuracy 0.0" in bad
        assert "pumps_v3" in run("roost model pull production --model pumps")
        wait_until(lambda: alerts.exists() and "pumps_v6 was not promoted" in alerts.read_text())

        _, history, pulled = outputs = [run(line) for line in MANUAL.splitlines()]
        GUIDE.check("promote manually", "".join(outputs))
        assert " on 300 test samples\n" in history
        assert "pumps_v2" in pulled
        wait_until(lambda: "promoted manually" in alerts.read_text())
        plan = run("roost experiment start --dataset pumps --model pumps@1 --dry-run")
        assert "pumps_v1" in plan
        assert "version 3; experiment e-good: accuracy" in run("roost audit --json")

        give(2, "--replace")
        assert "pumps is protected" in run(PROTECT)
        held_out = "--dataset pumps --model pumps@production --promote --rounds 1 --id held-out"
        assert "for version 2 on 60 held-out" in run(
            f"roost experiment start {held_out} {HYPERPARAMS}"
        )

        with httpx.Client(base_url=f"{ready['dashboard']}/api/v1/", timeout=DEADLINE_S) as api:
            assert api.post("models/pumps/promote", json={"version": 1}).json()["version"] == 1
            wait_until(lambda: api.get("models/pumps").json()["production"] == 1)
            assert api.get("models/pumps").json()["protected"]
            assert api.post("models/pumps/unprotect", json={}).status_code == 204
            assert api.get("models/pumps/versions/production/file").is_success
            assert api.get("experiments/bad").json()["promotion"]["outcome"] == "rejected"
            assert api.get("now").json()["failures"] == [], "a rejection is no open problem"
