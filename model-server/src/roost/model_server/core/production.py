"""The production alias of each model (MODEL-100 ff.)."""

from collections.abc import Container

from roost.chassis.effects import note
from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds, protection
from roost.model_server.core.effects import SendInformation
from roost.model_server.core.events import OperatorRequestReceived
from roost.model_server.core.publish_validation import Problem
from roost.model_server.core.states import ProductionAlias, Version
from roost.protocol.round.messages import ModelIndex
from roost.protocol.round.promotion import MAX_HISTORY, Promotion
from roost.protocol.round.protection import find_promotion_refusal
from roost.protocol.round.refusals import BAD_MODEL_REQUEST, PROTECTED_MODEL, STALE_EVIDENCE
from roost.protocol.round.topics import PRODUCTION_MODEL
from roost.protocol.task.cron import format_time
from roost.wire.requester import analyst_name, name_of


def history(name: str, view: TypedChanges) -> tuple[Promotion, ...]:
    """Return a model's most recent promotions, oldest first."""
    alias = view.get(kinds.PRODUCTION, name)
    return alias.promotions if alias else ()


def _sequence(name: str, view: TypedChanges) -> int:
    return max((promotion.sequence for promotion in history(name, view)), default=0)


def is_current(version: Version, view: TypedChanges) -> bool:
    """Return whether a version is in production."""
    return any(last.version == version.version for last in history(version.name, view)[-1:])


def is_current_or_previous(version: Version, view: TypedChanges) -> bool:
    """Return whether a version is the alias's current or previous target."""
    return any(version.version in (p.version, p.previous) for p in history(version.name, view)[-1:])


def promote(
    changes: TypedChanges, event: OperatorRequestReceived, chosen: list[Version]
) -> Problem | None:
    """Move the alias to the chosen version, or return why it cannot move."""
    request, version = event.request, chosen[0]
    earlier, sequence = history(request.name, changes), _sequence(request.name, changes)
    if len(chosen) > 1:
        return BAD_MODEL_REQUEST, f"only one version can be promoted, got {len(chosen)}"
    if not version.released:
        return BAD_MODEL_REQUEST, f"cannot promote {version.topic}: it is still being published"
    analyst, is_automatic = analyst_name(event.requester), request.evidence is not None
    if protection.is_protected(request.name, changes) and (
        refusal := find_promotion_refusal(
            version.topic, analyst, version.proposed_by, is_automatic=is_automatic
        )
    ):
        return PROTECTED_MODEL, refusal
    if request.if_sequence not in (None, sequence):
        return STALE_EVIDENCE, f"cannot promote {version.topic}: the alias has moved meanwhile"
    if is_current(version, changes):
        return None
    promotion = Promotion(
        sequence=sequence + 1,
        version=version.version,
        sha256=version.sha256,
        previous=earlier[-1].version if earlier else None,
        time=format_time(changes.clock_steps.wall_time(event.at), "UTC"),
        requested_by=name_of(event.requester),
        reason=request.reason,
        evidence=request.evidence,
    )
    changes.put(
        kinds.PRODUCTION, request.name, ProductionAlias((*earlier, promotion)[-MAX_HISTORY:])
    )
    protection.accept(changes, version)
    changes.emit(note("model.promoted", topic=version.topic, why=promotion.describe()))
    if not is_automatic:
        replaced = f" instead of version {promotion.previous}" if earlier else ""
        moved = f"version {version.version} is in production{replaced}"
        changes.emit(SendInformation(f"model {request.name}: {moved}, {promotion.describe()}"))
    return None


def reconcile(changes: TypedChanges, index: ModelIndex, deleted: Container[str]) -> list[str]:
    """Take over newer promotions from the broker's index, and return the alias topics to clear.

    Otherwise, restoring a backup would silently put an earlier version back in production.
    """
    stale = []
    for name, line in index.models.items():
        if not line.promotions or line.promotions[-1].sequence <= _sequence(name, changes):
            continue
        target = changes.get(kinds.VERSION, f"{name}/{line.promotions[-1].version}")
        if target is not None and target.released and name not in deleted:
            changes.put(kinds.PRODUCTION, name, ProductionAlias(line.promotions))
        elif not history(name, changes):
            stale.append(PRODUCTION_MODEL.format(name=name))
    return stale
