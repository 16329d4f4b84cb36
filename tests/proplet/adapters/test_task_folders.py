"""Folders that a guest wrote are measured and removed without trusting what is in them."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from roost.proplet.adapters.task_folders import TaskFolders
from roost.proplet.guest import untrusted_dirs
from roost.proplet.guest.untrusted_dirs import (
    MAX_DEPTH,
    measure_directory,
    open_regular_file,
    remove_tree,
)

from tests.support.platforms import linux_only


def test_directory_size_sums_files_without_following_symlinks(tmp_path: Path) -> None:
    (tmp_path / "a").write_bytes(b"12345")
    (tmp_path / "d").mkdir()
    (tmp_path / "d/b").write_bytes(b"123")
    with (tmp_path / "sparse").open("wb") as file:
        file.truncate(1_000_000)
    link = tmp_path / "link"
    link.symlink_to("/usr")
    assert measure_directory(tmp_path).size == 1_000_008 + link.lstat().st_size
    assert measure_directory(tmp_path).excess is None


@linux_only
def test_deleted_files_count_while_still_open(tmp_path: Path) -> None:
    """GUEST-031."""
    folder = tmp_path / "out"
    folder.mkdir()
    with (folder / "gone").open("wb") as gone, (tmp_path / "other").open("wb") as other:
        for file in (gone, other):
            file.truncate(1000)
            Path(file.name).unlink()
        (folder / "there").write_bytes(b"12345")
        assert measure_directory(folder, os.getpid()).size == 1005
        assert measure_directory(folder).size == 5
        (tmp_path / "link").symlink_to(tmp_path)  # a state folder may be named by one
        assert measure_directory(tmp_path / "link/out", os.getpid()).size == 1005
    assert measure_directory(folder, os.getpid()).size == 5
    assert measure_directory(folder, 2**22 + 1).size == 5  # it has ended


def test_entry_count_over_the_limit_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(untrusted_dirs, "MAX_ENTRIES", 3)
    for name in "abc":
        (tmp_path / name).touch()
    assert measure_directory(tmp_path).excess is None
    (tmp_path / "d").touch()
    assert "more than 3 files" in str(measure_directory(tmp_path).excess)


def test_nesting_over_the_depth_limit_is_reported(tmp_path: Path) -> None:
    place = tmp_path
    for _ in range(MAX_DEPTH):
        place = place / "d"
        place.mkdir()
    assert measure_directory(tmp_path).excess is None
    (place / "d").mkdir()
    assert "nested" in str(measure_directory(tmp_path).excess)


def test_tree_beyond_path_max_is_reported_unreadable_but_can_be_removed(tmp_path: Path) -> None:
    root = tmp_path / "root"
    root.mkdir()
    handle = os.open(root, os.O_RDONLY)
    for _ in range(20):
        os.mkdir("x" * 255, dir_fd=handle)
        inner = os.open("x" * 255, os.O_RDONLY, dir_fd=handle)
        os.close(handle)
        handle = inner
    os.close(handle)
    assert "cannot be read" in str(measure_directory(root).excess)
    remove_tree(root)
    assert list(tmp_path.iterdir()) == []


def test_missing_directory_has_size_zero(tmp_path: Path) -> None:
    """A guest can delete a folder during the measurement."""
    assert measure_directory(tmp_path / "gone").size == 0


def test_remove_tree_deletes_recursively_without_following_symlinks(tmp_path: Path) -> None:
    (tmp_path / "keep").mkdir()
    (tmp_path / "keep/precious").touch()
    tree = tmp_path / "tree"
    (tree / "a/b/c").mkdir(parents=True)
    (tree / "a/b/file").touch()
    (tree / "a/link").symlink_to(tmp_path / "keep")
    remove_tree(tree)
    remove_tree(tree)
    (tmp_path / "file").touch()
    remove_tree(tmp_path / "file")
    (tmp_path / "link").symlink_to(tmp_path / "keep")
    remove_tree(tmp_path / "link")
    assert [path.name for path in tmp_path.iterdir()] == ["keep"]
    assert (tmp_path / "keep/precious").exists()


def test_only_regular_files_are_opened(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("x")
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "folder").mkdir()
    os.mkfifo(tmp_path / "pipe")
    handle = open_regular_file(tmp_path, "file")
    assert handle is not None
    assert os.read(handle, 9) == b"x"
    os.close(handle)
    for name in ("link", "folder", "pipe", "missing"):
        assert open_regular_file(tmp_path, name) is None


@linux_only
def test_task_folder_is_removed_with_its_last_attempt(tmp_path: Path) -> None:
    tasks = TaskFolders(tmp_path)
    for number in (1, 2, 10):
        tasks.attempt("t:1", number).out.mkdir(parents=True)
    (tmp_path / "t:1/note").touch()
    assert [number for number, _ in tasks.attempts("t:1")] == [1, 10, 2]
    assert len(list(tasks.all_attempts())) == 3
    for number in (1, 2):
        tasks.remove(tasks.attempt("t:1", number))
    assert [number for number, _ in tasks.attempts("t:1")] == [10]
    (tmp_path / "t:1/note").unlink()
    tasks.remove(tasks.attempt("t:1", 10))
    assert not (tmp_path / "t:1").exists()
    assert list(TaskFolders(tmp_path / "none").all_attempts()) == []


class _Killed(Exception):  # noqa: N818 - what a test does
    pass


@pytest.mark.parametrize("steps", range(7))
def test_interrupted_removal_is_finished_at_the_next_startup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps: int
) -> None:
    tasks = TaskFolders(tmp_path)
    attempt = tasks.attempt("t:1", 1)
    attempt.out.mkdir(parents=True)
    for file in (attempt.stdout, attempt.out / "update"):
        file.touch()
    left = iter(range(steps))

    def killed(action: Callable[..., None]) -> Callable[..., None]:
        def do(*args: str) -> None:
            if next(left, None) is None:
                raise _Killed
            action(*args)

        return do

    with monkeypatch.context() as patch, suppress(_Killed):
        for name in ("rename", "unlink", "rmdir"):
            patch.setattr(os, name, killed(getattr(os, name)))
        tasks.remove(attempt)
    tasks.finish_removals()
    for each in tasks.all_attempts():
        tasks.remove(each)
    assert list(tmp_path.iterdir()) == []


def test_attempt_can_be_removed_by_several_threads_at_once(tmp_path):
    """After a restart, the startup sweep and a pending discard remove the same attempt."""
    folders = TaskFolders(tmp_path)
    attempt = folders.attempt("t", 1)
    for number in range(200):
        (attempt.root / str(number)).mkdir(parents=True)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(folders.remove, [attempt] * 4))
    assert list(tmp_path.iterdir()) == []
