"""`roost device update`: a version is made of what is installed here, and whom it is not for."""

import re
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest
from roost.chassis.version import roost_version
from roost.client.mqtt.connection import BrokerConnection
from roost.projects import uv as installer
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.release import platform_build_key
from roost.protocol.task.topics import PRESENCE
from roost.site.broker import BrokerLaunchPlan
from roost.site.fleet.release_builder import (
    ALERT_DEPENDENCY,
    DEVICE_DEPENDENCIES,
    _pack,
    build_release,
)

from tests.support.cli import Roost
from tests.support.uv import find_uv

ROOT = Path(__file__).parents[3]
KIND = "python-3.11 x86_64"


def test_release_dependencies_match_the_board_distribution() -> None:
    """RELEASE-003."""
    said = tomllib.loads((ROOT / "deploy/board/pyproject.toml").read_text())
    wanted = {re.split("[<>=]", each)[0] for each in said["project"]["dependencies"]}
    assert set(DEVICE_DEPENDENCIES) == wanted
    assert ALERT_DEPENDENCY in said["project"]["optional-dependencies"]["owner"]


@pytest.mark.slow
@pytest.mark.thorough
def test_release_build_is_reproducible(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A device therefore skips files that it already has (RELEASE-003)."""
    monkeypatch.setenv("PATH", str(Path(find_uv()).parent), prepend=":")
    first, again = (build_release(tmp_path / name, [KIND]) for name in ("first", "again"))
    assert first == again
    assert re.fullmatch(rf"{re.escape(roost_version())}[.+][0-9a-f]{{8}}", first.release)
    assert "apprise" in {package.name for package in first.builds[KIND]}
    mine = first.builds[KIND][-1]
    with zipfile.ZipFile(tmp_path / "first" / mine.sha256) as archive:
        assert {"roost/proplet/__main__.py", "roost/updater/launch.py"} <= set(archive.namelist())
    uv = next(package for package in first.builds[KIND] if package.name == "uv")
    with zipfile.ZipFile(tmp_path / "first" / uv.sha256) as archive:
        archive.extractall(tmp_path / "device")
    monkeypatch.delitem(sys.modules, "uv", raising=False)
    monkeypatch.syspath_prepend(tmp_path / "device")
    assert installer.find_uv() == str(tmp_path / "device/bin/uv")
    other = build_release(tmp_path / "first", ["python-3.13 aarch64"]).builds
    own = {each.sha256 for each in first.builds[KIND]}
    assert {each.sha256 for each in other["python-3.13 aarch64"]} & own, "what is plain Python"


def test_a_package_is_reused_only_if_it_is_intact_and_has_the_same_files(tmp_path: Path) -> None:
    files = [("a.py", b"x = 1"), ("b.py", b"")]
    first = _pack(tmp_path, "a", files)
    stored = tmp_path / first.sha256
    content, inode = stored.read_bytes(), stored.stat().st_ino
    assert _pack(tmp_path, "a", reversed(files)) == first
    assert stored.stat().st_ino == inode
    assert _pack(tmp_path, "a", [("a.py", b"x = 2"), files[1]]) != first
    assert _pack(tmp_path, "a", files[:1]) != first
    stored.write_bytes(content + b"appended")  # It is still a valid archive.
    assert _pack(tmp_path, "a", files) == first
    assert stored.read_bytes() == content


def test_build_key_is_derived_from_python_version_and_architecture() -> None:
    """Older devices do not report their Python version."""
    assert platform_build_key(["wasm", "python-3.11"], "x86_64") == KIND
    assert platform_build_key(["wasm"], "x86_64") is None


@pytest.mark.system
@pytest.mark.parametrize("broker", ["embedded"], indirect=True)
def test_update_explains_why_a_device_cannot_be_upgraded(
    broker: BrokerLaunchPlan, roost: Roost
) -> None:
    """The signing key is checked first (RELEASE-001)."""
    where = ["--broker", broker.url, "--timeout", 10]
    answer = roost("device", "update", *where)
    assert (answer.code, "run this on the broker's machine" in answer.err) == (2, True)
    roost("image", "keygen", "mine")
    answer = roost("device", "update", "--key", "mine.key", *where)
    assert (answer.code, "no device can be upgraded" in answer.err) == (2, True)
    old = Presence(proplet_id="old", status=PresenceStatus.ONLINE, boot_id="b")
    with BrokerConnection.connect(broker.url) as wire:
        wire.publish(PRESENCE.format(proplet_id="old"), old, retain=True)
    answer = roost("device", "update", "old", "--key", "mine.key", *where)
    assert (answer.code, "old cannot be upgraded" in answer.err) == (2, True)
    answer = roost("device", "update", "nobody", "--key", "mine.key", *where)
    assert (answer.code, "unknown proplet nobody" in answer.err) == (2, True)
