"""Output of supervised processes: coloured by service on the console, and written to files."""

import errno
import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO

from roost.chassis.logs import log_format_from_env
from roost.client.formatting.colours import colourize, supports_colour
from roost.client.formatting.text_table import escape_control_characters

_TIMESTAMP = re.compile(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z ")
_ROUTINE = re.compile(r"\S+Z \[info\] ")
_LEVEL = re.compile(r"\[(warning|error) *\]")
_PATTERN_WARNING = re.compile(r"\d+: Warning: ACL pattern '.*' does not contain '%c' or '%u'\.")
"""Mosquitto prints this at every reload, for each rule that is the same for all devices."""
_LEVEL_COLOURS = {"warning": "33", "error": "31"}

PALETTE = ("36", "33", "35", "32", "34", "96", "93", "95", "92", "94")
"""ANSI colour codes that are readable on both dark and light backgrounds."""
PROCESS_ENDED_EVENT = "process.ended"
"""The event that the supervisor logs when a process exits on its own."""

_ROTATE_AT_BYTES = 5_000_000
"""The size in bytes at which a log is rotated to NAME.log.1; a service uses up to twice that."""


@contextmanager
def ignore_full_disk() -> Iterator[None]:
    """Drop console output that is redirected to a full disk. A closed console still raises."""
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS):
            raise


def _format_warning(event: str, **fields: object) -> str:
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"
    if log_format_from_env() == "json":
        return json.dumps({**fields, "event": event, "level": "warning", "timestamp": now})
    return " ".join([f"{now} [warning] {event}", *(f"{k}={v}" for k, v in fields.items())])


def shorten_log_line(line: str) -> str:
    """Shorten a log line for the console: show only the local time of day."""
    stamp = _TIMESTAMP.match(line)
    if stamp is None:
        return line
    at = datetime.fromisoformat(stamp[0].strip()).astimezone()
    return f"{at:%H:%M:%S} {line[stamp.end() :]}"


class LogSink:
    """The destination for the log lines of all services.

    Lines that a file cannot take are dropped, and their number is logged once it can.

    Args:
        folder: The folder that gets one NAME.log per service.
        console: The stream for live output, or None to write only to files.
        names: The service names, used to assign colours and align the prefixes.

    Attributes:
        console_error: The error that ended console output, if any. Logging to files continues.
        hides_routine_lines: Whether lines at the level `info` are written only to the files.
    """

    def __init__(self, folder: Path, console: TextIO | None, names: list[str]) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.console_error: OSError | None = None
        self.hides_routine_lines = False
        self._folder = folder
        self._console = console
        self._colours = {n: PALETTE[i % len(PALETTE)] for i, n in enumerate(names)}
        self._width = max((len(n) for n in names), default=0)
        self._use_colour = console is not None and supports_colour(console)
        self._files: dict[str, TextIO] = {}
        self._dropped = Counter[str]()

    def write(self, name: str, line: str) -> None:
        """Record a line printed by the service `name`."""
        if _PATTERN_WARNING.fullmatch(line):
            return
        self._to_file(name, line)
        if self._console is None or (self.hides_routine_lines and _ROUTINE.match(line)):
            return
        prefix = f"{name:<{self._width}} |"
        line = escape_control_characters(shorten_log_line(line))
        if self._use_colour:
            prefix = colourize(prefix, self._colours.get(name, "37"))
            line = _LEVEL.sub(lambda match: colourize(match[0], _LEVEL_COLOURS[match[1]]), line)
        try:
            with ignore_full_disk():
                print(f"{prefix} {line}", file=self._console, flush=True)
        except OSError as error:  # The terminal closed, or a reader such as `head` exited.
            self.console_error, self._console = error, None

    def log_exit(self, name: str, code: int, failures: int, restart_delay_s: float) -> None:
        """Record a process's exit in its log file.

        Args:
            name: The service name.
            code: The exit code.
            failures: The number of consecutive early exits.
            restart_delay_s: The restart delay in seconds.
        """
        fields = {"code": code, "in_a_row": failures, "again_s": restart_delay_s}
        self._to_file(name, _format_warning(PROCESS_ENDED_EVENT, **fields))

    def close(self) -> None:
        """Close the files."""
        for file in self._files.values():
            file.close()
        self._files.clear()

    def _to_file(self, name: str, line: str) -> None:
        if dropped := self._dropped.pop(name, 0):  # The last line may have been truncated.
            line = f"\n{_format_warning('log.lines_dropped', count=dropped)}\n{line}"
        try:
            self._append(name, line)
        except OSError:
            self._dropped[name] = dropped + 1
            if (file := self._files.pop(name, None)) is not None:
                with suppress(OSError):  # Closing also frees the space of a deleted log.
                    file.close()

    def _append(self, name: str, line: str) -> None:
        file = self._files.get(name)
        if file is None or file.tell() > _ROTATE_AT_BYTES:
            path = self._folder / f"{name}.log"
            if file is not None:
                file.close()
                path.replace(path.with_suffix(".log.1"))
            file = self._files[name] = path.open("a", encoding="utf-8", buffering=1)
            file.seek(0, 2)
        file.write(line + "\n")
