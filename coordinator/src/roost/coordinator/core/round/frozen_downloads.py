"""An estimate of the traffic that devices save by caching a model's frozen part (MODEL-066)."""

from dataclasses import dataclass
from typing import Final

from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.round.reports import downloads_model
from roost.protocol.round.formats.frozen_ranges import FrozenPart

ROUND_PART: Final[Kind[FrozenPart]] = Kind("frozen_part")
DEVICE_PARTS: Final[Kind["CachedParts"]] = Kind("cached_parts")
VOLATILE: Final = (ROUND_PART, DEVICE_PARTS)
_MAX_PARTS, _MAX_BYTES = 2, 512 * 2**20
"""The limits of a phone's cache, which is the smallest."""


@dataclass(frozen=True, slots=True)
class CachedParts:
    """The frozen parts that a device has used, most recent first, and its most recent model."""

    parts: tuple[FrozenPart, ...] = ()
    model: str = ""


def record_downloads(context: RoundContext) -> int | None:
    """Record which devices now have a finished round's frozen part.

    Returns:
        The bytes that its devices had cached, or None if the model has no known frozen part.
    """
    changes, round_ = context.changes, context.round
    part = changes.get(ROUND_PART, round_.round_id)
    model = round_.model_uri.rpartition("_v")[0]
    if round_.is_evaluation:  # The coordinator does not read the model of an evaluation round.
        caches = (changes.get(DEVICE_PARTS, device) for device, _ in context.participants())
        part = next((cache.parts[0] for cache in caches if cache and cache.model == model), None)
    if part is None:
        return None
    changes.put(ROUND_PART, round_.round_id, None)
    if round_.origin.short_copy or part.size > _MAX_BYTES:
        return 0
    saved = 0
    for device, participant in context.participants():
        info = changes.get(kinds.PROPLET, device)
        if not (info and info.capabilities.caches_stable_parts):
            continue
        cached = (changes.get(DEVICE_PARTS, device) or CachedParts()).parts
        if part in cached and downloads_model(context, device, participant):
            saved += part.size
        if participant.accepted or participant.succeeded:
            others = (old for old in cached if old != part and old.size + part.size <= _MAX_BYTES)
            changes.put(DEVICE_PARTS, device, CachedParts((part, *others)[:_MAX_PARTS], model))
    return saved
