"""Command output, as text for people or JSON for programs.

Each command gets one `CommandOutput`. Results go to stdout; notes, progress and errors go to
stderr, so that a pipe carries only results. With `--json`, every result, note and error is one line
of JSON, errors go to stdout, and progress is not shown.
"""

import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, TextIO

from roost.client.formatting.colours import colourize, supports_colour
from roost.client.formatting.text_table import escape_control_characters, format_table, to_json_line
from roost.wire.notes import Note, NoteLike

if TYPE_CHECKING:
    from roost.wire.message import Message

DATASET_HEADINGS = {"mount": "dataset", "mounts": "datasets"}
_CLEAR_LINE = "\r\x1b[2K"


class CommandOutput:
    """A command's output streams.

    Args:
        as_json: Whether to print one JSON object per result instead of text.
        out: The stream for results.
        err: The stream for progress, notes and errors.
    """

    def __init__(
        self, *, as_json: bool = False, out: TextIO | None = None, err: TextIO | None = None
    ) -> None:
        self.as_json = as_json
        self._out = out or sys.stdout
        self._err = err or sys.stderr
        self._status_shown = False

    def line(self, text: NoteLike = "") -> None:
        """Print a line of the result, unless `--json` is set."""
        if not self.as_json:
            self._clear_status()
            print(escape_control_characters(str(text)), file=self._out, flush=True)

    def text(self, text: str) -> None:
        """Print a chunk of a program's output without adding a newline."""
        self._clear_status()
        if self.as_json:
            print(to_json_line({"printed": text}), file=self._out, flush=True)
        else:
            print(escape_control_characters(text), end="", file=self._out, flush=True)

    def result(self, value: "Mapping[str, object] | Message", text: str | None = None) -> None:
        """Print a result: `value` as JSON with `--json`, otherwise `text` if given."""
        self._clear_status()
        if self.as_json:
            if not isinstance(value, Mapping):
                value = value.model_dump(mode="json", exclude_none=True)
            print(to_json_line(value), file=self._out, flush=True)
        elif text is not None:
            print(escape_control_characters(text), file=self._out, flush=True)

    def table(
        self,
        columns: Sequence[str],
        rows: Iterable[Mapping[str, object]],
        *,
        empty: str,
        headings: Mapping[str, str] | None = None,
    ) -> None:
        """Print rows as an aligned table, or as one JSON object per line.

        Args:
            columns: The keys to show in the table, in order; JSON includes every key. Long values
                in the `message` column are truncated in the table.
            rows: The rows to print.
            empty: The text to print instead of an empty table.
            headings: Column headings that differ from their JSON keys.
        """
        all_rows = list(rows)
        if self.as_json:
            for row in all_rows:
                self.result(row)
            return
        if not all_rows:
            self.line(empty)
            return
        for line in format_table(columns, all_rows, headings):
            self.line(line)

    @property
    def shows_status(self) -> bool:
        """Whether this output displays the transient progress line."""
        return not self.as_json and self._err.isatty()

    def status(self, text: str) -> None:
        """Show progress on a terminal line that each call overwrites."""
        if not self.shows_status:
            return
        width = shutil.get_terminal_size().columns - 1
        self._err.write(_CLEAR_LINE + escape_control_characters(text)[:width])
        self._err.flush()
        self._status_shown = True

    def step(self, text: str) -> None:
        """Show a slow step as progress, or as its own line if stderr is not a terminal."""
        if not self.as_json and not self._err.isatty():
            print(escape_control_characters(text), file=self._err, flush=True)
        self.status(text)

    def note(self, note: NoteLike) -> None:
        """Print a note to stderr, as `{"note": …}` with `--json`."""
        self._clear_status()
        text = str(note)
        line = to_json_line({"note": text}) if self.as_json else escape_control_characters(text)
        print(line, file=self._err, flush=True)

    def warn(self, text: str) -> None:
        """Print a warning, in the same way as a note."""
        self.note(Note.warning(text))

    def error(self, message: str, **details: object) -> None:
        """Print the error that made the command fail."""
        self._clear_status()
        if self.as_json:
            print(to_json_line({"error": message, **details}), file=self._out, flush=True)
        else:
            head = colourize("error:", "31") if supports_colour(self._err) else "error:"
            print(f"{head} {escape_control_characters(message)}", file=self._err, flush=True)

    def _clear_status(self) -> None:
        if self._status_shown:
            self._err.write(_CLEAR_LINE)
            self._err.flush()
            self._status_shown = False
