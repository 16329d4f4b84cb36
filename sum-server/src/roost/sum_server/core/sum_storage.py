"""Storage of a large sum in segments, so that an event rewrites only what it changes (SUM-087)."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from roost.chassis.pending_changes import Kind, TypedChanges
from roost.protocol.task.secure_sum.sum_graph import MAX_SMALL_SUM_DEVICES
from roost.sum_server.core.outgoing_messages import get_sum_plan
from roost.sum_server.core.states import SEGMENT, SUM, Segment, Sum

_DEVICES_PER_SEGMENT: Final = 128


def load_sum(get: Callable[[Kind[Any], str], Any], sum_id: str) -> Sum | None:
    """Return a sum with its segments merged in, or None. `get` reads an entity by kind and id."""
    stored: Sum | None = get(SUM, sum_id)
    if stored is None or not stored.segments:
        return stored
    segments: list[Segment] = [get(SEGMENT, f"{sum_id}/{name}") for name in stored.segments]
    return replace(
        stored,
        plan=segments[0].plan,
        here=frozenset().union(*(segment.here for segment in segments)),
        gone=frozenset().union(*(segment.gone for segment in segments)),
        owed=frozenset().union(*(segment.owed for segment in segments)),
        answers={key: text for segment in segments for key, text in segment.answers.items()},
        pages={key: text for segment in segments for key, text in segment.pages.items()},
        segments=(),
    )


def store_sum(changes: TypedChanges, state: Sum) -> None:
    """Store a sum and its changed segments, and delete the segments that it no longer has."""
    before: Sum | None = changes.get(SUM, state.id)
    segments = _split(state)
    for name in (*segments, *(before.segments if before else ())):
        if changes.get(SEGMENT, f"{state.id}/{name}") != segments.get(name):
            changes.put(SEGMENT, f"{state.id}/{name}", segments.get(name))
    if segments:
        state = replace(state, here=frozenset(), gone=frozenset(), owed=frozenset())
        state = replace(state, plan="", answers={}, pages={}, segments=tuple(segments))
    if state != before:
        changes.put(SUM, state.id, state)


def _split(state: Sum) -> dict[str, Segment]:
    """Return a sum's segments by name, starting with the plan. A small sum has none."""
    size = len(get_sum_plan(state).indexes) if state.plan else 0
    if size <= MAX_SMALL_SUM_DEVICES:
        return {}
    segments = {"plan": Segment(plan=state.plan)}
    for first in range(0, size, _DEVICES_PER_SEGMENT):
        block = frozenset(range(first, first + _DEVICES_PER_SEGMENT))
        segments[f"devices/{first}"] = Segment(
            here=state.here & block, gone=state.gone & block, owed=state.owed & block
        )
    for key, text in state.answers.items():
        segments[f"answers/{key}"] = Segment(answers={key: text})
    for key, text in state.pages.items():
        segments[f"pages/{key}"] = Segment(pages={key: text})
    return segments
