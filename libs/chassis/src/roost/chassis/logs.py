"""Structured logging: structlog events named ``noun.verb_past``, as console text or JSON lines.

``set_level`` changes the level at runtime, including for existing loggers. structlog is imported
on first use, because it brings in asyncio, and most commands log nothing.
"""

import contextlib
import logging
import os
import sys
from pathlib import Path
from typing import Any, Final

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
_is_quiet = False
"""Whether `log_only_errors` has postponed the configuration of structlog."""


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


def log_format_from_env() -> str:
    """Return ROOST_LOG_FORMAT for a process without service settings; `console` by default."""
    return "json" if os.environ.get("ROOST_LOG_FORMAT") == "json" else "console"


def configure(service: str, level: str, log_format: str) -> None:
    """Configure logging to standard error. Only JSON lines name the service."""
    from roost.chassis.structlog_setup import configure_structlog  # noqa: PLC0415 - on first use

    global _is_quiet  # noqa: PLW0603 - process-wide, like the level
    set_level(level)
    configure_structlog(service, log_format, LEVELS, lambda: _shown, _StandardError())
    _is_quiet = False


def log_only_errors() -> None:
    """Log only errors, as console text. Unless structlog is in use, the first error imports it."""
    global _is_quiet  # noqa: PLW0603 - process-wide, like the level
    if "structlog" in sys.modules:
        configure("roost", "error", "console")
    else:
        _is_quiet = True


def is_configured() -> bool:
    """Return whether Roost or the program that uses Roost has configured logging."""
    if _is_quiet or "structlog" not in sys.modules:
        return _is_quiet
    import structlog  # noqa: PLC0415 - waits if another thread is still importing it

    return structlog.is_configured()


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


class _QuietLogger:
    """A logger that ignores events below `error` for as long as structlog is not imported."""

    def __init__(self, bound: dict[str, Any]) -> None:
        self._bound = bound

    def __getattr__(self, name: str) -> Any:
        if name in ("debug", "info", "warning") and "structlog" not in sys.modules:
            return lambda *_args, **_fields: None
        return getattr(_get_structlog_logger(self._bound), name)


def _get_structlog_logger(bound: dict[str, Any]) -> Any:
    import structlog  # noqa: PLC0415 - on first use

    if _is_quiet and not structlog.is_configured():
        log_only_errors()
    return structlog.get_logger(**bound)


def get_logger(**bound: Any) -> Any:
    """Return a structured logger that adds the given fields to every log line."""
    return _QuietLogger(bound) if _is_quiet else _get_structlog_logger(bound)
