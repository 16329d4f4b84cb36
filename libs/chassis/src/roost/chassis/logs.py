"""Structured logging: structlog events named ``noun.verb_past``, as console text or JSON lines.

``set_level`` changes the level at runtime, including for existing loggers.
"""

import contextlib
import logging
import os
import sys
from pathlib import Path
from typing import Any, Final

import structlog
from roost.chassis.log_text import SUMMARY, simplify_fields

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}


LAST_LOG_FILE: Final = "last.log"
"""The file in a state folder with the latest log lines, in case standard error is not captured."""
_MAX_FILE_BYTES: Final = 65_536
_shown: int = logging.INFO
_kept: Path | None = None


def copy_logs_to(file: Path) -> None:
    """Also write subsequent log lines to a size-limited file."""
    global _kept  # noqa: PLW0603 - process-wide, like the level
    _kept = file


def _append(file: Path, line: str) -> None:
    """Append a line to a file, dropping the older half when it exceeds the size limit."""
    with file.open("a", encoding="utf-8", errors="replace") as log:
        log.write(line + "\n")
        is_long = log.tell() > _MAX_FILE_BYTES
    if is_long:
        file.write_bytes(file.read_bytes()[-_MAX_FILE_BYTES // 2 :])


def set_level(level: str) -> None:
    """Set the minimum log level for all loggers in this process."""
    global _shown  # noqa: PLW0603 - the one level of this process
    _shown = LEVELS[level]


def _leveled() -> Any:
    """Return a logger class that checks the process's current log level on every call."""
    base: Any = structlog.make_filtering_bound_logger(logging.DEBUG)

    def guarded(name: str, value: int) -> Any:
        method = getattr(base, name)

        def log(self: Any, event: str, *args: Any, **fields: Any) -> Any:
            return method(self, event, *args, **fields) if value >= _shown else None

        return log

    return type("Leveled", (base,), {name: guarded(name, LEVELS[name]) for name in LEVELS})


def log_format_from_env() -> str:
    """Return ROOST_LOG_FORMAT for a process without service settings; `console` by default."""
    return "json" if os.environ.get("ROOST_LOG_FORMAT") == "json" else "console"


def configure(service: str, level: str, log_format: str) -> None:
    """Configure logging to standard error. Only JSON lines name the service."""
    set_level(level)
    output = _text_processors() if log_format == "console" else _json_processors(service)
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            *output,
        ],
        wrapper_class=_leveled(),
        logger_factory=lambda *_: _StandardError(),
        cache_logger_on_first_use=True,
    )


def _text_processors() -> list[Any]:
    has_colours = sys.stderr.isatty() and sys.platform != "win32"  # Windows needs colorama.
    renderer = structlog.dev.ConsoleRenderer(
        colors=has_colours,
        pad_event_to=0,
        pad_level=False,
        sort_keys=False,
        # Plain: a traceback with local variables would show private data.
        exception_formatter=structlog.dev.plain_traceback,
    )
    return [simplify_fields, renderer]


def _json_processors(service: str) -> list[Any]:
    def name_service(_logger: Any, _method: str, event: dict[str, Any]) -> dict[str, Any]:
        event.pop(SUMMARY, None)
        event.setdefault("service", service)
        return event

    return [name_service, structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]


class _StandardError:
    """A logger that looks up ``sys.stderr`` on every write, since the stream may be replaced."""

    def msg(self, message: str) -> None:
        with contextlib.suppress(OSError):  # A full disk must not make logging fatal.
            # Write each line in one call. print makes two, so threads could interleave.
            sys.stderr.write(message + "\n")
            sys.stderr.flush()
        if _kept is not None:
            with contextlib.suppress(OSError):
                _append(_kept, message)

    debug = info = warning = error = critical = exception = msg


def get_logger(**bound: Any) -> Any:
    """Return a structured logger that adds the given fields to every log line."""
    return structlog.get_logger(**bound)
