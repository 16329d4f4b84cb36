"""A component that is launched by `mosquitto_pub`."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.proplet import components
from tests.support.enrolled_devices import up
from tests.support.ports import free_port
from tests.support.waiting import wait_until
from tests.upgrade.test_neighbours import await_online, roost

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(
        shutil.which("mosquitto_pub") is None, reason="SKIPPED LOUDLY: mosquitto_pub is missing"
    ),
]


def test_component_runs_under_the_data_policy(tmp_path: Path) -> None:
    """Data policies apply to components as they do to modules.

    TASK-114, GUEST-006.
    """
    port, at, app = free_port(), ("--state", tmp_path / "state"), tmp_path / "app.wasm"
    app.write_bytes(components.prints("hello"))
    data = tmp_path / "state/proplets/proplet-1/data"
    (data / "attic").mkdir(parents=True)
    rule = f'[[allow]]\nmount = "attic"\nimages = ["sha256:{0:064x}"]\ntopics = ["results/#"]\n'
    (data / "mounts.toml").write_text(rule)
    today = {**os.environ, "PWD": str(tmp_path)}
    broker = ["-V", "5", "-h", "127.0.0.1", "-p", str(port), "-q", "1"]

    def state(task_id: str) -> dict[str, Any]:
        command = ["mosquitto_sub", *broker, "-t", f"tasks/{task_id}/state", "-C", "1", "-W", "60"]
        return dict(json.loads(subprocess.check_output(command)))

    def launch(task_id: str, **fields: object) -> None:
        request = json.dumps({"task_id": task_id, **fields})
        subprocess.run(["mosquitto_pub", *broker, "-t", "tasks/launch", "-m", request], check=True)

    def run(task_id: str, **fields: object) -> dict[str, Any]:
        launch(task_id, **fields)
        wait_until(lambda: state(task_id)["state"] in ("succeeded", "failed"), f"{task_id} ends")
        return state(task_id)

    with up("--proplets", 1, "--port", port, *at):
        await_online(today, {"proplet-1"}, *at)
        image = roost(today, "image", "push", app, *at).stdout.strip()

        group = run("group", image=image, proplets="all")
        assert (group["state"], group["tally"]["proplets"]) == ("succeeded", 1)
        assert state("group:proplet-1")["stdout_tail"] == "hello"

        guarded = run("guarded", image=image, proplet="proplet-1", mounts=["attic"])
        assert guarded["reason"] == "data_refused"
