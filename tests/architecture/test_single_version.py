"""Every component has the version that `roost.chassis.version` sets."""

import re
import shutil
import tomllib

import pytest
from roost.chassis.version import VERSION
from roost.wire.releases import SUPPORTED_RELEASES

from scripts.set_version import LOCATIONS, NUMBER, ROOT, WINDOW, set_version
from tests.support.releases import RELEASES

WORKSPACE = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["uv"]["workspace"]


def versions_in(root, name) -> set[str]:
    return set(re.findall(f"{LOCATIONS[name]}({NUMBER})", (root / name).read_text("utf-8")))


@pytest.mark.parametrize("folder", [".", "deploy/board", *WORKSPACE["members"]])
def test_distribution_reads_the_version_module_and_is_rebuilt_when_it_changes(folder):
    settings = tomllib.loads((ROOT / folder / "pyproject.toml").read_text())
    assert "version" in settings["project"]["dynamic"]
    path = settings["tool"]["hatch"]["version"]["path"]
    assert (ROOT / folder / path).samefile(ROOT / "libs/chassis/src/roost/chassis/version.py")
    assert {"file": path} in settings["tool"]["uv"]["cache-keys"]


@pytest.mark.parametrize("name", LOCATIONS)
def test_copy_of_the_version_is_current(name):
    """To fix a failure, run `python scripts/set_version.py`."""
    assert versions_in(ROOT, name) == {VERSION}


def copy_versioned_files(folder):
    for name in (*LOCATIONS, WINDOW):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)


def test_server_supports_its_own_series_and_the_one_before():
    series = dict.fromkeys(number.rpartition(".")[0] for number in (*RELEASES.values(), VERSION))
    assert tuple(series)[-2:] == SUPPORTED_RELEASES


def test_set_version_moves_the_supported_series_only_for_a_new_series(tmp_path):
    copy_versioned_files(tmp_path)
    for version in ("98.76.0", "98.76.1"):
        set_version(tmp_path, version)
        assert f'= ("{SUPPORTED_RELEASES[-1]}", "98.76")' in (tmp_path / WINDOW).read_text("utf-8")


def test_set_version_changes_every_copy_and_nothing_else(tmp_path):
    copy_versioned_files(tmp_path)
    set_version(tmp_path, "98.76.54")
    for name in LOCATIONS:
        assert versions_in(tmp_path, name) == {"98.76.54"}
        reverted = (tmp_path / name).read_bytes().replace(b"98.76.54", VERSION.encode())
        assert reverted == (ROOT / name).read_bytes()


def test_changelog_starts_with_the_current_version():
    changelog = (ROOT / "CHANGELOG.md").read_text("utf-8")
    assert re.findall(r"^## (\S+)", changelog, re.MULTILINE)[0] == VERSION
