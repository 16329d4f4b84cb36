"""How a command speaks: to a person in text, to a program in JSON.

A command gets one `Output`. Results go to stdout; notes, progress and errors go to stderr, so that
a pipe carries results only. With `--json` every result, note and error is one line of JSON, errors
go to stdout, and there is no progress.
"""

import os
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, TextIO

from roost.chassis.files import replacing
from roost.cli.errors import UsageProblem
from roost.client.table import dump, harmless, table

if TYPE_CHECKING:
    from roost.wire.message import Message

#: ANSI codes that stay readable on dark and on light backgrounds.
PALETTE = ("36", "33", "35", "32", "34", "96", "93", "95", "92", "94")
_CLEAR_LINE = "\r\x1b[2K"


def wants_colour(stream: TextIO) -> bool:
    """Colour only where a person looks: a terminal, and NO_COLOR not set (no-color.org)."""
    return not os.environ.get("NO_COLOR") and stream.isatty()


def paint(text: str, code: str) -> str:
    """`text` in the ANSI colour `code`."""
    return f"\x1b[{code}m{text}\x1b[0m"


@contextmanager
def saving(target: Path, *, mode: int | None = None) -> Iterator[BinaryIO]:
    """Open the file that a user named for output.

    Args:
        target: a file, which is replaced as a whole; a pipe or a device; or `-`, standard output.
        mode: access rights of the file; None: those it has, or the usual ones.

    Raises:
        UsageProblem: it cannot be written.
    """
    try:
        if str(target) == "-":
            yield sys.stdout.buffer
            sys.stdout.buffer.flush()
        elif target.exists() and not target.is_file():
            with target.open("wb") as out:
                yield out
        else:
            with replacing(target.resolve(), mode=mode) as out:  # a link stays one
                yield out
    except BrokenPipeError:  # the reader has closed the pipe
        raise
    except OSError as problem:
        raise UsageProblem(f"cannot write {target}: {problem.strerror}") from problem


class Output:
    """Where a command writes.

    Args:
        as_json: one JSON object per result instead of text.
        out: results.
        err: progress and errors.
    """

    def __init__(
        self, *, as_json: bool = False, out: TextIO | None = None, err: TextIO | None = None
    ) -> None:
        self.as_json = as_json
        self._out = out or sys.stdout
        self._err = err or sys.stderr
        self._status_shown = False

    def line(self, text: str = "") -> None:
        """A line of the answer; not printed with `--json`."""
        if not self.as_json:
            self._drop_status()
            print(harmless(text), file=self._out, flush=True)

    def text(self, text: str) -> None:
        """A piece of what a program prints, without a line feed of our own."""
        self._drop_status()
        if self.as_json:
            print(dump({"printed": text}), file=self._out, flush=True)
        else:
            print(harmless(text), end="", file=self._out, flush=True)

    def result(self, value: "Mapping[str, object] | Message", text: str | None = None) -> None:
        """The answer: `value` with `--json`, of a message what it says, else `text` if any."""
        self._drop_status()
        if self.as_json:
            if not isinstance(value, Mapping):
                value = value.model_dump(mode="json", exclude_none=True)
            print(dump(value), file=self._out, flush=True)
        elif text is not None:
            print(harmless(text), file=self._out, flush=True)

    def table(
        self, columns: Sequence[str], rows: Iterable[Mapping[str, object]], *, empty: str
    ) -> None:
        """Rows as an aligned table, or as one JSON object a line.

        Args:
            columns: keys of the rows to show to people, in order; JSON gets every key. Long texts
                of the column `message` are cut for people.
            rows: what to show.
            empty: said to people when there is no row.
        """
        found = list(rows)
        if self.as_json:
            for row in found:
                self.result(row)
            return
        if not found:
            self.line(empty)
            return
        for line in table(columns, found):
            self.line(line)

    @property
    def shows_status(self) -> bool:
        """Whether anybody sees what `status` gets."""
        return not self.as_json and self._err.isatty()

    def status(self, text: str) -> None:
        """Progress: a line on the terminal that each call rewrites."""
        if not self.shows_status:
            return
        width = shutil.get_terminal_size().columns - 1
        self._err.write(_CLEAR_LINE + harmless(text)[:width])
        self._err.flush()
        self._status_shown = True

    def step(self, text: str) -> None:
        """Progress of a few steps that take long: a log has a line for each, too."""
        if not self.as_json and not self._err.isatty():
            print(harmless(text), file=self._err, flush=True)
        self.status(text)

    def note(self, text: str) -> None:
        """Tell something beside the answer, on stderr; with `--json` as `{"note": …}`."""
        self._drop_status()
        said = dump({"note": text}) if self.as_json else harmless(text)
        print(said, file=self._err, flush=True)

    def error(self, message: str, **details: object) -> None:
        """Why the command ends unsuccessfully."""
        self._drop_status()
        if self.as_json:
            print(dump({"error": message, **details}), file=self._out, flush=True)
        else:
            head = paint("error:", "31") if wants_colour(self._err) else "error:"
            print(f"{head} {harmless(message)}", file=self._err, flush=True)

    def _drop_status(self) -> None:
        if self._status_shown:
            self._err.write(_CLEAR_LINE)
            self._err.flush()
            self._status_shown = False
