"""Parts of sums on disk: durable before their arrival is committed."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from roost.chassis.files import Unsynced
from roost.protocol.task.sums import PartHead
from roost.wire.refusal import MALFORMED, Refused

_LINE_END: Final = b"\n"


class PartFiles:
    """The sum server's folder of parts.

    Attributes:
        unsynced: Those that came since the last commit.
    """

    def __init__(self, folder: Path, nonce: Callable[[], str]) -> None:
        """Use a folder; it is created.

        Args:
            folder: Holds the files.
            nonce: Returns a text that no earlier arrival had.
        """
        self.folder, self._nonce = folder, nonce
        self.unsynced = Unsynced(folder)
        folder.mkdir(parents=True, exist_ok=True)
        self._left = frozenset(path.name for path in folder.iterdir())

    def temporary(self) -> Path:
        """Return a new path."""
        return self.folder / self._nonce()

    def take_in(self, payload: bytes) -> tuple[str, PartHead, int]:
        """Keep a part; return its file's name, its head, and where its numbers begin.

        Raises:
            Refused: it is no part.
        """
        found = read_head(payload, len(payload))
        path = self.temporary()
        path.write_bytes(payload)
        self.unsynced.add(path)
        return path.name, *found

    def read(self, path: Path) -> tuple[str, PartHead, int]:
        """Read a part that was fetched to a file.

        Raises:
            Refused: it is no part, and deleted.
        """
        try:
            with path.open("rb") as file:
                found = read_head(file.readline(PartHead.MAX_BYTES + 1), path.stat().st_size)
        except BaseException:
            path.unlink()
            raise
        self.unsynced.add(path)
        return path.name, *found

    def drop(self, names: Iterable[str]) -> None:
        """Remove files that nobody needs any more."""
        for name in names:
            (self.folder / name).unlink(missing_ok=True)

    def tidy(self, kept: Iterable[str]) -> None:
        """Remove what an earlier process left, but these."""
        self.drop(self._left.difference(kept))


def read_head(content: bytes, size: int) -> tuple[PartHead, int]:
    """Read the line before the numbers; return it, and where they begin.

    Args:
        content: A part, or its beginning.
        size: Of the whole part.

    Raises:
        Refused: it is no part.
    """
    line = content[: content.find(_LINE_END) + 1]
    if not line.endswith(_LINE_END):
        raise Refused(MALFORMED, "a part begins with a line of JSON")
    head = PartHead.decode(line)
    if len(line) + 4 * head.count != size or not head.count:
        raise Refused(MALFORMED, f"a part of {head.count} numbers has {size - len(line)} bytes")
    return head, len(line)
