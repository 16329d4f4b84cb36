"""Orders whose work is to fit a round's time (`work_s`)."""

from typing import Any, Final

from roost.client.connection import Wire, kept
from roost.protocol.round.messages import RoundPolicy, RoundStart, Speeds
from roost.protocol.round.speeds import name_of, steps_for, update_scales
from roost.protocol.round.topics import SPEEDS
from roost.wire.message import MAX_SECONDS

_PATIENCE: Final = 10


def patience_s(work_s: float) -> float:
    """Return a time for a round that suffices also for a device that has become slower."""
    usual: float = RoundPolicy.model_fields["timeout_s"].default
    return float(min(max(usual, _PATIENCE * work_s), MAX_SECONDS))


def with_time(order: dict[str, Any]) -> dict[str, Any]:
    """Give the rounds of an order with `work_s` that time, unless it names one."""
    work_s = order.get("work_s")
    if not isinstance(work_s, int | float) or "timeout_s" in order:
        return order
    return {**order, "timeout_s": patience_s(work_s)}


def steps_of(wire: Wire, start: RoundStart, work_s: float) -> dict[str, Any]:
    """Return the fields that give a single round's participants the steps that fit its time."""
    known = kept(wire, SPEEDS, Speeds, name=name_of(start)) or Speeds()
    steps = steps_for(start.participants, known.devices, work_s)
    return {"steps": steps, "update_scales": update_scales(steps, start.strategy)}
