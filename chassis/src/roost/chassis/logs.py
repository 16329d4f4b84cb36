"""Logs: structlog events named ``noun.verb_past``, for people or as JSON lines.

The level may change while the process runs (``set_level``); loggers that exist follow.
"""

import contextlib
import logging
import os
import sys
from pathlib import Path
from typing import Any, Final

import structlog

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}


LAST: Final = "last.log"
"""In a state folder: the last lines of a service whose standard error nobody may keep."""
_KEPT_BYTES: Final = 65_536
_shown: int = logging.INFO
_kept: Path | None = None


def keep_last(file: Path) -> None:
    """Let a file have the last lines, too, from now on."""
    global _kept  # noqa: PLW0603 - as the level
    _kept = file


def _append(file: Path, line: str) -> None:
    """Add a line to a file, which never becomes long."""
    with file.open("a", encoding="utf-8", errors="replace") as log:
        log.write(line + "\n")
        is_long = log.tell() > _KEPT_BYTES
    if is_long:
        file.write_bytes(file.read_bytes()[-_KEPT_BYTES // 2 :])


def set_level(level: str) -> None:
    """Show events from this level on, from now on, whichever logger they come by."""
    global _shown  # noqa: PLW0603 - the one level of this process
    _shown = LEVELS[level]


def _leveled() -> Any:
    """Return a class of loggers that look at the present level before they do anything else."""
    base: Any = structlog.make_filtering_bound_logger(logging.DEBUG)

    def guarded(name: str, value: int) -> Any:
        whole = getattr(base, name)

        def log(self: Any, event: str, *args: Any, **fields: Any) -> Any:
            return whole(self, event, *args, **fields) if value >= _shown else None

        return log

    return type("Leveled", (base,), {name: guarded(name, LEVELS[name]) for name in LEVELS})


def format_in_environment() -> str:
    """Return ROOST_LOG_FORMAT for a process without service settings; `console` by default."""
    return "json" if os.environ.get("ROOST_LOG_FORMAT") == "json" else "console"


def configure(service: str, level: str, log_format: str) -> None:
    """Set the process's logs up; lines go to standard error and name the service."""
    set_level(level)
    renderer: Any = structlog.processors.JSONRenderer()
    exception_text = [structlog.processors.format_exc_info]
    if log_format == "console":
        exception_text = []
        renderer = structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty() and sys.platform != "win32",  # it would want colorama
            pad_event_to=0,
            # Plain: a traceback with local variables would show private data.
            exception_formatter=structlog.dev.plain_traceback,
        )

    def name_service(_logger: Any, _method: str, event: Any) -> Any:
        event.setdefault("service", service)
        return event

    structlog.configure(
        processors=[
            name_service,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            *exception_text,
            renderer,
        ],
        wrapper_class=_leveled(),
        logger_factory=lambda *_: _StandardError(),
        cache_logger_on_first_use=True,
    )


class _StandardError:
    """Writes lines to whatever standard error is now; it may be replaced while loggers live."""

    def msg(self, message: str) -> None:
        with contextlib.suppress(OSError):  # a log on a full disk ends nobody
            # One write a line: print makes two, and another thread's line comes between them.
            sys.stderr.write(message + "\n")
            sys.stderr.flush()
        if _kept is not None:
            with contextlib.suppress(OSError):
                _append(_kept, message)

    debug = info = warning = error = critical = exception = msg


def get_logger(**bound: Any) -> Any:
    """Return a logger with these fields bound."""
    return structlog.get_logger(**bound)
