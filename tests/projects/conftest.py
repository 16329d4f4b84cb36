"""An author's folder, an index, and a device that receives projects without a broker."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from roost.client.projects.packing import PackedProject, Project, pack_project
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.project.inbox import ProjectInbox
from roost.proplet.runtimes.project.installer import ProjectInstaller
from roost.protocol.task.script_names import SIGNATURE_FILE
from roost.site.device.project_approvals import DeviceProjects

from tests.support.cli import roost  # noqa: F401
from tests.support.package_index import PackageIndex, serve_index, write_files


def pack(folder: Path, files: Mapping[str, str | bytes], key: Any = None) -> PackedProject:
    """Write files over a minimal project, and pack it."""
    if not folder.exists():
        write_files(folder, {"main.py": "print(1)\n", "requirements.txt": ""})
    return pack_project(Project(write_files(folder, files), key), [], lambda _: None)


class Device:
    """The project components of one proplet."""

    def __init__(self, root: Path, index: PackageIndex) -> None:
        self.root, self.store = root, ProjectStore(root / "device/state")
        self.installer = ProjectInstaller(ProjectInbox(self.store, tuple), 100, index.url)

    def send(self, files: Mapping[str, str | bytes], key: Any = None) -> str:
        """Edit the project and deliver it; return its digest."""
        packed = pack(self.root / "study", files, key)
        inputs = {"bundle": packed.bundle, SIGNATURE_FILE: packed.signature or b""}
        self.installer.inbox.receive(write_files(self.root / "in", inputs), "deliver", "ada")
        self.installer.poll()
        return packed.digest

    def state(self, digest: str) -> str:
        """Let the proplet act, and return a project's state."""
        self.installer.poll()
        return next(status.state for status in self.store.statuses() if status.digest == digest)


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PackageIndex]:
    with serve_index(tmp_path / "index") as served:
        monkeypatch.setenv("ROOST_PACKAGE_INDEX", served.url)
        monkeypatch.setenv("UV_CACHE_DIR", str(tmp_path / "uv"))
        yield served


@pytest.fixture
def device(tmp_path: Path, index: PackageIndex, monkeypatch: pytest.MonkeyPatch) -> Device:
    """A device that the `roost` command finds, and that installs while the command waits."""
    created, wait = Device(tmp_path, index), DeviceProjects.await_version
    monkeypatch.setenv("ROOST_STATE_DIR", str(tmp_path / "device/state"))
    monkeypatch.setenv("ROOST_DATA_DIR", str(tmp_path / "device/data"))
    monkeypatch.setenv("ROOST_PROPLET_ID", "clinic")
    monkeypatch.setenv("ROOST_TRUST_SITE", "false")
    monkeypatch.setattr("roost.cli.platform_guards.is_linux", lambda: True)
    monkeypatch.setattr(
        DeviceProjects, "await_version", lambda *args: created.installer.poll() or wait(*args)
    )
    return created
