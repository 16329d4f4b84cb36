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
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from roost.chassis.locks import try_lock
from roost.cli.errors import CliError, UsageProblem
from roost.cli.state import StateDir
from roost.site.files import is_root, locked, private_folder

DATABASE = "state.sqlite"
_STAGING = ".backup"
#: A service that waits longer than 5 s for its own database ends.
_HELD_WITHIN_S = 3.0
#: Services make these files again, or they are of no use to another process.
_TRANSIENT_FOLDERS = {("logs",), ("blobs",), ("releases",), ("broker", "store"), (_STAGING,)}
_TRANSIENT_NAMES = ("lock", f"{DATABASE}-wal", f"{DATABASE}-shm", f"{DATABASE}-journal")
_TRANSIENT_ENDS = (".partial", ".part")
_BROKERS_STORE = "mosquitto.db"
_TWICE = 2


@contextmanager
def snapshot(state: StateDir, *, with_data: bool) -> Iterator[Path]:
    """Yield a folder that holds the copy, for as long as the block lasts.

    Args:
        state: What is copied.
        with_data: Whether private data is, too.

    Raises:
        UsageProblem: the folder cannot be written, or another backup of it runs.
        CliError: a database cannot be held or read.
    """
    with _staging(state.root) as staging, ExitStack() as readers:
        copy = staging / "state"  # open to whom the original is, in a folder that is not
        databases = sorted(_wanted(state.root, with_data, DATABASE))
        with _held(state, databases):
            reading = [(readers.enter_context(_reader(state.root / d)), d) for d in databases]
            # Twice: a file that is given another name meanwhile is under one of the two.
            for _ in range(_TWICE):
                for name in sorted(_wanted(state.root, with_data)):
                    _link(state.root / name, copy / name)
        for reader, name in reading:
            with _in_words(state.root / name):
                _copy(reader, copy / name)
        _resemble(state.root, copy)
        yield copy


@contextmanager
def _staging(root: Path) -> Iterator[Path]:
    """A private folder beside what is copied: files of one disk are linked, not copied."""
    folder = root / _STAGING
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


def _wanted(root: Path, with_data: bool, only: str | None = None) -> Iterator[Path]:
    """Yield the files to copy, relative to the root; databases only if they are asked for."""
    for start in (each for each in _starts(root) if not _is_transient(each, with_data)):
        for place, folders, files in os.walk(root / start):
            here = Path(place).relative_to(root)
            folders[:] = [f for f in folders if not _is_transient(here / f, with_data)]
            for name in files:
                path = here / name
                if name == DATABASE if only else name != DATABASE and _is_kept(root / path):
                    yield path


def _starts(root: Path) -> Iterator[Path]:
    """Yield the root, and services' folders that lie elsewhere, as systemd's dynamic users' do.

    No other link is followed: guests may make some.
    """
    yield Path()
    for parent in (root, root / "proplets"):
        for each in sorted(parent.iterdir()) if parent.is_dir() else ():
            if each.is_symlink() and each.is_dir():
                yield each.relative_to(root)


def _is_transient(folder: Path, with_data: bool) -> bool:
    parts = folder.parts
    match parts:
        case ("teams", _, _, *_):
            return _is_transient(Path(*parts[2:]), with_data)  # a state folder of its own
        case ("data",) | ("proplets", _, "data"):
            return not with_data
        case ("proplets", _, "state", "images" | "printed"):
            return True  # a cache, and a log
        case ("proplets", _, "state", "sums"):
            return True  # keys, and what they may never do again: an older copy would allow it
        case ("proplets", _, "state", "programs" | "kept"):
            return not with_data  # what programs and guests keep comes from the device's data
        case _:
            return parts in _TRANSIENT_FOLDERS


def _is_kept(path: Path) -> bool:
    name = path.name
    if name in _TRANSIENT_NAMES or name.endswith(_TRANSIENT_ENDS):
        return False
    return not name.startswith(_BROKERS_STORE) and path.is_file() and not path.is_symlink()


@contextmanager
def _held(state: StateDir, databases: Sequence[Path]) -> Iterator[None]:
    """Block commits to all databases, and changes of the broker's users."""
    with ExitStack() as holders:
        if (state.broker / "site.json").exists():
            holders.enter_context(locked(state.broker))
        for name in databases:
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
    made = (each for each in copy.rglob("*") if each.is_dir() or each.name == DATABASE)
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
