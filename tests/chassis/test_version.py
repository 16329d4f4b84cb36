"""The version names the commit of Roost's own clone or build, and no other."""

import os
import runpy
import shutil
import subprocess
from pathlib import Path

import pytest
from roost.chassis import version
from roost.chassis.version import VERSION

SOURCES = "libs/chassis/src"
COMMIT = "1a2b3c4d" * 5


def install(folder: Path) -> dict:
    """Copy the module into the import root `folder`, and return its names."""
    (folder / "roost/chassis").mkdir(parents=True)
    return runpy.run_path(shutil.copy(version.__file__, folder / "roost/chassis"))


def write_head(root: Path, head: bytes) -> None:
    (root / ".git").mkdir()
    (root / ".git/HEAD").write_bytes(head)


def git(folder: Path, command: str) -> str:
    settings = ("user.name=Test", "user.email=test@example.com", "init.defaultRefFormat=files")
    options = [word for setting in settings for word in ("-c", setting)]
    env = {"PATH": os.environ["PATH"]}
    output = subprocess.check_output(["git", *options, *command.split()], cwd=folder, env=env)
    return output.decode().strip()


@pytest.mark.system
@pytest.mark.parametrize(
    ("commands", "clone"),
    [
        ([], "."),
        (["checkout --detach"], "."),
        (["pack-refs --all"], "."),
        (["pack-refs --all", "commit --allow-empty -m second"], "."),
        (["worktree add other", "-C other commit --allow-empty -m second"], "other"),
    ],
)
def test_clone_reports_its_commit_without_running_git(tmp_path, monkeypatch, commands, clone):
    for command in ("init", "commit --allow-empty -m first", *commands):
        git(tmp_path, command)
    commit = git(tmp_path / clone, "rev-parse HEAD")
    monkeypatch.setenv("PATH", "")
    assert install(tmp_path / clone / SOURCES)["roost_version"]() == f"{VERSION}+g{commit[:8]}"


@pytest.mark.parametrize("folder", [f"vendor/roost/{SOURCES}", ".venv/Lib/site-packages", "."])
def test_commit_of_an_enclosing_repository_is_ignored(tmp_path, folder):
    write_head(tmp_path, COMMIT.encode())
    module = install(tmp_path / folder)
    assert module["roost_version"]() == VERSION
    assert module["release_name"]("f" * 64) == f"{VERSION}+ffffffff"


@pytest.mark.parametrize("head", [b"", b"\xff", b"damaged", b"ref: refs/heads/unborn", b"ref: \0"])
def test_unreadable_head_gives_the_plain_version(tmp_path, head):
    write_head(tmp_path, head)
    assert install(tmp_path / SOURCES)["roost_version"]() == VERSION


def test_commit_stored_by_the_build_is_in_the_version_and_release_name(tmp_path):
    module = install(tmp_path)
    (tmp_path / "roost/chassis/commit.txt").write_text(f"{COMMIT}\n")
    assert module["roost_version"]() == f"{VERSION}+g1a2b3c4d"
    assert module["release_name"]("f" * 64) == f"{VERSION}+g1a2b3c4d.ffffffff"


def test_device_updated_over_the_air_reports_the_release_name(tmp_path):
    name = f"{VERSION}+g1a2b3c4d.ffffffff"
    info = tmp_path / f"roost_board-{name}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: roost-board\nVersion: {name}\n")
    assert install(tmp_path)["roost_version"]() == name
