"""The model index: all released versions by model, oldest first, and the latest rejections."""

from typing import Final

from roost.chassis.pending_changes import TypedChanges
from roost.model_server.core import kinds, production, protection
from roost.model_server.core.states import AnsweredRequest, Version
from roost.protocol.round.messages import (
    ModelAction,
    ModelIndex,
    ModelLine,
    ModelVersion,
    RefusedPublish,
)
from roost.wire.refusal import RejectedError

PROTECTION_ACTIONS: Final = frozenset({ModelAction.PROTECT, ModelAction.UNPROTECT})
_OUTCOMES_SHOWN: Final = 20


def versions_of(name: str, view: TypedChanges) -> list[Version]:
    """Return all versions of a model in ascending order, including unreleased ones."""
    versions = [v for v in view.all(kinds.VERSION).values() if v.name == name]
    return sorted(versions, key=lambda v: v.version)


def released_versions(view: TypedChanges) -> list[Version]:
    """Return the versions that are on disk and published on their topics."""
    return [version for version in view.all(kinds.VERSION).values() if version.released]


def unreleased_versions(view: TypedChanges) -> list[Version]:
    """Return the model versions that were accepted but are not yet published on their topics."""
    return [version for version in view.all(kinds.VERSION).values() if not version.released]


def refusals(view: TypedChanges) -> tuple[RefusedPublish, ...]:
    """Return the most recently rejected publish requests."""
    stored = view.get(kinds.REFUSALS, "")
    return stored.last if stored else ()


def answered_requests(view: TypedChanges) -> tuple[AnsweredRequest, ...]:
    """Return the most recent requests from operators and their outcomes, oldest first."""
    stored = view.get(kinds.ANSWERED, "")
    return stored.last if stored else ()


def retains_all(view: TypedChanges) -> bool:
    """Return whether the broker retains the chunks of every version up to 64 MiB."""
    mode = view.get(kinds.MODE, "")
    return mode is not None and mode.retain_all


def best_version(versions: list[Version]) -> Version | None:
    """Return the best version of a model, or None if none was evaluated."""
    entries = tuple(map(_entry, versions))
    winner = ModelLine(latest=versions[-1].version, versions=entries).best
    return next((v for v in versions if winner and v.version == winner.version), None)


def current_index_json(view: TypedChanges) -> str:
    """Build the JSON index of the currently released versions."""
    lines: dict[str, list[Version]] = {}
    for version in sorted(released_versions(view), key=lambda v: (v.name, v.version)):
        lines.setdefault(version.name, []).append(version)
    outcomes = [entry.outcome for entry in answered_requests(view)]
    promotions = tuple(o for o in outcomes if o.action is ModelAction.PROMOTE)
    protections = tuple(o for o in outcomes if o.action in PROTECTION_ACTIONS)
    others = tuple(o for o in outcomes if o.action in {ModelAction.DELETE, ModelAction.RETAIN})
    index = ModelIndex(
        models={
            name: ModelLine(
                latest=line[-1].version,
                versions=tuple(map(_entry, line)),
                promotions=production.history(name, view) or None,
                protected=protection.is_protected(name, view) or None,
            )
            for name, line in lines.items()
        },
        refusals=refusals(view),
        on_demand=True,
        accepts_scores=True,
        retains_all=retains_all(view) or None,
        requests=others[-_OUTCOMES_SHOWN:] or None,
        # Peer: 0.6.0, whose clients promote and protect only if the list is present, even if empty.
        promotion_requests=promotions[-_OUTCOMES_SHOWN:],
        protection_requests=protections[-_OUTCOMES_SHOWN:],
    )
    return index.encode().decode()


def parse_index(text: str) -> ModelIndex:
    """Parse a model index. Invalid text yields an empty one."""
    try:
        return ModelIndex.decode(text.encode())
    except RejectedError:
        return ModelIndex()


def listed_versions(index: ModelIndex) -> list[Version]:
    """Return the versions that an index lists."""
    return [
        _version_from_entry(name, entry)
        for name, line in index.models.items()
        for entry in line.versions
    ]


def _entry(version: Version) -> ModelVersion:
    return ModelVersion(
        version=version.version,
        topic=version.topic,
        digest=version.digest,
        sha256=version.sha256,
        size=version.size,
        form=version.form,
        parent=version.parent,
        publish_id=version.publish_id,
        metrics=dict(version.metrics),
        evaluation=version.evaluation,
        test=version.test,
        measured_by=version.measured_by,
        architecture=version.architecture,
        privacy=version.privacy,
        parameters=version.parameters,
        label_scale=version.label_scale,
        code=version.code,
        rank=version.rank,
        proposed_by=version.proposed_by,
    )


def _version_from_entry(name: str, entry: ModelVersion) -> Version:
    return Version(
        name=name,
        version=entry.version,
        topic=entry.topic,
        digest=entry.digest,
        sha256=entry.sha256,
        size=entry.size,
        form=entry.form,
        parent=entry.parent,
        publish_id=entry.publish_id,
        released=True,
        privacy=entry.privacy,
        parameters=entry.parameters,
        code=entry.code,
        proposed_by=entry.proposed_by,
    )
