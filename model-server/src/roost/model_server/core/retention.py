"""The retention policy for model versions (MODEL-035).

These versions are retained:

* The newest versions, the best version, the last experiment's best version and version 0.
* The base model of each unfinished round, and the version that the round produced.
* The base model of an experiment's next round, and the models that its stragglers are training.
* The version in production and the one that it replaced, and the parent of a final fit among them.
* For a while, each version created by a rollback.

The newest versions are limited in number and in bytes (MODEL-038).

The versions in use are learned from the retained states of rounds and experiments, and are stored.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds, production
from roost.model_server.core.events import ExperimentStateReceived, RoundStateReceived
from roost.model_server.core.limits import RetentionLimits
from roost.model_server.core.model_index import best_version
from roost.model_server.core.states import PinnedVersions, Version
from roost.protocol.round.publish_ids import is_final_fit_id, is_rollback_publish_id
from roost.protocol.round.topics import unquantized_topic
from roost.wire.ids import DERIVED_SEPARATOR

PIN_EXPIRY_S: Final = 8 * 86_400.0
"""Seconds until a round whose end was never reported is forgotten. Rounds last a week at most."""

ROLLBACK_RETENTION_VERSIONS: Final = 10
"""A rollback's version is retained until this many newer ones exist, even if `keep` is lower."""

MIN_NEWEST_VERSIONS: Final = 3
"""The newest versions that the byte limit spares. An automatic rollback may need the third."""

_EXPERIMENT: Final = "experiment/"


def pin_round_base_model(changes: TypedChanges, event: RoundStateReceived) -> None:
    """Protect an open round's base model from eviction, even across restarts.

    A finished round of an experiment keeps its versions pinned until the experiment reports its
    next base model, because another publisher may add versions in between.
    """
    _expire_pins(changes, event.at)
    stored = changes.get(kinds.PINNED, event.round_id)
    if event.model_uri is not None:
        if stored is None or stored.topic != event.model_uri:
            pinned = PinnedVersions(event.model_uri, event.at, retained=event.retained)
            changes.put(kinds.PINNED, event.round_id, pinned)
        elif event.retained and not stored.retained:
            # Never the reverse: a restarted coordinator does not know its participants at first.
            changes.put(kinds.PINNED, event.round_id, replace(stored, retained=event.retained))
    elif stored is not None:
        experiment_id = event.round_id.rpartition(DERIVED_SEPARATOR)[0]
        is_running = changes.get(kinds.PINNED, _EXPERIMENT + experiment_id) is not None
        ended = replace(stored, ended=True)
        changes.put(kinds.PINNED, event.round_id, ended if is_running else None)


def pin_experiment_base_model(changes: TypedChanges, event: ExperimentStateReceived) -> None:
    """Protect the base model of an experiment's next round from eviction.

    The base models of its finished rounds are unpinned. Their chunks stay retained only if a
    straggler or the next round uses the same model.
    """
    _expire_pins(changes, event.at)
    key = _EXPERIMENT + event.experiment_id
    stored = changes.get(kinds.PINNED, key)
    retained = set(stored.retained if stored else ())
    for id_, base in changes.all(kinds.PINNED).items():
        if base.ended and id_.rpartition(DERIVED_SEPARATOR)[0] == event.experiment_id:
            retained.update(base.retained)
            changes.put(kinds.PINNED, id_, None)
    if event.model_uri is None:
        if stored is not None:
            changes.put(kinds.PINNED, key, None)
        return
    in_use = (event.model_uri, *event.in_use)
    needed = tuple(sorted(topic for topic in retained if unquantized_topic(topic) in in_use))
    pinned = PinnedVersions(event.model_uri, event.at, older=event.in_use, retained=needed)
    if stored is None or replace(stored, at=event.at) != pinned:
        changes.put(kinds.PINNED, key, pinned)


def held_topics(pins: Mapping[str, PinnedVersions]) -> set[str]:
    """Return the topics whose chunks rounds and experiments need the broker to retain."""
    return {topic for pin in pins.values() for topic in pin.retained}


def user_of(version: Version, view: TypedChanges) -> str | None:
    """Name the experiment or round that needs a version, or return None if none does."""
    pins = view.all(kinds.PINNED)
    for id_, pin in pins.items():
        if version.topic in (pin.topic, *pin.older) or version.publish_id == id_:
            experiment_id = id_.removeprefix(_EXPERIMENT).partition(DERIVED_SEPARATOR)[0]
            if _EXPERIMENT + experiment_id in pins:
                return f"experiment '{experiment_id}'"
            return f"round '{id_}'"
    return None


def _expire_pins(changes: TypedChanges, at: float) -> None:
    for id_, base in changes.all(kinds.PINNED).items():
        if at - base.at > PIN_EXPIRY_S:
            changes.put(kinds.PINNED, id_, None)


def _newest_and_best(versions: list[Version]) -> list[Version]:
    """Return the newest of these versions, the best, and the latest winner of an experiment."""
    winners = [version for version in versions if version.rank and version.rank.is_best]
    best = best_version(versions) if versions else None
    return [*versions[-1:], *filter(None, [best]), *winners[-1:]]


def versions_to_evict(
    versions: list[Version], limits: RetentionLimits, view: TypedChanges
) -> list[Version]:
    """Return the versions of one model that should be evicted.

    Args:
        versions: All versions of the model, oldest first.
        limits: The number and total size of the versions to retain.
        view: The state that records which versions are in use.
    """
    in_use = view.all(kinds.PINNED)
    bases = {topic for base in in_use.values() for topic in (base.topic, *base.older)}
    newest = sorted(versions, key=lambda version: version.version, reverse=True)
    # The publisher may not have seen the version listed yet, and would publish it again.
    awaited = [version for version in versions if version.publish_id in in_use]
    kept = newest[: min(limits.versions, MIN_NEWEST_VERSIONS)] + _newest_and_best(versions)
    if any(version.proposed_by for version in versions):  # Administrators ignore proposals.
        kept += _newest_and_best([version for version in versions if not version.proposed_by])
    promoted = [version for version in versions if production.is_current_or_previous(version, view)]
    parents = {version.parent for version in promoted if is_final_fit_id(version.publish_id)}
    kept += promoted + [version for version in versions if version.version in parents]
    cutoff = newest[0].version - ROLLBACK_RETENTION_VERSIONS
    awaited += [e for e in versions if e.version > cutoff and is_rollback_publish_id(e.publish_id)]
    evictable = [
        version
        for version in versions
        if version not in kept
        and version not in awaited
        and version.version != 0
        and version.topic not in bases
    ]
    too_old = {version.version for version in newest[limits.versions :]}
    evicted = [version for version in evictable if version.version in too_old]
    excess = sum(map(_disk_bytes, versions)) - sum(map(_disk_bytes, evicted)) - limits.disk_bytes
    for version in evictable:
        if excess > 0 and version.version not in too_old and not version.is_legacy:
            evicted.append(version)
            excess -= _disk_bytes(version)
    return evicted


def _disk_bytes(version: Version) -> int:
    """Return the bytes that a version counts toward the limit."""
    if version.is_legacy:
        return 0
    return version.size + (version.quantized.size if version.quantized else 0)
