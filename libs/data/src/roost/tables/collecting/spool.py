"""The append-only file in which an inbox's changes wait for their commit (TABLE-043).

A synced append writes one page, whereas a commit also rewrites SQLite's shared-memory file.
Each line is a CRC-32 in eight hexadecimal digits, a space, and a `SpoolRecord` as a JSON array.
Bytes are stored as Latin-1 text.
"""

import json
import os
import stat
import zlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from roost.tables.folder import sync_to_disk

_BYTES_AS_TEXT: Final = "latin-1"


class SpoolRecord(NamedTuple):
    """The changes that one batch of messages makes to an inbox.

    Attributes:
        number: The sequence number, which continues after the spool is emptied.
        events: The journal's new entries: a kind, a topic, a payload, a Unix time and a receipt.
        deliveries: The fields of each new `Delivery`.
        refused: Each refused payload with the reason.
    """

    number: int
    events: Sequence[tuple[str, str, bytes, float, str]]
    deliveries: Sequence[tuple[bytes, bytes, bool]]
    refused: Sequence[tuple[bytes, str]]


class Spool:
    """The spool beside an inbox's database. Anyone may read it, but only one thread writes."""

    def __init__(self, database: Path) -> None:
        self._database, self.path = database, database.with_suffix(".spool")

    def append(self, record: SpoolRecord) -> int:
        """Write a record to disk, and return the spool's size in bytes."""
        text = json.dumps(record, separators=(",", ":"), default=_to_text).encode()
        mode = stat.S_IMODE(self._database.stat().st_mode)
        with open(self.path, "ab", opener=lambda path, flags: os.open(path, flags, mode)) as file:
            if not file.tell():  # The file may be new.
                sync_to_disk(self.path.parent)
            file.write(b"%08x %b\n" % (zlib.crc32(text), text))
            file.flush()
            os.fsync(file.fileno())
            return file.tell()

    def read(self) -> list[SpoolRecord]:
        """Return the records before the first incomplete or damaged one."""
        records = []
        with suppress(FileNotFoundError):
            for line in self.path.read_bytes().split(b"\n")[:-1]:
                if line[:9] != b"%08x " % zlib.crc32(line[9:]):
                    break
                records.append(_parse_record(line[9:]))
        return records

    def clear(self) -> None:
        """Delete all records. The next append syncs the deletion."""
        with suppress(FileNotFoundError):
            if self.path.stat().st_size:
                os.truncate(self.path, 0)


def _parse_record(text: bytes) -> SpoolRecord:
    number, events, deliveries, refused = json.loads(text)
    return SpoolRecord(
        number,
        [(kind, topic, _to_bytes(data), at, receipt) for kind, topic, data, at, receipt in events],
        [(_to_bytes(data), _to_bytes(receipt), flag) for data, receipt, flag in deliveries],
        # SQLite refuses a lone surrogate, which would block every later commit.
        [(_to_bytes(data), reason.encode(errors="replace").decode()) for data, reason in refused],
    )


def _to_text(data: bytes) -> str:
    return data.decode(_BYTES_AS_TEXT)


def _to_bytes(text: str) -> bytes:
    return text.encode(_BYTES_AS_TEXT)
