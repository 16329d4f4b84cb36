"""Migrations of a proplet's stored state from each version to the next. Never remove one.

Version 1 is the first recorded version (tests/upgrade/states).
"""

from typing import Any, Final

from roost.agent.task import HeldTask
from roost.chassis.core import Migration
from roost.chassis.pending_changes import Kind

TASK: Final[Kind[HeldTask]] = Kind("task")


def _access_beside_outcome(held: dict[str, Any]) -> dict[str, Any]:
    outcome = held.get("outcome")
    if outcome is None or "access" not in outcome:
        return held
    rest = {name: value for name, value in outcome.items() if name != "access"}
    return {**held, "outcome": rest, "access": outcome["access"]}


MIGRATIONS: Final = (
    Migration(
        "Move an attempt's data access record out of its outcome.", {TASK: _access_beside_outcome}
    ),
)
"""The first migration converts version 1 to version 2, and so on."""
