"""Lists what programs let out of this device, on its disk, for its owner.

A line is written before something leaves, and nobody waits for the disk: SD cards wear out by that.
So a loss of power may take the last lines, which the list then names as a gap. Two files of a
megabyte are kept, some ten thousand lines.
"""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from roost.chassis.clock import boot_id
from roost.chassis.files import sync_descriptor
from roost.chassis.service import Background

NAME: Final = "sent"
_BEFORE: Final = "sent.before"
FILE_BYTES: Final = 1_048_576
_TAIL_BYTES: Final = 262_144
_BEGUN: Final = "begun"
_ENDED: Final = "ended"


@dataclass(frozen=True, slots=True)
class Sent:
    """Something that left.

    Attributes:
        what: An output, a part of a sum, printed lines and so on.
        task: The task that made it; None: several.
        program: What it ran: a guest's SHA-256, or ``program:NAME``; None: see its other lines.
        topic: Where it went.
        bytes: How much it was; None: lines, as they come.
        sum: The private sum that it is hidden in; None: whoever may read the topic can read it.
        devices: With how many devices that sum was planned.
    """

    what: str
    task: str | None
    program: str | None
    topic: str
    bytes: int | None = None
    sum: str | None = None
    devices: int | None = None


_FIELDS: Final = tuple(each.name for each in fields(Sent))


@dataclass(frozen=True, slots=True)
class Gap:
    """Something that the list does not have any more."""

    why: str


def nobody(_sent: Sent) -> None:
    """Keep no list."""


@dataclass
class SentLog(Background):
    """The list.

    Attributes:
        folder: Where it lies.
        clock: Unix seconds that never jump.
        boot: Tells one run of the device from another.
        most_bytes: After so many a file is put aside, and the one before goes.
    """

    folder: Path
    clock: Callable[[], float]
    boot: Callable[[], str] = boot_id
    most_bytes: int = FILE_BYTES
    _number: int | None = None
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def add(self, sent: Sent) -> None:
        """Note that something is about to leave.

        Raises:
            OSError: the disk does not take it, so it must not leave.
        """
        with self._lock:
            number = self._begin()
            told = {name: value for name, value in asdict(sent).items() if value is not None}
            self._write({"n": number, "at": round(self.clock(), 3), **told})
            self._number = number + 1

    def stop(self) -> None:
        """End: nothing is missing so far."""
        with self._lock:
            if self._number is not None:
                self._write({_ENDED: True}, sync=True)
                self._number = None

    def _begin(self) -> int:
        """Return the number of the next line; with the first one of a process, say so."""
        if self._number is None:
            known = (entry["n"] for entry in _entries(self.folder, _TAIL_BYTES) if "n" in entry)
            self._number = max(known, default=0) + 1
            # On a line of its own, whatever a loss of power left.
            self._write({_BEGUN: self.boot()}, before=b"\n", sync=True)
        return self._number

    def _write(self, entry: dict[str, Any], *, before: bytes = b"", sync: bool = False) -> None:
        file = self.folder / NAME
        with file.open("ab") as log:
            log.write(before + json.dumps(entry).encode() + b"\n")
            log.flush()
            if sync:
                sync_descriptor(log.fileno())
            is_long = log.tell() > self.most_bytes
        if is_long:
            file.replace(self.folder / _BEFORE)
            file.write_text(json.dumps({_BEGUN: self.boot()}) + "\n")


def _entries(folder: Path, most: int | None = None) -> Iterator[dict[str, Any]]:
    """Yield what the files hold, the oldest first; what is torn is left out."""
    content = b""
    for name in (_BEFORE, NAME):
        with suppress(FileNotFoundError):  # Any other error must not look like an empty log.
            content += (folder / name).read_bytes()
    for line in content[0 if most is None else -most :].splitlines():
        try:
            found = json.loads(line)
        except ValueError:
            continue
        if isinstance(found, dict):
            yield found


def read(folder: Path, boot: Callable[[], str] = boot_id) -> Iterator[tuple[float, Sent] | Gap]:
    """Yield the list of a proplet, with the time of each line, and with its gaps.

    Args:
        folder: The proplet's state folder.
        boot: Tells this run of the device from another.
    """
    expected, last_boot, is_open = 1, "", False
    for entry in (*_entries(folder), {_BEGUN: boot()}):
        if _BEGUN in entry:
            if is_open and entry[_BEGUN] != last_boot:
                yield Gap("the device lost power: what left it in the minute before may be missing")
            last_boot, is_open = entry[_BEGUN], True
        elif _ENDED in entry:
            is_open = False
        elif "n" in entry:
            number, at = entry.pop("n"), entry.pop("at")
            if number > expected:
                yield Gap(f"{number - expected} older lines are not kept any more")
            expected = number + 1
            # A later version of Roost may have written more.
            told: dict[str, Any] = {name: entry.get(name) for name in _FIELDS}
            yield at, Sent(**told)
