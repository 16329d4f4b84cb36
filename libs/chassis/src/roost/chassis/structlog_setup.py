"""Roost's configuration of structlog. Other modules use `roost.chassis.logs`."""

import logging
import sys
from collections.abc import Callable, Mapping
from typing import Any

import structlog
from roost.chassis.log_text import SUMMARY, simplify_fields


def configure_structlog(
    service: str,
    log_format: str,
    levels: Mapping[str, int],
    get_level: Callable[[], int],
    output: object,
) -> None:
    """Configure structlog for this process.

    Args:
        service: The name that JSON lines carry.
        log_format: `console` or `json`.
        levels: The number of each level, by name.
        get_level: A function that returns the lowest level to log now.
        output: The logger that receives the rendered lines.
    """
    renderers = _text_processors() if log_format == "console" else _json_processors(service)
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            *renderers,
        ],
        wrapper_class=_leveled(levels, get_level),
        logger_factory=lambda *_: output,
        cache_logger_on_first_use=True,
    )


def _leveled(levels: Mapping[str, int], get_level: Callable[[], int]) -> Any:
    """Return a logger class that checks the process's current log level on every call."""
    base: Any = structlog.make_filtering_bound_logger(logging.DEBUG)

    def guarded(name: str, value: int) -> Any:
        method = getattr(base, name)

        def log(self: Any, event: str, *args: Any, **fields: Any) -> Any:
            return method(self, event, *args, **fields) if value >= get_level() else None

        return log

    return type("Leveled", (base,), {name: guarded(name, levels[name]) for name in levels})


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
