"""Upgraded services on a broker whose operator keeps the ACL of an earlier release."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack

import pytest
from roost.client_wasm import guest_path

from tests.support.processes import start_service
from tests.support.releases import LAST_RELEASE, export_release
from tests.support.uv import ROOT
from tests.support.waiting import DEADLINE_S

from .test_acl_suffices import await_log_text

pytestmark = [pytest.mark.system, pytest.mark.slow]

PRINT_ACL = """
from pathlib import Path
from roost.manager.bindings import load
from roost.manager.core.bindings.topics import topics_of
from roost.site.acl import mosquitto_acl
print(mosquitto_acl(topics_of(load(Path("workloads"))), proplets=["p1"]))
"""
USERS = {"manager": "manager", "coordinator": "coordinator", "model_server": "model-server",
         "proplet": "p1"}  # fmt: skip


def generate_acl(checkout, **env):
    command = [sys.executable, "-c", PRINT_ACL]
    return subprocess.check_output(command, cwd=checkout, env=os.environ | env, text=True)


def released_acl(folder, release):
    (checkout := folder / "release").mkdir()
    return generate_acl(checkout, PYTHONPATH=export_release(checkout, release=release))


@pytest.fixture
def port(tmp_path, start_mosquitto):
    (tmp_path / "acl").write_text(released_acl(tmp_path, "800f087e"))
    yield from start_mosquitto(tmp_path, f"acl_file {tmp_path}/acl\n")


@pytest.fixture
def roost(tmp_path, port):
    """Start the services and a device with a table, and run commands as the operator."""
    env = os.environ | {"ROOST_BROKER": f"mqtt://127.0.0.1:{port}"}

    def run(command):
        result = subprocess.run(
            [sys.executable, "-m", "roost.cli", *command.split()], cwd=tmp_path, check=False,
            env=env | {"ROOST_USERNAME": "operator"}, capture_output=True, text=True,
        )  # fmt: skip
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    (tmp_path / "fruit.csv").write_bytes((ROOT / "examples/fruit/attic.csv").read_bytes())
    run("data import fruit.csv --label kind --dataset fruit --data-dir data")
    with ExitStack() as services:
        for module, user in USERS.items():
            settings = {
                "ROOST_USERNAME": user, "ROOST_STATE_DIR": str(tmp_path / user),
                "ROOST_WORKLOADS": str(ROOT / "workloads"), "ROOST_PROPLET_ID": "p1",
                "ROOST_DATA_DIR": str(tmp_path / "data"),
            }  # fmt: skip
            log = tmp_path / f"{user}.log"
            process = start_service(f"roost.{module}", env | settings, log)
            services.callback(process.wait, DEADLINE_S)
            services.callback(process.terminate)
            ready = "client_id=manager-fwd" if user == "manager" else "broker.connected"
            await_log_text(ready, log, process)
        assert any("online" in run("device list") for _ in range(30))
        run(f"image push {guest_path()}")
        yield run


def test_training_works_and_the_doctor_names_the_missing_rules(roost):
    """WIRE-073, WIRE-075, WIRE-114."""
    assert "completed, 2 of 2 rounds" in roost("experiment start --dataset fruit --id e --rounds 2")
    roost("model promote latest --model fruit")
    report = " ".join(roost("doctor").split())
    assert "not let model-server write `fl/models/production/+` (read by every user)" in report
    assert "`services/+/heartbeat` (read by people and services)" in report
    assert re.search(r"problems +none", roost("status"))
    assert "`fl/experiments/+/results/+` (read by operator)" in report
    assert "lets devices read each other's output and metrics: p1 can read states" in report


def grants(acl):
    sections = (section.partition("\n") for section in acl.split("\nuser ")[1:])
    pattern = re.compile(r"topic (read|write) (.+)")
    return {(user, *rule) for user, _, rules in sections for rule in pattern.findall(rules)}


def test_the_changelog_lists_every_new_rule(tmp_path):
    """Redacted states are published only under a generated ACL."""
    notes = (ROOT / "CHANGELOG.md").read_text("utf-8").split("\n## ")[1]
    before = grants(released_acl(tmp_path, LAST_RELEASE))
    added = {topic for *_, topic in grants(generate_acl(ROOT)) - before}
    assert [t for t in added if f"`{t}`" not in notes and not t.endswith("/redacted")] == []
