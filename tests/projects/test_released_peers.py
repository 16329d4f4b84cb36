"""Projects that a device installed while it ran 0.3.0."""

import os
import subprocess
import sys

import pytest
from roost.proplet.runtimes.program.project_store import ProjectStore

from tests.support.package_index import serve_index, write_files
from tests.support.releases import export_release

pytestmark = pytest.mark.system
INSTALL = """
import json, os
from pathlib import Path
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.project import inbox, installer
assert not hasattr(installer, "Proposal")
store = ProjectStore(Path("device/state"))
(receiver := inbox.ProjectInbox(store, tuple)).receive(Path("in"), "deliver", None)
store.decisions_file.write_text(json.dumps({"approved": dict.fromkeys(store.records(), {})}))
installer.ProjectInstaller(receiver, 100, os.environ["ROOST_PACKAGE_INDEX"]).poll()
assert store.entries(), store.statuses()
"""
PACK = """
from roost.client.projects.packing import Project, pack_project
with open("in/bundle", "wb") as file:
    file.write(pack_project(Project("study"), [], print).bundle)
"""


@pytest.fixture(scope="module")
def run_released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("release")
    members = ("proplet", "libs/chassis", "libs/client", "libs/protocol", "libs/round-protocol")
    path = export_release(folder, *members, release="800f087e")
    return lambda code, cwd: subprocess.run(
        [sys.executable, "-c", code], cwd=cwd, env=os.environ | {"PYTHONPATH": path}, check=True
    )


def test_released_installation_is_retained_without_the_index(run_released, roost, device, index):
    index.add("alpha")
    write_files(
        device.root, {"study/main.py": "", "study/requirements.txt": "alpha", "in/bundle": ""}
    )
    run_released(PACK + INSTALL, device.root)
    index.requests.clear()
    assert (device.state(digest := device.send({})), index.requests) == ("ready", [])
    with serve_index(device.root / "builds") as builds:
        builds.add("alpha", "1.0+cpu")
        assert "alpha==1.0+cpu" in roost("program", "approve", digest, "--index", builds.url).err


def test_approval_with_public_seeds_is_ready_on_a_released_device(run_released, device):
    files = {"study/main.py": "", "study/requirements.txt": "", "in/bundle": ""}
    write_files(device.root, files)
    run_released(PACK + INSTALL.replace("(), {})", '(), {"public_seeds": True})'), device.root)
    store = ProjectStore(device.root / "device/state")
    assert all(approval.public_seeds for approval in store.decisions().approved.values())
    assert [status.state for status in store.statuses()] == ["ready"]
