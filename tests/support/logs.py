"""Logging as a service configures it, for the duration of one block."""

from contextlib import contextmanager

import structlog
from roost.chassis.logs import configure


@contextmanager
def log_format(name):
    """Log to standard error in the format `console` or `json`."""
    before = structlog.get_config()
    configure("test", "info", name)
    try:
        yield
    finally:
        structlog.configure(**before)
