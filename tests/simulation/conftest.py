"""Fixtures that run the `roost` command, a broker of each kind, and `roost up`."""

from tests.support.cli import broker, roost, running, state

__all__ = ["broker", "roost", "running", "state"]
