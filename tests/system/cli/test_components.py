"""A component in a fleet with a proplet of the last release, launched by `mosquitto_pub`."""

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
from tests.support.releases import export_release
from tests.support.waiting import wait_until
from tests.upgrade.test_neighbours import await_online, roost, running

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(
        shutil.which("mosquitto_pub") is None, reason="SKIPPED LOUDLY: mosquitto_pub is missing"
    ),
]


def test_component_is_not_sent_to_a_previous_release_proplet(tmp_path: Path) -> None:
    """Data policies apply to components as they do to modules.

    TASK-114, TASK-115, TASK-116, GUEST-006.
    """
    port, at, app = free_port(), ("--state", tmp_path / "state"), tmp_path / "app.wasm"
    app.write_bytes(components.prints("hello"))
    data = tmp_path / "state/proplets/proplet-1/data"
    (data / "attic").mkdir(parents=True)
    rule = f'[[allow]]\nmount = "attic"\nimages = ["sha256:{0:064x}"]\ntopics = ["results/#"]\n'
    (data / "mounts.toml").write_text(rule)
    today = {**os.environ, "PWD": str(tmp_path)}
    released = today | {
        "PYTHONPATH": export_release(tmp_path, "protocol", "chassis", "proplet"),
        "ROOST_BROKER": f"mqtt://127.0.0.1:{port}",
        "ROOST_PROPLET_ID": "old",
        "ROOST_STATE_DIR": str(tmp_path / "old"),
        "ROOST_FILE_IMAGES": str(tmp_path),
    }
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

    with (
        up("--proplets", 1, "--port", port, *at),
        running(released, tmp_path / "old.log", "roost.proplet"),
    ):
        await_online(today, {"proplet-1", "old"}, *at)
        image = roost(today, "image", "push", app, *at).stdout.strip()

        pinned = run("pinned", image=image, proplet="old")
        assert (pinned["reason"], pinned["attempt"]) == ("image_refused", 0)
        assert "only proplet-1 can (the image is a WebAssembly component" in pinned["message"]

        group = run("group", image=image, proplets="all")
        assert (group["state"], group["tally"]["proplets"]) == ("succeeded", 1)
        assert state("group:proplet-1")["stdout_tail"] == "hello"

        guarded = run("guarded", image=image, proplet="proplet-1", mounts=["attic"])
        assert guarded["reason"] == "data_refused"

        # The manager cannot read a device's file, and learns its format from the refusal.
        assert roost(today, "device", "drain", "proplet-1", *at).returncode == 0
        launch("file", image=f"file:{app}")
        wait_until(lambda: "WebAssembly component" in state("file").get("message", ""))
        assert state("file")["state"] == "queued"
