"""A copy of a whole state folder as it was at one instant, while everything runs on.

Each service commits to a database of its own. Copied one after another, the set would be one that
never was: a coordinator that knows a round as complete, beside a model server that has not heard of
its model. So all databases are held at once: nobody can commit for the moment that it takes to
begin a read of each, and to link the files beside them. What comes out is what a loss of power at
that moment would have left, which services recover from by their own rules.
"""

import os
import shutil
import sqlite3
from collections.abc import Iterator, MutableMapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from roost.chassis.locks import try_lock
from roost.cli.errors import CliError, UsageProblem
from roost.cli.state import StateDir
from roost.cli.upkeep.contents import STAGING, databases, is_database, scan
from roost.site.files import is_root, locked, private_folder

#: A service that waits longer than 5 s for its own database ends.
_HELD_WITHIN_S = 3.0
_TWICE = 2


@contextmanager
def snapshot(
    state: StateDir, *, with_data: bool, skipped: MutableMapping[Path, str] | None = None
) -> Iterator[Path]:
    """Yield a folder that holds the copy, for as long as the block lasts.

    Args:
        state: What is copied.
        with_data: Whether private data is, too.
        skipped: Receives the reason for each entry that cannot be saved.

    Raises:
        UsageProblem: the folder cannot be written, or another backup of it runs.
        CliError: a database cannot be held or read.
    """
    with _staging(state.root) as staging, ExitStack() as readers:
        copy = staging / "state"  # open to whom the original is, in a folder that is not
        names = [path.relative_to(state.root) for path in databases(state.root)]
        with _held(state, names):
            reading = [(readers.enter_context(_reader(state.root / d)), d) for d in names]
            # Twice: a file that is given another name meanwhile is under one of the two.
            for _ in range(_TWICE):
                contents = scan(state.root, with_data=with_data)
                for name in sorted(contents.files):
                    _link(state.root / name, copy / name)
        for name in contents.user_folders:
            (copy / name).mkdir(parents=True, exist_ok=True)
        if skipped is not None:
            skipped.update(sorted(contents.skipped.items()))
        for reader, name in reading:
            with _in_words(state.root / name):
                _copy(reader, copy / name)
        _resemble(state.root, copy)
        yield copy


@contextmanager
def _staging(root: Path) -> Iterator[Path]:
    """A private folder beside what is copied: files of one disk are linked, not copied."""
    folder = root / STAGING
    try:
        private_folder(folder)
    except OSError as problem:
        raise UsageProblem(f"cannot write to {root}: {problem.strerror}") from problem
    handle = os.open(folder, os.O_RDONLY)
    try:
        if not try_lock(handle):
            raise UsageProblem(f"another backup of {root} is running: wait until it has finished")
        _empty(folder)  # what a killed one left
        try:
            yield folder
        finally:
            shutil.rmtree(folder)
    finally:
        os.close(handle)


def _empty(folder: Path) -> None:
    for path in folder.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


@contextmanager
def _held(state: StateDir, names: Sequence[Path]) -> Iterator[None]:
    """Block commits to all databases, and changes of the broker's users."""
    with ExitStack() as holders:
        if (state.broker / "site.json").exists():
            holders.enter_context(locked(state.broker))
        for name in names:
            holder = holders.enter_context(_open(state.root / name))
            with _in_words(state.root / name):
                holder.execute("BEGIN IMMEDIATE")
            holders.callback(holder.rollback)
        yield


@contextmanager
def _reader(path: Path) -> Iterator[sqlite3.Connection]:
    """A connection that goes on seeing the database as it is now."""
    with _open(path) as reader:
        with _in_words(path):
            reader.execute("BEGIN")
            reader.execute("SELECT count(*) FROM sqlite_master").fetchone()
        yield reader


@contextmanager
def _open(path: Path) -> Iterator[sqlite3.Connection]:
    uri = f"{path.absolute().as_uri()}?mode=rw"
    with _in_words(path):
        database = sqlite3.connect(uri, uri=True, isolation_level=None, timeout=_HELD_WITHIN_S)
    with closing(database):
        yield database


@contextmanager
def _in_words(path: Path) -> Iterator[None]:
    try:
        yield
    except sqlite3.Error as problem:
        raise CliError(f"{path} cannot be read: {problem}; nothing was written") from problem


def copy_database(path: Path, into: Path) -> None:
    """Write one service's database as it is now to another file, while the service runs on.

    Raises:
        CliError: it cannot be read.
    """
    with _reader(path) as reader:
        _copy(reader, into)


def _copy(reader: sqlite3.Connection, into: Path) -> None:
    """Write a database as the reader sees it."""
    into.parent.mkdir(parents=True, exist_ok=True)
    with closing(sqlite3.connect(into)) as copy:
        reader.backup(copy)


def _resemble(root: Path, copy: Path) -> None:
    """Give folders and databases the rights and owners of the original; files are linked.

    The broker's folders stay where they are empty, too: mosquitto could not make its store.
    """
    for folder in (each for each in root.glob("broker/*") if each.is_dir()):
        (copy / folder.relative_to(root)).mkdir(parents=True, exist_ok=True)
    made = (
        each for each in copy.rglob("*") if each.is_dir() or is_database(each.relative_to(copy))
    )
    for path in (copy, *(each for each in made if not each.is_symlink())):
        with suppress(FileNotFoundError):  # it is gone meanwhile
            like = (root / path.relative_to(copy)).stat()
            path.chmod(like.st_mode & 0o777 | 0o700)
            if is_root():
                shutil.chown(path, like.st_uid, like.st_gid)


def _link(source: Path, target: Path) -> None:
    """Link or copy a file. One that disappears meanwhile is no longer needed."""
    if target.exists():
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(source, target)
    except FileNotFoundError:
        return
    except OSError:  # another file system, or another user's file
        try:
            shutil.copy2(source, target)
        except FileNotFoundError:
            return
