"""What a script prints, as progress of its task: people see it wherever they watch the round."""

import json
import re
import time
import warnings
from pathlib import Path
from typing import Any, TextIO

#: The name under which progress holds a printed line.
PRINTED = "printed"
#: The name under which it holds what people should know of, as a list of texts.
WARNINGS = "warnings"
_LONGEST = 500
_MOST_WARNINGS = 5
_COUNT_S = 1.0
_LIBRARIES = "site-packages"
_TERMINAL_CODES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\x08")
_PROGRESS_BARS = (
    # tqdm, up to the bracket that closes its timings: `9/9 [00:01<00:00, 8.1it/s, v_num=0]`
    re.compile(r".*\[[\d:]+(?:<[\d:?]+)?, +[\d.?]+ ?\w*/\w+(?:[^\[\]]|\[[^\[\]]*\])*\]"),
    # Keras, up to its metrics: `7/7 ━━━━━ 0s 2ms/step - loss: 0.31`
    re.compile(r" *\d+/\d+ (?:━+|\[[=>.]+\] -) .*?(?:/step(?: - |$)|$)"),
    # Rich, which Lightning prefers where it is installed
    re.compile(r".*[━╸╺]{5} +\d+(?:/[\d?]+|%).*"),
)


class Printing:
    """Standard output of a script that a proplet runs, where each line of JSON is progress.

    Lines that are JSON objects pass; of all others an object is made. Everything else that a file
    can do is done by the file itself.

    Args:
        file: Standard output.

    Attributes:
        last: The last line that was written.
    """

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self._begun = ""
        self._told: dict[str, Any] = {}
        self._warnings: list[str] = []
        self._counts: dict[str, int] = {}
        self._counted_at: float | None = None
        self.last = ""

    def take_warnings(self) -> None:
        """Let `warn` tell people of this task, and Python's own warnings as well."""
        _people.append(self)
        show = warnings.showwarning

        def tell(
            message: Warning | str,
            category: type[Warning],
            filename: str,
            lineno: int,
            file: TextIO | None = None,
            line: str | None = None,
        ) -> None:
            show(message, category, filename, lineno, file, line)
            # What a library should change in itself is for its makers.
            is_theirs = issubclass(category, FutureWarning) and _LIBRARIES in filename
            if file is None and not is_theirs:
                where = f"{Path(filename).name}, line {lineno}"
                self.warn(f"{category.__name__}: {message} ({where})")

        warnings.showwarning = tell

    def warn(self, text: str) -> None:
        """Tell people, in all progress from now on: only the last one of it stays."""
        text = " ".join(text.split())[:_LONGEST]
        if text not in self._warnings and len(self._warnings) < _MOST_WARNINGS:
            self._warnings.append(text)
            self._send(self._told)
            self._file.flush()

    def count(self, counts: dict[str, int]) -> None:
        """Let all progress say how far the script is, and tell that once a second; `{}` ends it."""
        self._counts, now = counts, time.monotonic()
        if not counts or self._counted_at is None:
            self._counted_at = now if counts else None
        elif now - self._counted_at >= _COUNT_S:
            self._counted_at = now
            self._send(self._told)
            self._file.flush()

    def write(self, text: str) -> int:
        """Write the lines that are whole now."""
        *whole, self._begun = (self._begun + text).split("\n")
        for line in whole:
            self._tell(line)
        if whole:
            self._file.flush()
        return len(text)

    def writelines(self, lines: Any) -> None:
        """Write several texts."""
        for line in lines:
            self.write(line)

    def finish(self) -> None:
        """Write a last line without its end."""
        if self._begun:
            self.write("\n")

    def __getattr__(self, name: str) -> Any:
        """Leave all else to the file."""
        return getattr(self._file, name)

    def _tell(self, line: str) -> None:
        # A line that redraws itself leaves its last state.
        said = _TERMINAL_CODES.sub("", line).rstrip().rpartition("\r")[2]
        found = _object_in(said)
        if found is None:
            said = _without_progress_bar(said)
        if not said:
            return
        self.last = said
        if found is None:
            self._send({PRINTED: said[:_LONGEST]})
        else:
            self._send(found, said)

    def _send(self, found: dict[str, Any], said: str = "") -> None:
        self._told = found
        if self._warnings or self._counts:
            warned = {WARNINGS: self._warnings} if self._warnings else {}
            said = json.dumps({**warned, **self._counts, **found})
        self._file.write((said or json.dumps(found)) + "\n")


_people: list[Printing] = []


def warn(text: str) -> None:
    """Tell people of what looks wrong although the script goes on; they see it once."""
    if _people:
        _people[-1].warn(text)
    else:
        print(text, flush=True)  # noqa: T201 - the script runs alone


def count(counts: dict[str, int]) -> None:
    """Tell people how far the script is, if a proplet runs it; see `Printing.count`."""
    if _people:
        _people[-1].count(counts)


class Complaints:
    """Standard error of a script, which knows whether the script wrote anything there.

    Args:
        file: Standard error.
    """

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self.are_there = False

    def write(self, text: str) -> int:
        """Write it."""
        self.are_there = True
        return self._file.write(text)

    def __getattr__(self, name: str) -> Any:
        """Leave all else to the file."""
        return getattr(self._file, name)


def _without_progress_bar(line: str) -> str:
    """Return the text that follows a progress bar, or the whole line if it has none."""
    for pattern in _PROGRESS_BARS:
        if bar := pattern.match(line[:_LONGEST]):
            return line[bar.end() :].strip()
    return line


def _object_in(line: str) -> dict[str, Any] | None:
    """Return the JSON object that a line is, if it is one."""
    if not line.startswith("{"):
        return None
    try:
        found = json.loads(line)
    except ValueError:
        return None
    return found if isinstance(found, dict) else None
