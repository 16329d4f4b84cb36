"""Allowed paths that are symbolic links inside another directory of the sandbox (PROG-031)."""

from pathlib import Path
from typing import Any

import pytest
from roost.proplet.runtimes.program.sandbox_mounts import paths_to_expose

from tests.proplet.programs import PREFIXES, sandboxed

from .test_programs import python, run

pytestmark = sandboxed


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A directory with a program's folder, the proplet's state, and two directories elsewhere."""
    tmp_path.chmod(0o755)
    for name in ("work/build", "state", "envs/a", "envs/b"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "file").touch()
    return tmp_path


def visible(folder: Path, read: list[str], names: list[str], **more: Any) -> list[str]:
    """Run a program that may read some paths, and return the names that exist in its sandbox."""
    code = f"import os; print(*(n for n in {names} if os.path.exists(os.path.join('..', n))))"
    paths = [*PREFIXES, *(str(folder / path) for path in read)]
    outcome = run(python(folder, code, read=paths, **more), folder)
    assert outcome.reason is None, outcome.message
    return (folder / "stdout").read_text().split()


@pytest.mark.parametrize(
    ("links", "read"),
    [
        ({"work/env": "{}/envs/a"}, ["work/env"]),
        ({"work/build/env": "../../envs/a"}, ["work/build/env"]),
        ({"work/env": "../current", "current": "envs/a"}, ["work/env"]),
        ({"work/envs": "../envs"}, ["work/envs/a"]),
        ({"work/env": "../current", "current/a": "../envs/a"}, ["work/env/a", "work/env"]),
    ],
)
def test_a_link_exposes_only_its_destination(
    folder: Path, links: dict[str, str], read: list[str]
) -> None:
    """Regression: bubblewrap cannot mount on a symbolic link."""
    for link, destination in links.items():
        (folder / link).parent.mkdir(exist_ok=True)
        (folder / link).symlink_to(destination.format(folder))
    wanted = f"{read[0]}/file"
    assert visible(folder, read, [wanted, "envs/b", "state/file"]) == [wanted]


@pytest.mark.parametrize("link", ["work/link", "link"])
def test_state_stays_hidden_below_a_link(folder: Path, link: str) -> None:
    """The link gives the state a second path."""
    (folder / link).symlink_to(folder)
    names = [f"{link}/envs/a/file", f"{link}/state/file", "state/file"]
    assert visible(folder, [link], names) == names[:1]


@pytest.mark.parametrize("destination", ["../state", "../state/file"])
def test_a_link_into_the_state_exposes_nothing(folder: Path, destination: str) -> None:
    """Only the state's own path can be allowed."""
    (folder / "work/link").symlink_to(destination)
    assert visible(folder, ["work/link"], ["state/file"]) == []


def test_a_link_that_the_program_can_replace_exposes_nothing(folder: Path) -> None:
    """Otherwise the program could choose what its next run sees."""
    (folder / "work/env").symlink_to("../envs/a")
    write = [str(folder / "work")]
    assert visible(folder, ["work/env"], ["work/env/file", "envs/a"], write=write) == []


def test_a_linked_environment_is_allowed_with_its_destination(folder: Path) -> None:
    """The program's folder contains only the link. An ordinary subdirectory needs no entry."""
    (folder / "work/.venv").symlink_to("../envs/a")
    needed = [str(folder / "work" / name) for name in (".venv", ".venv/file", "build")]
    assert paths_to_expose(needed, folder / "work") == [needed[0], str(folder / "envs/a")]
