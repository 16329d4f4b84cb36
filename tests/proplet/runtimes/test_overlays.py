"""Several devices of one machine run one command in one folder, each with its own changes."""

import os
from dataclasses import replace
from pathlib import Path

import pytest
from roost.proplet.guest.untrusted_dirs import remove_tree
from roost.proplet.runtimes.program import overlay_filesystem
from roost.proplet.runtimes.program.runtime import Program

from tests.proplet.programs import runtime

from .test_programs import no_sandbox, python, run, sandbox_mode

__all__ = ["no_sandbox", "sandbox_mode"]  # fixtures

_SAVES = """
from pathlib import Path
for file in (Path("best.pt"), Path("runs/log")):
    file.write_text(file.read_text() + "+" if file.exists() else "new")
    print(file.read_text())
"""


@pytest.fixture
def laid(tmp_path: Path) -> None:
    """Skip a test where the kernel lays no overlays."""
    if why := overlay_filesystem.unsupported_overlays([tmp_path], tmp_path):
        pytest.skip(why[tmp_path])


def devices(folder: Path, code: str, **more: object) -> list[Program]:
    """Return the program of two devices, whose owner allows them the folder that it runs in."""
    work = folder / "work"
    (work / "runs").mkdir(parents=True)
    (work / "best.pt").write_text("mine")
    found = python(folder, code, overlay=[str(work)], **more)
    return [
        replace(found, programs=replace(runtime(folder), folder=work / f".roost/{name}"))
        for name in ("a", "b")
    ]


def said(program: Program, folder: Path) -> list[str]:
    """Run it; what it printed."""
    outcome = run(program, folder)
    assert outcome.reason is None, outcome
    return (folder / "stdout").read_text().split()


@pytest.mark.usefixtures("laid", "sandbox_mode")
def test_each_device_writes_to_its_own_overlay(tmp_path: Path) -> None:
    """PROG-036."""
    tmp_path.chmod(0o755)
    one, two = devices(tmp_path, _SAVES, user="root" if os.geteuid() == 0 else None)
    assert said(one, tmp_path) == ["mine+", "new"]
    assert said(one, tmp_path) == ["mine++", "new+"]
    assert said(two, tmp_path) == ["mine+", "new"]
    work = tmp_path / "work"
    assert (work / "best.pt").read_text() == "mine"
    assert not [*(work / "runs").iterdir()]
    kept = overlay_filesystem.overlay_upper_directory(
        one.programs.folder / "changes/x/_no-data", work
    )
    assert (kept / "best.pt").read_text() == "mine++"


@pytest.mark.usefixtures("laid")
def test_writable_folder_inside_an_overlay_is_written_directly(tmp_path: Path) -> None:
    """PROG-036."""
    tmp_path.chmod(0o755)
    user = "root" if os.geteuid() == 0 else None
    one, two = devices(tmp_path, _SAVES, write=[str(tmp_path / "work/runs")], user=user)
    assert said(one, tmp_path) == ["mine+", "new"]
    assert said(two, tmp_path) == ["mine+", "new+"]
    assert (tmp_path / "work/runs/log").read_text() == "new+"


@pytest.mark.usefixtures("laid")
def test_warm_process_restarts_when_the_owner_replaces_a_file(tmp_path: Path) -> None:
    """Editors replace files, and the overlay would keep showing the old version (PROG-036)."""
    code = """
import json, os, socket
control = socket.socket(fileno=int(os.environ["ROOST_CONTROL"]))
lines = control.makefile()
while True:
    print(os.getpid(), open("best.pt").read(), flush=True)
    control.sendall(b'{"done": true}\\n')
    if not lines.readline():
        break
"""
    user = "root" if os.geteuid() == 0 else None
    one, _ = devices(tmp_path, code, stay=True, unconfined=True, user=user)
    first, again = said(one, tmp_path), said(one, tmp_path)
    assert first == again
    (tmp_path / "work/.saved").write_text("edited")
    (tmp_path / "work/.saved").rename(tmp_path / "work/best.pt")
    process, text = said(one, tmp_path)
    assert text == "edited"
    assert process != first[0]
    one.programs.warm_pool.evict_stale({})


def test_devices_share_the_folder_when_overlays_are_unsupported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tmp_path.chmod(0o755)
    monkeypatch.setattr(
        overlay_filesystem, "unsupported_overlays", lambda folders, _: dict.fromkeys(folders, "no")
    )
    one, two = devices(tmp_path, _SAVES, user="root" if os.geteuid() == 0 else None)
    assert said(one, tmp_path) == ["mine+", "new"]
    assert said(two, tmp_path) == ["mine++", "new+"]


def test_unconfined_program_reads_any_file_and_inherits_non_roost_env(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PROG-037."""
    monkeypatch.setenv("WANDB_MODE", "offline")
    monkeypatch.setenv("ROOST_PASSWORD", "secret")
    (tmp_path / "elsewhere").write_text("found")
    code = f"""
import os
print(os.environ["WANDB_MODE"], "ROOST_PASSWORD" in os.environ)
print(open({str(tmp_path / "elsewhere")!r}).read())
"""
    assert said(python(tmp_path, code, unconfined=True, user="root"), tmp_path) == [
        "offline",
        "False",
        "found",
    ]


def test_remove_tree_deletes_a_folder_without_permissions(tmp_path: Path) -> None:
    """The kernel leaves a mode 000 folder for each overlay."""
    inner = tmp_path / "gone/work/work"
    inner.mkdir(parents=True)
    inner.chmod(0)
    remove_tree(tmp_path / "gone")
    assert not [*tmp_path.iterdir()]


def test_simulated_device_sets_roost_shard_unless_the_owner_overrides(tmp_path: Path) -> None:
    """PROG-038."""
    code = 'import os; print(os.environ.get("ROOST_SHARD"))'
    for shard, env, expected in ((None, {}, "None"), ("2/3", {}, "2/3"), ("2/3", "a,b", "a,b")):
        allowed = python(tmp_path, code, env={"ROOST_SHARD": env} if env else {})
        programs = replace(allowed.programs, shard=shard)
        assert said(replace(allowed, programs=programs), tmp_path) == [expected]
