"""The ledgers of the mounts that have a budget, on this device's disk (rules BUDGET-020 ff.).

    budgets/MOUNT/ledger   only ever appended to, but by its owner
    budgets/MOUNT/lock     held by who reads or writes it

An update of Roost and its way back leave both alone. Backups have no file that is named ``lock``,
and it is made first: so a ledger without one is known to be a copy.
"""

import errno
import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from roost.chassis.files import sync, sync_descriptor, write_whole
from roost.chassis.locks import try_lock
from roost.proplet.core.data_grants import Limit
from roost.proplet.core.ledger import Entry, Ledger, demand_room
from roost.proplet.errors import NotCounted
from roost.protocol.task.budgets import Budget

FOLDER: Final = "budgets"
LEDGER: Final = "ledger"
_LOCK: Final = "lock"
_PATIENCE_S: Final = 30.0
_LOOK_S: Final = 0.005
_Stamp = tuple[int, int, int]


@dataclass(slots=True)
class Ledgers:
    """All ledgers of one proplet; several threads and processes may use them at once.

    Attributes:
        state: The proplet's state folder.
        changed: Called when something was counted.
    """

    state: Path
    changed: Callable[[], None] = lambda: None
    _known: dict[str, tuple[_Stamp, Ledger]] = field(default_factory=dict)

    def file(self, mount: str) -> Path:
        """Return where a mount's ledger lies."""
        return self.state / FOLDER / mount / LEDGER

    def budget(self, mount: str, limit: Limit) -> Budget:
        """Return what is spent. A ledger is begun, so that each backup from now on has one."""
        try:
            with self._held(mount) as ledger:
                return ledger.budget(limit)
        except OSError as error:
            why = f"its ledger cannot be read: {error.strerror}"
            return Budget(epsilon=limit.epsilon, delta=limit.delta, problem=why)

    def charge(self, limits: Mapping[str, Limit], entry: Entry) -> None:
        """Count a run for all of these mounts or none. It is on the disk before this returns.

        Raises:
            NotCounted: one has not so much left, or the disk does not keep it.
        """
        try:
            with ExitStack() as stack:
                held = {name: stack.enter_context(self._held(name)) for name in sorted(limits)}
                for name, ledger in held.items():
                    demand_room(name, ledger.budget(limits[name]), entry.cost)
                for name, ledger in held.items() if entry.cost.gaussian else ():
                    self._append(name, ledger, entry)
        except OSError as error:
            raise NotCounted(
                f"this device cannot write down what the task costs: {error.strerror}",
                "Ask its owner to run `roost doctor` there.",
            ) from error
        self.changed()

    def correct(self, mounts: Iterable[str], entry: Entry) -> None:
        """Count less for a run that was charged.

        Raises:
            OSError: the disk does not keep it, and the larger cost stands.
        """
        for name in mounts:
            with self._held(name) as ledger:
                if not ledger.is_copy:
                    self._append(name, ledger, entry)
        self.changed()

    def look(self, mount: str) -> Ledger:
        """Return a ledger without changing anything; an empty one if there is none.

        Raises:
            OSError: it cannot be read.
        """
        file = self.file(mount)
        try:
            ledger = Ledger.read(file.read_bytes())
        except FileNotFoundError:
            return Ledger()
        ledger.is_copy = not file.with_name(_LOCK).exists()
        return ledger

    def go_on(self, mount: str, more: Iterable[Entry]) -> None:
        """Let a ledger count as whole from now on, with these runs: its owner says so.

        Raises:
            OSError: it cannot be written.
        """
        with self._held(mount) as ledger:
            ledger.take_over(more)
            self._replace(mount, b"".join(each.line() for each in ledger.entries.values()))

    def reset(self, mount: str) -> None:
        """Forget all that was spent: its owner says so.

        Raises:
            OSError: it cannot be written.
        """
        with self._held(mount):
            self._replace(mount, b"")

    @contextmanager
    def _held(self, mount: str) -> Iterator[Ledger]:
        file = self.file(mount)
        lock = file.with_name(_LOCK)
        if not file.exists():
            self._make(file.parent.parent, file.parent, lock, file)
        if not lock.exists():  # nothing is charged to a copy, so nobody has to wait
            yield self.look(mount)
            return
        with lock.open("rb") as held:
            _wait_for(held.fileno(), lock)
            stamp, known = _stamp(file), self._known.get(mount)
            if known is None or known[0] != stamp:
                known = self._known[mount] = (stamp, Ledger.read(file.read_bytes()))
            yield known[1]

    def _append(self, mount: str, ledger: Ledger, entry: Entry) -> None:
        file = self.file(mount)
        self._known.pop(mount, None)
        with file.open("r+b") as out:
            end = out.seek(0, os.SEEK_END)
            out.seek(max(0, end - 1))
            if out.read(1) not in (b"", b"\n"):  # power was lost in the midst of a line
                out.seek(0)
                rest = out.read().rpartition(b"\n")[2]
                if Entry.of(rest) is None:
                    out.truncate(out.seek(end - len(rest)))
                else:
                    out.write(b"\n")
            out.write(entry.line())
            out.flush()
            sync_descriptor(out.fileno())
        ledger.add(entry)
        self._known[mount] = (_stamp(file), ledger)

    def _replace(self, mount: str, content: bytes) -> None:
        file = self.file(mount)
        self._known.pop(mount, None)
        write_whole(file, content)
        self._make(file, file.with_name(_LOCK))

    def _make(self, *paths: Path) -> None:
        """Make what is not there, one after the other and durably, for the proplet's own user."""
        self.state.mkdir(parents=True, exist_ok=True)
        owner = self.state.stat()
        for path in paths:
            if path.parent.parent == self.state / FOLDER:
                with suppress(FileExistsError):
                    path.touch(0o600, exist_ok=False)
            else:
                path.mkdir(exist_ok=True)
            if sys.platform != "win32" and os.geteuid() == 0:
                os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
            sync(path.parent)


def _wait_for(handle: int, lock: Path) -> None:
    until = time.monotonic() + _PATIENCE_S
    while not try_lock(handle):
        if time.monotonic() > until:
            raise OSError(errno.EBUSY, "another process holds the ledger", str(lock))
        time.sleep(_LOOK_S)


def _stamp(file: Path) -> _Stamp:
    found = file.stat()
    return found.st_ino, found.st_size, found.st_mtime_ns
